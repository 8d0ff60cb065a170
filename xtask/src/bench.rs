//! Benchmarks. [`run`] writes `docs/reference/benchmarks.md` and its chart, or prints single sections.

mod backup;
mod ceiling;
mod chart;
mod cluster;
mod cold_reads;
mod comparisons;
mod convergence;
mod counts;
mod digests;
mod draft;
mod engines;
mod eviction;
mod failover;
mod families;
mod generator;
mod h2load;
mod import;
mod jobs;
mod keyspaces;
mod large_requests;
mod load;
mod moves;
mod options;
mod page;
mod peers;
mod prerequisites;
mod program;
mod regions;
mod replicated;
mod scale;
mod section;
mod security;
mod slow_syncs;
mod stalls;
mod store;
mod table;
mod watch;
mod writer;

use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::server;
use options::Options;
use section::{DEVELOPER, PAGE, Section};

/// Runs `cargo xtask bench ARGUMENTS`. Only a run without arguments writes the page below `root`.
///
/// # Errors
/// If an argument is invalid, a prerequisite is missing, or a section fails.
pub fn run(root: &Path, arguments: &[&str]) -> Result<()> {
    let named = arguments.iter().take_while(|word| !word.starts_with('-')).count();
    let (names, flags) = arguments.split_at(named);
    let options = Options::parse(flags)?;
    let sections: Vec<&Section> = if names.is_empty() {
        PAGE.iter().collect()
    } else {
        names.iter().copied().map(find).collect::<Result<_>>()?
    };
    prerequisites::check(sections.iter().flat_map(|section| section.needs).copied())?;
    if !names.is_empty() {
        return sections.iter().try_for_each(|section| section.run(root, &options).map(drop));
    }
    let introduction = page::introduction(root, &options)?;
    let binary = server::binary(root)?;
    let modified = binary.metadata()?.modified()?;
    let draft = draft::Draft::open(
        &std::env::current_exe()?.with_file_name("bench-draft"),
        &format!("{binary:?} {modified:?} {options:?}\n{introduction}"),
    )?;
    let measured = draft.complete(&sections, |section| {
        ensure!(binary.metadata()?.modified()? == modified, "the binary changed during the run");
        section.run(root, &options)
    })?;
    let text = introduction + &measured.text;
    if arguments.is_empty() {
        let directory = root.join("docs/reference");
        std::fs::write(
            directory.join(chart::FILE),
            measured.chart.context("the chart is missing")?,
        )?;
        std::fs::write(directory.join("benchmarks.md"), text)?;
    } else {
        write!(std::io::stdout(), "\n{text}")?;
    }
    draft.remove()
}

/// Prints the names of the sections.
///
/// # Errors
/// If standard output is closed.
pub fn list() -> Result<()> {
    for (title, sections) in [("On the page:", PAGE), ("Only printed:", DEVELOPER)] {
        writeln!(std::io::stdout(), "{title}")?;
        for Section { name, heading, .. } in sections {
            writeln!(std::io::stdout(), "  {name:21}{heading}")?;
        }
    }
    Ok(())
}

fn find(name: &str) -> Result<&'static Section> {
    let found = PAGE.iter().chain(DEVELOPER).find(|section| section.name == name);
    found.with_context(|| format!("there is no section {name}; see `bench --list`"))
}
