//! Wire format of the messages that repair a log.
//!
//! ```text
//! 0 entry request  term | index
//! 1 entry          entry
//! 2 compacted      index
//! 3 tail request
//! 4 tail           term | last term | last index
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_varint, put_varint};
use raft::eraftpb::Entry;

use crate::raft::log::{Position, check_entry, get_entry, put_entry};
use crate::wire::WireError;

/// A request or response of `raft::repair`.
#[derive(Debug, PartialEq)]
pub(crate) enum RepairMessage {
    EntryRequest(Position),
    Entry(Entry),
    /// The leader lacks the requested entry, and has compacted its log up to this index.
    Compacted(u64),
    TailRequest,
    Tail {
        term: u64,
        last: Position,
    },
}

impl RepairMessage {
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let (kind, numbers): (u8, &[u64]) = match self {
            RepairMessage::EntryRequest(at) => (0, &[at.term, at.index]),
            RepairMessage::Entry(_) => (1, &[]),
            RepairMessage::Compacted(index) => (2, &[*index]),
            RepairMessage::TailRequest => (3, &[]),
            RepairMessage::Tail { term, last } => (4, &[*term, last.term, last.index]),
        };
        out.put_u8(kind);
        for number in numbers {
            put_varint(out, *number);
        }
        if let RepairMessage::Entry(entry) = self {
            put_entry(out, entry);
        }
    }

    pub(super) fn decode(input: &mut Bytes) -> Result<RepairMessage, WireError> {
        Ok(match input.try_get_u8()? {
            0 => RepairMessage::EntryRequest(get_position(input)?),
            1 => {
                let entry = get_entry(input)?;
                check_entry(&entry).map_err(|_| WireError("unknown format of a log entry"))?;
                RepairMessage::Entry(entry)
            }
            2 => RepairMessage::Compacted(get_varint(input)?),
            3 => RepairMessage::TailRequest,
            4 => RepairMessage::Tail { term: get_varint(input)?, last: get_position(input)? },
            _ => return Err(WireError("unknown kind of repair message")),
        })
    }
}

fn get_position(input: &mut Bytes) -> Result<Position, WireError> {
    Ok(Position { term: get_varint(input)?, index: get_varint(input)? })
}
