//! Fuzz target bodies (`fuzz/README.md`); tests replay the corpora through them.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_replication::{Message, raft};

use crate::frame::{self, HEADER, Header};
use crate::wire::Envelope;

/// Reads a frame of another node. What can be read is written and read again as the same.
///
/// No fuzzer guesses a checksum, so that of the input is put right first.
///
/// # Panics
/// If something changes on the way.
pub fn frame(input: &[u8]) {
    let Ok((header, body)) = frame::open(sealed(input)) else { return };
    let mut envelopes = Vec::new();
    if frame::decode(header.count, body, &mut envelopes).is_err() {
        return assert!(envelopes.is_empty(), "a frame is taken whole or not at all");
    }
    let (again, body) =
        frame::open(written(&header, &envelopes)).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(again, header);
    let mut read = Vec::new();
    assert_eq!(frame::decode(again.count, body, &mut read), Ok(()));
    assert_eq!(read, envelopes);
    for envelope in &envelopes {
        if let Envelope::Group { message: Message::Raft(body), .. } = envelope {
            raft::fuzzing::message(body);
        }
    }
}

/// A frame of the envelopes that a body begins with, under the front of another frame; nothing if there
/// are none. So whatever is put into it arrives.
#[must_use]
pub fn frame_around(front: &[u8], body: &[u8]) -> Option<Bytes> {
    let mut rest = Bytes::copy_from_slice(body);
    let envelopes: Vec<Envelope> =
        std::iter::from_fn(|| Envelope::decode(&mut rest).ok()).take(100).collect();
    let count = u16::try_from(envelopes.len()).ok().filter(|count| *count > 0)?;
    let mut plain = front.to_vec();
    plain.resize(HEADER, 0);
    // The format, no flags that are unknown, and as many envelopes as there are.
    plain.splice(
        ..4,
        [2, plain.get(1).map_or(0, |flags| flags % 6)].into_iter().chain(count.to_le_bytes()),
    );
    let (header, _) = frame::open(sealed(&plain)).ok()?;
    Some(written(&header, &envelopes))
}

fn written(header: &Header, envelopes: &[Envelope]) -> Bytes {
    let mut out = BytesMut::zeroed(HEADER);
    for envelope in envelopes {
        envelope.encode(&mut out);
    }
    frame::seal(header, &mut out, &[])
}

fn sealed(input: &[u8]) -> Bytes {
    let mut bytes = BytesMut::from(input);
    if let Some((front, body)) = bytes.split_at_mut_checked(HEADER) {
        let (fields, mut sum) = front.split_at_mut(HEADER - 4);
        sum.put_u32_le(crc32c::crc32c_append(crc32c::crc32c(fields), body));
    }
    bytes.freeze()
}
