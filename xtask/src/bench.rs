//! Benchmarks. [`run`] writes `docs/reference/benchmarks.md` and its chart from one run; the public modules
//! each measure one subsystem.

pub mod backup;
mod ceiling;
mod chart;
mod cluster;
pub mod cold_reads;
pub mod collections;
mod comparisons;
pub mod convergence;
mod counts;
pub mod digests;
pub mod engines;
pub mod failover;
mod generator;
mod h2load;
pub mod import;
pub mod large_requests;
mod load;
pub mod moves;
mod page;
pub mod peers;
mod program;
pub mod regions;
mod scale;
mod section;
pub mod security;
mod slow_syncs;
pub mod store;
mod table;
pub mod watch;
mod writer;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::server::{self, Server};

use generator::Protocol;

/// How to measure.
#[derive(Clone, Debug)]
pub struct Options {
    /// How often each case is measured; odd, so that there is a median.
    pub rounds: usize,
    /// Multiplies the number of requests of every case.
    pub scale: f64,
    /// An earlier build of kvorum to compare with.
    pub baseline: Option<PathBuf>,
}

impl Default for Options {
    fn default() -> Options {
        Options { rounds: 5, scale: 1.0, baseline: None }
    }
}

impl Options {
    /// A number of requests or keys, scaled.
    fn scaled(&self, count: u32) -> u32 {
        (f64::from(count) * self.scale).max(1.0) as u32
    }

    /// Reads `--rounds N`, `--scale X` and `--baseline BINARY`.
    ///
    /// # Errors
    /// Names the argument that is not understood.
    pub fn parse(arguments: &[&str]) -> Result<Options> {
        let mut options = Options::default();
        for pair in arguments.chunks(2) {
            match *pair {
                ["--rounds", number] => options.rounds = number.parse()?,
                ["--scale", number] => options.scale = number.parse()?,
                ["--baseline", binary] => options.baseline = Some(binary.into()),
                _ => bail!("not an option of bench: {}", pair.join(" ")),
            }
        }
        if options.rounds % 2 == 0 || options.scale <= 0.0 {
            bail!("--rounds is an odd number, --scale a positive one");
        }
        Ok(options)
    }
}

/// The number of the eventual keyspace that the cluster has beside its default.
const EVENTUAL: u8 = 1;

/// What is measured.
#[derive(Clone, Copy)]
pub(crate) struct System<'a> {
    /// Its name on the page.
    pub(crate) name: &'static str,
    pub(crate) server: &'a Server,
    pub(crate) protocol: Protocol,
}

impl System<'_> {
    /// etcd has no pipelining to compare with.
    fn supports(&self, pipeline: u32) -> bool {
        pipeline == 1 || !matches!(self.protocol, Protocol::Etcd)
    }
}

/// Measures and writes `docs/reference/benchmarks.md` and `docs/reference/benchmarks.svg` below `root`.
///
/// # Errors
/// If a program is missing, a server does not start, or an answer is not understood.
pub fn run(root: &Path, options: &Options) -> Result<()> {
    let conditions = page::conditions(options)?;
    let scratch = server::scratch_directory("bench")?;
    let measured = comparisons::measure(root, &scratch, options)
        .and_then(|compared| Ok((compared, scale::measure(root, &scratch, options)?)));
    fs::remove_dir_all(&scratch).with_context(|| format!("removing {}", scratch.display()))?;
    let (compared, scale) = measured?;
    fs::write(root.join("docs/reference/benchmarks.svg"), chart::render(&compared)?)?;
    section::write_comparisons(root, &page::render(&conditions, options, &compared, &scale)?)
}
