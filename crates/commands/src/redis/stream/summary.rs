//! What a stream remembers about its history, and the progress of a group that follows from it.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_varint, put_varint};

use super::id::Id;

/// The state of a stream besides its entries and groups. Ids are [`Id::MIN`] where there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    /// Of the oldest present entry.
    pub(super) first_id: Id,
    /// New ids must be greater.
    pub(super) last_id: Id,
    /// The greatest that XDEL removed; trimming does not count.
    pub(super) max_deleted_id: Id,
    pub(super) entries_added: u64,
    /// The number of entries that `~` trims at a time.
    pub(super) block_len: u64,
    /// The entries removed from the front since it was last empty, which locates the blocks.
    pub(super) trimmed: u64,
    /// The last number given to a group or consumer.
    pub(super) last_number: u64,
    /// Not stored, because the tree has it.
    pub(super) len: u64,
}

impl Summary {
    pub(super) fn decode(mut input: Bytes, len: u64) -> Result<Summary, DecodeError> {
        let input = &mut input;
        if input.is_empty() {
            return Ok(Summary::default());
        }
        Ok(Summary {
            first_id: Id::decode(input)?,
            last_id: Id::decode(input)?,
            max_deleted_id: Id::decode(input)?,
            entries_added: get_varint(input)?,
            block_len: get_varint(input)?,
            trimmed: get_varint(input)?,
            last_number: get_varint(input)?,
            len,
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64);
        for id in [self.first_id, self.last_id, self.max_deleted_id] {
            out.put_slice(&id.encode());
        }
        for number in [self.entries_added, self.block_len, self.trimmed, self.last_number] {
            put_varint(&mut out, number);
        }
        out.freeze()
    }

    /// A group's `entries-read` once it has also read the entry `id`, which follows `last_delivered`.
    pub(super) fn advance(
        &self,
        entries_read: Option<u64>,
        last_delivered: Id,
        id: Id,
    ) -> Option<u64> {
        match entries_read {
            // Otherwise it may have skipped entries that were trimmed or deleted.
            Some(read) if last_delivered >= self.first_id && !self.has_gap_from(last_delivered) => {
                Some(read.saturating_add(1))
            }
            _ if self.entries_added == 0 => entries_read,
            _ => self.added_until(id),
        }
    }

    /// The number of entries that a group has yet to read, unless deletions obscure it.
    pub(super) fn lag(&self, entries_read: Option<u64>, last_delivered: Id) -> Option<i64> {
        let read = match entries_read
            .filter(|_| self.entries_added > 0 && !self.has_gap_from(last_delivered))
        {
            Some(_) if self.len == 0 || last_delivered < self.first_id => {
                self.entries_added.wrapping_sub(self.len)
            }
            Some(read) => read,
            None => self.added_until(last_delivered)?,
        };
        Some(self.entries_added.wrapping_sub(read) as i64)
    }

    /// Whether an entry from `id` on was deleted, and others are left.
    fn has_gap_from(&self, id: Id) -> bool {
        self.len > 0 && self.max_deleted_id != Id::MIN && self.max_deleted_id >= id
    }

    /// The number of entries ever added up to `id`, in the cases in which Redis knows it.
    pub(super) fn added_until(&self, id: Id) -> Option<u64> {
        if self.entries_added == 0 || (self.len == 0 && id <= self.last_id) {
            return Some(self.entries_added);
        }
        if id != Id::MIN && id < self.max_deleted_id {
            return None;
        }
        if id == self.last_id {
            return Some(self.entries_added);
        }
        let removed = self.entries_added.saturating_sub(self.len);
        (id < self.last_id && id <= self.first_id && !self.has_gap_from(self.first_id))
            .then(|| removed + u64::from(id == self.first_id))
    }
}
