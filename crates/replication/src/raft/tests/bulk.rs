//! Dump and load.

use std::time::Duration;

use kvorum_core::{
    Cursor, Dump, Error, Expiry, Hlc, Keyspace, Load, Op, Outcome, Reply, Slot, Store, Version,
    WriteBatch,
};

use super::cluster::{Cluster, get, request};
use super::world::{KEYSPACE, PARTITION, WALL_MS};

const YEAR_MS: u64 = 365 * 86_400_000;

fn rename(cluster: &mut Cluster, name: &str) {
    cluster.edit(|parts| parts.keyspaces[0].name = name.to_owned());
    cluster.step();
}

fn staging() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], None);
    rename(&mut cluster, Keyspace::STAGING);
    cluster
}

fn load(cluster: &mut Cluster, floor: Hlc, batch: WriteBatch) -> Outcome<Version> {
    let load = Load { slot: Slot::default(), floor, batch };
    match cluster.insist("a", &request(Op::Load(Box::new(load))), None)? {
        Reply::Written { version, .. } => Ok(version),
        other => panic!("{other:?}"),
    }
}

/// The records of a cluster with 20 plain keys and one that expires at `expire_ms`.
fn dump(expire_ms: u64) -> WriteBatch {
    let mut cluster = Cluster::filled(&[1], None);
    let put = Op::Put { key: "t".into(), value: "v".into(), expiry: Expiry::At(expire_ms), tag: 7 };
    cluster.insist("t", &request(put), None).unwrap();
    let dump = Dump { from: Cursor::start_of(Slot::default()), pages: false };
    let Ok(Reply::Dump(page)) = cluster.insist("a", &request(Op::Dump(dump)), None) else {
        panic!("the dump failed");
    };
    assert_eq!((page.batch.ops().count(), page.next), (21, None));
    page.batch
}

#[test]
fn load_respects_future_version_floor_and_expiry() {
    let floor = Hlc::from_wall_ms(WALL_MS + YEAR_MS);
    let expire_ms = WALL_MS + 60_000;
    let mut cluster = staging();
    assert!(load(&mut cluster, floor, WriteBatch::default()).unwrap().hlc > floor);
    let restored = load(&mut cluster, Hlc(0), dump(expire_ms)).unwrap();
    rename(&mut cluster, "restored");
    for failover in [false, true] {
        if failover {
            cluster.crash(cluster.leader(PARTITION).unwrap());
        }
        assert!(cluster.reads_all("old"));
        let Ok(Reply::Found(item)) = cluster.insist("t", &request(get("t")), None) else {
            panic!("the key has expired early");
        };
        assert_eq!((item.header.version, item.header.tag), (restored, 7));
        assert!(item.header.expire_ms.abs_diff(expire_ms) < 100, "{item:?}");
        let written = cluster.write("a", "1");
        assert!(matches!(written, Ok(Reply::Written { version, .. }) if version > restored));
    }
    cluster.run(60_000);
    assert_eq!(cluster.insist("t", &request(get("t")), None), Ok(Reply::Missing(None)));
}

#[test]
fn publishing_keyspace_starts_expiry_and_ends_loading() {
    let batch = dump(WALL_MS + 10_000);
    let mut cluster = staging();
    load(&mut cluster, Hlc(0), batch.clone()).unwrap();
    let (first, last) = Slot::ALL.into_inner();
    let keys = |cluster: &Cluster, keyspace| cluster.hosts[&1].store.live(keyspace, first, last);
    cluster.until(|cluster| cluster.now.since(Default::default()) > Duration::from_secs(15));
    assert_eq!((keys(&cluster, KEYSPACE), keys(&cluster, KEYSPACE.history())), (21, 0));
    rename(&mut cluster, "restored");
    assert!(cluster.until(|cluster| keys(cluster, KEYSPACE) == 20));
    assert!(matches!(load(&mut cluster, Hlc(0), batch), Err(Error::Invalid(_))));
}
