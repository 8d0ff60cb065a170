//! Counts what commands cost on three nodes, and compares that with a baseline.
//!
//! Times differ by several percent from run to run, which hides most single optimisations. Counts of
//! instructions do not. The program runs itself under callgrind, as one thread with a simulated clock.

#![allow(clippy::print_stdout)] // Printing is what this program is for.

mod callgrind;
mod clients;
mod cluster;
mod relay;
mod table;
mod web;

use std::path::PathBuf;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use kvorum_allocator as _;
use kvorum_workloads::{CASES, Case, Interface, Operation, Size};

use self::callgrind::Run;
use self::clients::Clients;
use self::cluster::Cluster;
use self::table::{Cost, Table};
use self::web::WebClients;

/// The operations of a case that are counted, and those before them.
const COUNTED: usize = 640;
const WARM_UP: usize = 160;
const SIZE: Size = Size { operations: COUNTED + WARM_UP, large: 20_000 };
const SETUP_DEPTH: usize = 4;

/// Prints the instructions, allocations and log bytes per command, summed over three nodes.
#[derive(Debug, Parser)]
#[command(after_help = "Example: kvorum-costs --baseline before.txt hset hget")]
struct Arguments {
    /// Runs only the cases whose names begin with one of these.
    names: Vec<String>,
    /// An earlier output of the same build profile. Fails if a count has risen by over 5 %.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// Runs one case in this process, and prints its log bytes. This is what a profiler should run.
    #[arg(long, value_name = "NAME", exclusive = true)]
    case: Option<String>,
}

fn main() -> Result<()> {
    let Arguments { names, baseline, case } = Arguments::parse();
    if let Some(name) = case {
        let case = CASES.iter().find(|case| case.name == name).context("there is no such case")?;
        println!("{}", run(case)?);
        return Ok(());
    }
    let is_named = |case: &&Case| names.iter().any(|name| case.name.starts_with(name));
    let cases = Vec::from_iter(CASES.iter().filter(|case| names.is_empty() || is_named(case)));
    ensure!(!cases.is_empty(), "no case begins with {names:?}");
    let read = |path: PathBuf| {
        fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?.parse()
    };
    let before: Option<Table> = baseline.map(read).transpose()?;
    let mut table = Table::default();
    for group in cases.chunks(thread::available_parallelism()?.get()) {
        let runs = group.iter().map(|case| Run::start(&["--case", case.name]));
        for (case, run) in group.iter().zip(runs.collect::<Result<Vec<_>>>()?) {
            let (logged, profile) = run.finish().with_context(|| format!("in {}", case.name))?;
            let totals = [profile.instructions, profile.allocations, logged.trim().parse()?];
            table.add(case.name, Cost::per_command(totals, COUNTED));
        }
    }
    let Some(before) = before else {
        print!("{table}");
        return Ok(());
    };
    print!("{}", table.compared_with(&before));
    let risen = table.risen_since(&before);
    ensure!(risen.is_empty(), "these cases cost more than in the baseline: {risen:?}");
    Ok(())
}

/// The clients of one interface.
trait Load {
    /// Prepares operations. With the Redis protocol, `depth` of them make a pipeline.
    fn send(&mut self, operations: &[Operation], depth: usize) -> Result<()>;

    /// Runs the cluster until all are answered.
    fn finish(&mut self, cluster: &mut Cluster) -> Result<()>;

    /// Fails unless each has a reply that is no error, since an error costs less.
    fn check_replies(&mut self) -> Result<()>;

    fn run(&mut self, operations: &[Operation], depth: usize, cluster: &mut Cluster) -> Result<()> {
        self.send(operations, depth)?;
        self.finish(cluster)?;
        self.check_replies()
    }
}

/// Runs a case on a new cluster, and returns the bytes that its commands have logged.
fn run(case: &Case) -> Result<u64> {
    let mut cluster = Cluster::start()?;
    let mut clients: Box<dyn Load> = Box::new(Clients::connect(&cluster, case)?);
    for step in case.setup(SIZE) {
        match step.first().map(|operation| &operation.words[..]) {
            Some([name, .., source]) if name == "FUNCTION" => cluster.load_library(source)?,
            _ => clients.run(&step, SETUP_DEPTH, &mut cluster)?,
        }
    }
    if case.interface != Interface::Resp {
        clients = Box::new(WebClients::connect(&cluster, case)?);
    }
    // The first commands fill caches and grow buffers.
    clients.run(&case.operations(COUNTED..SIZE.operations, SIZE), case.depth, &mut cluster)?;
    let before = cluster.logged_bytes();
    clients.send(&case.operations(0..COUNTED, SIZE), case.depth)?;
    callgrind::instrument()?;
    callgrind::counted(&mut || clients.finish(&mut cluster))?;
    clients.check_replies()?;
    Ok(cluster.logged_bytes() - before)
}
