//! Past values of a paged string, for watchers: its events in the feed hold only the metadata.
//!
//! A past value is the present one with the later changes undone. If the pages are gone, it may still be
//! in the history of the write that created it. The digest decides whether either has succeeded.
//!
//! A watcher that is behind instead replays the changes of its events on the last value that it has sent.
//!
//! This runs on the watcher's node, because after a split the pages and the history may be on different nodes.

use bytes::{Buf, Bytes, BytesMut};
use kvorum_core::{Action, Error, Hlc, KeyspaceId, Outcome, RecallSource, Slot};

use super::recall::Undo;
use super::value_cache::{Cached, StringId, ValueCache};
use super::{PagedString, hash};
use crate::error::CommandError;

/// A string that has grown by more is read again, which checks that there is memory for it.
const MAX_REPLAYED_GROWTH: usize = 2 << 20;

/// The state of a replay from a cached value.
struct Replay {
    base: PagedString,
    cached: Cached,
    /// The undo records up to the latest event, newest first.
    records: Vec<Bytes>,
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
    latest_metadata: Bytes,
    replay: Option<Replay>,
    /// Whether the string may have changed after the latest event.
    is_behind: bool,
}

impl Rewind {
    /// Takes the metadata in events of a key, oldest first. All must have the same [pages](crate::pages_of_collection).
    ///
    /// # Errors
    /// [`Error::Invalid`] if any is malformed.
    pub fn new(
        keyspace: KeyspaceId,
        key: &Bytes,
        metadata: Vec<Bytes>,
        cache: &mut ValueCache,
    ) -> Outcome<Rewind> {
        let key = (keyspace, Slot::of(key), key.clone());
        let decode = |one: Bytes| Ok((PagedString::decode(&key, one.clone())?, one));
        let pending: Vec<_> =
            metadata.into_iter().map(decode).collect::<Result<_, CommandError>>()?;
        let (latest, latest_metadata) = pending.last().ok_or(Error::Compacted)?;
        let id = (key.1, latest.pages.id().0);
        let replay = cache.take(id).and_then(|cached| {
            let base = PagedString::decode(&key, cached.metadata.clone()).ok()?;
            // With an event for each change, the records take no more memory than the values.
            let is_near = latest.changes.checked_sub(base.changes)? <= pending.len() as u64
                && latest.len <= base.len + MAX_REPLAYED_GROWTH;
            is_near.then_some(Replay { base, cached, records: Vec::new() })
        });
        Ok(Rewind {
            values: Vec::new(),
            value: Bytes::new(),
            source: if replay.is_some() {
                RecallSource::Undo(latest.changed)
            } else {
                RecallSource::Pages
            },
            id,
            latest_metadata: latest_metadata.clone(),
            is_behind: replay.is_some(),
            replay,
            pending,
        })
    }

    /// The next read, and the timestamp of the write whose history it needs, if any. `None` once all
    /// values are found.
    #[must_use]
    pub fn next_read(&self) -> Option<(Action, Option<Hlc>)> {
        let (latest, latest_metadata) = self.pending.last()?;
        let (metadata, write) = match self.source {
            RecallSource::Pages => (latest_metadata, None),
            RecallSource::Undo(from) => match &self.replay {
                Some(replay) => (&replay.cached.metadata, Some(from)),
                None => (&self.pending.first()?.1, Some(from)),
            },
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
        if let (Some(replay), RecallSource::Undo(from)) = (self.replay.take(), self.source) {
            self.source =
                self.replay(replay, &output, from).map_or(RecallSource::Pages, RecallSource::Undo);
            return Ok(());
        }
        let next = match self.source {
            RecallSource::Pages => {
                self.value = output.split_to(output.len().saturating_sub(size_of::<u64>()));
                self.take_matching(0);
                Some(Hlc(output.try_get_u64_le().map_err(|_| Error::Compacted)?))
            }
            RecallSource::Undo(from) => self.undo(&output, from),
            RecallSource::Creation => {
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
    pub fn into_values(mut self, cache: &mut ValueCache) -> Vec<Bytes> {
        if let Some(latest) = self.values.first().filter(|_| self.is_behind) {
            cache.insert(self.id, &self.latest_metadata, latest);
        }
        self.values.reverse();
        self.values
    }

    /// Applies undo records. Returns the write to undo next; `None` if no further one can help.
    fn undo(&mut self, mut records: &[u8], from: Hlc) -> Option<Hlc> {
        let mut next = None;
        while let Some(record) = next_record(&mut records) {
            let undo = Undo::decode(record)?;
            self.take_matching(undo.change).then_some(())?;
            next = self.pending.first()?.0.write_before(&undo, from);
            self.is_behind |= self.values.is_empty();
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

    /// Collects undo records, and replays them once it has all. Returns the write to read next. If that is
    /// `None` and events are still pending, the replay has failed.
    fn replay(&mut self, mut replay: Replay, mut records: &[u8], from: Hlc) -> Option<Hlc> {
        let mut next = None;
        while let Some(record) = next_record(&mut records) {
            let undo = Undo::decode(record)?;
            next = replay.base.write_before(&undo, from);
            if undo.change <= self.pending.last()?.0.changes {
                replay.records.push(Bytes::copy_from_slice(record));
            }
        }
        if next.is_some() {
            self.replay = Some(replay);
            return next;
        }
        let mut undos = replay.records.iter().rev().filter_map(|one| Undo::decode(one)).peekable();
        let mut values = Vec::new();
        let mut value = replay.cached.value;
        for (string, _) in &self.pending {
            let mut changed = BytesMut::from(value);
            changed.resize(string.len, 0);
            while let Some(undo) = undos.next_if(|undo| undo.change <= string.changes) {
                undo.apply(&mut changed);
            }
            value = changed.freeze();
            values.push(string.matches(&value).then(|| value.clone())?);
        }
        values.reverse();
        self.values = values;
        self.pending.clear();
        None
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
