//! `kvorum man`: manual pages, made from the definition of the command line.

use std::fs;
use std::io;
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Command};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::exit::Exit;
use crate::output;

/// Options of `kvorum man`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvorum man ~/.local/share/man/man1 && man kvorum-put")]
pub struct Options {
    /// Output directory; created if missing.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

/// Writes the pages of `root` and of all commands below it.
///
/// # Errors
/// Those of the files.
pub fn run(options: &Options, root: Command) -> anyhow::Result<Exit> {
    let dir = &options.dir;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let pages = pages(root)?;
    for page in &pages {
        let path = dir.join(&page.file);
        fs::write(&path, &page.text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    output::line(&format!("{} pages in {}", pages.len(), dir.display()))?;
    Ok(Exit::Ok)
}

/// A manual page.
pub struct Page {
    /// The name of its file, such as `kvorum-put.1`.
    pub file: String,
    /// Its source, for man(1).
    pub text: Vec<u8>,
}

/// The pages of `root` and of all commands below it that are not hidden.
///
/// # Errors
/// None that can happen: they are written to memory.
pub fn pages(root: Command) -> io::Result<Vec<Page>> {
    // `help` mirrors the tree of commands, which would double the pages.
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let source = format!("{} {}", root.get_name(), root.get_version().unwrap_or_default());
    let mut pages = Vec::new();
    let mut waiting = vec![root];
    while let Some(command) = waiting.pop() {
        waiting.extend(command.get_subcommands().filter(|one| !one.is_hide_set()).cloned());
        pages.push(page(command, &source)?);
    }
    Ok(pages)
}

fn page(command: Command, source: &str) -> io::Result<Page> {
    let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let has_commands = command.has_subcommands();
    let man = Man::new(command).source(source).manual("User Commands");
    let mut text = Vec::new();
    man.render_title(&mut text)?;
    man.render_name_section(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    man.render_options_section(&mut text)?;
    if has_commands {
        man.render_subcommands_section(&mut text)?;
    }
    notes(&after).to_writer(&mut text)?;
    Ok(Page { file: man.get_filename(), text })
}

/// What stands below the options in `--help`: examples, whose lines stay as they are, and remarks.
fn notes(after: &str) -> Roff {
    let mut page = Roff::new();
    let (examples, remarks): (Vec<&str>, Vec<&str>) =
        after.split("\n\n").filter(|part| !part.is_empty()).partition(|part| is_examples(part));
    for (at, remark) in remarks.into_iter().enumerate() {
        if at == 0 {
            page.control("SH", ["NOTES"]);
        } else {
            page.control("PP", []);
        }
        page.text([roman(remark)]);
    }
    for part in examples {
        page.control("SH", ["EXAMPLES"]);
        page.control("nf", []);
        for line in part.lines().skip(1) {
            page.text([roman(line.trim_start())]);
        }
        page.control("fi", []);
    }
    page
}

fn is_examples(part: &str) -> bool {
    part.starts_with("Example:") || part.starts_with("Examples:")
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    use super::*;
    use crate::cli::Cli;

    fn names(command: &Command, prefix: &str, names: &mut Vec<String>) {
        let name = format!("{prefix}{}", command.get_name());
        for below in command.get_subcommands() {
            self::names(below, &format!("{name}-"), names);
        }
        names.push(name);
    }

    #[test]
    fn every_command_has_a_page() {
        let mut expected = Vec::new();
        names(&Cli::command(), "", &mut expected);
        let mut written: Vec<String> = pages(Cli::command())
            .unwrap()
            .iter()
            .map(|page| page.file.strip_suffix(".1").unwrap().to_owned())
            .collect();
        expected.sort();
        written.sort();
        assert_eq!(written, expected);
        assert!(written.contains(&"kvorum-repair-quarantine-list".to_owned()));
    }

    #[test]
    fn examples_render_verbatim_and_notes_as_paragraphs() {
        let page = notes("Examples:\n  kvorum a\n  kvorum b -- c\n\nOne\nremark.\n\nAnother.");
        let expected = ".SH NOTES\nOne\nremark.\n.PP\nAnother.\n\
                        .SH EXAMPLES\n.nf\nkvorum a\nkvorum b \\-\\- c\n.fi\n";
        assert!(page.to_roff().ends_with(expected), "{}", page.to_roff());
    }
}
