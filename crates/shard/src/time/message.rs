//! Wire format of clock probes and readings.
//!
//! | kind | message | fields |
//! |---|---|---|
//! | 1 | probe | round varint, stepped flag, moved flag, hybrid clock varint |
//! | 2 | reading | round varint, system time varint, optional cluster time varint |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::Hlc;
use kvorum_core::codec::{get_flag, get_optional, get_varint, put_flag, put_optional, put_varint};
use kvorum_replication::wire::WireError;

/// A message of clock synchronization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClockMessage {
    /// Asks for a reading.
    Probe {
        round: u64,
        /// The sender's system clock has stepped, so the majority may have changed.
        stepped: bool,
        /// The sender's cluster time has followed a majority's step.
        moved: bool,
        /// The sender's hybrid clock.
        hlc: Hlc,
    },
    /// Answers the probe of a round.
    Reading { round: u64, reading: Reading },
}

/// A node's clocks, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) system_ms: u64,
    /// Absent unless confirmed.
    pub(crate) cluster_ms: Option<u64>,
}

impl ClockMessage {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        match self {
            ClockMessage::Probe { round, stepped, moved, hlc } => {
                out.put_u8(1);
                put_varint(out, round);
                put_flag(out, stepped);
                put_flag(out, moved);
                put_varint(out, hlc.0);
            }
            ClockMessage::Reading { round, reading } => {
                out.put_u8(2);
                put_varint(out, round);
                put_varint(out, reading.system_ms);
                put_optional(out, reading.cluster_ms, put_varint);
            }
        }
    }

    pub(crate) fn decode(input: &mut Bytes) -> Result<ClockMessage, WireError> {
        let kind = input.try_get_u8()?;
        let round = get_varint(input)?;
        match kind {
            1 => {
                let stepped = get_flag(input)?;
                let moved = get_flag(input)?;
                let hlc = Hlc(get_varint(input)?);
                Ok(ClockMessage::Probe { round, stepped, moved, hlc })
            }
            2 => {
                let system_ms = get_varint(input)?;
                let cluster_ms = get_optional(input, get_varint)?;
                Ok(ClockMessage::Reading { round, reading: Reading { system_ms, cluster_ms } })
            }
            _ => Err(WireError("unknown kind of clock message")),
        }
    }
}
