//! The runner's results, and the list of cases that are known to fail.

use anyhow::{Context, Result, ensure};

/// A case that is known to fail.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Difference {
    unit: String,
    case: String,
    /// It passes in some runs.
    is_race: bool,
}

/// The cases of a suite that are known to fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    differences: Vec<Difference>,
}

impl Listed {
    /// Reads paragraphs that give a reason after `#`, and then one `unit: case` per line. The cases
    /// of a reason that begins with "races" may also pass.
    ///
    /// # Errors
    /// Names the line that is no case, or has no reason.
    pub(super) fn read(list: &str) -> Result<Listed> {
        let mut differences = Vec::new();
        for paragraph in list.split("\n\n") {
            for line in paragraph.lines().skip_while(|line| line.starts_with("# ")) {
                ensure!(paragraph.starts_with("# "), "a listed case has no reason: {line}");
                let (unit, case) =
                    line.split_once(": ").with_context(|| format!("no `unit: case`: {line}"))?;
                let is_race = paragraph.starts_with("# races ");
                differences.push(Difference {
                    unit: unit.to_owned(),
                    case: case.to_owned(),
                    is_race,
                });
            }
        }
        Ok(Listed { differences })
    }

    fn of(&self, unit: &str) -> impl Iterator<Item = &Difference> {
        self.differences.iter().filter(move |own| own.unit == unit)
    }
}

/// What became of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    /// The runner leaves it out itself, because of its tags. It can stand for several.
    Ignored,
}

/// What became of the cases of a unit.
#[derive(Debug)]
pub(super) struct Report<'a> {
    unit: &'a str,
    /// In their order: the name, after a failure with what went wrong.
    pub(super) cases: Vec<(Outcome, String)>,
    /// The runner came to the end.
    complete: bool,
}

impl Report<'_> {
    /// Reads what the runner wrote.
    pub(super) fn read<'a>(unit: &'a str, output: &str) -> Report<'a> {
        let mut report = Report { unit, cases: Vec::new(), complete: false };
        for line in output.lines() {
            let line = without_colors(line);
            if line.trim() == "The End" {
                report.complete = true;
                break;
            }
            let Some((status, text)) = line.strip_prefix('[').and_then(|l| l.split_once("]: "))
            else {
                // What goes on behind a failure.
                if let Some((Outcome::Failed, text)) = report.cases.last_mut()
                    && !line.starts_with('[')
                {
                    text.push_str("\n           ");
                    text.push_str(&line);
                }
                continue;
            };
            let case = match status {
                "ok" => (Outcome::Passed, without_time(text).to_owned()),
                "err" | "exception" | "TIMEOUT" => (Outcome::Failed, text.to_owned()),
                "skip" | "ignore" => (Outcome::Ignored, text.to_owned()),
                _ => continue,
            };
            report.cases.push(case);
        }
        report
    }

    /// How many cases came to this.
    pub(super) fn count(&self, outcome: Outcome) -> usize {
        self.cases.iter().filter(|(own, _)| *own == outcome).count()
    }

    /// The failures that are not listed, and the listed cases that did not fail.
    pub(super) fn surprises(&self, listed: &Listed) -> Vec<String> {
        let failures = self.cases.iter().filter(|(outcome, _)| *outcome == Outcome::Failed);
        let failures: Vec<&str> = failures.map(|(_, text)| text.as_str()).collect();
        let is_case = |text: &str, name: &str| text.starts_with(&format!("{name} in tests/"));
        let names = || listed.of(self.unit).map(|own| &own.case);
        let unlisted = failures.iter().filter(|text| !names().any(|name| is_case(text, name)));
        let certain = listed.of(self.unit).filter(|own| !own.is_race).map(|own| &own.case);
        let stale = certain.filter(|name| !failures.iter().any(|text| is_case(text, name)));
        let unlisted = unlisted.map(|text| format!("FAILED {text}"));
        let stale = stale.map(|name| format!("LISTED, but did not fail: {name}"));
        let cut = (!self.complete).then(|| "FAILED to reach the end of the unit".to_owned());
        unlisted.chain(stale).chain(cut).collect()
    }
}

/// A line without the sequences that give it colors.
fn without_colors(line: &str) -> String {
    let mut plain = String::new();
    for (at, part) in line.split("\x1b[").enumerate() {
        let text = if at == 0 { part } else { part.split_once('m').map_or("", |(_, text)| text) };
        plain.push_str(text);
    }
    plain
}

/// The name of a case without the time it took.
fn without_time(text: &str) -> &str {
    text.rsplit_once(" (").map_or(text, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "\
Starting test server at port 21079
[ready]: 4242
\x1b[1;37;49mTesting unit/incr\x1b[0m
[\x1b[0;32;49mok\x1b[0m]: INCR (against) nothing (2 ms)
[\x1b[0;31;49merr\x1b[0m]: INCR of a list in tests/unit/incr.tcl
unknown command
[\x1b[0;33;49mskip\x1b[0m]: functions
[\x1b[0;36;49mignore\x1b[0m]: INCR and replicas: Tag: needs:repl denied
[1/1 \x1b[0;33;49mdone\x1b[0m]: unit/incr (0 seconds)

                   The End
*** [\x1b[0;31;49merr\x1b[0m]: INCR of a list in tests/unit/incr.tcl
";

    #[test]
    fn each_runner_output_case_counted_once() {
        let report = Report::read("unit/incr", OUTPUT);
        let failed = "INCR of a list in tests/unit/incr.tcl\n           unknown command";
        let expected = [
            (Outcome::Passed, "INCR (against) nothing"),
            (Outcome::Failed, failed),
            (Outcome::Ignored, "functions"),
            (Outcome::Ignored, "INCR and replicas: Tag: needs:repl denied"),
        ];
        assert_eq!(report.cases, expected.map(|(outcome, name)| (outcome, name.to_owned())));
        assert!(report.complete);
        let (begin, _) = OUTPUT.split_once("[1/1").unwrap();
        assert!(!Report::read("unit/incr", begin).complete);
    }

    #[test]
    fn the_list_must_name_exactly_the_failures() {
        let surprises =
            |list| Report::read("unit/incr", OUTPUT).surprises(&Listed::read(list).unwrap());
        assert!(surprises("# why\nunit/incr: INCR of a list").is_empty());
        assert_eq!(surprises("").len(), 1);
        assert_eq!(surprises("# why\nunit/incr: INCR of a").len(), 2);
    }

    #[test]
    fn the_lists_of_the_suites_are_well_formed() {
        for suite in [super::super::REDIS, super::super::VALKEY] {
            assert!(Listed::read(suite.listed).unwrap().of("unit/scripting").count() > 0);
        }
    }

    #[test]
    fn list_has_cases_with_units_and_reasons() {
        let listed = Listed::read("# why\nunit/a: x: y\n\n# another\nunit/c: z\n").unwrap();
        assert_eq!(listed.of("unit/a").map(|own| &own.case).collect::<Vec<_>>(), ["x: y"]);
        assert_eq!(listed.of("unit/b").count(), 0);
        assert!(Listed::read("# why\nunit/a: x\n\nunit/a: y").is_err());
        assert!(Listed::read("# why\nunit/a").is_err());
    }
}
