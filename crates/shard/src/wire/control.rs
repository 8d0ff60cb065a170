//! Wire format of control messages: a kind byte, then varints and byte strings.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{DecodeError, get_bytes, get_varint, put_bytes, put_varint};

/// A message that spreads metadata or node reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ControlMessage {
    /// The metadata version that the sender runs.
    Version(u64),
    /// Asks for the receiver's metadata.
    Pull,
    /// Encoded metadata.
    Metadata(Bytes),
    /// A sequence number and the sender's encoded report.
    Report(u64, Bytes),
}

impl ControlMessage {
    pub(super) const fn weight(&self) -> usize {
        match self {
            ControlMessage::Version(_) | ControlMessage::Pull => 0,
            ControlMessage::Metadata(body) | ControlMessage::Report(_, body) => body.len(),
        }
    }

    pub(super) fn encode(&self, out: &mut BytesMut) {
        match self {
            ControlMessage::Version(version) => {
                out.put_u8(1);
                put_varint(out, *version);
            }
            ControlMessage::Pull => out.put_u8(2),
            ControlMessage::Metadata(body) => {
                out.put_u8(3);
                put_bytes(out, body);
            }
            ControlMessage::Report(seq, body) => {
                out.put_u8(4);
                put_varint(out, *seq);
                put_bytes(out, body);
            }
        }
    }

    pub(super) fn decode(input: &mut Bytes) -> Result<ControlMessage, DecodeError> {
        match input.try_get_u8()? {
            1 => get_varint(input).map(ControlMessage::Version),
            2 => Ok(ControlMessage::Pull),
            3 => get_bytes(input).map(ControlMessage::Metadata),
            4 => Ok(ControlMessage::Report(get_varint(input)?, get_bytes(input)?)),
            _ => Err(DecodeError("unknown kind of control message")),
        }
    }
}
