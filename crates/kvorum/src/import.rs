//! `kvorum import`: copies keys from Redis or from JSON Lines.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use kvorum_client::ClientFiles;
use kvorum_core::text;
use kvorum_migrate::{Existing, Source, check_lines, import_lines, import_redis};

use crate::exit::{Exit, WrongUsage};
use crate::import_export::{Connection, Report, classify};
use crate::{login, tls};

/// Options of `kvorum import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum import redis://cache.internal:6379
  kvorum import rediss://ann@cache.internal/2 --source-password-file secret --keyspace sessions
  kvorum import keys.jsonl --replace
  kvorum export | kvorum import - --keyspace copy

Whatever is skipped is named with the reason, and makes the exit code 1.")]
pub struct Options {
    /// redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], a file of JSON Lines, or `-` for standard
    /// input.
    source: OsString,
    /// The keyspace [default: `default` for JSON Lines; for each Redis database, the keyspace with
    /// its number]
    #[arg(long, short, value_name = "NAME")]
    keyspace: Option<String>,
    /// Overwrite existing keys instead of skipping them.
    #[arg(long)]
    replace: bool,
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
/// The source or the cluster fails, or a line is invalid.
pub fn run(options: &Options) -> anyhow::Result<Exit> {
    let existing = if options.replace { Existing::Replace } else { Existing::Keep };
    let source = options.source.to_string_lossy();
    if source.contains("://") {
        return from_redis(options, &source, existing);
    }
    let misplaced = WrongUsage("the --source flags need a redis:// or rediss:// source".to_owned());
    ensure!(options.redis == RedisFlags::default(), misplaced);
    let (input, keys) = match source.as_ref() {
        "-" => (Box::new(io::stdin().lock()) as Box<dyn BufRead>, None),
        name if name.parse::<std::net::SocketAddr>().is_ok() => {
            return Err(WrongUsage(format!("a Redis server is named redis://{name}")).into());
        }
        name => open(Path::new(&options.source))
            .with_context(|| format!("nothing was imported from {name}"))?,
    };
    let (cluster, runtime) = options.connection.open(None)?;
    let keyspace = options.keyspace.as_deref().unwrap_or("default");
    let mut report = Report::new("imported", options.connection.target.output, keys, false);
    let outcome =
        runtime.block_on(import_lines(input, &cluster, keyspace, existing, &mut |event| {
            report.note(event);
        }));
    report.finish(outcome.map_err(classify))
}

/// Opens a file. Unless it is a pipe, which can be read only once, checks it and counts its keys.
fn open(path: &Path) -> anyhow::Result<(Box<dyn BufRead>, Option<u64>)> {
    let mut input = BufReader::new(File::open(path)?);
    let mut keys = None;
    let metadata = input.get_ref().metadata()?;
    ensure!(!metadata.is_dir(), "it is a directory");
    if metadata.is_file() {
        keys = Some(check_lines(&mut input)?);
        input.rewind()?;
    }
    Ok((Box::new(input), keys))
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
    let mut report = Report::new("imported", options.connection.target.output, None, false);
    let outcome =
        runtime.block_on(import_redis(&source, &mut cluster, keyspace, existing, &mut |event| {
            report.note(event);
        }));
    report.finish(outcome.map_err(classify))
}
