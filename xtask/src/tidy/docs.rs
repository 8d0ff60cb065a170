//! Documents that must agree with the rest of the repository.

use super::{File, Report, Rule, Tree};

/// The pages that must exist.
const PAGES: &[&str] = &[
    "README.md",
    "ARCHITECTURE.md",
    "STYLE.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "docs/reference/guarantees.md",
    "docs/internals/formats.md",
    "docs/reference/glossary.md",
    "docs/operating/operations.md",
    "docs/reference/benchmarks.md",
    "docs/operating/troubleshooting.md",
];

/// The pages a reader expects are there, and ARCHITECTURE.md names every package.
#[derive(Debug)]
pub struct Pages;

impl Rule for Pages {
    fn name(&self) -> &'static str {
        "pages"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        for page in PAGES.iter().filter(|page| tree.file(page).is_none()) {
            report.add(page, 1, "the page is missing", "write it");
        }
        let Some(architecture) = tree.file("ARCHITECTURE.md") else {
            return;
        };
        for package in tree.packages() {
            if !architecture.text.contains(&format!("`{}`", package.directory)) {
                let found = format!("the package in {} is not mentioned", package.directory);
                let fix = format!("say in the table of packages what `{}` is", package.directory);
                report.add("ARCHITECTURE.md", 1, found, fix);
            }
        }
    }
}

/// `proto` at the root, where programs of others look for the protocol, leads to its files.
#[derive(Debug)]
pub struct ProtoLink;

impl Rule for ProtoLink {
    fn name(&self) -> &'static str {
        "proto-link"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        let target = tree.file("proto").map_or("", |link| link.text.as_str());
        if target.is_empty() || !tree.exists(&format!("{target}/kvorum/v1/kv.proto")) {
            let fix = "make it a symbolic link to the directory with kvorum/v1/kv.proto";
            report.add("proto", 1, "it does not lead to the protocol", fix);
        }
    }
}

/// Every design decision is in the index, and is named by number and title.
#[derive(Debug)]
pub struct DesignIndex;

const DESIGN: &str = "docs/design/";

impl Rule for DesignIndex {
    fn name(&self) -> &'static str {
        "design-index"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        let index = tree.file("docs/design/README.md").map_or("", |file| file.text.as_str());
        let decisions = tree.files().filter_map(|file| Some((file, decision_name(file)?)));
        for (file, name) in decisions {
            let numbered = name.get(..4).is_some_and(|number| number.parse::<u16>().is_ok());
            if !numbered {
                let fix = "name it NNNN-title.md, with the next free number";
                report.add(&file.path, 1, "a decision without a number", fix);
            }
            if !index.contains(&format!("({name})")) {
                let fix = format!("add a line with a link to {name} to docs/design/README.md");
                report.add(&file.path, 1, "the decision is not in the index", fix);
            }
        }
    }
}

fn decision_name(file: &File) -> Option<&str> {
    let name = file.path.strip_prefix(DESIGN)?;
    (name.ends_with(".md") && name != "README.md").then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn missing_pages_are_reported() {
        let seen = violations_of(&Pages, &[("ARCHITECTURE.md", "")]);
        assert_eq!(seen.len(), PAGES.len() - 1);
        assert!(seen.contains(&"README.md:1".to_owned()));
    }

    #[test]
    fn reports_package_missing_from_architecture() {
        let manifest = "[package]\nname = \"kvorum-core\"\n";
        let mut files: Vec<(&str, &str)> = PAGES.iter().map(|page| (*page, "")).collect();
        files.push(("crates/core/Cargo.toml", manifest));
        assert_eq!(violations_of(&Pages, &files), ["ARCHITECTURE.md:1"]);
        files.retain(|(path, _)| *path != "ARCHITECTURE.md");
        files.push(("ARCHITECTURE.md", "`crates/core` is the vocabulary\n"));
        assert!(violations_of(&Pages, &files).is_empty());
    }

    #[test]
    fn reports_missing_or_wrong_protocol_link() {
        let protocol = ("a/proto/kvorum/v1/kv.proto", "");
        assert_eq!(violations_of(&ProtoLink, &[protocol]), ["proto:1"]);
        assert_eq!(violations_of(&ProtoLink, &[protocol, ("proto", "a/b")]), ["proto:1"]);
        assert!(violations_of(&ProtoLink, &[protocol, ("proto", "a/proto")]).is_empty());
    }

    #[test]
    fn reports_unindexed_or_unnumbered_decision() {
        let files = [
            ("docs/design/README.md", "[one](0001-one.md)\n"),
            ("docs/design/0001-one.md", ""),
            ("docs/design/0002-two.md", ""),
            ("docs/design/three.md", ""),
        ];
        let expected =
            ["docs/design/0002-two.md:1", "docs/design/three.md:1", "docs/design/three.md:1"];
        assert_eq!(violations_of(&DesignIndex, &files), expected);
    }
}
