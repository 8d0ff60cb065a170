//! Packages, the chart and the manifests agree on the version.

use super::{Report, Rule, Tree};

/// Each file that repeats the workspace's version, and the text that precedes the version there.
const MENTIONS: [(&str, &str); 11] = [
    ("clients/node/package-lock.json", "\"version\": \""),
    ("clients/node/package.json", "\"version\": \""),
    ("clients/python/pyproject.toml", "\nversion = \""),
    ("deploy/docker/operator.Dockerfile", "-t kvorum-operator:"),
    ("deploy/helm/kvorum-operator/Chart.yaml", "\nversion: "),
    ("deploy/helm/kvorum-operator/Chart.yaml", "\nappVersion: "),
    ("deploy/helm/kvorum-operator/example.yaml", "image: kvorum:"),
    ("fuzz/Cargo.lock", "name = \"kvorum-core\"\nversion = \""),
    ("k8s/components/gateways/deployment-kv-gateway.yaml", "image: kvorum:"),
    ("k8s/manifests/kv/statefulset-kv.yaml", "image: kvorum:"),
    ("package.json", "\"version\": \""),
];

/// Everything that is released has the version of the workspace.
#[derive(Debug)]
pub struct Versions;

impl Rule for Versions {
    fn name(&self) -> &'static str {
        "versions"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        let Some(root) = tree.file("Cargo.toml") else { return };
        let Some((_, expected)) = version_after(&root.text, "\nversion = \"") else { return };
        for (path, prefix) in MENTIONS {
            let Some(file) = tree.file(path) else { continue };
            let (line, found) = version_after(&file.text, prefix).unwrap_or((1, "missing"));
            if found != expected {
                let fix = format!("write {expected}, as in the root Cargo.toml");
                report.add(path, line, format!("the version is {found}"), fix);
            }
        }
    }
}

/// The line number and the version that follow the first `prefix`.
fn version_after<'a>(text: &'a str, prefix: &str) -> Option<(usize, &'a str)> {
    let (before, after) = text.split_once(prefix)?;
    let line = 1 + before.matches('\n').count() + prefix.matches('\n').count();
    Some((line, after.split(['"', ' ', '\n']).next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn reports_different_and_missing_versions() {
        let files = [
            ("Cargo.toml", "[workspace.package]\nversion = \"1.2.3\"\n"),
            ("clients/node/package.json", "{\"version\": \"1.2.3\"}"),
            ("clients/python/pyproject.toml", "[project]\nversion = \"1.2.30\"\n"),
            ("package.json", "{}"),
        ];
        let expected = ["clients/python/pyproject.toml:2", "package.json:1"];
        assert_eq!(violations_of(&Versions, &files), expected);
    }
}
