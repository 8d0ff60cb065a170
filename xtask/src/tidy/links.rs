//! Links to documents and to their headings.

use std::collections::BTreeSet;

use super::{File, Report, Rule, Tree};

/// Links between documents, and mentions of documents in sources, lead to a file and a heading that exist.
#[derive(Debug)]
pub struct Links;

impl Rule for Links {
    fn name(&self) -> &'static str {
        "links"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        for file in tree.files() {
            for (line, text) in prose(file) {
                let links = if file.path.ends_with(".md") { links(text) } else { Vec::new() };
                let from_here = links.into_iter().map(|link| resolve(&file.path, link));
                let targets: BTreeSet<String> = from_here.chain(mentions(text)).collect();
                for target in targets {
                    let (path, anchor) = target.split_once('#').unwrap_or((target.as_str(), ""));
                    let page =
                        tree.file(path).filter(|_| path.ends_with(".md") && !anchor.is_empty());
                    if page.is_some_and(|page| !anchors(&page.text).contains(anchor)) {
                        let found = format!("{path} has no heading with the anchor #{anchor}");
                        report.add(&file.path, line, found, "link to one of its headings");
                    } else if !path.is_empty() && !tree.exists(path) {
                        let fix = "correct the path (links are relative to the document, mentions \
                                   to the root), or write the document";
                        report.add(&file.path, line, format!("there is no {path}"), fix);
                    }
                }
            }
        }
    }
}

/// The numbered lines to check. The strings of tidy itself name made-up pages, so only its comments count.
fn prose(file: &File) -> Vec<(usize, &str)> {
    match &file.source {
        Some(source) if file.path.starts_with("xtask/src/tidy") => source.comments().collect(),
        _ => file.text.lines().enumerate().map(|(at, line)| (at + 1, line)).collect(),
    }
}

/// The targets of Markdown links in a line that lie in the repository.
fn links(line: &str) -> Vec<&str> {
    let behind = line.split("](").skip(1);
    behind
        .filter_map(|rest| rest.split(')').next())
        .filter(|target| !target.is_empty() && !target.contains(':'))
        .collect()
}

/// The path from the root that `link` in the document `from` leads to.
fn resolve(from: &str, link: &str) -> String {
    if link.starts_with('#') {
        return format!("{from}{link}");
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            "." | "" => {}
            ".." => {
                parts.pop();
            }
            name => parts.push(name),
        }
    }
    parts.join("/")
}

/// Documents named by their path from the root, in text or code.
fn mentions(line: &str) -> Vec<String> {
    let is_path = |c: char| c.is_ascii_alphanumeric() || "/._-#".contains(c);
    let words =
        line.split(|c| !is_path(c)).map(|word| word.trim_start_matches('#').trim_end_matches('.'));
    words
        .filter(|word| {
            let (directory, page) = word.split_once('/').unwrap_or_default();
            let numbered = directory == "design" && page.starts_with(|c: char| c.is_ascii_digit());
            numbered
                || (directory == "docs"
                    && (page.ends_with(".md") || page.contains(".md#"))
                    && !page.starts_with("design/NNNN"))
        })
        .map(str::to_owned)
        .collect()
}

/// The anchors that GitHub gives the headings of a page. Repeated ones get `-1`, `-2` and so on.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut is_code = false;
    for line in page.lines() {
        is_code ^= line.trim_start().starts_with("```");
        if is_code || !line.starts_with('#') {
            continue;
        }
        let Some(heading) = line.trim_start_matches('#').strip_prefix(' ') else { continue };
        let slug = slug(heading);
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// A heading in lower case, without link targets and punctuation, and with hyphens for spaces.
fn slug(heading: &str) -> String {
    let mut parts = heading.trim().split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest)));
    text.retain(|c| c.is_alphanumeric() || " -_".contains(c));
    text.to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn links_and_mentions_that_lead_nowhere_are_reported() {
        let page = "[a](reference/guarantees.md#top)\n[b](gone.md)\n[c](../README.md) [d](https://x.org/y.md)\n";
        let code = concat!("//! See do", "cs/gone.md and do", "cs/a.md.\n// de", "sign/60 6.2\n");
        let files = [
            ("README.md", ""),
            ("crates/a/src/b.rs", code),
            ("docs/a.md", page),
            ("docs/reference/guarantees.md", "# Top\n"),
        ];
        let expected = ["crates/a/src/b.rs:1", "crates/a/src/b.rs:2", "docs/a.md:2"];
        assert_eq!(violations_of(&Links, &files), expected);
    }

    #[test]
    fn anchors_without_a_heading_are_reported() {
        let files = [
            ("README.md", "[a](docs/a.md#one)\n[b](docs/a.md#two)\n[c](rules.yml#L1)\n"),
            ("crates/a/src/b.rs", "//! See docs/a.md#one.\nconst A: &str = \"docs/a.md#two\";\n"),
            ("docs/a.md", "# One\n[a](#one)\n[b](#two)\n"),
            ("rules.yml", "runbook: docs/a.md#one\nrunbook: docs/a.md#two\n"),
        ];
        let expected = ["README.md:2", "crates/a/src/b.rs:2", "docs/a.md:3", "rules.yml:2"];
        assert_eq!(violations_of(&Links, &files), expected);
    }

    #[test]
    fn anchors_follow_the_slugs_of_github() {
        let page =
            "# A `b_c`, 0.2 & D-é\n## Same\n```sh\n# code\n```\n### Same\n#no\n## [To](x.md) it\n";
        let expected = ["a-b_c-02--d-é", "same", "same-1", "to-it"];
        assert_eq!(anchors(page), BTreeSet::from(expected.map(str::to_owned)));
    }
}
