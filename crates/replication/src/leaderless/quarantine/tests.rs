//! Tests of operator actions on the quarantine.

use super::*;
use kvorum_core::memory_store::MemoryStore;

fn version(count: u64) -> Version {
    Version { hlc: Hlc(count), writer: Writer(1) }
}

/// A store with the entries of so many versions, counted from one.
fn store(count: u64) -> MemoryStore {
    let mut store = MemoryStore::default();
    for count in 1..=count {
        let header = Header {
            version: version(count),
            tombstone: false,
            value_type: kvorum_core::ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value_len: 0,
        };
        let entry = Entry {
            cause: Cause::Leftover,
            since_ms: 7,
            keyspace: KeyspaceId::DEFAULT,
            slot: Slot::default(),
            key: Bytes::from_static(b"\xff"),
            header,
            value: Some(Bytes::from_static(b"value")),
        };
        let record = Record {
            keyspace: KeyspaceId::QUARANTINE,
            slot: Slot::default(),
            key: name(version(count)),
            version: version(count),
            value_type: kvorum_core::ValueType::STRING,
            tag: 0,
            expire_ms: 0,
            value: Some(entry.encode()),
        };
        store.commit(&[Change::Put(record)]).unwrap();
    }
    store
}

/// The versions that are left.
fn left(store: &mut MemoryStore) -> Vec<u64> {
    let all = ScanLimit { items: usize::MAX, bytes: usize::MAX };
    let (entries, next) = entries(store, Version::default(), all);
    assert_eq!(next, None);
    entries.iter().map(|entry| entry.header.version.hlc.0).collect()
}

#[test]
fn pagination_returns_each_entry_once() {
    let mut store = store(5);
    let mut from = Some(Version::default());
    let mut seen = Vec::new();
    while let Some(start) = from {
        let two = ScanLimit { items: 2, bytes: usize::MAX };
        let (entries, next) = entries(&mut store, start, two);
        seen.extend(entries.iter().map(|entry| entry.header.version.hlc.0));
        from = next;
    }
    assert_eq!(seen, [1, 2, 3, 4, 5]);
}

#[test]
fn discard_removes_range_and_updates_size() {
    let mut store = store(5);
    let mut size = Size::default();
    let before = size.bytes(&mut store);
    let one = discard(&mut store, &mut size, &(version(2)..=version(2))).unwrap();
    assert_eq!((one.entries, one.after, one.next), (1, Some(store.last()), None));
    assert_eq!(left(&mut store), [1, 3, 4, 5]);
    let nothing = discard(&mut store, &mut size, &(version(2)..=version(2))).unwrap();
    assert_eq!(nothing, Discarded::default());
    discard(&mut store, &mut size, &(version(3)..=version(4))).unwrap();
    assert_eq!(left(&mut store), [1, 5]);
    assert_eq!((len(&store), size.bytes(&mut store)), (2, before / 5 * 2));
    assert_eq!(size.bytes(&mut store), count(&mut store));
}

#[test]
fn many_are_discarded_a_thousand_at_a_time() {
    let mut store = store(1500);
    let mut size = Size::default();
    let all = Version::default()..=version(u64::MAX);
    let first = discard(&mut store, &mut size, &all).unwrap();
    assert_eq!((first.entries, first.next), (1024, Some(version(1025))));
    let rest = discard(&mut store, &mut size, &(version(1025)..=*all.end())).unwrap();
    assert_eq!((rest.entries, rest.next), (476, None));
    assert!(left(&mut store).is_empty());
}

#[test]
fn version_1_stays_readable() {
    let origin = b"\x01\x02\x07\0\0\0\0\0\0\0\x01\0\0\0\x05\0";
    let header = b"\0\x09\0\0\0\0\0\0\0\x01\0\0\0";
    let entry = Entry::decode([&origin[..], header, b"\x01k\x01\x01v"].concat().into()).unwrap();
    assert_eq!((entry.cause, entry.since_ms, entry.slot.get()), (Cause::Leftover, 7, 5));
    assert_eq!((entry.keyspace, entry.header.version), (KeyspaceId::DEFAULT, version(9)));
    assert_eq!((entry.key, entry.value), ("k".into(), Some("v".into())));
}
