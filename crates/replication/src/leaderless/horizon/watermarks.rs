//! The stored record of a replica's GC horizon, write fence and incarnation.
//!
//! The key is `floor/{placement}/{number}` of the partition; the value is little endian:
//!
//! | offset | length | what |
//! |---|---|---|
//! | 0 | 1 | format version: 2 if the replica is stale, else 1 |
//! | 1 | 1 | flags: bit 0, what the replica holds is incomplete; bit 1, only with bit 0, it is stale |
//! | 2 | 8 | GC horizon |
//! | 10 | 8 | write fence |
//! | 18 | 12 | incarnation: the version under which the record was begun |

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_hlc, get_version, put_hlc, put_version};
use kvorum_core::format::GC_HORIZON;
use kvorum_core::{
    Change, Hlc, KeyspaceId, Lsn, PartitionId, ReadError, Record, Refused, Slot, Store, ValueType,
    Version, Writer, mirror,
};

/// The format of a record that is not stale.
const PLAIN_FORMAT: u8 = 1;
const INCOMPLETE: u8 = 1;
const STALE: u8 = 2;

/// A replica's persistent tombstone GC state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermarks {
    /// Everything up to here is settled.
    pub(super) horizon: Hlc,
    /// No new writes of clients are taken up to here. Not below the GC horizon.
    pub(super) fence: Hlc,
    /// Tells what is stored here from what was stored here before something of it was lost.
    pub(super) incarnation: Version,
    /// Something was lost that is not made good yet.
    pub(super) incomplete: bool,
    /// It is incomplete only because another disk may have acknowledged writes in its place.
    pub(super) stale: bool,
}

/// The record is corrupt or has an unknown format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unreadable;

impl Watermarks {
    /// What is stored; nothing before the first start.
    ///
    /// # Errors
    /// The record is there, and tells nothing.
    pub(super) fn read(
        store: &mut dyn Store,
        partition: PartitionId,
    ) -> Result<Option<Watermarks>, Unreadable> {
        match mirror::read(store, KeyspaceId::LOCAL, Slot::default(), &key(partition)) {
            Ok(None) => Ok(None),
            Ok(Some((_, value))) => Watermarks::decode(value).map(Some).ok_or(Unreadable),
            Err(ReadError::Corrupt(_)) => Err(Unreadable),
        }
    }

    /// Writes the record; durable with the LSN.
    ///
    /// # Errors
    /// The frame of this turn is full.
    pub(super) fn write(
        &self,
        store: &mut dyn Store,
        partition: PartitionId,
    ) -> Result<Lsn, Refused> {
        let changes = self.changes(store, partition);
        store.commit(&changes)
    }

    fn changes(&self, store: &dyn Store, partition: PartitionId) -> [Change; 2] {
        let keyspace = KeyspaceId::LOCAL;
        let slot = Slot::default();
        let key = key(partition);
        let stored = store.header(keyspace, slot, &key);
        // Versions of local records only count.
        let hlc = stored.map_or(Hlc(1), |stored| stored.header.version.hlc.next());
        let version = Version { hlc, writer: Writer::default() };
        let value = Some(self.encode());
        mirror::changes(Record {
            keyspace,
            slot,
            key,
            version,
            value_type: ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value,
        })
    }

    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_slice(&match (self.incomplete, self.stale) {
            (false, _) => [PLAIN_FORMAT, 0],
            (true, false) => [PLAIN_FORMAT, INCOMPLETE],
            (true, true) => [GC_HORIZON.current, INCOMPLETE | STALE],
        });
        put_hlc(&mut out, self.horizon);
        put_hlc(&mut out, self.fence);
        put_version(&mut out, self.incarnation);
        out.freeze()
    }

    fn decode(mut input: Bytes) -> Option<Watermarks> {
        let format = input.try_get_u8().ok()?;
        let flags = input.try_get_u8().ok()?;
        let stale = (format, flags) == (GC_HORIZON.current, INCOMPLETE | STALE);
        if !stale && (format != PLAIN_FORMAT || flags & !INCOMPLETE != 0) {
            return None;
        }
        let incomplete = flags & INCOMPLETE != 0;
        let horizon = get_hlc(&mut input).ok()?;
        let fence = get_hlc(&mut input).ok()?;
        let incarnation = get_version(&mut input).ok()?;
        let sound = input.is_empty() && horizon <= fence;
        sound.then_some(Watermarks { horizon, fence, incarnation, incomplete, stale })
    }
}

/// The changes that copy a partition's record for a child of its split.
pub(in super::super) fn inherit(
    store: &mut dyn Store,
    parent: PartitionId,
    child: PartitionId,
) -> impl Iterator<Item = Change> + use<> {
    let unknown = Watermarks { incomplete: true, ..Watermarks::default() };
    let marks = Watermarks::read(store, parent).unwrap_or(Some(unknown));
    marks.map(|marks| marks.changes(store, child)).into_iter().flatten()
}

/// The removal of a partition's record and its mirror.
pub(in super::super) fn removal(partition: PartitionId) -> Change {
    let from = key(partition);
    // The mirror's suffix begins with `/`, which sorts before the digits of other partitions.
    let to = [&from[..], b"0"].concat().into();
    Change::Remove { keyspace: KeyspaceId::LOCAL, slot: Slot::default(), from, to }
}

fn key(partition: PartitionId) -> Bytes {
    let PartitionId { placement, number } = partition;
    format!("floor/{placement}/{number}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_and_nothing_else() {
        let incarnation = Version { hlc: Hlc(7), writer: Writer(9) };
        let marks = Watermarks {
            horizon: Hlc(3),
            fence: Hlc(5),
            incarnation,
            incomplete: true,
            stale: false,
        };
        let bytes = marks.encode();
        assert_eq!(bytes.len(), 30);
        assert_eq!(Watermarks::decode(bytes.clone()), Some(marks));
        for len in 0..bytes.len() {
            assert_eq!(Watermarks::decode(bytes.slice(..len)), None);
        }
        let upside_down = Watermarks { horizon: Hlc(6), ..marks };
        assert_eq!(Watermarks::decode(upside_down.encode()), None);
        let mut other = bytes.to_vec();
        other[0] = 2;
        assert_eq!(Watermarks::decode(other.into()), None, "another format");
    }

    #[test]
    fn the_record_of_a_stale_replica_stays_readable() {
        let stored = b"\x02\x03\x03\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0";
        let marks = Watermarks::decode(Bytes::from_static(stored)).unwrap();
        assert!(marks.incomplete && marks.stale);
        assert_eq!((marks.horizon, marks.fence), (Hlc(3), Hlc(5)));
        assert_eq!(marks.encode(), stored[..]);
    }
}
