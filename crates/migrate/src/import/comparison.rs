//! Finds out whether existing keys hold what would be imported. That is how a rerun continues: it needs
//! no checkpoint, and works for a source whose order changes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use bytes::Bytes;
use kvorum_client::Client;
use kvorum_core::ValueType;

use crate::cluster::Keyspace;
use crate::error::Result;
use crate::fetch::Fetcher;
use crate::record::{Blob, Id, Record, Stream, Value};
use crate::retry::retry;
use crate::sink::Sink;

/// An expiry that is derived from a remaining TTL differs between runs by the delay of a request.
const EXPIRY_TOLERANCE_MS: u64 = 5000;

/// Whether each key is stored with the contents of its digest. One that cannot be read is not.
pub(super) async fn are_stored(keyspace: &mut Keyspace, keys: &[Digest]) -> Result<Vec<bool>> {
    let names = |of_collections: bool| -> Vec<Bytes> {
        let keys = keys
            .iter()
            .filter(|one| (one.value_type.is_collection() || one.key.is_empty()) == of_collections);
        keys.map(|one| one.key.clone()).collect()
    };
    let mut stored = Stored::default();
    read_strings(&keyspace.client, &names(false), &mut stored).await?;
    let collections = names(true);
    if !collections.is_empty() {
        let Keyspace { session, clock, .. } = keyspace;
        let mut fetcher = Fetcher {
            server: session,
            clock: *clock,
            absolute_expiry: true,
            field_ttls: true,
            member_ttls: false,
        };
        fetcher.copy(&collections, &mut stored).await?;
    }
    let is_stored = |one: &Digest| stored.whole.get(&one.key).is_some_and(|its| its.matches(one));
    Ok(keys.iter().map(is_stored).collect())
}

async fn read_strings(client: &Client, keys: &[Bytes], stored: &mut Stored) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let results = retry(async || Ok(client.get_records(keys).await?)).await?;
    for (key, result) in keys.iter().zip(results) {
        let alone = async || {
            let mut results = client.get_records(std::slice::from_ref(key)).await?;
            Ok(results.pop().transpose()?.flatten())
        };
        // The values before it may have filled the response.
        let found = match result {
            Ok(found) => Ok(found),
            Err(_) => retry(alone).await,
        };
        match found {
            Ok(Some(kvorum_client::Record { key, value, expires_at_ms, tag })) => {
                let value = Value::String(Blob(value));
                stored.push(Record { key, value, expires_at_ms, tag, more: false }).await?;
            }
            Err(error) if error.is_transient() => return Err(error),
            Ok(None) | Err(_) => {}
        }
    }
    Ok(())
}

/// The contents of a key in constant space, however they are cut into records.
pub(super) struct Digest {
    key: Bytes,
    value_type: ValueType,
    /// Of the hashes of the elements, so that their order does not matter.
    sum: u64,
    /// Of a list, so far.
    len: u64,
    /// Of a stream, so far.
    last_id: Id,
    last_group: Option<Blob>,
    expiring_fields: u128,
    field_expiry_sum: u128,
    expires_at_ms: Option<u64>,
}

impl Digest {
    /// The digest of a key's first record.
    pub(super) fn of(record: &Record) -> Digest {
        let mut digest = Digest {
            key: record.key.clone(),
            value_type: record.value.value_type(),
            sum: 0,
            len: 0,
            last_id: Id::MIN,
            last_group: None,
            expiring_fields: 0,
            field_expiry_sum: 0,
            expires_at_ms: None,
        };
        digest.add(record);
        digest
    }

    pub(super) const fn key(&self) -> &Bytes {
        &self.key
    }

    /// Adds the next record of the key.
    pub(super) fn add(&mut self, record: &Record) {
        self.expires_at_ms = record.expires_at_ms;
        match &record.value {
            // Redis caches the count of a HyperLogLog in its header when it is read.
            Value::String(Blob(value)) if value.starts_with(b"HYLL") => {
                self.mix((
                    value.get(..8).unwrap_or(value),
                    value.get(16..),
                    value.len(),
                    record.tag,
                ));
            }
            Value::String(value) => self.mix((value, record.tag)),
            Value::Hash(hash) => {
                hash.fields.0.iter().for_each(|field| self.mix(field));
                for (field, ms) in &hash.expiries {
                    self.mix(field);
                    self.expiring_fields += 1;
                    self.field_expiry_sum += u128::from(*ms);
                }
            }
            Value::Set(members) => members.iter().for_each(|member| self.mix(member)),
            Value::SortedSet(members) => {
                for (member, score) in &members.0 {
                    // Adding zero turns -0 into 0.
                    self.mix((member, (score.0 + 0.0).to_bits()));
                }
            }
            Value::List(elements) => {
                for element in elements {
                    self.mix((self.len, element));
                    self.len += 1;
                }
            }
            Value::Stream(stream) => self.add_stream(stream),
        }
    }

    /// Leaves out what a source may omit or only estimate: counters, consumers and delivery times.
    fn add_stream(&mut self, stream: &Stream) {
        for group in &stream.groups {
            if self.last_group.replace(group.name.clone()).as_ref() != Some(&group.name) {
                self.mix((&group.name, group.last_delivered_id));
            }
            for pending in &group.pending {
                self.mix((&group.name, pending.id, &pending.consumer, pending.deliveries));
            }
        }
        for entry in &stream.entries {
            self.mix((entry.id, &entry.fields.0));
            self.last_id = entry.id;
        }
        self.last_id = stream.last_id.unwrap_or(self.last_id);
    }

    fn mix(&mut self, element: impl Hash) {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(element);
        self.sum = self.sum.wrapping_add(hash);
    }

    fn matches(&self, other: &Digest) -> bool {
        let expiries_match = match (self.expires_at_ms, other.expires_at_ms) {
            (Some(own), Some(other)) => own.abs_diff(other) <= EXPIRY_TOLERANCE_MS,
            (own, other) => own == other,
        };
        let contents = |digest: &Digest| (digest.value_type, digest.sum, digest.last_id);
        let tolerance = self.expiring_fields * u128::from(EXPIRY_TOLERANCE_MS);
        expiries_match
            && self.field_expiry_sum.abs_diff(other.field_expiry_sum) <= tolerance
            && contents(self) == contents(other)
    }
}

/// The digests of the keys that were read from the keyspace.
#[derive(Default)]
struct Stored {
    whole: BTreeMap<Bytes, Digest>,
    open: Option<Digest>,
}

impl Sink for Stored {
    async fn push(&mut self, record: Record) -> Result<bool> {
        match &mut self.open {
            Some(digest) => digest.add(&record),
            None => self.open = Some(Digest::of(&record)),
        }
        if let Some(digest) = self.open.take_if(|_| !record.more) {
            self.whole.insert(record.key, digest);
        }
        Ok(true)
    }

    async fn abandon(&mut self) {
        self.open = None;
    }

    fn skip(&mut self, _: &[u8], _: &str) {}

    fn skip_idmp_state(&mut self, _: &[u8]) {}

    fn expired(&mut self) {}
}
