//! The finished sections of a run, kept on disk so that a failure does not lose them.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::chart;
use super::section::{Measured, Section};

/// A directory with one file per finished section.
pub(super) struct Draft(PathBuf);

impl Draft {
    /// Continues the draft in `directory` if it has the same conditions, and starts a new one otherwise.
    pub(super) fn open(directory: &Path, conditions: &str) -> Result<Draft> {
        let file = directory.join("conditions");
        if fs::read_to_string(&file).is_ok_and(|saved| saved != conditions) {
            fs::remove_dir_all(directory)?;
        }
        fs::create_dir_all(directory)?;
        fs::write(file, conditions)?;
        Ok(Draft(directory.to_owned()))
    }

    /// Measures every missing section, also after one has failed, and joins them all.
    pub(super) fn complete(
        &self,
        sections: &[&Section],
        measure: impl Fn(&Section) -> Result<Measured>,
    ) -> Result<Measured> {
        let mut text = String::new();
        let mut failed = Vec::new();
        for section in sections {
            let file = self.0.join(section.name).with_extension("md");
            if !file.exists() {
                match measure(section) {
                    Ok(measured) => self.save(&file, &measured)?,
                    Err(error) => {
                        writeln!(std::io::stderr(), "{} failed: {error:#}", section.name)?;
                        failed.push(section.name);
                        continue;
                    }
                }
            }
            text += &fs::read_to_string(file)?;
        }
        ensure!(
            failed.is_empty(),
            "failed: {}; repeat the command to add them to the finished sections in {}",
            failed.join(", "),
            self.0.display()
        );
        Ok(Measured { text, chart: fs::read_to_string(self.0.join(chart::FILE)).ok() })
    }

    pub(super) fn remove(self) -> Result<()> {
        Ok(fs::remove_dir_all(self.0)?)
    }

    fn save(&self, file: &Path, measured: &Measured) -> Result<()> {
        if let Some(svg) = &measured.chart {
            fs::write(self.0.join(chart::FILE), svg)?;
        }
        Ok(fs::write(file, &measured.text)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::section::PAGE;

    #[test]
    fn finished_sections_survive_under_equal_conditions() {
        let directory = tempfile::tempdir().unwrap();
        let sections: Vec<&Section> = PAGE.iter().take(3).collect();
        let run = |conditions: &str, text: &str, failing: &str| {
            Draft::open(directory.path(), conditions).unwrap().complete(&sections, |section| {
                ensure!(section.name != failing, "broken");
                Ok(Measured { text: text.to_owned(), chart: None })
            })
        };
        assert!(run("old binary", "1", sections[1].name).is_err());
        assert_eq!(run("old binary", "2", "").unwrap().text, "121");
        assert_eq!(run("new binary", "3", "").unwrap().text, "333");
    }
}
