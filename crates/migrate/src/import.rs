//! Writes records into a keyspace: small ones in batches, large collections and streams one by one.

mod commands;
mod comparison;
mod small;
mod staging;

use std::collections::HashSet;
use std::io::BufRead;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvorum_core::limits::{self, HARD_MAX_STRONG_VALUE};

use crate::cluster::{Cluster, Keyspace};
use crate::error::{Error, Result};
use crate::jsonl::Reader;
use crate::link::{Server, command};
use crate::record::{Record, Value};
use crate::retry::{per_key, retry};
use crate::sink::{Event, Events, Sink};

use comparison::{Digest, are_stored};
use staging::Staging;

const BATCH_KEYS: usize = 8000;
/// The most keys of one gRPC request.
const REQUEST_KEYS: usize = 1000;
/// A larger value is a batch of its own, so that only it fails if the message is too large.
const BATCH_BYTES: usize = 1 << 20;
/// A collection up to this size is written by one command.
const MAX_SMALL_BYTES: usize = 64 << 10;

/// What an import does with a key that the keyspace has already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Keeps it, and reports the imported one as skipped if it differs.
    Keep,
    /// Replaces it.
    Replace,
    /// Writes nothing at all, and reports the keys that are missing or differ as skipped.
    Compare,
}

/// Imports JSON Lines into a keyspace.
///
/// # Errors
/// [`Error`]. At a bad line, the keys before it have been imported; [`Input::open`](crate::Input::open)
/// finds it beforehand.
pub async fn import_lines(
    input: impl BufRead,
    cluster: &Cluster,
    keyspace: &str,
    existing: Existing,
    events: &mut dyn FnMut(Event<'_>),
) -> Result<(), Error> {
    let mut importer = Importer::new(cluster.keyspace(keyspace)?, existing, events);
    let mut reader = Reader::new(input);
    let mut is_wanted = true;
    let end = loop {
        let record = match reader.next() {
            Ok(Some(record)) => record,
            end => break end,
        };
        let is_last = !record.more;
        is_wanted = (is_wanted && importer.push(record).await?) || is_last;
    };
    importer.abandon().await;
    importer.flush().await?;
    end.map(drop)
}

pub(crate) struct Importer<'a> {
    keyspace: Keyspace,
    existing: Existing,
    events: Events<'a>,
    batch: Batch,
    /// The collection that is being written.
    staging: Option<Staging>,
    /// Or the one that exists already, and is being compared.
    compared: Option<Digest>,
    /// Whether any key existed already, and whether one of the last batch did.
    has_met_keys: bool,
    expects_keys: bool,
}

/// Whole records with distinct keys.
#[derive(Default)]
struct Batch {
    records: Vec<Record>,
    keys: HashSet<Bytes>,
    bytes: usize,
}

impl Sink for Importer<'_> {
    async fn push(&mut self, record: Record) -> Result<bool> {
        let key = record.key.clone();
        let Err(error) = self.write(record).await else { return Ok(true) };
        self.abandon().await;
        self.report(&key, Err(error)).map(|()| false)
    }

    async fn abandon(&mut self) {
        self.compared = None;
        if let Some(staging) = self.staging.take() {
            staging.discard(&mut self.keyspace.session).await;
        }
    }

    fn skip(&mut self, key: &[u8], reason: &str) {
        (self.events)(Event::SkippedKey { keyspace: &self.keyspace.info.name, key, reason });
    }

    fn skip_idmp_state(&mut self, key: &[u8]) {
        if self.existing != Existing::Compare {
            (self.events)(Event::SkippedIdmpState { keyspace: &self.keyspace.info.name, key });
        }
    }

    fn expired(&mut self) {
        (self.events)(Event::Expired);
    }
}

