//! Writes the keys of a keyspace as JSON Lines. The modules below export to Redis's formats.

mod changes;
mod databases;
mod redis;
mod snapshot;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, Write};

use bytes::Bytes;
use kvorum_core::ValueType;

use crate::cluster::{Cluster, Keyspace};
use crate::error::{Error, Result};
use crate::fetch::Fetcher;
use crate::jsonl;
use crate::record::{Blob, Record, Value};
use crate::retry::retry;
use crate::sink::{Event, Events, Sink};

pub use self::databases::Selection;
pub use self::redis::{Copying, export_redis};
pub use self::snapshot::export_rdb;

/// A collection beyond this size continues on another line.
const LINE_BYTES: usize = 4 << 20;

/// Writes the keys with a prefix to `out`, whole lines at a time.
///
/// # Errors
/// [`Error`]. The output is then incomplete.
pub async fn export(
    cluster: &Cluster,
    keyspace: &str,
    prefix: &Bytes,
    out: impl Write,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<(), Error> {
    let Keyspace { client, session, clock, .. } = cluster.keyspace(keyspace)?;
    let mut fetcher = Fetcher {
        server: session,
        clock,
        absolute_expiry: true,
        field_ttls: true,
        member_ttls: false,
    };
    let mut exporter = Exporter { keyspace, out, events, line: None, spool: None };
    let mut cursor = String::new();
    loop {
        let (page, next) = retry(async || Ok(client.scan_records(prefix, &cursor).await?)).await?;
        let mut collections = Vec::new();
        for (kvorum_client::Record { key, value, expires_at_ms, tag }, value_type) in page {
            if value_type == ValueType::STRING {
                let value = Value::String(Blob(value));
                exporter.push(Record { key, value, expires_at_ms, tag, more: false }).await?;
            } else {
                collections.push(key);
            }
        }
        if !collections.is_empty() {
            fetcher.copy(&collections, &mut exporter).await?;
        }
        if next.is_empty() {
            return Ok(exporter.out.flush()?);
        }
        cursor = next;
    }
}

struct Exporter<'a, W> {
    keyspace: &'a str,
    out: W,
    events: Events<'a>,
    /// The parts of the current key that are not written yet, and their size.
    line: Option<(Value, usize)>,
    /// Its earlier lines, held back because the key may yet be deleted or read again.
    spool: Option<File>,
}

impl<W: Write> Sink for Exporter<'_, W> {
    async fn push(&mut self, mut record: Record) -> Result<bool> {
        let mut size = record.value.size();
        if let Some((mut value, earlier)) = self.line.take() {
            value.append(record.value);
            (record.value, size) = (value, earlier + size);
        }
        if !record.more {
            if let Some(spool) = self.spool.take() {
                copy_lines(spool, &mut self.out)?;
            }
            jsonl::write(&mut self.out, &record)?;
            (self.events)(Event::Copied);
        } else if size < LINE_BYTES {
            self.line = Some((record.value, size));
        } else {
            let mut spool = self.spool.take().map_or_else(tempfile::tempfile, Ok)?;
            jsonl::write(&mut spool, &record)?;
            self.spool = Some(spool);
        }
        Ok(true)
    }

    async fn abandon(&mut self) {
        (self.line, self.spool) = (None, None);
    }

    fn skip(&mut self, key: &[u8], reason: &str) {
        (self.events)(Event::SkippedKey { keyspace: self.keyspace, key, reason });
    }

    fn skip_idmp_state(&mut self, key: &[u8]) {
        (self.events)(Event::SkippedIdmpState { keyspace: self.keyspace, key });
    }

    fn expired(&mut self) {
        (self.events)(Event::Expired);
    }
}

fn copy_lines(mut spool: File, out: &mut impl Write) -> io::Result<()> {
    spool.rewind()?;
    let mut spool = BufReader::new(spool);
    let mut line = Vec::new();
    while spool.read_until(b'\n', &mut line)? > 0 {
        out.write_all(&line)?;
        line.clear();
    }
    Ok(())
}
