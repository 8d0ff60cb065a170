//! Wire format of anti-entropy messages.
//!
//! | message | is | fields |
//! |---|---|---|
//! | 0 | Open | GC horizon, write fence, count varint, keyspace u32 and sum u64 of each |
//! | 1 | Opened | the same |
//! | 2 | Declined | reason u8 |
//! | 3 | Compare | keyspace u32, first slot u16, last slot u16, width u16, count varint, sums u64 |
//! | 4 | Unequal | compared u8, count varint, of each: range u8, count varint, sums u64 |
//! | 5 | List | keyspace u32, half u8, count varint, buckets (slot u16, bits u8, number u16), from, to (0; or 1, position), count varint, fingerprints u32 |
//! | 6 | Unmatched | until (0; or 1, position), sum u64, count varint, distances between missing fingerprints as varints, count varint, items (position, version) |
//! | 7 | Fetch | keyspace u32, count varint, positions |
//! | 8 | Fetched | count varint, records as in Write |
//! | 9 | Close | 0; or 1, reading; complete u8 |
//! | 10 | Later | time span |
//!
//! A position is `slot u16 | key bytes` here.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    get_cursor, get_duration, get_flag, get_hlc, get_optional, get_slot, get_varint, get_version,
    put_cursor, put_duration, put_flag, put_hlc, put_optional, put_size, put_slot, put_varint,
    put_version,
};
use kvorum_core::{KeyspaceId, digest};

use super::{WireError, decode, encode};
use crate::leaderless::anti_entropy::{
    Bucket, Decline, Item, Listing, Opening, Ranges, SyncMessage, SyncResult, Unequal, Unmatched,
};

/// Appends a message.
pub(super) fn put_message(out: &mut BytesMut, body: &SyncMessage) {
    match body {
        SyncMessage::Open(opening) => {
            out.put_u8(0);
            put_opening(out, opening);
        }
        SyncMessage::Opened(opening) => {
            out.put_u8(1);
            put_opening(out, opening);
        }
        SyncMessage::Declined(decline) => {
            out.put_u8(2);
            out.put_u8(match decline {
                Decline::Rebuilding => 0,
                Decline::Unknown => 1,
                Decline::NotReplica => 2,
            });
        }
        SyncMessage::Compare(Ranges { keyspace, first, last, width, sums }) => {
            out.put_u8(3);
            out.put_u32_le(keyspace.0);
            put_slot(out, *first);
            put_slot(out, *last);
            out.put_u16_le(*width);
            put_list(out, sums, |out, sum| out.put_u64_le(*sum));
        }
        SyncMessage::Unequal(Unequal { compared, ranges }) => {
            out.put_u8(4);
            out.put_u8(*compared);
            put_list(out, ranges, |out, (range, buckets)| {
                out.put_u8(*range);
                put_list(out, buckets, |out, sum| out.put_u64_le(*sum));
            });
        }
        SyncMessage::List(listing) => {
            out.put_u8(5);
            put_listing(out, listing);
        }
        SyncMessage::Unmatched(unmatched) => {
            out.put_u8(6);
            put_unmatched(out, unmatched);
        }
        SyncMessage::Fetch { keyspace, places } => {
            out.put_u8(7);
            out.put_u32_le(keyspace.0);
            put_list(out, places, put_cursor);
        }
        SyncMessage::Fetched(records) => {
            out.put_u8(8);
            put_list(out, records, encode::put_record);
        }
        SyncMessage::Close(SyncResult { through, complete }) => {
            out.put_u8(9);
            put_optional(out, *through, put_hlc);
            put_flag(out, *complete);
        }
        SyncMessage::Later(pause) => {
            out.put_u8(10);
            put_duration(out, *pause);
        }
    }
}

/// Takes a message.
///
/// # Errors
/// [`WireError`] if there is none.
pub(super) fn get_message(input: &mut Bytes) -> Result<SyncMessage, WireError> {
    Ok(match input.try_get_u8()? {
        0 => SyncMessage::Open(get_opening(input)?),
        1 => SyncMessage::Opened(get_opening(input)?),
        2 => SyncMessage::Declined(match input.try_get_u8()? {
            0 => Decline::Rebuilding,
            1 => Decline::Unknown,
            2 => Decline::NotReplica,
            _ => return Err(WireError("unknown reason to decline")),
        }),
        3 => SyncMessage::Compare(Ranges {
            keyspace: KeyspaceId(input.try_get_u32_le()?),
            first: get_slot(input)?,
            last: get_slot(input)?,
            width: input.try_get_u16_le()?,
            sums: get_list(input, get_u64)?,
        }),
        4 => SyncMessage::Unequal(Unequal {
            compared: input.try_get_u8()?,
            ranges: get_list(input, |input| Ok((input.try_get_u8()?, get_list(input, get_u64)?)))?,
        }),
        5 => SyncMessage::List(get_listing(input)?),
        6 => SyncMessage::Unmatched(get_unmatched(input)?),
        7 => SyncMessage::Fetch {
            keyspace: KeyspaceId(input.try_get_u32_le()?),
            places: get_list(input, get_cursor)?,
        },
        8 => SyncMessage::Fetched(get_list(input, decode::record)?),
        9 => {
            let through = get_optional(input, get_hlc)?;
            SyncMessage::Close(SyncResult { through, complete: get_flag(input)? })
        }
        10 => SyncMessage::Later(get_duration(input)?),
        _ => return Err(WireError("unknown anti-entropy message")),
    })
}

