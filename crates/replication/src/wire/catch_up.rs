//! Wire format of catch-up messages.
//!
//! | kind | message | fields |
//! |---|---|---|
//! | 1 | Compare | keyspace u32, first and last slot, sum u64 |
//! | 2 | Fetch | keyspace u32, list of slots, cursor, optional cursor, list of hashes |
//! | 3 | Difference | complete u8, page, list of hashes |
//! | 4 | OtherEpoch | |
//! | 5 | Rebuilding | |
//!
//! A list begins with a varint count.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::KeyspaceId;
use kvorum_core::codec::{
    get_cursor, get_flag, get_optional, get_slot, get_varint, put_cursor, put_flag, put_optional,
    put_size, put_slot,
};

use super::WireError;
use super::page::{get_page, put_page};
use crate::leaderless::{CatchUpMessage, Difference, SlotSpan};

pub(super) fn put_message(out: &mut BytesMut, body: &CatchUpMessage) {
    match body {
        CatchUpMessage::Compare { keyspace, slots, sum } => {
            out.put_u8(1);
            out.put_u32_le(keyspace.0);
            put_slot(out, *slots.start());
            put_slot(out, *slots.end());
            out.put_u64_le(*sum);
        }
        CatchUpMessage::Fetch { span, known } => {
            out.put_u8(2);
            out.put_u32_le(span.keyspace.0);
            put_size(out, span.slots.len());
            span.slots.iter().for_each(|slot| put_slot(out, *slot));
            put_cursor(out, &span.from);
            put_optional(out, span.to.as_ref(), put_cursor);
            put_hashes(out, known);
        }
        CatchUpMessage::Difference(difference) => {
            out.put_u8(3);
            put_flag(out, difference.complete);
            put_page(out, &difference.page);
            put_hashes(out, &difference.hashes);
        }
        CatchUpMessage::OtherEpoch => out.put_u8(4),
        CatchUpMessage::Rebuilding => out.put_u8(5),
    }
}

pub(super) fn get_message(input: &mut Bytes) -> Result<CatchUpMessage, WireError> {
    Ok(match input.try_get_u8()? {
        1 => CatchUpMessage::Compare {
            keyspace: KeyspaceId(input.try_get_u32_le()?),
            slots: get_slot(input)?..=get_slot(input)?,
            sum: input.try_get_u64_le()?,
        },
        2 => CatchUpMessage::Fetch {
            span: Box::new(SlotSpan {
                keyspace: KeyspaceId(input.try_get_u32_le()?),
                slots: (0..get_varint(input)?)
                    .map(|_| get_slot(input))
                    .collect::<Result<_, _>>()?,
                from: get_cursor(input)?,
                to: get_optional(input, get_cursor)?,
            }),
            known: get_hashes(input)?,
        },
        3 => CatchUpMessage::Difference(Box::new(Difference {
            complete: get_flag(input)?,
            page: get_page(input)?,
            hashes: get_hashes(input)?,
        })),
        4 => CatchUpMessage::OtherEpoch,
        5 => CatchUpMessage::Rebuilding,
        _ => return Err(WireError("unknown catch-up message")),
    })
}

fn put_hashes(out: &mut BytesMut, hashes: &[u64]) {
    put_size(out, hashes.len());
    for hash in hashes {
        out.put_u64_le(*hash);
    }
}

fn get_hashes(input: &mut Bytes) -> Result<Vec<u64>, WireError> {
    (0..get_varint(input)?).map(|_| Ok(input.try_get_u64_le()?)).collect()
}
