//! The runbook agrees with the alert rules.

use super::{Report, Rule, Tree};

const ALERTS: &str = "deploy/prometheus/rules.yml";
const POD_ALERTS: &str = "k8s/components/monitoring/prometheusrule-kv-pods.yaml";
const PAGE: &str = "docs/operating/troubleshooting.md";

/// Every alert has a runbook entry, and every entry has an alert.
#[derive(Debug)]
pub struct Runbook;

impl Rule for Runbook {
    fn name(&self) -> &'static str {
        "runbook"
    }

    fn check(&self, tree: &Tree, report: &mut Report) {
        let entries = names(tree, PAGE, "### ");
        let mut alerts = Vec::new();
        for path in [ALERTS, POD_ALERTS] {
            for (line, alert) in names(tree, path, "- alert: ") {
                if !entries.iter().any(|(_, entry)| *entry == alert) {
                    let fix = format!("add a section `### {alert}` to {PAGE}");
                    report.add(path, line, format!("{alert} has no runbook entry"), fix);
                }
                alerts.push(alert);
            }
        }
        for (line, entry) in &entries {
            if entry.starts_with("Kvorum") && !alerts.contains(entry) {
                let fix = "rename or remove the entry";
                report.add(PAGE, *line, format!("there is no alert {entry}"), fix);
            }
        }
    }
}

/// What follows `prefix` in the lines of a file, with the line numbers.
fn names<'a>(tree: &'a Tree, path: &str, prefix: &str) -> Vec<(usize, &'a str)> {
    let lines = tree.file(path).map_or("", |file| file.text.as_str()).lines().enumerate();
    lines.filter_map(|(at, line)| Some((at + 1, line.trim().strip_prefix(prefix)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::violations_of;

    #[test]
    fn reports_missing_and_obsolete_entries() {
        let files = [
            (ALERTS, "  - alert: KvorumA\n  - alert: KvorumB\n"),
            (PAGE, "### KvorumA\n### Other\n### KvorumC\n"),
        ];
        assert_eq!(violations_of(&Runbook, &files), [format!("{ALERTS}:2"), format!("{PAGE}:3")]);
    }
}
