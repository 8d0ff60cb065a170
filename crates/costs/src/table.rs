//! The counts of all cases as text, and their comparison with a baseline.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use anyhow::{Context as _, Error, Result};

const HEADING: &str = "case                      instructions  allocations    log bytes";
/// A count may rise by this factor.
const TOLERANCE: f64 = 1.05;
/// And by the error of rounding, which matters for the smallest.
const ROUNDING: f64 = 0.1;

/// Instructions, allocations and log bytes per command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost([f64; 3]);

impl Cost {
    pub(crate) fn per_command(totals: [u64; 3], commands: usize) -> Cost {
        Cost(totals.map(|total| total as f64 / commands as f64))
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [instructions, allocations, log_bytes] = self.0;
        write!(out, "{instructions:>13.0}{allocations:>13.1}{log_bytes:>13.1}")
    }
}

/// The cost of each case, by its name.
#[derive(Debug, Default)]
pub(crate) struct Table(Vec<(String, Cost)>);

impl Table {
    pub(crate) fn add(&mut self, name: &str, cost: Cost) {
        self.0.push((name.to_owned(), cost));
    }

    fn get(&self, name: &str) -> Option<Cost> {
        self.0.iter().find(|(case, _)| case == name).map(|(_, cost)| *cost)
    }

    /// The table with the change in instructions.
    pub(crate) fn compared_with(&self, before: &Table) -> String {
        let mut text = format!("{HEADING}\n");
        for (name, cost) in &self.0 {
            let change = before.get(name).map_or(f64::NAN, |before| cost.0[0] / before.0[0] - 1.0);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{name:<25}{cost}{:>+9.1} %", 100.0 * change);
        }
        text
    }

    /// The cases of which a count has risen beyond the tolerance, or that the baseline lacks.
    pub(crate) fn risen_since(&self, before: &Table) -> Vec<&str> {
        let has_risen = |(name, cost): &&(String, Cost)| {
            before.get(name).is_none_or(|before| {
                cost.0.iter().zip(before.0).any(|(now, then)| *now > then * TOLERANCE + ROUNDING)
            })
        };
        self.0.iter().filter(has_risen).map(|(name, _)| name.as_str()).collect()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "{HEADING}")?;
        self.0.iter().try_for_each(|(name, cost)| writeln!(out, "{name:<25}{cost}"))
    }
}

impl FromStr for Table {
    type Err = Error;

    fn from_str(text: &str) -> Result<Table> {
        let row = |line: &str| {
            let mut words = line.split_whitespace();
            let name = words.next()?.to_owned();
            let mut count = || words.next()?.parse().ok();
            Some((name, Cost([count()?, count()?, count()?])))
        };
        let rows =
            text.lines().skip(1).map(|line| row(line).context(format!("no counts in {line:?}")));
        Ok(Table(rows.collect::<Result<_>>()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rise_of_any_count_by_over_five_percent_is_found() {
        let table = |rows: &str| format!("{HEADING}\n{rows}").parse::<Table>().unwrap();
        let before = table("a 1000 10 100\nb 1000 10 100\nc 1000 10 100\nd 1000 10 100");
        let before = before.to_string().parse().unwrap();
        let now = table("a 1050 9 0\nb 1051 10 100\nc 900 11 100\nd 900 10 106\nnew 1 1 1");
        assert_eq!(now.risen_since(&before), ["b", "c", "d", "new"]);
    }
}
