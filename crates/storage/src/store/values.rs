//! Reads values from the log, and verifies them against their index entries.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Record, Slot, Stored, Want, mutated};

use super::Store;
use super::cold::Misses;
use super::turn::Tail;
use crate::encryption::Blocks;
use crate::index::{Entry, Index};
use crate::log::record::{Kind, Layout, RecordRef};
use crate::log::repair::repaired_frame;
use crate::log::segment::{DATA, Segment};
use crate::log::{self, Address, batch};
use crate::options::{Mutation, Options};

/// A read-only view of the log. It knows neither the index nor the cache.
#[derive(Clone, Copy)]
pub(super) struct ValueReader<'a> {
    segments: &'a BTreeMap<u32, Segment>,
    tail: &'a Tail,
    options: &'a Options,
}

/// The value is not in memory.
pub(super) struct Cold;

impl Store {
    pub(super) const fn values(&self) -> ValueReader<'_> {
        ValueReader { segments: &self.segments, tail: &self.tail, options: &self.options }
    }

    /// The reader, with the index and the misses beside it.
    pub(super) const fn values_with_misses(&mut self) -> (ValueReader<'_>, &Index, &mut Misses) {
        let values =
            ValueReader { segments: &self.segments, tail: &self.tail, options: &self.options };
        (values, &self.index, &mut self.cold.misses)
    }
}

impl ValueReader<'_> {
    pub(super) fn stored(&self, entry: &Entry) -> Stored {
        let hidden = entry.copied() || mutated!(self.options, Mutation::RevealPending);
        let pending = if hidden { None } else { self.tail.pending(entry.address()) };
        Stored { header: entry.header(), pending, corrupt: entry.corrupt() }
    }

    pub(super) fn item(
        &self,
        keyspace: KeyspaceId,
        slot: Slot,
        key: &[u8],
        entry: &Entry,
        want: Want,
        misses: &mut Misses,
    ) -> (Record, Stored) {
        let mut stored = self.stored(entry);
        let value = match want {
            Want::Header => Some(Bytes::new()),
            Want::Value => self.try_read(entry, key, misses).unwrap_or(Some(Bytes::new())),
        };
        stored.corrupt |= value.is_none();
        let header = entry.header();
        let record = Record {
            keyspace,
            slot,
            key: Bytes::copy_from_slice(key),
            version: header.version,
            value_type: header.value_type,
            tag: header.tag,
            expire_ms: header.expire_ms,
            value: if header.tombstone { None } else { Some(value.unwrap_or_default()) },
        };
        (record, stored)
    }

    /// The value of an entry; nothing if its bytes do not verify as exactly this record.
    pub(super) fn read(&self, entry: &Entry, key: &[u8]) -> Option<Bytes> {
        if entry.corrupt() {
            return None;
        }
        if entry.tombstone() {
            return Some(Bytes::new());
        }
        self.load(entry, key, false)
    }

    /// As [`ValueReader::read`], but while misses are deferred it only notes a value that is not in
    /// memory.
    pub(super) fn try_read(
        &self,
        entry: &Entry,
        key: &[u8],
        misses: &mut Misses,
    ) -> Result<Option<Bytes>, Cold> {
        let Address { segment: number, offset } = entry.address();
        let is_readable = !entry.corrupt() && !entry.tombstone() && !entry.lost();
        if misses.is_deferring()
            && is_readable
            && entry.layout() != Layout::Staged
            && self.tail.in_memory(entry.address()).is_none()
            && let Some(segment) = self.segments.get(&number)
            && let len = entry.stored_len(key.len())
            && let Some(file) = segment.file.as_ref().filter(|_| segment.holds(offset, len as u64))
        {
            let blocks = file.raw_blocks(offset.into(), len);
            if misses.is_certain(number, &blocks) {
                return Err(Cold);
            }
            let mut bytes = vec![0; len];
            match file.try_read_at(&mut bytes, offset.into()) {
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock
                        && !misses.is_recent(number, &blocks) =>
                {
                    misses.add(number, blocks);
                    return Err(Cold);
                }
                Ok(()) => {
                    let mut bytes = Some(bytes);
                    let value = self.decode(entry, key, segment, false, |_, _| bytes.take());
                    if value.is_some() {
                        return Ok(value);
                    }
                }
                Err(_) => {}
            }
        }
        // Damage is rare, so its repair may wait for the disk.
        Ok(self.read(entry, key))
    }

    pub(super) fn load(&self, entry: &Entry, key: &[u8], salvage: bool) -> Option<Bytes> {
        let address = entry.address();
        let segment = self.segments.get(&address.segment).filter(|_| !entry.lost())?;
        let stored = |address, len| self.fetch(segment, address, len, salvage);
        self.decode(entry, key, segment, salvage, stored).or_else(|| {
            let blocks = repaired_frame(segment, address.offset as usize)?;
            self.decode(entry, key, segment, salvage, |Address { offset, .. }, len| {
                Some(blocks.get(offset as usize..offset as usize + len).to_vec())
            })
        })
    }

    /// Verifies the record of an entry and returns its value. `fetch` reads bytes of its segment.
    fn decode(
        &self,
        entry: &Entry,
        key: &[u8],
        segment: &Segment,
        salvage: bool,
        mut fetch: impl FnMut(Address, usize) -> Option<Vec<u8>>,
    ) -> Option<Bytes> {
        let address = entry.address();
        let mut bytes = fetch(address, entry.stored_len(key.len()))?;
        if !mutated!(self.options, Mutation::TrustValues)
            && !log::verify(&mut bytes, &segment.incarnation)
        {
            return None;
        }
        let bytes = Bytes::from(bytes);
        let mut record = RecordRef::parse(&bytes)?;
        if salvage && record.moved && record.value.iter().any(|byte| *byte != 0) {
            // Not a placeholder: compaction has salvaged a staged record.
            record.value_type = record.value_type.intact();
        }
        if record.key != key || record.header() != entry.header() {
            return None;
        }
        if record.layout != Layout::Staged {
            return Some(bytes.slice_ref(record.value));
        }
        let mut end = record.len();
        let mut members_len = record.members_len;
        if record.kind == Kind::Alias {
            // Only the lengths of the staged record matter. If they are wrong, no member verifies.
            let staged = RecordRef::parse(bytes.get(end..)?)?;
            end += staged.len();
            members_len = staged.members_len;
        }
        let mut members = fetch(address.after(end), members_len as usize)?;
        batch::assemble(&record, &mut members, &segment.incarnation, salvage)
    }

    /// Bytes of the log. With `salvage`, blocks that do not decrypt read as zeros.
    fn fetch(
        &self,
        segment: &Segment,
        address: Address,
        len: usize,
        salvage: bool,
    ) -> Option<Vec<u8>> {
        if len == 0 {
            return Some(Vec::new());
        }
        if let Some(bytes) = self.tail.in_memory(address) {
            return Some(bytes.get(..len)?.to_vec());
        }
        let file = segment.file.as_ref().filter(|_| segment.holds(address.offset, len as u64))?;
        if salvage {
            let mut blocks = Blocks::default();
            let offset = address.offset as usize;
            let skip = offset.checked_sub(DATA)? % segment.incarnation.block();
            file.read_blocks(&mut blocks, offset - skip, skip + len).ok()?;
            return Some(blocks.bytes.split_off(skip));
        }
        let mut buffer = vec![0; len];
        file.read_at(&mut buffer, address.offset.into()).ok()?;
        Some(buffer)
    }
}
