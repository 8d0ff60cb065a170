//! What a cluster is watched with: a dashboard for Grafana, generated from [`dashboard`], and rules for
//! Prometheus, written by hand in `deploy/prometheus`.
//!
//! A query that names a metric which no longer exists fails silently: a panel stays empty, an alert
//! never comes. So [`live::check`] asks a real Prometheus that watches a real cluster.

mod dashboard;
mod grafana;
mod lint;
mod live;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

pub use live::check;

/// Where the dashboard lies, below the root of the repository.
const DASHBOARD: &str = "deploy/grafana/kvorum.json";

/// Writes the dashboard below `root`.
///
/// # Errors
/// The file cannot be written.
pub fn write(root: &Path) -> Result<()> {
    let path = root.join(DASHBOARD);
    fs::write(&path, dashboard()?).with_context(|| format!("writing {}", path.display()))
}

/// The text of the dashboard.
///
/// # Errors
/// None that can happen: it is made of text and numbers.
pub fn dashboard() -> Result<String> {
    Ok(serde_json::to_string_pretty(&grafana::document(&dashboard::ROWS))? + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_dashboard_matches_generated_one() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let kept = fs::read_to_string(root.join(DASHBOARD)).unwrap();
        assert!(kept == dashboard().unwrap(), "run `cargo xtask monitoring`");
    }
}
