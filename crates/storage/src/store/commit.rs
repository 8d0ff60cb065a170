//! Atomic commits of several changes.
//!
//! All records of a commit lie in one frame, which recovery takes as a whole or not at all; and a
//! block of a checkpoint lies between two commits, never inside one.

use kvorum_core::{Change, Lsn, Record, Refused};

use super::Store;
use crate::index::Entry;
use crate::log::RECORD_HEADER;
use crate::log::record::RecordRef;
use crate::options::lacks;

/// How many keys of a table one turn removes at most.
const MOST_REMOVED: usize = 4096;

const _: () = assert!(RECORD_HEADER <= Change::OVERHEAD, "the weight of a change is too low");

impl Store {
    /// Appends all changes to the open frame and makes them in the index.
    ///
    /// # Errors
    /// [`Refused::FrameFull`] and [`Refused::TooLarge`], before anything is changed.
    pub(super) fn make_all(&mut self, changes: &[Change]) -> Result<Lsn, Refused> {
        let mut flat = Vec::new();
        for change in changes.iter().flat_map(Change::flatten) {
            let Change::Clear { keyspace, first, last } = change else {
                flat.push(change);
                continue;
            };
            for slot in (first.get()..=last.get()).filter_map(kvorum_core::Slot::new) {
                let is_put = |c: &Change| matches!(c, Change::Put(record) if record.slot == slot);
                if kvorum_core::Store::live(self, keyspace, slot, slot) > 0
                    || flat.iter().any(is_put)
                {
                    flat.push(Change::Remove {
                        keyspace,
                        slot,
                        from: bytes::Bytes::new(),
                        to: vec![0xff; 16].into(),
                    });
                }
            }
        }
        let changes = &flat[..];
        let records = || changes.iter().map(RecordRef::of_change);
        let bytes: usize = records().map(|record| record.len()).sum();
        let nameable = records().all(|record| u16::try_from(record.key.len()).is_ok());
        if bytes > self.options.frame_bytes() || !nameable {
            return Err(Refused::TooLarge);
        }
        self.remove_ahead(changes)?;
        if !changes.is_empty() && !lacks!(self.options, CommitInPart) {
            self.open_frame(bytes)?;
        }
        for change in changes {
            // There is room for all of them in the frame that is open now.
            match change {
                Change::Put(record) => self.write(record)?,
                _ => self.remove(&RecordRef::of_change(change))?,
            };
        }
        Ok(self.tail.last())
    }

    /// To remove many keys of a table takes long, because each is read. So some of them go ahead, and
    /// the commit waits until few are left. That is allowed of keys of users: ranges of them are
    /// removed only where a copy takes their place, which counts when it is complete.
    ///
    /// # Errors
    /// [`Refused::FrameFull`] if many are left, there is no room for the removals, or the engine does
    /// not keep up.
    fn remove_ahead(&mut self, changes: &[Change]) -> Result<(), Refused> {
        let Some(table) = self.index.table() else { return Ok(()) };
        let (mut left, mut ahead) = (MOST_REMOVED, Vec::new());
        for change in changes {
            let Change::Remove { keyspace, slot, from, to } = change else { continue };
            let is_one_key = to.strip_prefix(&from[..]) == Some(&[0]);
            if keyspace.is_local() || is_one_key {
                continue;
            }
            // Each of these keys takes memory until the engine has written that it is gone.
            if self.crowded_until() > Some(self.maintenance.now()) {
                return Err(Refused::FrameFull);
            }
            let (count, next) = table.count_in((*keyspace, *slot), from, to, left);
            if count == 0 && next.is_none() {
                // An earlier attempt has removed it.
                continue;
            }
            left -= count;
            let (keyspace, slot, from, is_last) = (*keyspace, *slot, from.clone(), next.is_some());
            let to = next.unwrap_or_else(|| to.clone());
            ahead.push(Change::Remove { keyspace, slot, from, to });
            if is_last {
                for part in &ahead {
                    self.remove(&RecordRef::of_change(part))?;
                }
                return Err(Refused::FrameFull);
            }
        }
        Ok(())
    }

    /// Appends a record and points the index to it.
    ///
    /// # Errors
    /// [`Refused::FrameFull`].
    pub(super) fn write(&mut self, record: &Record) -> Result<Lsn, Refused> {
        let (lsn, address) = self.append(&RecordRef::of(record))?;
        let entry = Entry::new(&record.header(), address);
        let Record { keyspace, slot, key, .. } = record;
        self.count_live(&entry, key.len());
        if let Some(old) = self.index.insert(*keyspace, *slot, key, entry) {
            self.count_dead(&old, key.len());
        }
        if !keyspace.is_local() {
            self.highest = self.highest.max(record.version.hlc);
        }
        Ok(lsn)
    }

    /// Appends a removal, and takes its range out of the index.
    fn remove(&mut self, removal: &RecordRef<'_>) -> Result<Lsn, Refused> {
        let (lsn, _) = self.append(removal)?;
        let Store { index, segments, options, .. } = self;
        // A segment that becomes empty here is free when the removal is durable.
        let left_at = if lacks!(options, FreeBeforeRemovals) { Lsn(0) } else { lsn };
        index.remove(removal, |key_len, entry| {
            if let Some(segment) = segments.get_mut(&entry.address().segment) {
                segment.leave(entry.stored_len(key_len), left_at);
            }
        });
        Ok(lsn)
    }
}
