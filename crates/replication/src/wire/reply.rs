//! Wire format of replies: a kind byte and its fields. Also stored, in the Raft reply cache.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_bytes, get_cursor, get_flag, get_hlc, get_optional, get_size, get_slot, get_varint,
    get_version, put_bytes, put_cursor, put_flag, put_hlc, put_optional, put_size, put_slot,
    put_varint, put_version,
};

use kvorum_core::{DumpPage, FeedEntry, FeedPage, Reply, WriteBatch};

use super::WireError;
use super::txn::{get_answer, get_item, put_answer, put_item};

/// Batches do not nest.
const BATCH: u8 = 7;

/// Appends a reply.
pub fn put_reply(out: &mut BytesMut, reply: &Reply) {
    match reply {
        Reply::Found(item) => {
            out.put_u8(1);
            put_item(out, item);
        }
        Reply::Missing(version) => {
            out.put_u8(2);
            put_optional(out, *version, put_version);
        }
        Reply::Written { version, acked, was_live } => {
            out.put_u8(3);
            put_version(out, *version);
            put_size(out, *acked);
            put_flag(out, *was_live);
        }
        Reply::Page(items, next) => {
            out.put_u8(4);
            put_size(out, items.len());
            for item in items {
                put_item(out, item);
            }
            put_optional(out, next.as_ref(), put_cursor);
        }
        Reply::Count(count) => {
            out.put_u8(5);
            out.put_u64_le(*count);
        }
        Reply::Feed(page) => {
            out.put_u8(8);
            put_slot(out, *page.slots.start());
            put_slot(out, *page.slots.end());
            put_flag(out, page.redirect);
            put_hlc(out, page.through);
            put_varint(out, page.complete_at_ms);
            put_size(out, page.entries.len());
            for FeedEntry { stamp, time_ms, batch } in &page.entries {
                put_hlc(out, *stamp);
                put_varint(out, *time_ms);
                put_bytes(out, batch.bytes());
            }
        }
        Reply::Dump(page) => {
            out.put_u8(9);
            put_bytes(out, page.batch.bytes());
            put_optional(out, page.next.as_ref(), put_cursor);
        }
        Reply::Batch(replies) => put_batch_reply(out, replies),
        Reply::Txn(answer) => {
            out.put_u8(6);
            put_answer(out, answer);
        }
    }
}

/// Takes a reply.
///
/// # Errors
/// [`WireError`] if there is none.
pub fn get_reply(input: &mut Bytes) -> Result<Reply, WireError> {
    if input.first() != Some(&BATCH) {
        return get_single(input);
    }
    input.advance(1);
    (0..get_size(input)?).map(|_| get_single(input)).collect::<Result<_, _>>().map(Reply::Batch)
}

/// Appends the reply to a batch.
pub(crate) fn put_batch_reply(out: &mut BytesMut, replies: &[Reply]) {
    out.put_u8(BATCH);
    put_size(out, replies.len());
    for reply in replies {
        put_reply(out, reply);
    }
}

fn get_single(input: &mut Bytes) -> Result<Reply, WireError> {
    match input.try_get_u8()? {
        1 => Ok(Reply::Found(get_item(input)?)),
        2 => Ok(Reply::Missing(get_optional(input, get_version)?)),
        3 => Ok(Reply::Written {
            version: get_version(input)?,
            acked: get_size(input)?,
            was_live: get_flag(input)?,
        }),
        4 => {
            let mut items = Vec::new();
            for _ in 0..get_size(input)? {
                items.push(get_item(input)?);
            }
            Ok(Reply::Page(items, get_optional(input, get_cursor)?))
        }
        5 => Ok(Reply::Count(input.try_get_u64_le()?)),
        6 => Ok(Reply::Txn(get_answer(input)?)),
        8 => Ok(Reply::Feed(Box::new(get_feed_page(input)?))),
        9 => {
            let batch = WriteBatch::decode(get_bytes(input)?)?;
            Ok(Reply::Dump(Box::new(DumpPage { batch, next: get_optional(input, get_cursor)? })))
        }
        _ => Err(WireError("unknown reply")),
    }
}

fn get_feed_page(input: &mut Bytes) -> Result<FeedPage, WireError> {
    let slots = get_slot(input)?..=get_slot(input)?;
    let redirect = get_flag(input)?;
    let through = get_hlc(input)?;
    let complete_at_ms = get_varint(input)?;
    let mut entries = Vec::new();
    for _ in 0..get_size(input)? {
        let stamp = get_hlc(input)?;
        let time_ms = get_varint(input)?;
        entries.push(FeedEntry { stamp, time_ms, batch: WriteBatch::decode(get_bytes(input)?)? });
    }
    Ok(FeedPage { slots, redirect, entries, through, complete_at_ms })
}
