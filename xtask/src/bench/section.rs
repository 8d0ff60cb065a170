//! The sections of the benchmark page, each written by one command.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result};

use crate::server;

const PAGE: &str = "docs/reference/benchmarks.md";

/// Measures in a directory that is removed afterwards, prints the section that comes of it, and writes it into
/// the page.
pub(super) fn measure(
    root: &Path,
    heading: &str,
    measure: impl FnOnce(&Path) -> Result<String>,
) -> Result<()> {
    let scratch = server::scratch_directory("bench")?;
    let measured = measure(&scratch);
    fs::remove_dir_all(&scratch)?;
    let text = measured?;
    write!(std::io::stdout(), "{text}")?;
    write(root, heading, &text)
}

/// Writes a section of `docs/reference/benchmarks.md` below `root`; the others stay as they are.
pub(super) fn write(root: &Path, heading: &str, text: &str) -> Result<()> {
    update(root, |page| replaced(page, heading, text))
}

/// Writes the comparisons with which the page begins, and keeps the sections on subsystems.
pub(super) fn write_comparisons(root: &Path, text: &str) -> Result<()> {
    update(root, |page| with_comparisons(page, text))
}

fn with_comparisons(page: &str, text: &str) -> String {
    let kept = page.find("\n## Subsystems\n").and_then(|at| page.get(at..)).unwrap_or_default();
    format!("{}\n{kept}", text.trim_end())
}

fn update(root: &Path, change: impl FnOnce(&str) -> String) -> Result<()> {
    let path = root.join(PAGE);
    let page = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    fs::write(&path, change(&page)).with_context(|| format!("writing {}", path.display()))
}

/// What follows the first part of the page: all sections.
fn all(page: &str) -> &str {
    page.find("\n## ").and_then(|at| page.get(at..)).unwrap_or_default()
}

/// The page with a section replaced, or added at its end.
fn replaced(page: &str, heading: &str, text: &str) -> String {
    let title = format!("\n## {heading}\n");
    let section = format!("{title}\n{}\n", text.trim());
    let Some((before, rest)) = page.split_once(&title) else {
        return format!("{}\n{section}", page.trim_end());
    };
    format!("{before}{section}{}", all(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_comparisons_preserve_subsystems() {
        let page = "# Old\n\n## Redis\n\n## Subsystems\n\n## One\n";
        assert_eq!(with_comparisons(page, "# New\n"), "# New\n\n## Subsystems\n\n## One\n");
    }

    #[test]
    fn add_and_replace_preserve_other_sections() {
        let page = "# Page\n\nfirst\n";
        let one = replaced(page, "One", "1\n");
        assert_eq!(one, "# Page\n\nfirst\n\n## One\n\n1\n");
        let two = replaced(&one, "Two", "2");
        assert_eq!(replaced(&two, "One", "1b"), "# Page\n\nfirst\n\n## One\n\n1b\n\n## Two\n\n2\n");
        assert_eq!(all(&two), "\n## One\n\n1\n\n## Two\n\n2\n");
        assert_eq!(all(page), "");
    }
}
