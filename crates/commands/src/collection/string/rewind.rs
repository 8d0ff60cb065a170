//! Past values of a paged string, for watchers: its events in the feed hold only the metadata.
//!
//! A past value is the present one with the later changes undone. If the pages are gone, it may still be
//! in the history of the write that created it. The digest decides whether either has succeeded.
//!
//! This runs on the watcher's node, because after a split the pages and the history may be on different nodes.

use bytes::{Buf, Bytes, BytesMut};
use kvorum_core::{Action, Error, Hlc, KeyspaceId, Outcome, RecallSource, Slot};

use super::recall::Undo;
use super::{PagedString, hash};
use crate::error::CommandError;

/// Finds the values of several events of one paged string, from the latest back to the earliest.
pub struct Rewind {
    /// The events that have no value yet, oldest first, each with its encoded metadata.
    pending: Vec<(PagedString, Bytes)>,
    /// The values of the others, latest first.
    values: Vec<Bytes>,
    /// The string with the changes undone so far.
    value: Bytes,
    source: RecallSource,
}

impl Rewind {
    /// Takes the metadata in events of a key, oldest first. All must have the same [pages](crate::pages_of_collection).
    ///
    /// # Errors
    /// [`Error::Invalid`] if any is malformed.
    pub fn new(keyspace: KeyspaceId, key: &Bytes, metadata: Vec<Bytes>) -> Outcome<Rewind> {
        let key = (keyspace, Slot::of(key), key.clone());
        let decode = |one: Bytes| Ok((PagedString::decode(&key, one.clone())?, one));
        let pending = metadata.into_iter().map(decode).collect::<Result<_, CommandError>>()?;
        Ok(Rewind { pending, values: Vec::new(), value: Bytes::new(), source: RecallSource::Pages })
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
                self.value = output;
                return self.take_matching(0).then_some(()).ok_or(Error::Compacted);
            }
        };
        self.source = next.map_or(RecallSource::Creation, RecallSource::Undo);
        Ok(())
    }

    /// The values, oldest first.
    #[must_use]
    pub fn into_values(mut self) -> Vec<Bytes> {
        self.values.reverse();
        self.values
    }

    /// Applies undo records. Returns the write to undo next; `None` if no further one can help.
    fn undo(&mut self, mut records: &[u8], from: Hlc) -> Option<Hlc> {
        let mut next = None;
        while let Ok(len) = records.try_get_u32_le() {
            let undo = Undo::decode(records.split_off(..len as usize)?)?;
            self.take_matching(undo.change).then_some(())?;
            // This copies the string only if an event has got it as its value.
            let mut value = BytesMut::from(std::mem::take(&mut self.value));
            undo.apply(&mut value);
            self.value = value.freeze();
            next = self.pending.first()?.0.write_before(&undo, from);
        }
        if next.is_none() {
            self.take_matching(0);
        }
        next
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

impl PagedString {
    fn matches(&self, value: &[u8]) -> bool {
        let hashes = (0..).zip(value.chunks(self.page_bytes)).map(|(at, page)| hash(at, page));
        value.len() == self.len && hashes.fold(0, u64::wrapping_add) == self.digest
    }
}
