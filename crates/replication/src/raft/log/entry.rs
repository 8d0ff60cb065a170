//! Log positions, and the entry encoding used on disk and on the wire.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_bytes, get_flag, get_varint, put_size, put_varint};
use kvorum_core::format::{RAFT_ENTRY, UnknownFormat};
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};

use crate::wire::WireError;

/// The term and index of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// Appends an entry.
pub(crate) fn put_entry(out: &mut BytesMut, entry: &Entry) {
    put_entry_header(out, entry);
    out.put_slice(&entry.data);
}

/// Appends an entry up to its data.
pub(crate) fn put_entry_header(out: &mut BytesMut, entry: &Entry) {
    out.put_u8(u8::from(entry.get_entry_type() != EntryType::EntryNormal));
    put_varint(out, entry.term);
    put_varint(out, entry.index);
    put_size(out, entry.data.len());
}

/// Checks the format version of an entry's payload.
pub(crate) fn check_entry(entry: &Entry) -> Result<(), UnknownFormat> {
    match entry.get_entry_type() {
        EntryType::EntryNormal => RAFT_ENTRY.check_record(&entry.data),
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            ConfChangeV2::parse_from_bytes(&entry.data)
                .map_or(Ok(()), |change| RAFT_ENTRY.check_record(&change.context))
        }
    }
}

/// Takes an entry.
///
/// # Errors
/// [`WireError`] if there is none.
pub(crate) fn get_entry(input: &mut Bytes) -> Result<Entry, WireError> {
    let membership = get_flag(input)?;
    let term = get_varint(input)?;
    let index = get_varint(input)?;
    let mut entry = Entry { term, index, data: get_bytes(input)?, ..Entry::default() };
    if membership {
        entry.set_entry_type(EntryType::EntryConfChangeV2);
    }
    Ok(entry)
}
