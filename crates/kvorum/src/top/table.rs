//! The table of `kvorum top`, compact enough for 80 columns.

use kvorum_client::Pulse;
use kvorum_server::escape;

/// The headings and widths of the numeric columns.
const COLUMNS: [(&str, usize); 9] = [
    ("read/s", 6),
    ("write/s", 7),
    ("fail/s", 6),
    ("p50", 5),
    ("p99", 5),
    ("cpu%", 5),
    ("memory", 6),
    ("disk%", 5),
    ("keys", 5),
];

/// One row of the table.
pub struct Node<'a> {
    /// The node's name.
    pub name: &'a str,
    /// Its state in one word.
    pub state: &'a str,
    /// Its load, if it answers.
    pub pulse: Option<Pulse>,
}

/// The heading and one line per node. Names are shortened to fit `width`.
pub fn lines(nodes: &[Node<'_>], width: usize) -> Vec<String> {
    let mut rows = vec![("node".to_owned(), "state", COLUMNS.map(|(name, _)| name.to_owned()))];
    for node in nodes {
        let cells = node.pulse.as_ref().map_or_else(|| COLUMNS.map(|_| "-".to_owned()), cells);
        rows.push((escape::field(node.name.as_bytes()), node.state, cells));
    }
    let states = rows.iter().map(|(_, state, _)| state.len()).max().unwrap_or_default();
    let used = 1 + states + COLUMNS.iter().map(|(_, width)| 1 + width).sum::<usize>();
    let longest = rows.iter().map(|(name, ..)| name.len()).max().unwrap_or_default();
    let names = longest.min(width.saturating_sub(used)).max("node".len());
    let line = |(name, state, cells): (String, &str, [String; 9])| {
        let cells = cells.iter().zip(COLUMNS).map(|(cell, (_, width))| format!(" {cell:>width$}"));
        format!("{:<names$} {state:<states$}{}", shorten(name, names), cells.collect::<String>())
    };
    rows.into_iter().map(line).collect()
}

/// Keeps the end of a name, which is where the names of one cluster differ.
fn shorten(name: String, width: usize) -> String {
    match name.chars().count().saturating_sub(width) {
        0 => name,
        excess => "~".chars().chain(name.chars().skip(excess + 1)).collect(),
    }
}

fn cells(pulse: &Pulse) -> [String; 9] {
    [
        count(pulse.reads_per_second),
        count(pulse.writes_per_second),
        count(pulse.failures_per_second),
        latency(pulse.median_us),
        latency(pulse.p99_us),
        count(pulse.cpu_percent),
        scaled(pulse.memory_bytes as f64, 1024.0, &["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]),
        count(pulse.disk_percent),
        count(pulse.keys),
    ]
}

fn count(number: impl Into<u64>) -> String {
    match number.into() {
        exact @ 0..100_000 => exact.to_string(),
        large => scaled(large as f64, 1000.0, &["", "k", "M", "G", "T", "P", "E"]),
    }
}

/// Zero means that nothing was measured.
fn latency(micros: u64) -> String {
    match micros {
        0 => "-".to_owned(),
        micros => scaled(micros as f64, 1000.0, &["us", "ms", "s"]),
    }
}

/// A number in three characters, with the first unit in which it fits.
fn scaled(number: f64, step: f64, units: &[&str]) -> String {
    match units {
        [_, larger @ ..] if number >= 999.5 && !larger.is_empty() => {
            scaled(number / step, step, larger)
        }
        _ => format!("{number:.*}{}", usize::from(number < 9.95), units.first().unwrap_or(&"")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_and_large_numbers_fit_80_columns() {
        let pulse = Pulse {
            reads_per_second: 999_999,
            writes_per_second: 99_999,
            failures_per_second: 123_456,
            median_us: 999,
            p99_us: 30_000_000,
            cpu_percent: 12_800,
            memory_bytes: 1023 << 20,
            disk_percent: 100,
            keys: u64::MAX,
            ..Pulse::default()
        };
        let nodes = [
            Node { name: "production-kvorum-12", state: "rebuilding", pulse: Some(pulse) },
            Node { name: "a\x1b\n", state: "down", pulse: None },
        ];
        let expected = [
            "node      state      read/s write/s fail/s   p50   p99  cpu% memory disk%  keys",
            "~vorum-12 rebuilding   1.0M   99999   123k 999us   30s 12800 1.0GiB   100   18E",
            r"a\x1b\n   down            -       -      -     -     -     -      -     -     -",
        ];
        assert_eq!(lines(&nodes, 79), expected);
        assert!(lines(&nodes, 120)[1].starts_with("production-kvorum-12 rebuilding"));
    }

    #[test]
    fn latencies_take_five_characters_at_most() {
        let shown = [0, 85, 2345, 12_345, 2_500_000].map(latency);
        assert_eq!(shown, ["-", "85us", "2.3ms", "12ms", "2.5s"]);
    }
}
