//! Paired measurements: the systems of a row take turns, so that noise falls on all of them.

use std::fmt::Write as _;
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

/// A column of ratios between two systems, by their positions.
pub(super) struct Ratio {
    pub(super) title: &'static str,
    pub(super) of: usize,
    pub(super) to: usize,
    pub(super) figure: fn(&Sample) -> f64,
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
        writeln!(std::io::stdout(), "{}", self.line(&row, &[]))?;
        self.rows.push(row);
        Ok(())
    }

    /// The table in Markdown, with the ratios whose systems it has.
    pub(super) fn render(&self, ratios: &[Ratio]) -> Result<String> {
        let ratios: Vec<_> = ratios.iter().filter(|it| it.to < self.systems.len()).collect();
        let titles = self.systems.iter().copied().chain(ratios.iter().map(|ratio| ratio.title));
        let titles: Vec<_> = titles.collect();
        let mut text =
            format!("| | {} |\n|---|{}\n", titles.join(" | "), "--:|".repeat(titles.len()));
        for row in &self.rows {
            writeln!(text, "{}", self.line(row, &ratios))?;
        }
        Ok(text)
    }

    fn line(&self, row: &Row, ratios: &[&Ratio]) -> String {
        let figures = (0..self.systems.len()).map(|system| {
            let per_second = row.median(system, |it| it.per_second)?;
            Some(format!("{} ({:.1})", thousands(per_second), row.median(system, |it| it.cpu)?))
        });
        let ratios = ratios.iter().map(|ratio| Some(format!("{:.2}", row.ratio(ratio)?)));
        let cells = figures.chain(ratios).map(|cell| cell.unwrap_or_else(|| "–".to_owned()));
        format!("| {} | {} |", row.work, cells.collect::<Vec<_>>().join(" | "))
    }
}

impl Row {
    pub(super) fn median(&self, system: usize, figure: fn(&Sample) -> f64) -> Option<f64> {
        median(self.rounds.get(system)?.iter().map(figure).collect())
    }

    /// The median of the ratios within each round.
    pub(super) fn ratio(&self, Ratio { of, to, figure, .. }: &Ratio) -> Option<f64> {
        let pairs = self.rounds.get(*of)?.iter().zip(self.rounds.get(*to)?);
        median(pairs.map(|(of, to)| figure(of) / figure(to)).collect())
    }
}

/// A rate in thousands.
pub(super) fn thousands(rate: f64) -> String {
    format!("{:.*}k", usize::from(rate < 100_000.0), rate / 1000.0)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn systems_alternate_and_ratios_are_per_round() {
        let cpus = RefCell::new([2.0, 1.0, 9.0, 3.0, 4.0, 8.0].into_iter());
        let run = || {
            let cpu = cpus.borrow_mut().next().unwrap();
            Ok(Sample { per_second: 400_000.0 / cpu, cpu, shard_cpu: 0.0 })
        };
        let mut table = Table::new(&["a", "b", "c"]);
        table.measure("SET", 3, &[&run, &run]).unwrap();
        let ratio = |to| Ratio { title: "ratio", of: 0, to, figure: |it| it.cpu };
        assert_eq!(
            table.render(&[ratio(1), ratio(3)]).unwrap(),
            "| | a | b | c | ratio |\n|---|--:|--:|--:|--:|\n\
             | SET | 100k (4.0) | 133k (3.0) | – | 2.00 |\n"
        );
    }
}
