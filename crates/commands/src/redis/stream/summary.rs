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

    /// A group's `entries-read` once it has also read the entry `id`.
    pub(super) fn advance(&self, entries_read: Option<u64>, id: Id) -> Option<u64> {
        match entries_read {
            Some(read) if !self.has_gap_from(id) => Some(read.saturating_add(1)),
            _ if self.entries_added == 0 => entries_read,
            _ => self.added_until(id),
        }
    }

    /// The number of entries that a group has yet to read, unless deletions obscure it.
    pub(super) fn lag(&self, entries_read: Option<u64>, last_delivered: Id) -> Option<i64> {
        let read = entries_read
            .filter(|_| self.entries_added > 0 && !self.has_gap_from(last_delivered))
            .or_else(|| self.added_until(last_delivered))?;
        Some(self.entries_added.wrapping_sub(read) as i64)
    }

    /// Whether an entry from `id` on was deleted from among the present ones.
    fn has_gap_from(&self, id: Id) -> bool {
        self.len > 0
            && self.max_deleted_id != Id::MIN
            && self.max_deleted_id >= id.max(self.first_id)
    }

    /// The number of entries ever added up to `id`, in the cases in which Redis knows it.
    pub(super) fn added_until(&self, id: Id) -> Option<u64> {
        if self.entries_added == 0 || id == self.last_id || (self.len == 0 && id < self.last_id) {
            return Some(self.entries_added);
        }
        let removed = self.entries_added.saturating_sub(self.len);
        (id < self.last_id && id <= self.first_id && !self.has_gap_from(Id::MIN))
            .then(|| removed + u64::from(id == self.first_id))
    }
}
