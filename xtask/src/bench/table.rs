//! Paired measurements: the systems of a row take turns, so that noise falls on all of them.

use std::io::Write as _;

use anyhow::Result;

use super::load::median;

/// One round of one system.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Sample {
    pub(super) per_second: f64,
    /// CPU microseconds of all server processes per request.
    pub(super) cpu: f64,
    /// The part of it that the leader's shard thread took, if that was measured.
    pub(super) shard_cpu: f64,
}

/// Runs one round.
pub(super) type Run<'a> = &'a dyn Fn() -> Result<Sample>;

/// Workloads by systems.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) systems: Vec<&'static str>,
    pub(super) rows: Vec<Row>,
}

/// The rounds of each system at one workload.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) work: String,
    rounds: Vec<Vec<Sample>>,
}

impl Table {
    pub(super) fn new(systems: &[&'static str]) -> Table {
        Table { systems: systems.to_vec(), rows: Vec::new() }
    }

    /// Adds a row for the first systems, one per run.
    pub(super) fn measure(&mut self, work: &str, rounds: usize, runs: &[Run<'_>]) -> Result<()> {
        self.measure_some(work, rounds, &runs.iter().copied().map(Some).collect::<Vec<_>>())
    }

    /// The same, leaving out the systems without a run.
    pub(super) fn measure_some(
        &mut self,
        work: &str,
        rounds: usize,
        runs: &[Option<Run<'_>>],
    ) -> Result<()> {
        let mut row = Row { work: work.to_owned(), rounds: vec![Vec::new(); runs.len()] };
        for _ in 0..rounds {
            for (run, samples) in runs.iter().zip(&mut row.rounds) {
                samples.extend(run.map(|run| run()).transpose()?);
            }
        }
        writeln!(std::io::stdout(), "{}", self.line(&row, None))?;
        self.rows.push(row);
        Ok(())
    }

    /// The table in Markdown. A last column divides the first system's rate by that of the system `divisor`.
    pub(super) fn render(&self, divisor: Option<usize>) -> String {
        let ratio = divisor
            .and_then(|at| Some(format!("{} ÷ {}", self.systems.first()?, self.systems.get(at)?)));
        let titles: Vec<&str> = self.systems.iter().copied().chain(ratio.as_deref()).collect();
        let rows: String = self.rows.iter().map(|row| self.line(row, divisor) + "\n").collect();
        format!("| | {} |\n|---|{}\n{rows}", titles.join(" | "), "--:|".repeat(titles.len()))
    }

    fn line(&self, row: &Row, divisor: Option<usize>) -> String {
        let figures = (0..self.systems.len()).map(|system| {
            let per_second = row.median(system, |it| it.per_second)?;
            Some(format!("{} ({:.1})", thousands(per_second), row.median(system, |it| it.cpu)?))
        });
        let ratio =
            divisor.map(|at| Some(format!("{:.2}", row.printed_rate(0)? / row.printed_rate(at)?)));
        let cells = figures.chain(ratio).map(|cell| cell.unwrap_or_else(|| "–".to_owned()));
        format!("| {} | {} |", row.work, cells.collect::<Vec<_>>().join(" | "))
    }
}

impl Row {
    pub(super) fn median(&self, system: usize, figure: fn(&Sample) -> f64) -> Option<f64> {
        median(self.rounds.get(system)?.iter().map(figure).collect())
    }

    /// The rate as it is printed, so that a reader who divides gets the printed ratio.
    fn printed_rate(&self, system: usize) -> Option<f64> {
        thousands(self.median(system, |it| it.per_second)?).trim_end_matches('k').parse().ok()
    }
}

/// A rate in thousands, with three digits.
pub(super) fn thousands(rate: f64) -> String {
    let decimals = [100_000.0, 10_000.0, 1_000.0].iter().filter(|limit| rate < **limit).count();
    format!("{:.decimals$}k", rate / 1000.0)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn ratio_is_quotient_of_printed_medians() {
        let cpus = RefCell::new([2.0, 1.0, 9.0, 3.0, 4.0, 8.0].into_iter());
        let run = || {
            let cpu = cpus.borrow_mut().next().unwrap();
            Ok(Sample { per_second: 400_000.0 / cpu, cpu, shard_cpu: 0.0 })
        };
        let mut table = Table::new(&["a", "b", "c"]);
        table.measure("SET", 3, &[&run, &run]).unwrap();
        assert_eq!(
            table.render(Some(1)),
            "| | a | b | c | a ÷ b |\n|---|--:|--:|--:|--:|\n\
             | SET | 100k (4.0) | 133k (3.0) | – | 0.75 |\n"
        );
    }
}
