//! Past values of a paged string, for watchers: its events in the feed hold only the metadata.
//!
//! A past value is the present one with the later changes undone. If the pages are gone, it may still be
//! in the history of the write that created it. The digest decides whether either has succeeded.
//!
//! This runs on the watcher's node, because after a split the pages and the history may be on different nodes.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::{Action, Error, Hlc, KeyspaceId, Outcome, RecallSource, Slot};

use super::recall::Undo;
use super::{PagedString, hash};
use crate::collection::pages::ID_BYTES;
use crate::error::CommandError;

/// The limit of an [`UndoCache`], which is enough for about 60,000 changes of a few bytes.
const CACHE_BYTES: usize = 2 << 20;
/// What each string costs there beside its records.
const CACHE_ENTRY_BYTES: usize = 128;

/// The undo records of changes that a watcher has yet to send, newest first for each string. If every
/// response read them again, a watcher would get slower the further it is behind.
#[derive(Debug, Default)]
pub struct UndoCache {
    strings: BTreeMap<StringId, Box<[u8]>>,
    bytes: usize,
}

type StringId = (Slot, [u8; ID_BYTES]);

impl UndoCache {
    fn take(&mut self, id: StringId) -> Option<Box<[u8]>> {
        let records = self.strings.remove(&id)?;
        self.bytes -= records.len() + CACHE_ENTRY_BYTES;
        Some(records)
    }

    fn insert(&mut self, id: StringId, records: Box<[u8]>) {
        let bytes = records.len() + CACHE_ENTRY_BYTES;
        if self.bytes + bytes > CACHE_BYTES {
            *self = UndoCache::default();
        }
        self.bytes += bytes;
        self.strings.insert(id, records);
    }
}

/// Finds the values of several events of one paged string, from the latest back to the earliest.
pub struct Rewind {
    /// The events that have no value yet, oldest first, each with its encoded metadata.
    pending: Vec<(PagedString, Bytes)>,
    /// The values of the others, latest first.
    values: Vec<Bytes>,
    /// The string with the changes undone so far.
    value: Bytes,
    source: RecallSource,
    id: StringId,
    /// The undo records that an earlier response has read.
    cached: Option<Box<[u8]>>,
    /// Those of the changes after the latest event. `None` if they are too many to cache.
    later: Option<Vec<u8>>,
}

impl Rewind {
    /// Takes the metadata in events of a key, oldest first. All must have the same [pages](crate::pages_of_collection),
    /// and follow the events for which the cache was used before.
    ///
    /// # Errors
    /// [`Error::Invalid`] if any is malformed.
    pub fn new(
        keyspace: KeyspaceId,
        key: &Bytes,
        metadata: Vec<Bytes>,
        cache: &mut UndoCache,
    ) -> Outcome<Rewind> {
        let key = (keyspace, Slot::of(key), key.clone());
        let decode = |one: Bytes| Ok((PagedString::decode(&key, one.clone())?, one));
        let pending: Vec<_> =
            metadata.into_iter().map(decode).collect::<Result<_, CommandError>>()?;
        let id =
            (key.1, pending.first().map(|(string, _)| string.pages.id().0).unwrap_or_default());
        Ok(Rewind {
            pending,
            values: Vec::new(),
            value: Bytes::new(),
            source: RecallSource::Pages,
            id,
            cached: cache.take(id),
            later: Some(Vec::new()),
        })
    }

    /// The next read, and the timestamp of the write whose history it needs, if any. `None` once all
    /// values are found.
    #[must_use]
    pub fn next_read(&self) -> Option<(Action, Option<Hlc>)> {
        let (latest, latest_metadata) = self.pending.last()?;
        let (metadata, write) = match self.source {
            RecallSource::Pages => (latest_metadata, None),
            RecallSource::Undo(from) => (&self.pending.first()?.1, Some(from)),
            RecallSource::Creation => (latest_metadata, Some(latest.pages.id().created())),
        };
        Some((Action::Recall { metadata: metadata.clone(), source: self.source }, write))
    }

