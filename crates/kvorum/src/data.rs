//! The commands that read and write data: `put`, `get`, `del`, `exists`, `ttl`, `scan`, and those of
//! strong keyspaces.

mod answer;
mod strong;

use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use kvorum_client::{HARD_MAX_STRONG_VALUE, ValueType};

use crate::duration;
use crate::exit::{Exit, Failure};
use crate::output::{self, Printed};
use crate::target::Access;

use answer::Answer;
pub use strong::{CasOptions, ExpireOptions, IncrOptions, cas, expire, incr};

/// Options of a command about one key.
#[derive(Args, Debug)]
pub struct KeyOptions {
    /// The key.
    #[arg(value_parser = bytes())]
    key: Bytes,
    #[command(flatten)]
    access: Access,
}

/// Options of `kvorum put`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum put greeting hello
  kvorum put session:7 - --ttl 30m < session.bin
  kvorum put greeting hello --keyspace eventual --consistency all --output json")]
pub struct PutOptions {
    /// The key.
    #[arg(value_parser = bytes())]
    key: Bytes,
    /// The value; `-` reads it from standard input.
    #[arg(allow_hyphen_values = true, value_parser = bytes())]
    value: Bytes,
    /// Time to live (250ms, 10s, 5m, 2h, 7d).
    #[arg(long, value_name = "TIME", value_parser = duration::seconds)]
    ttl: Option<Duration>,
    #[command(flatten)]
    access: Access,
}

/// Options of `kvorum get`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum get greeting
  kvorum get greeting --node 2 --consistency stale:500
  kvorum get picture --raw > picture.png

On a terminal, control characters are escaped. A pipe or file gets the exact bytes.")]
pub struct GetOptions {
    #[command(flatten)]
    of: KeyOptions,
    /// Print the exact bytes of the value, without a trailing newline.
    #[arg(long, conflicts_with = "output")]
    raw: bool,
}

/// Options of `kvorum del`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvorum del greeting farewell

Deleting a missing key is not an error.")]
pub struct DelOptions {
    /// The keys.
    #[arg(required = true, value_parser = bytes())]
    keys: Vec<Bytes>,
    #[command(flatten)]
    access: Access,
}

/// Options of `kvorum scan`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvorum scan --prefix user: --limit 20
  kvorum scan --keys-only | wc -l

Results are ordered by slot, not by key. A collection shows its type in place of a value: (hash).")]
pub struct ScanOptions {
    /// Only keys with this prefix.
    #[arg(long, default_value = "", value_name = "TEXT", value_parser = bytes())]
    prefix: Bytes,
    /// Maximum number of keys.
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// Omit the values.
    #[arg(long)]
    keys_only: bool,
    #[command(flatten)]
    access: Access,
}

/// Keys and values are bytes, on the command line as well.
pub fn bytes() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().map(|text| Bytes::from(text.into_vec()))
}

/// Runs `kvorum put`.
///
/// # Errors
/// The failed request, or standard input that cannot be read.
pub fn put(options: PutOptions) -> anyhow::Result<Exit> {
    let PutOptions { key, value, ttl, access } = options;
    let value = if value == "-" { standard_input()? } else { value };
    let how = kvorum_client::PutOptions { ttl };
    answer::to_request(&access, async |client| {
        let written = client.put_with(key.clone(), value.clone(), how).await?;
        let copies = answer::copies(written.acked);
        let text = format!("ok, version {} on {copies}", written.version).into_bytes();
        Ok(Answer::done(text, answer::written(&key, &written)))
    })
}

