//! The sections of the page of measurements, each written by one command.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result};

use crate::server;

const PAGE: &str = "docs/measurements.md";

/// Measures in a directory that is removed afterwards, prints the section that comes of it, and writes it into
/// the page.
pub(super) fn measure(
    root: &Path,
    heading: &str,
    measure: impl FnOnce(&Path) -> Result<String>,
) -> Result<()> {
    measure_into(&root.join(PAGE), heading, measure)
}

/// As [`measure`], for a section of another page.
pub(super) fn measure_into(
    page: &Path,
    heading: &str,
    measure: impl FnOnce(&Path) -> Result<String>,
) -> Result<()> {
    let scratch = server::scratch_directory("bench")?;
    let measured = measure(&scratch);
    fs::remove_dir_all(&scratch)?;
    let text = measured?;
    write!(std::io::stdout(), "{text}")?;
    write_into(page, heading, &text)
}

/// Writes a section of `docs/measurements.md` below `root`; the others stay as they are.
pub(super) fn write(root: &Path, heading: &str, text: &str) -> Result<()> {
    write_into(&root.join(PAGE), heading, text)
}

fn write_into(path: &Path, heading: &str, text: &str) -> Result<()> {
    let page = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    fs::write(path, replaced(&page, heading, text))
        .with_context(|| format!("writing {}", path.display()))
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
