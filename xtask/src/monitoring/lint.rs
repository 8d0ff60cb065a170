//! Runs `promtool check metrics` on a node's `/metrics`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::server;

/// Lints the metrics of the node or gateway with this HTTP port.
pub(super) fn check(port: u16, scratch: &Path) -> Result<()> {
    let body = server::get(port, "/metrics")?;
    ensure!(body.contains("kvorum_build_info"), "port {port} exports no metrics: {body}");
    let path = scratch.join("metrics.txt");
    fs::write(&path, body)?;
    let status = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(File::open(path)?)
        .status()
        .context("starting promtool (Debian: prometheus)")?;
    ensure!(status.success(), "promtool rejects the metrics on port {port}: {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// All Rust source below a path, without test modules.
    fn source(path: &Path) -> String {
        if path.is_dir() {
            return fs::read_dir(path)
                .unwrap()
                .map(|entry| source(&entry.unwrap().path()))
                .collect();
        }
        let text = fs::read_to_string(path).unwrap_or_default();
        text.split("mod tests {").next().unwrap().to_owned()
    }

    /// promtool cannot see a metric that only appears after a failure or with a setting.
    #[test]
    fn every_metric_in_the_source_has_help_text() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
        let text = ["node", "api", "server", "resp", "auth"]
            .map(|name| source(&crates.join(name).join("src")))
            .concat();
        let names = |call: &str| -> BTreeSet<&str> {
            let literals = text.split(call).filter_map(|rest| rest.trim_start().strip_prefix('"'));
            literals.filter_map(|rest| rest.split('"').next()).collect()
        };
        let mut missing = Vec::new();
        for kind in ["counter!(", "gauge!(", "histogram!("] {
            missing.extend(&names(kind) - &names(&format!("describe_{kind}")));
        }
        // These are exported as one histogram, which has its own help text.
        assert_eq!(missing, ["kvorum_request_seconds_bucket", "kvorum_request_seconds_sum"]);
    }
}
