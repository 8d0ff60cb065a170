//! Measures a store under load: what a key takes, what is written for it, how long requests wait
//! while the store keeps its files in order, and how long a start takes.

use std::io::Write;
use std::path::Path;

use anyhow::Result;

use super::program::{self, Row};
use super::section;

/// The heading of the section of the page.
const HEADING: &str = "Store under load";
/// The numbers of keys, unless others are asked for.
const KEYS: [&str; 2] = ["1000000", "100000000"];

/// Measures stores with these numbers of keys, and writes a section of `docs/reference/benchmarks.md` below
/// `root`.
///
/// # Errors
/// If the program cannot be built or says something else than expected: also if memory or disk are
/// too small.
pub fn run(root: &Path, keys: &[&str]) -> Result<()> {
    let keys = if keys.is_empty() { &KEYS } else { keys };
    let text = render(&program::run(root, "kvorum-storage", "load", keys)?);
    write!(std::io::stdout(), "{text}")?;
    section::write(root, HEADING, &text)
}

/// One column per number of keys.
fn render(stores: &[Row<10>]) -> String {
    let line = |name: &str, cells: Vec<String>| format!("| {name} | {} |\n", cells.join(" | "));
    let row = |name, at: usize, digits| {
        let figure = |(_, figures): &Row<10>| figures.get(at).copied().unwrap_or_default();
        line(name, stores.iter().map(|store| format!("{:.digits$}", figure(store))).collect())
    };
    [
        "`just bench-store`: one store on a real disk. 16-byte keys and values are inserted out \
         of order, 500 per sync, then overwritten at full speed, with checkpoints and compaction \
         on a second thread. The store is then reopened without a clean close.\n\n"
            .to_owned(),
        line("keys", stores.iter().map(|(keys, _)| keys.clone()).collect()),
        line("---", stores.iter().map(|_| "---".to_owned()).collect()),
        row("new keys per second", 0, 0),
        row("values replaced per second", 1, 0),
        row("memory of the process per key, bytes", 2, 0),
        row("most space on the disk, per byte of live records", 3, 2),
        row("written to the disk, per byte of records put", 4, 2),
        row("longest turn without its sync, ms", 5, 1),
        row("99.9 % of the turns, syncs included, take at most, ms", 6, 1),
        row("longest turn, ms", 7, 1),
        row("most that a start would have replayed, MiB", 8, 0),
        row("start, seconds", 9, 2),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_of_keys_has_a_column() {
        let store = |keys: &str, start| {
            (keys.to_owned(), [5e5, 4e5, 130.0, 1.8, 2.1, 1.0, 5.0, 30.0, 256.0, start])
        };
        let text = render(&[store("1000", 0.25), store("2000", 12.0)]);
        assert!(text.contains("\n| keys | 1000 | 2000 |\n| --- | --- | --- |\n"), "{text}");
        assert!(text.ends_with("\n| start, seconds | 0.25 | 12.00 |\n"), "{text}");
    }
}