impl<'a> Importer<'a> {
    pub(crate) fn new(keyspace: Keyspace, existing: Existing, events: Events<'a>) -> Importer<'a> {
        Importer {
            keyspace,
            existing,
            events,
            batch: Batch::default(),
            staging: None,
            compared: None,
            has_met_keys: false,
            expects_keys: true,
        }
    }

    pub(crate) const fn has_met_keys(&self) -> bool {
        self.has_met_keys
    }

    pub(crate) fn expiry_ms(&self) -> u64 {
        self.keyspace.expiry_ms()
    }

    /// Writes the records that wait for their batch to fill.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        let mut records = std::mem::take(&mut self.batch).records;
        while !records.is_empty() {
            let rest = records.split_off(if self.is_direct() {
                records.len()
            } else {
                records.len().min(REQUEST_KEYS)
            });
            self.write_batch(std::mem::replace(&mut records, rest)).await?;
        }
        Ok(())
    }

    /// Whether keys are written without asking for them first. The writes of a strong keyspace are
    /// conditional, so asking only pays if keys exist.
    fn is_direct(&self) -> bool {
        self.existing == Existing::Keep && self.keyspace.is_strong() && !self.expects_keys
    }

    async fn write_batch(&mut self, records: Vec<Record>) -> Result<()> {
        let kept = if self.is_direct() {
            records.iter().map(|_| Ok(false)).collect()
        } else {
            self.are_kept(records.iter().map(|record| record.key.clone()).collect()).await?
        };
        let mut absent = Vec::new();
        let mut existing = Vec::new();
        for (is_kept, record) in kept.into_iter().zip(records) {
            match is_kept {
                Err(error) => self.report(&record.key, Err(error))?,
                Ok(true) => existing.push(Digest::of(&record)),
                Ok(false) if self.existing == Existing::Compare => {
                    self.report(&record.key, Err(Error::difference(false)))?;
                }
                Ok(false) => absent.push(record),
            }
        }
        let written = small::write(&mut self.keyspace, &absent, self.existing).await;
        for (record, is_written) in absent.iter().zip(written.map_err(fatal)?) {
            match is_written {
                // A client has created it meanwhile, or an attempt whose reply was lost.
                Ok(false) => existing.push(Digest::of(record)),
                outcome => self.report(&record.key, outcome.map(drop))?,
            }
        }
        self.expects_keys = !existing.is_empty();
        for digests in existing.chunks(REQUEST_KEYS) {
            self.compare(digests).await?;
        }
        Ok(())
    }

    async fn write(&mut self, mut record: Record) -> Result<()> {
        if self.keyspace.stop.load(Ordering::Relaxed) {
            return Err(Error::Interrupted);
        }
        self.check(&record)?;
        let now_ms = self.expiry_ms();
        if let Value::Hash(hash) = &mut record.value {
            hash.remove_expired(now_ms);
        }
        if record.value.is_void() && record.more {
            return Ok(());
        }
        let has_no_fields = record.value.is_void() && !self.is_inside_key();
        if has_no_fields || record.expires_at_ms.is_some_and(|ms| ms <= now_ms) {
            self.abandon().await;
            self.expired();
            return Ok(());
        }
        let size = record.key.len() + record.value.size();
        let is_small = match record.value {
            Value::String(_) => true,
            Value::Stream(_) => false,
            _ => size <= MAX_SMALL_BYTES && !record.more && !self.is_inside_key(),
        };
        let Batch { records, keys, bytes } = &self.batch;
        let is_full = is_small && (records.len() >= BATCH_KEYS || bytes + size > BATCH_BYTES);
        if is_full || keys.contains(&record.key) {
            self.flush().await?;
        }
        if !is_small {
            return self.write_staged(record).await;
        }
        self.batch.bytes += size;
        self.batch.keys.insert(record.key.clone());
        self.batch.records.push(record);
        Ok(())
    }

