//! `cargo xtask`: the command line of the repository's own tools.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use xtask::tidy::{self, Tree};
use xtask::{bench, coverage, monitoring, redis_suite};

const USAGE: &str = "\
cargo xtask COMMAND

  tidy            check the rules of STYLE.md; one line per violation, exit 1 if there is any
  bench           measure for about an hour, and write docs/reference/benchmarks.md; after a failure,
                  the same command measures only the missing sections; KVORUM_BIN names the binary
  bench [SECTION …] [--rounds N] [--scale X] [--baseline BINARY]
                  print these sections, or those of the page, and leave the page alone; --scale
                  multiplies requests, keys and durations; --baseline adds another binary to the
                  sections modes, ceiling and keys
  bench --list    list the sections
  coverage FILE   print how much of the product the tests reach: FILE has the
                  figures of scripts/coverage.sh
  monitoring      write the dashboard of Grafana into deploy/
  monitoring check
                  start a cluster and Prometheus (Debian: prometheus), and fail if a query of the
                  dashboard or a rule finds nothing
  redis-suite [UNIT …]
  valkey-suite [UNIT …]
                  run the test suite of Redis or Valkey against a cluster; exit 1 unless exactly the
                  cases that xtask/src/redis_suite/ lists fail
";

fn run_suite(suite: &redis_suite::Suite, units: &[&str]) -> Result<ExitCode> {
    let is_as_listed = redis_suite::run(root()?, suite, units)?;
    Ok(if is_as_listed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        [.., "--help" | "-h"] => {
            done(std::io::stdout().write_all(USAGE.as_bytes()).map_err(Into::into))
        }
        ["tidy"] => run_tidy(),
        ["bench", "--list"] => done(bench::list()),
        ["bench", rest @ ..] => done(bench::run(root()?, rest)),
        ["coverage", figures] => done(coverage::run(root()?, Path::new(figures))),
        ["monitoring"] => done(monitoring::write(root()?)),
        ["monitoring", "check"] => done(monitoring::check(root()?)),
        ["redis-suite", units @ ..] => run_suite(&redis_suite::REDIS, units),
        ["valkey-suite", units @ ..] => run_suite(&redis_suite::VALKEY, units),
        _ => {
            std::io::stderr().write_all(USAGE.as_bytes())?;
            Ok(ExitCode::from(2))
        }
    }
}

/// What a command without an answer of its own ends with.
fn done(result: Result<()>) -> Result<ExitCode> {
    result.map(|()| ExitCode::SUCCESS)
}

fn root() -> Result<&'static Path> {
    let parent = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    parent.context("xtask lies directly below the root of the repository")
}

fn run_tidy() -> Result<ExitCode> {
    let root = root()?;
    let violations = tidy::check(&Tree::read(root)?);
    let mut out = std::io::stdout().lock();
    for violation in &violations {
        writeln!(out, "{violation}")?;
    }
    if violations.is_empty() {
        writeln!(out, "tidy: no violations of {} rules", tidy::RULES.len())?;
        return Ok(ExitCode::SUCCESS);
    }
    writeln!(out, "tidy: {} violations", violations.len())?;
    Ok(ExitCode::FAILURE)
}
