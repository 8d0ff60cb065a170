//! Measures what it costs to maintain the sums that replicas compare.
//!
//! A program of the storage crate puts the same records into two stores in memory, in turns; one
//! of them hashes. Its figures are CPU times of a put; the page of benchmarks has those of a SET of
//! the whole cluster, which is three puts and everything around them.

use std::fs;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};

use super::program::{self, Row};
use super::section;

/// The heading of the section of the page.
const HEADING: &str = "Digest overhead";
/// How many replicas put what a client sets.
const REPLICAS: f64 = 3.0;
/// The cheapest kind of write on the page: the worst one to add something to.
const CHEAPEST: &str = "| eventual SET, pipelining 16 |";

/// Measures, and writes a section of `docs/reference/benchmarks.md` below `root`.
///
/// # Errors
/// If the program cannot be built or says something else than expected, or the page does not have
/// the CPU time of a SET.
pub fn run(root: &Path) -> Result<()> {
    let puts = program::run(root, "kvorum-storage", "digests", &[])?;
    let page = fs::read_to_string(root.join("docs/reference/benchmarks.md"))?;
    let text = render(&puts, &page)?;
    write!(std::io::stdout(), "{text}")?;
    section::write(root, HEADING, &text)
}

/// The CPU time of a SET on all nodes together, in nanoseconds: its first cell has microseconds in
/// parentheses.
fn set_ns(page: &str) -> Option<f64> {
    let row = page.lines().find(|line| line.starts_with(CHEAPEST))?;
    let micros: f64 = row.split(['(', ')']).nth(1)?.parse().ok()?;
    Some(micros * 1000.0)
}

/// Shows the CPU time of each kind of put, without the sums and with them, in nanoseconds.
fn render(puts: &[Row<2>], page: &str) -> Result<String> {
    let set = set_ns(page).context("the page has no CPU time of a SET: run `bench` first")?;
    let rows = puts.iter().map(|(name, [without, with])| {
        // Without the zero, what rounds to nothing from below would be shown as minus nothing.
        let share = |added: f64, of: f64| (1000.0 * added / of).round() / 10.0 + 0.0;
        format!(
            "| {name} | {without:.0} | {with:.0} | {:.1} % | {:.1} % |\n",
            share(with - without, *without),
            share((with - without) * REPLICAS, set),
        )
    });
    Ok(format!(
        "`cargo xtask bench digests`: median CPU nanoseconds per put in a store of a million keys \
         on an in-memory disk, without and with anti-entropy digests. Less than 1 % is noise. The \
         last column is the cost on three replicas as a share of a whole eventual SET with \
         pipelining 16.\n\n\
         | put of | without | with | more | of a SET |\n|---|---|---|---|---|\n{}",
        rows.collect::<String>()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overhead_shown_relative_to_put_and_set() {
        let page = format!("x\n{CHEAPEST} 168k (7.5) | 90.0k (12.0) | 0.62 |\ny\n");
        let text = render(&[("a new key".to_owned(), [500.0, 525.0])], &page).unwrap();
        assert_eq!(text.lines().last(), Some("| a new key | 500 | 525 | 5.0 % | 1.0 % |"));
        let text = render(&[("a new key".to_owned(), [500.0, 499.9])], &page).unwrap();
        assert_eq!(text.lines().last(), Some("| a new key | 500 | 500 | 0.0 % | 0.0 % |"));
    }

    #[test]
    fn page_without_set_time_is_error() {
        assert!(render(&[("a new key".to_owned(), [500.0, 525.0])], "").is_err());
    }
}