fn put_opening(out: &mut BytesMut, opening: &Opening) {
    put_hlc(out, opening.horizon);
    put_hlc(out, opening.fence);
    put_list(out, &opening.sums, |out, (keyspace, sum)| {
        out.put_u32_le(keyspace.0);
        out.put_u64_le(*sum);
    });
}

fn get_opening(input: &mut Bytes) -> Result<Opening, WireError> {
    let horizon = get_hlc(input)?;
    let fence = get_hlc(input)?;
    let sums = get_list(input, |input| Ok((KeyspaceId(input.try_get_u32_le()?), get_u64(input)?)))?;
    Ok(Opening { horizon, fence, sums })
}

fn put_listing(out: &mut BytesMut, listing: &Listing) {
    let Listing { keyspace, upper, buckets, from, to, prints } = listing;
    out.put_u32_le(keyspace.0);
    put_flag(out, *upper);
    put_list(out, buckets, |out, Bucket { slot, bits, number }| {
        put_slot(out, *slot);
        out.put_u8(*bits);
        out.put_u16_le(*number);
    });
    put_cursor(out, from);
    put_optional(out, to.as_ref(), put_cursor);
    put_list(out, prints, |out, print| out.put_u32_le(*print));
}

fn get_listing(input: &mut Bytes) -> Result<Listing, WireError> {
    Ok(Listing {
        keyspace: KeyspaceId(input.try_get_u32_le()?),
        upper: get_flag(input)?,
        buckets: get_list(input, get_bucket)?,
        from: get_cursor(input)?,
        to: get_optional(input, get_cursor)?,
        prints: get_list(input, |input| Ok(input.try_get_u32_le()?))?,
    })
}

fn get_bucket(input: &mut Bytes) -> Result<Bucket, WireError> {
    let slot = get_slot(input)?;
    let bits = input.try_get_u8()?;
    let number = input.try_get_u16_le()?;
    if bits > digest::MAX_BITS || usize::from(number) >= 1 << bits {
        return Err(WireError("no such bucket"));
    }
    Ok(Bucket { slot, bits, number })
}

fn put_unmatched(out: &mut BytesMut, unmatched: &Unmatched) {
    put_optional(out, unmatched.until.as_ref(), put_cursor);
    out.put_u64_le(unmatched.matched);
    let mut former = 0;
    put_list(out, &unmatched.missing, |out, at| {
        put_varint(out, u64::from(at.wrapping_sub(former)));
        former = *at;
    });
    put_list(out, &unmatched.items, |out, Item { place, version }| {
        put_cursor(out, place);
        put_version(out, *version);
    });
}

fn get_unmatched(input: &mut Bytes) -> Result<Unmatched, WireError> {
    let until = get_optional(input, get_cursor)?;
    let matched = get_u64(input)?;
    let mut former = 0_u32;
    let missing = get_list(input, |input| {
        let distance = u32::try_from(get_varint(input)?).ok();
        let at = distance.and_then(|distance| former.checked_add(distance));
        former = at.ok_or(WireError("a number is too large"))?;
        Ok(former)
    })?;
    let items = get_list(input, |input| {
        Ok(Item { place: get_cursor(input)?, version: get_version(input)? })
    })?;
    Ok(Unmatched { until, matched, missing, items })
}

fn get_u64(input: &mut Bytes) -> Result<u64, WireError> {
    Ok(input.try_get_u64_le()?)
}

fn put_list<T>(out: &mut BytesMut, list: &[T], mut put: impl FnMut(&mut BytesMut, &T)) {
    put_size(out, list.len());
    for element in list {
        put(out, element);
    }
}

/// The count is untrusted, so nothing is preallocated.
fn get_list<T>(
    input: &mut Bytes,
    mut get: impl FnMut(&mut Bytes) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let count = get_varint(input)?;
    let mut list = Vec::new();
    for _ in 0..count {
        list.push(get(input)?);
    }
    Ok(list)
}
