//! `kvorum export`: writes keys as JSON Lines, as an RDB file, or into a live Redis.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use kvorum_core::Consistency;
use kvorum_migrate::{Copying, Error, Event, Selection, Target, export, export_rdb, export_redis};
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::{Exit, WrongUsage};
use crate::import_export::{Connection, RedisFlags, Report, Task, classify, interruption};
use crate::output::{self, Printed};

/// Options of `kvorum export`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum export keys.jsonl
  kvorum export --keyspace sessions --prefix user: | gzip > sessions.jsonl.gz
  kvorum export dump.rdb
  kvorum export redis://cache.internal --mirror --follow

JSON Lines have the keys as they are read, one after another.
An RDB file has one moment of the data.")]
pub struct Options {
    /// A file, which appears only when it is complete; `-` for standard output; or
    /// redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]. A file named *.rdb gets Redis's format.
    #[arg(default_value = "-")]
    destination: PathBuf,
    /// Only keys with this prefix.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<OsString>,
    /// The keyspace [default: `default` for JSON Lines; for Redis, all that have a database number]
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    /// Consistency level for JSON Lines: lease, safe, follower or stale:MILLISECONDS in strong
    /// keyspaces; one, quorum, all, local_one or local_quorum in eventual ones [default: the keyspace's]
    #[arg(long, short, value_name = "LEVEL")]
    consistency: Option<Consistency>,
    /// Write an RDB file for these servers, whatever its name [default for *.rdb: any]
    #[arg(long, value_name = "SERVER")]
    rdb_for: Option<Server>,
    /// Keep the Redis current until Ctrl-C.
    #[arg(long)]
    follow: bool,
    /// Replace the keys that the Redis has, and delete those that kvorum lacks.
    #[arg(long)]
    mirror: bool,
    #[command(flatten)]
    redis: RedisFlags,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Server {
    /// Redis from 7.0 on, and Valkey. The fields of hashes lose their expiries.
    Any,
    /// Redis from 7.4 on.
    #[value(name = "redis-7.4")]
    Redis7_4,
    /// Valkey from 9.0 on.
    #[value(name = "valkey-9")]
    Valkey9,
}

/// Runs `kvorum export`.
///
/// # Errors
/// The cluster or the output fails.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let Options { destination, consistency, follow, mirror, .. } = options;
    let usage = |text: &str| WrongUsage(text.to_owned());
    let prefix = options.prefix.clone().unwrap_or_default().into_vec().into();
    let selection = Selection { keyspace: options.keyspace.clone(), prefix };
    let is_named_rdb =
        destination.extension().is_some_and(|ending| ending.eq_ignore_ascii_case("rdb"));
    let target =
        options.rdb_for.or(is_named_rdb.then_some(Server::Any)).map(|server| match server {
            Server::Any => Target::Any,
            Server::Redis7_4 => Target::Redis7_4,
            Server::Valkey9 => Target::Valkey9,
        });
    let url = destination.to_str().filter(|text| text.contains("://"));
    ensure!(
        consistency.is_none() || url.is_none() && target.is_none(),
        usage("--consistency is for JSON Lines")
    );
    let Some(url) = url else {
        let needs_url = *follow || *mirror || options.redis != RedisFlags::default();
        ensure!(
            !needs_url,
            usage("--follow, --mirror and the flags of a Redis need a redis:// or rediss:// URL")
        );
        return to_file(options, &selection, target);
    };
    ensure!(options.rdb_for.is_none(), usage("--rdb-for needs a file"));
    let redis = options.redis.open(url)?;
    let (cluster, runtime) = options.connection.open(None)?;
    let report = Report::new(Task::Export, options.connection.target.output, None, false);
    let copying = Copying { mirror: *mirror, follow: *follow };
    interruption::run(report, &cluster, *follow, |events| {
        runtime.block_on(export_redis(&cluster, &selection, &redis, copying, events)).map(Some)
    })
}

/// Writes JSON Lines, or an RDB file for a target.
fn to_file(
    options: &Options,
    selection: &Selection,
    target: Option<Target>,
) -> anyhow::Result<Exit> {
    let Options { destination: file, connection, .. } = options;
    let (cluster, runtime) = connection.open(options.consistency)?;
    let cannot_write = || format!("cannot write {}", file.display());
    let mut destination = Destination::open(file).with_context(cannot_write)?;
    let is_file = matches!(destination, Destination::File { .. });
    let mut report = Report::new(Task::Export, connection.target.output, None, !is_file);
    let outcome = runtime.block_on(async {
        let out = BufWriter::new(&mut destination);
        let events = &mut |event: Event<'_>| report.note(event);
        let keyspace = selection.keyspace.as_deref().unwrap_or("default");
        let exporting = async {
            match target {
                Some(target) => export_rdb(&cluster, selection, target, out, events).await,
                None => export(&cluster, keyspace, &selection.prefix, out, events).await,
            }
        };
        tokio::select! {
            outcome = exporting => outcome,
            // Returning deletes the temporary file.
            Ok(()) = signalled(), if is_file => Err(Error::Failed("interrupted".to_owned())),
        }
    });
    report.finish(match outcome {
        Ok(()) => destination.commit().map(|()| None).with_context(cannot_write),
        Err(Error::Io(error)) if error.kind() == ErrorKind::BrokenPipe => return Ok(Exit::Ok),
        Err(Error::Io(error)) => Err(error).with_context(cannot_write),
        Err(error) => Err(classify(error)),
    })
}

async fn signalled() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => interrupted,
        _ = terminate.recv() => Ok(()),
    }
}

enum Destination {
    Stdout,
    /// A pipe or device, which must not be replaced.
    Special(File),
    File {
        partial: NamedTempFile,
        path: PathBuf,
    },
}

impl Destination {
    fn open(path: &Path) -> io::Result<Destination> {
        if path == Path::new("-") {
            return Ok(Destination::Stdout);
        }
        if path.metadata().is_ok_and(|existing| !existing.is_file()) {
            return File::create(path).map(Destination::Special);
        }
        // A symbolic link stays, and its target is replaced.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let directory = path.parent().unwrap_or(&path);
        let partial = tempfile::Builder::new().suffix(".partial").tempfile_in(directory)?;
        Ok(Destination::File { partial, path })
    }

    fn commit(self) -> io::Result<()> {
        let Destination::File { partial, path } = self else { return Ok(()) };
        partial.as_file().sync_all()?;
        partial.persist(&path)?;
        File::open(path.parent().unwrap_or(&path))?.sync_all()
    }
}

impl Write for Destination {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        match self {
            Destination::Stdout => match output::write(lines) {
                Ok(Printed::Read) => Ok(lines.len()),
                Ok(Printed::Unread) => Err(ErrorKind::BrokenPipe.into()),
                Err(error) => Err(io::Error::other(error.root_cause().to_string())),
            },
            Destination::Special(file) => file.write(lines),
            Destination::File { partial, .. } => partial.as_file_mut().write(lines),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
