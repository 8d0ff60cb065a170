//! Records from a later release stop the node and stay as they are.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::format::{self, Format};
use kvorum_core::{Change, KeyspaceId, Mode, Record, Slot, Store as _, ValueType, Version};
use kvorum_node::{Options, StartError};
use kvorum_storage::{RealDisk, Seed, Store};

use crate::world::{World, eventually};

/// Keyspace, key and value of each kind of record, with format version 99.
const RECORDS: [(Format, KeyspaceId, &[u8], &[u8]); 9] = [
    (format::MEMBERSHIP, KeyspaceId::LOCAL, b"membership", &[99]),
    (format::WATERMARKS, KeyspaceId::LOCAL, b"watermarks", &[99]),
    (format::GC_HORIZON, KeyspaceId::LOCAL, b"floor/0/0", &[99]),
    (format::DIRTY_SLOTS, KeyspaceId::LOCAL, b"dirty/0/0/2", &[99]),
    (format::QUARANTINE, KeyspaceId::QUARANTINE, &[1; 12], &[99]),
    (format::RAFT_STATE, KeyspaceId::RAFT, b"\0\0\0\0s", &[99]),
    (format::RAFT_SESSIONS, KeyspaceId::RAFT, b"\0\0\0\0r\0\0\0\0\0\0\0\x01", &[99]),
    (format::RAFT_CLIENTS, KeyspaceId::RAFT, b"\0\0\0\0cabcdefghijklmnop", &[99]),
    (format::RAFT_ENTRY, KeyspaceId::RAFT, b"\0\0\0\0e\0\0\0\0\0\0\0\x01", &[0, 1, 1, 1, 99]),
];

fn plant(directory: &Path, keyspace: KeyspaceId, key: &'static [u8], value: &'static [u8]) {
    let options = kvorum_storage::Options {
        segment_bytes: 1 << 20,
        max_value: 1 << 10,
        ..Default::default()
    };
    let disk = Arc::new(RealDisk::open(directory).unwrap());
    let (mut store, _) = Store::open(disk, options, Seed { bytes: [1; 32] }).unwrap();
    let key = Bytes::from_static(key);
    let value = Some(Bytes::from_static(value));
    let slot = Slot::default();
    let version = Version::default();
    let record = Record {
        keyspace,
        slot,
        key,
        version,
        value_type: ValueType::STRING,
        tag: 0,
        expire_ms: 0,
        value,
    };
    store.commit(&[Change::Put(record)]).unwrap();
    let synced = store.seal().unwrap().run();
    store.complete(synced).unwrap();
}

fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[tokio::test]
async fn unknown_version_refuses_start_without_modifying_store() {
    for (format, keyspace, key, value) in RECORDS {
        let world = World::new(1);
        let options = || Options { default_mode: Some(Mode::Strong), ..world.options(1) };
        let node = world.start_with(options(), Vec::new()).await.unwrap();
        eventually("a write succeeds", async || node.put("k", "v").await.is_ok()).await;
        node.stop().await;
        let directory = world.data_dir(1).join("store");
        plant(&directory, keyspace, key, value);
        let before = files(&directory);
        let Err(StartError::Refused(refusal)) = world.start_with(options(), Vec::new()).await
        else {
            panic!("the node accepted a later {}", format.name);
        };
        let expected = format!("unknown {} format version 99", format.name);
        assert!(refusal.reason.contains(&expected), "{refusal}");
        assert!(files(&directory) == before, "a later {} changed the data", format.name);
    }
}