    /// Refuses what is known not to fit before anything of it is written.
    fn check(&self, record: &Record) -> Result<()> {
        let len = if let Value::String(value) = &record.value { value.0.len() } else { 0 };
        let sizes =
            limits::check_key_len(&record.key).and(limits::check_value(len, HARD_MAX_STRONG_VALUE));
        sizes.map_err(|error| Error::Key(error.to_string()))?;
        let value_type = record.value.value_type();
        if value_type.is_collection() && !self.keyspace.is_strong() {
            return Err(Error::Key(format!("a {} needs a strong keyspace", value_type.name())));
        }
        Ok(())
    }

    const fn is_inside_key(&self) -> bool {
        self.staging.is_some() || self.compared.is_some()
    }

    /// For each key, whether it exists and must not be replaced.
    async fn are_kept(&mut self, mut keys: Vec<Bytes>) -> Result<Vec<Result<bool>>> {
        if self.existing == Existing::Replace || keys.is_empty() {
            return Ok(keys.iter().map(|_| Ok(false)).collect());
        }
        // Only the Redis protocol has the empty key.
        let empty_at = keys.iter().position(Bytes::is_empty);
        keys.retain(|key| !key.is_empty());
        let mut kept = Vec::new();
        if !keys.is_empty() {
            let found = retry(async || per_key(self.keyspace.client.keys_exist(&keys).await?));
            kept = found.await.map_err(fatal)?;
        }
        if let Some(at) = empty_at {
            let [count] = self.keyspace.session.call([command(&[b"EXISTS", b""])]).await?;
            kept.insert(at.min(kept.len()), count.parse::<u8>().map(|count| count > 0));
        }
        Ok(kept)
    }

    /// Reports keys that are kept as unchanged or as skipped.
    async fn compare(&mut self, digests: &[Digest]) -> Result<()> {
        self.has_met_keys |= !digests.is_empty();
        let stored = are_stored(&mut self.keyspace, digests).await.map_err(fatal)?;
        for (digest, is_stored) in digests.iter().zip(stored) {
            if is_stored {
                (self.events)(Event::Unchanged);
            } else if self.existing == Existing::Compare {
                self.report(digest.key(), Err(Error::difference(true)))?;
            } else {
                self.report(digest.key(), Err(Error::exists()))?;
            }
        }
        Ok(())
    }

    async fn write_staged(&mut self, record: Record) -> Result<()> {
        if let Some(digest) = &mut self.compared {
            digest.add(&record);
        } else if self.staging.is_none()
            && self.are_kept(vec![record.key.clone()]).await?.pop().transpose()? == Some(true)
        {
            self.compared = Some(Digest::of(&record));
        } else if self.existing == Existing::Compare {
            return Err(Error::difference(false));
        }
        if self.compared.is_some() {
            let whole = self.compared.take_if(|_| !record.more);
            return self.compare(whole.as_slice()).await;
        }
        let Record { key, value, expires_at_ms, more, .. } = record;
        let now_ms = self.keyspace.clock.now_ms();
        let staging = self.staging.get_or_insert_with(|| Staging::new(&key, now_ms));
        staging.append(&mut self.keyspace, &value).await?;
        if more {
            return Ok(());
        }
        let session = &mut self.keyspace.session;
        let published = staging.publish(session, &key, expires_at_ms, self.existing).await;
        match published {
            // Setting an expiry that has just passed deleted the temporary key.
            Err(error) if error.is_change() => self.expired(),
            Err(error) => return Err(error),
            Ok(false) => return Err(Error::exists()),
            Ok(true) => (self.events)(Event::Copied),
        }
        self.staging = None;
        Ok(())
    }

    /// Reports the outcome of a key, or returns its error if that ends the import.
    fn report(&mut self, key: &[u8], outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) => (self.events)(Event::Copied),
            Err(error) if error.concerns_one_key() => self.skip(key, &error.to_string()),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// The error of a whole batch must not pass for that of the key that filled it.
fn fatal(error: Error) -> Error {
    if error.concerns_one_key() { Error::Failed(error.to_string()) } else { error }
}
