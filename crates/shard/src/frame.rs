//! Wire format of frames: batches of envelopes between two nodes.
//!
//! Little endian. A frame is a header of [`HEADER`] bytes followed by the envelopes:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 1 | format version, 2 |
//! | 1 | 1 | flags: bit 0 is set in the bulk class; bits 1 and 2 are 0 if the sender should lead, 1 if it is reluctant, 2 if it is about to stop; bit 3 is set if the durable LSN is not proved, and bit 4 asks the receiver to prove its own; the others are zero |
//! | 2 | 2 | number of envelopes |
//! | 4 | 8 | layout version of the sender |
//! | 12 | 8 | sequence number in its class, from 1; 0 for a frame without envelopes |
//! | 20 | 8 | highest sequence number the sender has received in the data class |
//! | 28 | 8 | the same in the bulk class |
//! | 36 | 8 | how far the sender's log is durable: its watermark, with every answer |
//! | 44 | 4 | CRC-32C of everything else in the frame |
//!
//! A frame without envelopes only acknowledges. It has no sequence number of its own, so it is
//! never acknowledged itself.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::Lsn;
use kvorum_replication::LeaderPreference;

use crate::Class;
use crate::wire::Envelope;

/// Length of a frame's header in bytes.
pub(crate) const HEADER: usize = 48;
const FORMAT: u8 = 2;
const BULK: u8 = 1;
const RELUCTANT: u8 = 1 << 1;
const LEAVING: u8 = 2 << 1;
/// These two are set only from feature level 6 on.
const UNPROVED: u8 = 1 << 3;
const ASKS_FOR_PROOF: u8 = 1 << 4;
const CHECKSUM_AT: usize = 44;

/// The header of a frame, without its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// The class the frame belongs to.
    pub(crate) class: Class,
    /// The number of envelopes.
    pub(crate) count: u16,
    /// The layout version of the sender.
    pub(crate) layout: u64,
    /// The sequence number in its class; zero if the frame only acknowledges.
    pub(crate) seq: u64,
    /// The highest sequence numbers the sender has received: of the data class, of the bulk class.
    pub(crate) acks: [u64; 2],
    /// How far the sender's log is durable.
    pub(crate) durable: Lsn,
    /// Whether it is also proved up to there.
    pub(crate) is_proved: bool,
    /// The receiver is to prove what it has synced, and to send a frame that says so.
    pub(crate) asks_for_proof: bool,
    /// Whether the sender should lead.
    pub(crate) leader_preference: LeaderPreference,
}

/// Fills in the header in front of the envelopes of `frame`, whose first [`HEADER`] bytes are
/// reserved for it, and takes the frame out of the buffer.
/// The checksum also covers `tail`, which must be sent after it.
pub(crate) fn seal(header: &Header, frame: &mut BytesMut, tail: &[u8]) -> Bytes {
    let mut bytes = [0u8; HEADER];
    let mut rest: &mut [u8] = &mut bytes;
    rest.put_u8(FORMAT);
    rest.put_u8(flags(header));
    rest.put_u16_le(header.count);
    rest.put_u64_le(header.layout);
    rest.put_u64_le(header.seq);
    for ack in header.acks {
        rest.put_u64_le(ack);
    }
    rest.put_u64_le(header.durable.0);
    let (fields, mut checksum_field) = bytes.split_at_mut(CHECKSUM_AT);
    let envelopes = frame.get(HEADER..).unwrap_or_default();
    checksum_field.put_u32_le(
        [envelopes, tail].into_iter().fold(crc32c::crc32c(fields), crc32c::crc32c_append),
    );
    if let Some(place) = frame.get_mut(..HEADER) {
        place.copy_from_slice(&bytes);
    }
    frame.split().freeze()
}

const fn flags(header: &Header) -> u8 {
    let unproved = if header.is_proved { 0 } else { UNPROVED };
    let asks = if header.asks_for_proof { ASKS_FOR_PROOF } else { 0 };
    let class = match header.class {
        Class::Data => 0,
        Class::Bulk => BULK,
    };
    class
        | unproved
        | asks
        | match header.leader_preference {
            LeaderPreference::Willing => 0,
            LeaderPreference::Reluctant => RELUCTANT,
            LeaderPreference::Leaving => LEAVING,
        }
}

/// How many messages a frame carries; zero if it only acknowledges, or is no frame. For metrics.
#[must_use]
pub fn messages(frame: &[u8]) -> u16 {
    frame.get(2..4).and_then(|count| count.try_into().ok()).map_or(0, u16::from_le_bytes)
}

/// The layout version of the sender of a frame.
pub(crate) fn layout_version(frame: &[u8]) -> u64 {
    frame.get(4..12).and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_le_bytes)
}

