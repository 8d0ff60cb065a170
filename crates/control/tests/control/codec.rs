//! The stored and the wire formats.

use bytes::Bytes;
use kvorum_control::{Metadata, NodeReport};
use kvorum_core::format::FEATURE_LEVELS;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::{Cluster, bootstrap, id};

#[test]
fn genesis_and_its_encoding_are_stable() {
    let encoded: Vec<Bytes> =
        (1..=8).map(|nodes| Metadata::genesis(&bootstrap(nodes, 16)).encode()).collect();
    assert_eq!(xxh3_64(&encoded.concat()), 5_808_547_437_896_176_572);
}

#[test]
fn truncated_or_corrupt_metadata_detected_without_panic() {
    let mut cluster = Cluster::new(3, 16);
    cluster.join();
    cluster.wait(1);
    let encoded = cluster.metadata.encode();
    for at in 0..encoded.len() {
        assert!(Metadata::decode(encoded.slice(..at)).is_err());
        for flip in [3, 0xff] {
            let mut damaged = encoded.to_vec();
            damaged[at] ^= flip;
            assert_ne!(Metadata::decode(damaged.into()).as_ref(), Ok(&*cluster.metadata));
        }
    }
}

#[test]
fn metadata_of_a_lower_level_is_migrated() {
    let current = Metadata::genesis(&bootstrap(3, 1));
    for feature_level in 1..FEATURE_LEVELS.0 {
        let old = Metadata { feature_level, ..current.clone() };
        let expected = Metadata { feature_level: FEATURE_LEVELS.0, ..current.clone() };
        assert_eq!(Metadata::decode(old.encode()), Ok(expected));
    }
}

#[test]
fn report_decodes_across_releases() {
    let report = Cluster::new(3, 16).view().reports[&id(1)].as_ref().clone();
    let encoded = NodeReport { encrypted: true, ..report.clone() }.encode();
    assert!(NodeReport::decode(encoded).unwrap().encrypted);
    let founder = NodeReport { never_met: vec![id(2)], ..report.clone() };
    assert_eq!(NodeReport::decode(founder.encode()).unwrap(), founder);
    let mut awaiting = report.clone();
    awaiting.replicas.values_mut().next().unwrap().awaits_snapshot = true;
    assert_eq!(NodeReport::decode(awaiting.encode()).unwrap(), awaiting);
    let extended = [&report.encode()[..], b"more"].concat();
    assert_eq!(NodeReport::decode(extended.into()).unwrap(), report);
}
