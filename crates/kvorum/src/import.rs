//! `kvorum import`: copies keys from Redis, an RDB file or JSON Lines.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::{Context, ensure};
use clap::Args;
use kvorum_migrate::{
    Cluster, Existing, Extra, Finding, Input, Verdict, check_redis, follow_redis, import_lines,
    import_rdb, import_redis,
};
use kvorum_server::escape;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::exit::{Exit, WrongUsage};
use crate::import_export::{Connection, RedisFlags, Report, Task, classify, interruption};
use crate::output::{self, Format};

/// Options of `kvorum import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum import redis://cache.internal:6379
  kvorum import rediss://ann@cache.internal/2 --source-password-file secret --keyspace sessions
  kvorum import redis://cache.internal --check
  kvorum import redis://cache.internal --follow
  kvorum import dump.rdb.gz
  kvorum import keys.jsonl --replace
  kvorum export | kvorum import - --keyspace copy

Whatever is skipped is named with the reason, and makes the exit code 1. After an
interruption, run the same command again: it continues with the keys that are missing.
With --follow, stop the source's writers and press Ctrl-C to finish.")]
pub struct Options {
    /// redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], an RDB file, a file of JSON Lines, or `-`
    /// for standard input. A file may be gzipped.
    source: OsString,
    /// The keyspace [default: `default` for JSON Lines; for each Redis database, the keyspace with
    /// its number]
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    /// Overwrite existing keys instead of skipping them.
    #[arg(long)]
    replace: bool,
    /// Attach to the source as its replica, and apply its writes until Ctrl-C. The keyspaces must be empty.
    #[arg(long, conflicts_with_all = ["replace", "merge", "mirror"])]
    follow: bool,
    /// Also delete the keys that the source lacks, so that kvorum ends in the source's state.
    #[arg(long, conflicts_with = "merge")]
    mirror: bool,
    /// Do not report the keys that the source lacks, because the keyspace has other data too.
    #[arg(long)]
    merge: bool,
    /// Only say whether the import will work.
    #[arg(long, conflicts_with_all = ["replace", "merge", "mirror", "follow", "verify"])]
    check: bool,
    /// Only compare both sides, and name the keys that differ.
    #[arg(long, conflicts_with_all = ["replace", "mirror", "follow"])]
    verify: bool,
    /// Import only this database of an RDB file.
    #[arg(long, value_name = "NUMBER")]
    source_database: Option<u32>,
    #[command(flatten)]
    redis: RedisFlags,
    #[command(flatten)]
    connection: Connection,
}

impl Options {
    const fn existing(&self) -> Existing {
        match self {
            Options { verify: true, .. } => Existing::Compare,
            Options { replace: true, .. } | Options { mirror: true, .. } => Existing::Replace,
            _ => Existing::Keep,
        }
    }

    fn open(&self, keys: Option<u64>) -> anyhow::Result<(Cluster, Runtime, Report)> {
        let (cluster, runtime) = self.connection.open(None)?;
        let format = self.connection.target.output;
        Ok(if self.verify {
            (
                cluster.without_new_keyspaces(),
                runtime,
                Report::new(Task::Verify, format, keys, false),
            )
        } else {
            (cluster, runtime, Report::new(Task::Import, format, keys, false))
        })
    }
}

/// Runs `kvorum import`.
///
/// # Errors
/// The source or the cluster fails, or the file is invalid.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let existing = options.existing();
    let source = options.source.to_string_lossy();
    let needs_rdb = || WrongUsage("--source-database needs an RDB file".to_owned());
    if source.contains("://") {
        ensure!(options.source_database.is_none(), needs_rdb());
        return from_redis(options, &source);
    }
    let misplaced = "the source's password and TLS flags need a redis:// or rediss:// source";
    ensure!(options.redis == RedisFlags::default(), WrongUsage(misplaced.to_owned()));
    let misplaced = "--follow, --mirror and --check need a redis:// or rediss:// source";
    ensure!(!(options.follow || options.mirror || options.check), WrongUsage(misplaced.to_owned()));
    if source.parse::<std::net::SocketAddr>().is_ok() {
        return Err(WrongUsage(format!("a Redis server is named redis://{source}")).into());
    }
    let name = if source == "-" { "standard input" } else { &source };
    let mut input = open(Path::new(&options.source))
        .with_context(|| format!("nothing was imported from {name}"))?;
    let keys = match (&mut input, options.source_database) {
        (Input::Lines { keys, .. }, None) => *keys,
        (Input::Lines { .. }, Some(_)) => return Err(needs_rdb().into()),
        (Input::Rdb(file), database) => {
            database.map_or(Ok(()), |database| file.select(database)).map_err(classify)?;
            Some(file.keys())
        }
    };
    let (cluster, runtime, report) = options.open(keys)?;
    let keyspace = options.keyspace.as_deref();
    interruption::run(report, &cluster, false, |events| {
        match input {
            Input::Lines { text, .. } => {
                let keyspace = keyspace.unwrap_or("default");
                runtime.block_on(import_lines(text, &cluster, keyspace, existing, events))
            }
            Input::Rdb(file) => {
                runtime.block_on(import_rdb(file, &cluster, keyspace, existing, events))
            }
        }
        .map(|()| None)
    })
}

fn open(path: &Path) -> anyhow::Result<Input> {
    let file = if path == Path::new("-") {
        io::stdin().as_fd().try_clone_to_owned()?.into()
    } else {
        File::open(path)?
    };
    ensure!(!file.metadata()?.is_dir(), "it is a directory");
    let input = Input::open(file)?;
    if matches!(input, Input::Lines { keys: Some(0), .. }) {
        // It may also be the export of an empty keyspace, which only its name can rule out.
        let doubt = "the input is empty; check whether the command that wrote it has failed";
        let name = path.as_os_str().as_encoded_bytes();
        ensure!(!name.ends_with(b".rdb") && !name.ends_with(b".rdb.gz"), doubt);
        output::complain(&format!("warning: {doubt}"));
    }
    Ok(input)
}

fn from_redis(options: &Options, url: &str) -> anyhow::Result<Exit> {
    let source = options.redis.open(url)?;
    let (cluster, runtime, report) = options.open(None)?;
    let keyspace = options.keyspace.as_deref();
    if options.check {
        let findings = runtime.block_on(check_redis(&source, &cluster, keyspace));
        return print_findings(&findings.map_err(classify)?, options.connection.target.output);
    }
    let extra = match options {
        Options { mirror: true, .. } => Extra::Delete,
        Options { merge: true, .. } => Extra::Keep,
        _ => Extra::Report,
    };
    interruption::run(report, &cluster, options.follow, |events| {
        if options.follow {
            return runtime.block_on(follow_redis(&source, &cluster, keyspace, events)).map(Some);
        }
        let policy = (options.existing(), extra);
        runtime.block_on(import_redis(&source, &cluster, keyspace, policy, events)).map(|()| None)
    })
}

fn print_findings(findings: &[Finding], format: Format) -> anyhow::Result<Exit> {
    for Finding { verdict, text } in findings {
        let verdict = match verdict {
            Verdict::Ok => "ok",
            Verdict::Note => "note",
            Verdict::Problem => "problem",
        };
        let line = format!("{verdict}: {}", escape::text(text.as_bytes()));
        output::print(format, &line, &json!({ "verdict": verdict, "text": text }))?;
    }
    let has_problem = findings.iter().any(|finding| finding.verdict == Verdict::Problem);
    Ok(if has_problem { Exit::Failed } else { Exit::Ok })
}