/// Reads a value from standard input, stopping at the largest size that any node can accept.
fn standard_input() -> anyhow::Result<Bytes> {
    let mut bytes = Vec::new();
    let mut input = std::io::stdin().lock().take(HARD_MAX_STRONG_VALUE as u64 + 1);
    let limit = match input.read_to_end(&mut bytes) {
        Ok(len) if len <= HARD_MAX_STRONG_VALUE => return Ok(bytes.into()),
        Ok(_) => format!("{HARD_MAX_STRONG_VALUE} bytes for a value"),
        Err(error) if error.kind() == std::io::ErrorKind::OutOfMemory => {
            format!("{} bytes that fit into this process's memory", bytes.len())
        }
        Err(error) => return Err(error).context("cannot read standard input"),
    };
    let message =
        format!("standard input exceeds the limit of {limit}; the cluster's limit may be lower");
    Err(Failure::from(kvorum_client::Error::Invalid { code: "INVALID".into(), message }).into())
}

/// Runs `kvorum get`.
///
/// # Errors
/// The failed request.
pub fn get(options: GetOptions) -> anyhow::Result<Exit> {
    let GetOptions { of: KeyOptions { key, access }, raw } = options;
    answer::to_request(&access, async |client| {
        Ok(match client.get(key.clone()).await? {
            Some(found) if raw => Answer::raw(found.value),
            Some(found) => {
                Answer::done(found.value.to_vec(), answer::found(&found, ValueType::STRING, true))
            }
            None => Answer::not_found(&key),
        })
    })
}

/// Runs `kvorum del`.
///
/// # Errors
/// The first failed request; the keys before it are deleted.
pub fn del(options: DelOptions) -> anyhow::Result<Exit> {
    let DelOptions { keys, access } = options;
    let (client, runtime) = access.connect()?;
    for key in keys {
        let written = runtime.block_on(client.delete(key.clone())).map_err(Failure::from)?;
        let what = if written.was_live { "deleted" } else { "had no value" };
        let text = [&output::field(&key)[..], b": ", what.as_bytes()].concat();
        Answer::done(text, answer::written(&key, &written)).print(access.output())?;
    }
    Ok(Exit::Ok)
}

/// Runs `kvorum exists`.
///
/// # Errors
/// The failed request.
pub fn exists(options: KeyOptions) -> anyhow::Result<Exit> {
    let KeyOptions { key, access } = options;
    answer::to_request(&access, async |client| {
        Ok(match client.header_with_type(key.clone()).await? {
            Some((found, value_type)) => {
                let text = match value_type {
                    ValueType::STRING => format!("exists, {} bytes", found.value_len),
                    collection => format!("exists, a {}", collection.name()),
                };
                Answer::done(text.into_bytes(), answer::found(&found, value_type, false))
            }
            None => Answer::not_found(&key),
        })
    })
}

/// Runs `kvorum ttl`.
///
/// # Errors
/// The failed request.
pub fn ttl(options: KeyOptions) -> anyhow::Result<Exit> {
    let KeyOptions { key, access } = options;
    answer::to_request(&access, async |client| {
        let Some(found) = client.header(key.clone()).await? else {
            return Ok(Answer::not_found(&key));
        };
        Ok(answer::time_to_live(&found, SystemTime::now()))
    })
}

/// Runs `kvorum scan`.
///
/// # Errors
/// The failed request; what was found before it has been printed.
pub fn scan(options: ScanOptions) -> anyhow::Result<Exit> {
    let ScanOptions { prefix, limit, keys_only, access } = options;
    let (client, runtime) = access.connect()?;
    let mut scan = client.scan(prefix);
    if let Some(limit) = limit {
        scan = scan.limit(limit);
    }
    if keys_only {
        scan = scan.header_only();
    }
    while let Some((found, value_type)) =
        runtime.block_on(scan.next_with_type()).map_err(Failure::from)?
    {
        let mut text = output::field(&found.key);
        if !keys_only {
            text.push(b'\t');
            text.extend(match value_type {
                ValueType::STRING => output::field(&found.value),
                collection => format!("({})", collection.name()).into_bytes(),
            });
        }
        let printed = Answer::done(text, answer::found(&found, value_type, !keys_only))
            .print(access.output())?;
        if printed == Printed::Unread {
            break;
        }
    }
    Ok(Exit::Ok)
}
