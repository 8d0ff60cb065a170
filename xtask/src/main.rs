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
  bench [--rounds N] [--scale X] [--baseline BINARY]
                  measure a cluster beside Redis, Valkey, etcd and an earlier build, and write
                  docs/reference/benchmarks.md; the other benchmarks write a section of it
  bench backup [KEYS …]
                  measure backup and restore of one and ten million keys, or as many as said, and
                  write its section there
  bench cold-reads [--rounds N]
                  measure GETs from a slow disk, and write its section there
  bench collections [--rounds N] [--scale X]
                  measure HSET, LPUSH, SADD and ZADD beside SET, and write their section there
  bench failover  kill leaders, measure how long writes stand still, and write its section there
  bench import [KEYS …]
                  measure imports of one and ten million keys, or as many as said, from an RDB file
                  and a live redis-server, and write its section there
  bench large-requests [--rounds N]
                  measure how they delay other clients, and write its section there
  bench moves     add and kill a node, measure what the moves cost, and write its section there
  bench convergence [--scale X]
                  measure what it costs to keep replicas equal, and how soon they are after a node
                  was away, and write its section there
  bench digests   measure what the sums that replicas compare cost a put, and write its section
                  there
  bench engines   measure a store with each engine, and write its section there
  bench peers [--rounds N] [--scale X]
                  measure a cluster beside redis-server in four ways and etcd with small and large
                  values, few and many clients, and write its section there
  bench regions [--idle SECONDS]
                  measure latency and elections in three regions that are 80 and 150 ms apart, and
                  write its section there; needs root
  bench security [--scale X]
                  measure what TLS, users and encryption at rest cost, and write its section there
  bench store [KEYS …]
                  measure a store with one million and one hundred million keys, or as many as said,
                  under load, and write its section there; a hundred million take 16 GB of memory and
                  30 GB of disk
  bench watch [--rounds N] [--scale X]
                  measure watch latency beside etcd and the cost of idle watches, and write its
                  section there
  coverage FILE   print how much of the product the tests reach: FILE has the
                  figures of scripts/coverage.sh
  monitoring      write the dashboard of Grafana into deploy/
  monitoring check
                  start a cluster and Prometheus (Debian: prometheus), and fail if a query of the
                  dashboard or a rule finds nothing
  redis-suite [UNIT …]
                  run redis-server's own test suite against a cluster; exit 1 unless exactly the
                  cases that docs/reference/redis-compat.md lists fail
";

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        [.., "--help" | "-h"] => {
            done(std::io::stdout().write_all(USAGE.as_bytes()).map_err(Into::into))
        }
        ["tidy"] => run_tidy(),
        ["bench", "backup", keys @ ..] => done(bench::backup::run(root()?, keys)),
        ["bench", "collections", rest @ ..] => {
            done(bench::collections::run(root()?, &bench::Options::parse(rest)?))
        }
        ["bench", "cold-reads", rest @ ..] => {
            done(bench::cold_reads::run(root()?, &bench::Options::parse(rest)?))
        }
        ["bench", "large-requests", rest @ ..] => {
            done(bench::large_requests::run(root()?, &bench::Options::parse(rest)?))
        }
        ["bench", "import", keys @ ..] => done(bench::import::run(root()?, keys)),
        ["bench", "moves"] => done(bench::moves::run(root()?)),
        ["bench", "failover"] => done(bench::failover::run(root()?)),
        ["bench", "convergence", rest @ ..] => {
            done(bench::convergence::run(root()?, bench::Options::parse(rest)?.scale))
        }
        ["bench", "digests"] => done(bench::digests::run(root()?)),
        ["bench", "engines"] => done(bench::engines::run(root()?)),
        ["bench", "peers", rest @ ..] => {
            done(bench::peers::run(root()?, &bench::Options::parse(rest)?))
        }
        ["bench", "regions", rest @ ..] => done(bench::regions::run(root()?, rest)),
        ["bench", "security", rest @ ..] => {
            done(bench::security::run(root()?, bench::Options::parse(rest)?.scale))
        }
        ["bench", "store", keys @ ..] => done(bench::store::run(root()?, keys)),
        ["bench", "watch", rest @ ..] => {
            done(bench::watch::run(root()?, &bench::Options::parse(rest)?))
        }
        ["bench", rest @ ..] => done(bench::run(root()?, &bench::Options::parse(rest)?)),
        ["coverage", figures] => done(coverage::run(root()?, Path::new(figures))),
        ["monitoring"] => done(monitoring::write(root()?)),
        ["monitoring", "check"] => done(monitoring::check(root()?)),
        ["redis-suite", units @ ..] => match redis_suite::run(root()?, units)? {
            true => Ok(ExitCode::SUCCESS),
            false => Ok(ExitCode::FAILURE),
        },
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
