//! How much of the product the tests reach, by lines.
//!
//! The figures come from llvm's coverage (`scripts/coverage.sh`). It counts tests as well; here they
//! are left out, so that writing tests does not raise the figure by itself.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::tidy::Source;

/// The least share of the lines that the tests must reach, in percent.
const LEAST: f64 = 85.0;
/// How many files with the most lines that no test reaches are shown.
const SHOWN: usize = 20;
/// Crates that are tools of the tests.
const TOOLS: [&str; 1] = ["sim"];

/// Lines that can be reached, and how many of them are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Lines {
    all: usize,
    reached: usize,
}

impl Lines {
    fn add(&mut self, other: Lines) {
        self.all += other.all;
        self.reached += other.reached;
    }

    fn percent(self) -> f64 {
        100.0 * self.reached as f64 / self.all.max(1) as f64
    }

    const fn missed(self) -> usize {
        self.all - self.reached
    }
}

/// Reads figures in the format of lcov, and prints the coverage of the product below `root`.
///
/// # Errors
/// If fewer lines are reached than must be, or a file cannot be read.
pub fn run(root: &Path, figures: &Path) -> Result<()> {
    let told =
        fs::read_to_string(figures).with_context(|| format!("reading {}", figures.display()))?;
    let files = by_file(&told, root)?;
    let page = render(&files);
    write!(std::io::stdout(), "{page}")?;
    let percent = total(files.values()).percent();
    ensure!(percent >= LEAST, "the tests reach {percent:.1} % of the lines; {LEAST} % are wanted");
    Ok(())
}

/// The lines of each file of the product, by its path below `root`.
fn by_file(told: &str, root: &Path) -> Result<BTreeMap<String, Lines>> {
    let mut files = BTreeMap::<String, Lines>::new();
    for record in told.split("end_of_record") {
        let Some(path) = record.lines().find_map(|line| line.strip_prefix("SF:")) else { continue };
        let Some(name) = Path::new(path).strip_prefix(root).ok().and_then(Path::to_str) else {
            continue;
        };
        let package = name.strip_prefix("crates/").and_then(|rest| rest.split('/').next());
        if package.is_none_or(|package| TOOLS.contains(&package)) {
            continue;
        }
        let text = fs::read_to_string(path).with_context(|| format!("reading {path}"))?;
        let lines = product_lines(record, &Source::parse(name, &text));
        if lines.all > 0 {
            files.entry(name.to_owned()).or_default().add(lines);
        }
    }
    ensure!(!files.is_empty(), "there are no figures of this repository");
    Ok(files)
}

/// Counts the lines of a record that are not tests.
fn product_lines(record: &str, source: &Source) -> Lines {
    let mut lines = Lines::default();
    for (line, times) in record.lines().filter_map(|line| line.strip_prefix("DA:")?.split_once(','))
    {
        if line.parse().is_ok_and(|line| !source.is_test(line)) {
            lines.add(Lines { all: 1, reached: usize::from(times != "0") });
        }
    }
    lines
}

fn total<'a>(files: impl Iterator<Item = &'a Lines>) -> Lines {
    files.fold(Lines::default(), |mut sum, lines| {
        sum.add(*lines);
        sum
    })
}

fn render(files: &BTreeMap<String, Lines>) -> String {
    let mut crates = BTreeMap::<&str, Lines>::new();
    for (name, lines) in files {
        crates.entry(name.split('/').nth(1).unwrap_or_default()).or_default().add(*lines);
    }
    let all = total(files.values());
    let mut page = format!(
        "Of {} lines of the product that can be reached, the tests reach **{:.1} %**. Processes that \
         are killed tell nothing of what they did.\n\n\
         | crate | lines | reached |\n|---|---|---|\n",
        all.all,
        all.percent()
    );
    let row = |page: &mut String, name: &str, lines: Lines| {
        writeln!(page, "| {name} | {} | {:.1} % |", lines.all, lines.percent())
    };
    let mut most_missed: Vec<_> = files.iter().collect();
    most_missed.sort_by_key(|(_, lines)| std::cmp::Reverse(lines.missed()));
    for (name, lines) in crates {
        // Writing to a string does not fail.
        let _ = row(&mut page, name, lines);
    }
    page += "\nThe files with the most lines that no test reaches:\n\n| file | lines | reached |\n|---|---|---|\n";
    for (name, lines) in most_missed.into_iter().take(SHOWN) {
        let _ = row(&mut page, &format!("`{name}`"), *lines);
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_of_the_product_count() {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let code = "fn a() {\n}\nfn b() {\n}\n#[cfg(test)]\nmod tests {\n}\n";
        let [one, other] =
            ["crates/one/src/lib.rs", "crates/sim/src/lib.rs"].map(|at| write(at, code));
        let record = |path| format!("SF:{path}\nDA:1,5\nDA:2,5\nDA:3,0\nDA:6,7\nend_of_record\n");
        let told = record(one) + &record(other) + &record("/elsewhere/lib.rs".to_owned());
        let files = by_file(&told, root.path()).unwrap();
        let lines = Lines { all: 3, reached: 2 };
        assert_eq!(files, [("crates/one/src/lib.rs".to_owned(), lines)].into());
        let page = render(&files);
        assert!(page.contains("\n| one | 3 | 66.7 % |\n"), "{page}");
        assert!(by_file("", root.path()).is_err());
    }
}