    /// Takes the output of that read.
    ///
    /// # Errors
    /// That of the read, and [`Error::Compacted`] if a value is no longer stored.
    pub fn advance(&mut self, output: Outcome<Bytes>) -> Outcome<()> {
        let mut output = match (output, self.source) {
            (Err(Error::Compacted), RecallSource::Undo(_)) => Bytes::new(),
            (output, _) => output?,
        };
        let next = match self.source {
            RecallSource::Pages => {
                self.value = output.split_to(output.len().saturating_sub(size_of::<u64>()));
                self.take_matching(0);
                Some(Hlc(output.try_get_u64_le().map_err(|_| Error::Compacted)?))
            }
            RecallSource::Undo(from) => self.undo(&output, from),
            RecallSource::Creation => {
                // The undo records have not led here, so some are missing.
                self.later = None;
                self.value = output;
                return self.take_matching(0).then_some(()).ok_or(Error::Compacted);
            }
        };
        if next.is_none() {
            // Its share of memory may be needed for the next read.
            self.value = Bytes::new();
        }
        self.source = next.map_or(RecallSource::Creation, RecallSource::Undo);
        Ok(())
    }

    /// The values, oldest first.
    #[must_use]
    pub fn into_values(mut self, cache: &mut UndoCache) -> Vec<Bytes> {
        if let Some(later) = self.later.filter(|later| !later.is_empty()) {
            cache.insert(self.id, later.into());
        }
        self.values.reverse();
        self.values
    }

    /// Applies undo records. Returns the write to undo next; `None` if no further one can help.
    fn undo(&mut self, mut records: &[u8], from: Hlc) -> Option<Hlc> {
        let mut next = None;
        let newest_cached = self
            .cached
            .as_deref()
            .and_then(|mut cached| Undo::decode(next_record(&mut cached)?))
            .map(|undo| undo.change);
        while let Some(record) = next_record(&mut records) {
            let undo = Undo::decode(record)?;
            if let Some(cached) = self.cached.take_if(|_| newest_cached == Some(undo.change)) {
                return self.undo(&cached, from);
            }
            self.take_matching(undo.change).then_some(())?;
            next = self.pending.first()?.0.write_before(&undo, from);
            self.keep_if_later(record);
            // This copies the string only if an event has got it as its value.
            let mut value = BytesMut::from(std::mem::take(&mut self.value));
            undo.apply(&mut value);
            self.value = value.freeze();
        }
        if next.is_none() {
            self.take_matching(0);
        }
        next
    }

    fn keep_if_later(&mut self, record: &[u8]) {
        if let Some(later) = self.later.as_mut().filter(|_| self.values.is_empty()) {
            later.put_u32_le(record.len() as u32);
            later.put_slice(record);
        }
        self.later.take_if(|later| later.len() + CACHE_ENTRY_BYTES > CACHE_BYTES);
    }

    /// Gives the string as it is to the events from a change on. Returns whether it matches them all.
    fn take_matching(&mut self, change: u64) -> bool {
        while let Some((string, _)) = self.pending.last().filter(|(one, _)| one.changes >= change) {
            // A string never shrinks, so earlier events need no more of it.
            self.value.truncate(string.len);
            if !string.matches(&self.value) {
                return false;
            }
            self.values.push(self.value.clone());
            self.pending.pop();
        }
        true
    }
}

/// Takes a length-prefixed record off the front.
fn next_record<'r>(records: &mut &'r [u8]) -> Option<&'r [u8]> {
    let len = records.try_get_u32_le().ok()?;
    records.split_off(..len as usize)
}

impl PagedString {
    fn matches(&self, value: &[u8]) -> bool {
        let hashes = (0..).zip(value.chunks(self.page_bytes)).map(|(at, page)| hash(at, page));
        value.len() == self.len && hashes.fold(0, u64::wrapping_add) == self.digest
    }
}
