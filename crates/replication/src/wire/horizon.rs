//! Wire format of GC horizon messages.
//!
//! | kind | message | fields |
//! |---|---|---|
//! | 1 | Propose | reading |
//! | 2 | Fenced | incarnation |
//! | 3 | Ask | |
//! | 4 | Clean | epoch u64, incarnation, write fence, members |
//! | 5 | Commit | GC horizon, members |
//! | 6 | Compare | GC horizon |
//! | 7 | Told | GC horizon, write fence |
//! | 8 | Declined | |
//! | 9 | Pressure | |
//! | 10 | Drain | timestamp |
//! | 11 | Drained | |
//! | 12 | Expedite | write fence |
//!
//! An incarnation is a version. *Members* is a count u8, then per member `node u32` with a
//! timestamp in Clean or an incarnation in Commit.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::NodeId;
use kvorum_core::codec::{get_hlc, get_version, put_hlc, put_version};

use super::WireError;
use crate::leaderless::HorizonMessage;

mod kind {
    pub(super) const PROPOSE: u8 = 1;
    pub(super) const FENCED: u8 = 2;
    pub(super) const ASK: u8 = 3;
    pub(super) const CLEAN: u8 = 4;
    pub(super) const COMMIT: u8 = 5;
    pub(super) const COMPARE: u8 = 6;
    pub(super) const TOLD: u8 = 7;
    pub(super) const DECLINED: u8 = 8;
    pub(super) const PRESSURE: u8 = 9;
    pub(super) const DRAIN: u8 = 10;
    pub(super) const DRAINED: u8 = 11;
    pub(super) const EXPEDITE: u8 = 12;
}

/// Appends a message.
pub(super) fn put_message(out: &mut BytesMut, body: &HorizonMessage) {
    match body {
        HorizonMessage::Propose(at) => {
            out.put_u8(kind::PROPOSE);
            put_hlc(out, *at);
        }
        HorizonMessage::Fenced { incarnation } => {
            out.put_u8(kind::FENCED);
            put_version(out, *incarnation);
        }
        HorizonMessage::Ask => out.put_u8(kind::ASK),
        HorizonMessage::Clean { epoch, incarnation, fence, with } => {
            out.put_u8(kind::CLEAN);
            out.put_u64_le(*epoch);
            put_version(out, *incarnation);
            put_hlc(out, *fence);
            put_members(out, with, |out, through| put_hlc(out, *through));
        }
        HorizonMessage::Commit { horizon, incarnations } => {
            out.put_u8(kind::COMMIT);
            put_hlc(out, *horizon);
            put_members(out, incarnations, |out, incarnation| put_version(out, *incarnation));
        }
        HorizonMessage::Compare(horizon) => {
            out.put_u8(kind::COMPARE);
            put_hlc(out, *horizon);
        }
        HorizonMessage::Told { horizon, fence } => {
            out.put_u8(kind::TOLD);
            put_hlc(out, *horizon);
            put_hlc(out, *fence);
        }
        HorizonMessage::Declined => out.put_u8(kind::DECLINED),
        HorizonMessage::Pressure => out.put_u8(kind::PRESSURE),
        HorizonMessage::Drain(at) => {
            out.put_u8(kind::DRAIN);
            put_hlc(out, *at);
        }
        HorizonMessage::Drained => out.put_u8(kind::DRAINED),
        HorizonMessage::Expedite(at) => {
            out.put_u8(kind::EXPEDITE);
            put_hlc(out, *at);
        }
    }
}

/// Takes a message.
///
/// # Errors
/// [`WireError`] if there is none.
pub(super) fn get_message(input: &mut Bytes) -> Result<HorizonMessage, WireError> {
    Ok(match input.try_get_u8()? {
        kind::PROPOSE => HorizonMessage::Propose(get_hlc(input)?),
        kind::FENCED => HorizonMessage::Fenced { incarnation: get_version(input)? },
        kind::ASK => HorizonMessage::Ask,
        kind::CLEAN => HorizonMessage::Clean {
            epoch: input.try_get_u64_le()?,
            incarnation: get_version(input)?,
            fence: get_hlc(input)?,
            with: get_members(input, get_hlc)?,
        },
        kind::COMMIT => HorizonMessage::Commit {
            horizon: get_hlc(input)?,
            incarnations: get_members(input, get_version)?,
        },
        kind::COMPARE => HorizonMessage::Compare(get_hlc(input)?),
        kind::TOLD => HorizonMessage::Told { horizon: get_hlc(input)?, fence: get_hlc(input)? },
        kind::DECLINED => HorizonMessage::Declined,
        kind::PRESSURE => HorizonMessage::Pressure,
        kind::DRAIN => HorizonMessage::Drain(get_hlc(input)?),
        kind::DRAINED => HorizonMessage::Drained,
        kind::EXPEDITE => HorizonMessage::Expedite(get_hlc(input)?),
        _ => return Err(WireError("unknown GC horizon message")),
    })
}

fn put_members<T>(out: &mut BytesMut, members: &[(NodeId, T)], put: impl Fn(&mut BytesMut, &T)) {
    // A partition has far fewer members than this.
    let count = u8::try_from(members.len()).unwrap_or(u8::MAX);
    out.put_u8(count);
    for (node, what) in members.iter().take(count.into()) {
        out.put_u32_le(node.get());
        put(out, what);
    }
}

fn get_members<T>(
    input: &mut Bytes,
    get: impl Fn(&mut Bytes) -> Result<T, WireError>,
) -> Result<Vec<(NodeId, T)>, WireError> {
    let count = input.try_get_u8()?;
    let mut members = Vec::new();
    for _ in 0..count {
        let node = NodeId::new(input.try_get_u32_le()?).ok_or(WireError("no such node"))?;
        members.push((node, get(input)?));
    }
    Ok(members)
}
