//! Encoding of watch cursors: opaque to clients, valid on every node of the cluster.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{
    DecodeError, get_optional, get_size, get_varint, get_version, put_optional, put_size,
    put_varint, put_version,
};
use kvorum_core::{Error, FeedCursor, Hlc, KeyspaceId, Outcome, Slot, Version};

use super::slots::{Slots, overlap};

/// The first byte. Scan cursors have 1.
const FORMAT: u8 = 2;
/// A cursor gets more than one only by resuming or by a split.
const MAX_PARTIAL: usize = 256;

/// A position in the feed of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchCursor {
    pub origin: Origin,
    pub feed: FeedCursor,
    /// The entry with this version's timestamp is still to be read, and counts only after it.
    pub after: Option<Version>,
    /// The entries in which a response has ended, because their paged strings were too long for one.
    pub partial: Vec<PartialEntry>,
}

/// An entry whose first events have been returned for some slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialEntry {
    pub slots: Slots,
    pub stamp: Hlc,
    /// Their number, among all events of the entry.
    pub seen: usize,
}

impl WatchCursor {
    pub const fn new(origin: Origin, feed: FeedCursor) -> WatchCursor {
        WatchCursor { origin, feed, after: None, partial: Vec::new() }
    }

    /// Whether the event with this index in its entry has been returned as a part of that.
    pub fn has_seen(&self, stamp: Hlc, index: usize, slot: Slot) -> bool {
        self.partial
            .iter()
            .any(|it| it.stamp == stamp && index < it.seen && it.slots.contains(&slot))
    }

    /// Moves on in some slots, up to a position and perhaps into the next entry.
    pub fn advance(&mut self, slots: &Slots, position: Hlc, next: Option<PartialEntry>) {
        self.feed.advance(slots, position);
        self.partial.retain(|old| {
            let is_replaced = next.as_ref().is_some_and(|next| next.slots == old.slots);
            let mut behind = self.feed.ranges().filter(|(_, position)| *position < old.stamp);
            !is_replaced && behind.any(|(slots, _)| overlap(&slots, &old.slots).is_some())
        });
        self.partial.extend(next);
    }
}

/// The keyspace that a cursor belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    /// A hash of the cluster's id and the keyspace's name.
    pub name: u32,
    /// A restore gives the name another id.
    pub id: KeyspaceId,
    /// The last forced recovery, which may lose entries and then use their positions again.
    pub recovery_id: u64,
}

impl Origin {
    pub fn new(cluster: u128, name: &str, id: KeyspaceId, recovery_id: u64) -> Origin {
        let cluster = crc32c::crc32c(&cluster.to_be_bytes());
        Origin { name: crc32c::crc32c_append(cluster, name.as_bytes()), id, recovery_id }
    }
}

impl fmt::Display for WatchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = BytesMut::with_capacity(64);
        out.put_u8(FORMAT);
        out.put_u32(self.origin.name);
        out.put_u32(self.origin.id.0);
        put_optional(&mut out, self.after, put_version);
        self.feed.encode(&mut out);
        put_varint(&mut out, self.origin.recovery_id);
        for PartialEntry { slots, stamp, seen } in &self.partial {
            out.put_u16(slots.start().get());
            out.put_u16(slots.end().get());
            out.put_u64(stamp.0);
            put_size(&mut out, *seen);
        }
        out.put_u32(crc32c::crc32c(&out));
        f.write_str(&URL_SAFE_NO_PAD.encode(out))
    }
}

impl FromStr for WatchCursor {
    type Err = Error;

    fn from_str(text: &str) -> Outcome<WatchCursor> {
        let bytes = URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
        let intact = bytes
            .split_last_chunk()
            .filter(|(body, checksum)| crc32c::crc32c(body) == u32::from_be_bytes(**checksum));
        let cursor = intact.and_then(|(body, _)| decode(Bytes::copy_from_slice(body)).ok());
        cursor.ok_or_else(|| Error::invalid("the cursor is not one that a watch returned"))
    }
}

fn decode(mut input: Bytes) -> Result<WatchCursor, DecodeError> {
    if input.try_get_u8()? != FORMAT {
        return Err(DecodeError("unknown cursor format"));
    }
    let name = input.try_get_u32()?;
    let id = KeyspaceId(input.try_get_u32()?);
    let after = get_optional(&mut input, get_version)?;
    let feed = FeedCursor::decode(&mut input)?;
    // A stored cursor of a4e0787 ends here.
    let recovery_id = if input.is_empty() { 0 } else { get_varint(&mut input)? };
    let mut partial = Vec::new();
    while !input.is_empty() {
        let slots = get_slot(&mut input)?..=get_slot(&mut input)?;
        partial.push(PartialEntry {
            slots,
            stamp: Hlc(input.try_get_u64()?),
            seen: get_size(&mut input)?,
        });
    }
    if partial.len() > MAX_PARTIAL {
        return Err(DecodeError("too many partial entries"));
    }
    Ok(WatchCursor { origin: Origin { name, id, recovery_id }, after, feed, partial })
}

fn get_slot(input: &mut Bytes) -> Result<Slot, DecodeError> {
    Slot::new(input.try_get_u16()?).ok_or(DecodeError("no such slot"))
}

#[cfg(test)]
mod tests {
    use kvorum_core::Writer;

    use super::*;

    #[test]
    fn text_round_trips_and_rejects_corruption() {
        let mut feed = FeedCursor::new(&Slot::ALL, Hlc(1 << 50));
        feed.advance(&(Slot::of(b"k")..=Slot::of(b"k")), Hlc(1 << 51));
        for (after, recovery_id) in
            [(None, None), (Some(Version { hlc: Hlc(9), writer: Writer(3) }), Some(2))]
        {
            let origin = Origin::new(7, "default", KeyspaceId::DEFAULT, recovery_id.unwrap_or(0));
            let partial =
                recovery_id.map(|_| PartialEntry { slots: Slot::ALL, stamp: Hlc(5), seen: 300 });
            let cursor = WatchCursor {
                origin,
                feed: feed.clone(),
                after,
                partial: partial.into_iter().collect(),
            };
            let text = cursor.to_string();
            assert_eq!(text.parse(), Ok(cursor));
            for at in 0..text.len() {
                let mut garbled = text.clone();
                garbled.replace_range(at..=at, if &text[at..=at] == "A" { "B" } else { "A" });
                assert!(garbled.parse::<WatchCursor>().is_err(), "{garbled}");
                assert!(text[..at].parse::<WatchCursor>().is_err(), "{at}");
            }
        }
    }
}
