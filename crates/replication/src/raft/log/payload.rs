//! Entry payload: `format u8 | timestamp u64 | write batch`, little endian.
//!
//! The batch holds the effects of the requests that the leader evaluated in one turn, and the dedup
//! records with their replies.

use bytes::{Buf, Bytes};
use kvorum_commands::Overlay;
use kvorum_core::format::RAFT_ENTRY;
use kvorum_core::{Hlc, WriteBatch};
use raft::eraftpb::{Entry, EntryType};

use crate::wire::WireError;

/// The content of an entry.
#[derive(Debug)]
pub(crate) enum Payload {
    Effects {
        stamp: Hlc,
        batch: WriteBatch,
    },
    /// A new leader's first entry, by which it learns the commit index.
    NoOp,
    Membership,
    /// An entry of format 2 or 3, which holds commands.
    Legacy(Bytes),
}

impl Payload {
    /// Bytes before the write batch.
    pub(crate) const HEADER: usize = 9;

    /// Takes the overlay's new effects and encodes them.
    pub(crate) fn encode(stamp: Hlc, overlay: &mut Overlay) -> Vec<u8> {
        let mut out = Vec::with_capacity(Payload::HEADER + overlay.weight());
        out.push(RAFT_ENTRY.current);
        out.extend_from_slice(&stamp.0.to_le_bytes());
        overlay.take_effects(&mut out);
        out
    }

    /// An entry that only advances the log clock.
    pub(crate) fn without_effects(stamp: Hlc) -> Bytes {
        [&[RAFT_ENTRY.current][..], &stamp.0.to_le_bytes()].concat().into()
    }

    pub(crate) fn decode(entry: &Entry) -> Result<Payload, WireError> {
        if entry.get_entry_type() != EntryType::EntryNormal {
            return Ok(Payload::Membership);
        }
        let mut input = entry.data.clone();
        match input.try_get_u8().ok() {
            None => Ok(Payload::NoOp),
            Some(2 | 3) => Ok(Payload::Legacy(input)),
            Some(4 | 5) => {
                let stamp = Hlc(input.try_get_u64_le()?);
                Ok(Payload::Effects { stamp, batch: WriteBatch::decode(input)? })
            }
            Some(_) => Err(WireError("unknown format of a log entry")),
        }
    }
}
