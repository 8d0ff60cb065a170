//! Measures a store under load: what a key takes, what is written for it, how long requests wait
//! while the store keeps its files in order, and how long a start takes.

use std::path::Path;

use anyhow::Result;

use super::Options;
use super::program::{self, Row};

/// Thousands of keys, so that a scaled number still fills whole batches.
const THOUSANDS: [u32; 2] = [1000, 20_000];

pub(super) fn measure(root: &Path, _: &Path, options: &Options) -> Result<String> {
    let [few, many] = THOUSANDS.map(|count| format!("{}000", options.scaled(count)));
    Ok(render(&program::run(root, "kvorum-storage", "load", &[few.as_str(), many.as_str()])?))
}

/// One column per number of keys.
fn render(stores: &[Row<10>]) -> String {
    let line = |name: &str, cells: Vec<String>| format!("| {name} | {} |\n", cells.join(" | "));
    let row = |name, at: usize, digits| {
        let figure = |(_, figures): &Row<10>| figures.get(at).copied().unwrap_or_default();
        line(name, stores.iter().map(|store| format!("{:.digits$}", figure(store))).collect())
    };
    [
        "The storage library alone, one round: 16-byte keys and values are inserted out of order, 500 per sync, \
         then overwritten during checkpoints and compaction. See [More keys](#more-keys) for memory.\n\n"
            .to_owned(),
        line("keys", stores.iter().map(|(keys, _)| keys.clone()).collect()),
        line("---", stores.iter().map(|_| "---".to_owned()).collect()),
        row("inserts/s", 0, 0),
        row("overwrites/s", 1, 0),
        row("peak disk bytes per live byte", 3, 2),
        row("bytes written per byte stored", 4, 2),
        row("slowest batch, ms", 7, 1),
        row("startup after a crash, s", 9, 2),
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
        assert!(text.ends_with("\n| startup after a crash, s | 0.25 | 12.00 |\n"), "{text}");
    }
}