/// Verifies a frame and returns its header and the bytes of its envelopes.
///
/// # Errors
/// What is wrong with the frame.
pub(crate) fn open(mut frame: Bytes) -> Result<(Header, Bytes), &'static str> {
    let (Some(fields), Some(envelopes)) = (frame.get(..CHECKSUM_AT), frame.get(HEADER..)) else {
        return Err("the frame is shorter than its header");
    };
    if fields.first() != Some(&FORMAT) {
        return Err("the frame has an unknown format version");
    }
    let checksum = crc32c::crc32c_append(crc32c::crc32c(fields), envelopes);
    let mut head = frame.split_to(HEADER);
    head.advance(1);
    let flags = head.get_u8();
    let count = head.get_u16_le();
    let layout = head.get_u64_le();
    let seq = head.get_u64_le();
    let acks = [head.get_u64_le(), head.get_u64_le()];
    let durable = Lsn(head.get_u64_le());
    if head.get_u32_le() != checksum {
        return Err("the frame fails its checksum");
    }
    let class = if flags & BULK == 0 { Class::Data } else { Class::Bulk };
    let leader_preference = match flags & !(BULK | UNPROVED | ASKS_FOR_PROOF) {
        0 => LeaderPreference::Willing,
        RELUCTANT => LeaderPreference::Reluctant,
        LEAVING => LeaderPreference::Leaving,
        _ => return Err("the frame has unknown flags"),
    };
    if (seq == 0) != (count == 0) || (count == 0 && !frame.is_empty()) {
        return Err(
            "the frame's sequence number and its number of envelopes contradict each other",
        );
    }
    let is_proved = flags & UNPROVED == 0;
    let asks_for_proof = flags & ASKS_FOR_PROOF != 0;
    let header = Header {
        class,
        count,
        layout,
        seq,
        acks,
        durable,
        is_proved,
        asks_for_proof,
        leader_preference,
    };
    Ok((header, frame))
}

/// Decodes the envelopes of a frame into `out`; nothing is added if one of them is malformed.
///
/// # Errors
/// What is wrong with the frame.
pub(crate) fn decode(
    count: u16,
    mut body: Bytes,
    out: &mut Vec<Envelope>,
) -> Result<(), &'static str> {
    let before = out.len();
    for _ in 0..count {
        match Envelope::decode(&mut body) {
            Ok(envelope) => out.push(envelope),
            Err(error) => {
                out.truncate(before);
                return Err(error.0);
            }
        }
    }
    if body.is_empty() {
        Ok(())
    } else {
        out.truncate(before);
        Err("the frame has bytes after its last envelope")
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::Error;
    use kvorum_replication::Ticket;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    fn frame(count: u16) -> (Header, Bytes) {
        let mut buffer = BytesMut::zeroed(HEADER);
        for id in 0..u64::from(count) {
            let outcome = Err(Error::invalid("no"));
            Envelope::Forwarded { id: Ticket(id), outcome }.encode(&mut buffer);
        }
        let seq = u64::from(count > 0) * 7;
        let class = Class::Bulk;
        let durable = Lsn(9);
        let leader_preference = LeaderPreference::Leaving;
        let header = Header {
            class,
            count,
            layout: 3,
            seq,
            acks: [5, 6],
            durable,
            is_proved: count == 1,
            asks_for_proof: count == 5,
            leader_preference,
        };
        (header, seal(&header, &mut buffer, &[]))
    }

    #[test]
    fn seal_and_open_round_trip() {
        for count in [0, 1, 5] {
            let (header, frame) = frame(count);
            let (opened, body) = open(frame).unwrap();
            let mut envelopes = Vec::new();
            decode(opened.count, body, &mut envelopes).unwrap();
            assert_eq!((opened, envelopes.len()), (header, usize::from(count)));
        }
    }

    #[test]
    fn envelope_count_mismatch_is_rejected() {
        let (_, frame) = frame(2);
        let (_, body) = open(frame).unwrap();
        let mut envelopes = Vec::new();
        assert!(decode(3, body.clone(), &mut envelopes).is_err());
        assert!(decode(1, body, &mut envelopes).is_err());
        assert!(envelopes.is_empty());
    }

    proptest! {
        #[test]
        fn one_flipped_bit_anywhere_is_noticed(count in 0u16..4, at in any::<proptest::sample::Index>()) {
            let (_, frame) = frame(count);
            let mut corrupted = BytesMut::from(&frame[..]);
            let bit = at.index(corrupted.len() * 8);
            corrupted[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(open(corrupted.freeze()).is_err());
        }

        #[test]
        fn a_frame_cut_short_is_refused(count in 0u16..4, at in any::<proptest::sample::Index>()) {
            let (_, frame) = frame(count);
            let cut = frame.slice(..at.index(frame.len()));
            prop_assert_eq!(open(cut).is_err(), true);
        }
    }
}
