//! `kvorum import`: copies keys from Redis, an RDB file or JSON Lines.

mod interruption;

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use kvorum_client::ClientFiles;
use kvorum_core::text;
use kvorum_migrate::{Existing, Input, Source, import_lines, import_rdb, import_redis};

use crate::exit::{Exit, WrongUsage};
use crate::import_export::{Connection, Report, classify};
use crate::{login, output, tls};

/// Options of `kvorum import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum import redis://cache.internal:6379
  kvorum import rediss://ann@cache.internal/2 --source-password-file secret --keyspace sessions
  kvorum import dump.rdb.gz
  kvorum import keys.jsonl --replace
  kvorum export | kvorum import - --keyspace copy

Whatever is skipped is named with the reason, and makes the exit code 1. After an
interruption, run the same command again: it continues with the keys that are missing.")]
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
    /// Import only this database of an RDB file.
    #[arg(long, value_name = "NUMBER")]
    source_database: Option<u32>,
    #[command(flatten)]
    redis: RedisFlags,
    #[command(flatten)]
    connection: Connection,
}

/// The secrets of a Redis source.
#[derive(Args, Debug, Default, PartialEq, Eq)]
struct RedisFlags {
    /// A file that holds the source's password, to keep it out of the URL.
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// CA certificate of a rediss:// source [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    source_tls_ca: Option<PathBuf>,
    /// Client certificate for the source.
    #[arg(long, value_name = "FILE", requires_all = ["source_tls_ca", "source_tls_key"])]
    source_tls_cert: Option<PathBuf>,
    /// Private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "source_tls_cert")]
    source_tls_key: Option<PathBuf>,
}

/// Runs `kvorum import`.
///
/// # Errors
/// The source or the cluster fails, or the file is invalid.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let existing = if options.replace { Existing::Replace } else { Existing::Keep };
    let source = options.source.to_string_lossy();
    let needs_rdb = || WrongUsage("--source-database needs an RDB file".to_owned());
    if source.contains("://") {
        ensure!(options.source_database.is_none(), needs_rdb());
        return from_redis(options, &source, existing);
    }
    let misplaced = "the source's password and TLS flags need a redis:// or rediss:// source";
    ensure!(options.redis == RedisFlags::default(), WrongUsage(misplaced.to_owned()));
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
    let (mut cluster, runtime) = options.connection.open(None)?;
    let keyspace = options.keyspace.as_deref();
    let report = Report::new("imported", options.connection.target.output, keys, false);
    interruption::run(report.resumable(), &cluster.stop_flag(), |events| match input {
        Input::Lines { text, .. } => {
            let keyspace = keyspace.unwrap_or("default");
            runtime.block_on(import_lines(text, &cluster, keyspace, existing, events))
        }
        Input::Rdb(file) => {
            runtime.block_on(import_rdb(file, &mut cluster, keyspace, existing, events))
        }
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

fn from_redis(options: &Options, url: &str, existing: Existing) -> anyhow::Result<Exit> {
    let flags = &options.redis;
    let password = flags.source_password_file.as_deref().map(login::secret_in).transpose()?;
    let password = password.map(|password| text::trim(&password).to_owned());
    let own = flags.source_tls_cert.clone().zip(flags.source_tls_key.clone());
    let tls = flags.source_tls_ca.clone().map(|ca| tls::open(&ClientFiles { ca, own }, &[]));
    let source = Source::new(url, password, tls.transpose()?).map_err(classify)?;
    let (mut cluster, runtime) = options.connection.open(None)?;
    let keyspace = options.keyspace.as_deref();
    let report = Report::new("imported", options.connection.target.output, None, false);
    interruption::run(report.resumable(), &cluster.stop_flag(), |events| {
        runtime.block_on(import_redis(&source, &mut cluster, keyspace, existing, events))
    })
}
