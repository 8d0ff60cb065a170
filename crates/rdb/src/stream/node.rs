//! The entries in one listpack of a stream.
//!
//! A node starts with the numbers of its live and deleted entries and with a list of field names.
//! An entry has flags, its id relative to the node's, its fields, and its own length in the listpack.

use bytes::Bytes;

use crate::error::Error;
use crate::item::{Element, StreamId};
use crate::packed::Packed;

const DELETED: i64 = 1;
/// The entry has only values, for the field names of the node.
const SAME_FIELDS: i64 = 2;

/// The memory of a decoded field, besides its bytes.
const FIELD_BYTES: u64 = size_of::<(Bytes, Bytes)>() as u64;

#[derive(Debug)]
pub(super) struct Node {
    base: StreamId,
    /// A cursor at the first of the node's field names.
    names: Packed,
    name_count: u64,
    entries: Packed,
}

impl Node {
    pub(super) fn open(base: StreamId, mut packed: Packed) -> Result<Node, Error> {
        packed.skip(2)?;
        let name_count = packed.unsigned()?;
        let names = packed.clone();
        // A zero follows the names.
        packed.skip(name_count + 1)?;
        Ok(Node { base, names, name_count, entries: packed })
    }

    /// The next live entry, whose id must be greater than `previous` and replaces it.
    pub(super) fn next(
        &mut self,
        previous: &mut Option<StreamId>,
        limit: u64,
    ) -> Result<Option<Element>, Error> {
        let entries = &mut self.entries;
        while !entries.is_finished()? {
            let flags = entries.integer()?;
            let id = StreamId {
                ms: self.base.ms.wrapping_add_signed(entries.integer()?),
                seq: self.base.seq.wrapping_add_signed(entries.integer()?),
            };
            let mut names = (flags & SAME_FIELDS != 0).then(|| self.names.clone());
            let count = if names.is_some() { self.name_count } else { entries.unsigned()? };
            let bytes = count.saturating_mul(FIELD_BYTES);
            let mut fields = Vec::new();
            for _ in 0..count {
                let name = names.as_mut().unwrap_or(entries).scalar()?;
                let value = entries.scalar()?;
                if bytes <= limit {
                    fields.push((name.into(), value.into()));
                }
            }
            let _length = entries.integer()?;
            if flags & DELETED != 0 {
                continue;
            }
            if previous.replace(id) >= Some(id) {
                return Err(entries.damaged("stream entries out of order"));
            }
            if bytes > limit {
                return Ok(Some(Element::Oversized { bytes }));
            }
            return Ok(Some(Element::Entry { id, fields }));
        }
        Ok(None)
    }
}
