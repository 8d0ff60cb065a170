//! Measures what holds the index: memory, or an engine.

use std::io::Write;
use std::path::Path;

use anyhow::Result;

use super::program::{self, Row};
use super::section;

/// The heading of the section of the page.
const HEADING: &str = "Index engines";

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`.
///
/// # Errors
/// If the program cannot be built or says something else than expected.
pub fn run(root: &Path) -> Result<()> {
    let text = render(&program::run(root, "kvorum-engines", "engines", &[])?);
    write!(std::io::stdout(), "{text}")?;
    section::write(root, HEADING, &text)
}

fn render(rows: &[Row<5>]) -> String {
    let rows = rows.iter().map(|(name, [puts, gets, memory, disk, start])| {
        format!("| {name} | {puts:.0} | {gets:.0} | {memory:.0} | {disk:.0} | {start:.0} |\n")
    });
    format!(
        "`just bench-engines`: one store on a real disk. 400000 keys with 100-byte values are \
         written twice out of order, 500 per sync, then read. Their in-memory index takes 48 MiB, \
         so `log` runs only with the larger limit. *Memory* (process) and *disk* (log and index) \
         are MiB; *start* is the time to open the store.\n\n\
         | engine, index_limit | puts/s | gets/s | memory | disk | start ms |\n|---|---|---|---|---|---|\n{}",
        rows.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_engine_has_a_row() {
        let text = render(&[("redb, 64 MiB".to_owned(), [1000.4, 2000.0, 70.0, 300.0, 12.0])]);
        assert_eq!(text.lines().last(), Some("| redb, 64 MiB | 1000 | 2000 | 70 | 300 | 12 |"));
    }
}
