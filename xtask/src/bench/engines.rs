//! Measures what holds the index: memory, or an engine.

use std::path::Path;

use anyhow::Result;

use super::Options;
use super::program::{self, Row};

pub(super) fn measure(root: &Path, _: &Path, _: &Options) -> Result<String> {
    Ok(render(&program::run(root, "kvorum-engines", "engines", &[])?))
}

fn render(rows: &[Row<5>]) -> String {
    let rows = rows.iter().map(|(name, [puts, gets, memory, disk, start])| {
        format!("| {name} | {puts:.0} | {gets:.0} | {memory:.0} | {disk:.0} | {start:.0} |\n")
    });
    format!(
        "The storage library alone, one round: 400000 keys with 100-byte values are \
         written twice out of order, 500 per sync, then read. Their in-memory index takes 32 MiB, \
         so `log` runs only with the larger limit.\n\n\
         | `engine`, `index_limit` | puts/s | gets/s | memory, MiB | disk, MiB | startup, ms |\n|---|---|---|---|---|---|\n{}",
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
