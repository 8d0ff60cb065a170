//! Settings, staging keyspaces and their publication.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_control::{
    Command, KeyspaceSpec, Metadata, NodeReport, Restore, RestoredKeyspace, staged,
};
use kvorum_core::{Consistency, FunctionLibrary, Keyspace, KeyspaceId, Mode};
use proptest::prelude::*;

use crate::cluster::{Cluster, info, spec};

fn settled(nodes: u32) -> Cluster {
    let mut cluster = Cluster::new(nodes, 1);
    cluster.settle();
    cluster
}

fn set(name: &str, value: &str) -> Command {
    Command::Set { name: name.into(), value: value.into() }
}

/// Stages a keyspace, and returns it with the notes.
fn stage(cluster: &mut Cluster, name: &str, spec: KeyspaceSpec) -> (RestoredKeyspace, String) {
    let database = spec.database.flatten();
    let plan = cluster.run(&Command::Stage(name.into(), spec));
    let staging = staged(&plan.metadata).unwrap().name.clone();
    (RestoredKeyspace { staging, name: name.into(), database }, plan.notes.join("\n"))
}

fn publish(keyspaces: &[RestoredKeyspace], drop_replaced: bool) -> Command {
    Command::Publish(Restore {
        functions: Vec::new(),
        keyspaces: keyspaces.to_vec(),
        drop_replaced,
        access: None,
    })
}

fn named(cluster: &Cluster, name: &str) -> Keyspace {
    cluster.metadata.layout.keyspace_named(name).unwrap().clone()
}

#[test]
fn status_names_an_unfinished_restore() {
    let mut cluster = settled(3);
    let (restored, _) = stage(&mut cluster, "a", KeyspaceSpec::default());
    let advice = cluster.state().summary().advice.concat();
    assert!(advice.contains(&format!("keyspace drop {}", restored.staging)), "{advice}");
}

#[test]
fn settings_are_stored_and_backup_time_is_monotonic() {
    let mut cluster = settled(3);
    for command in
        [set("a", "b"), set("a", ""), Command::RecordBackup { whole_ms: 9, keyspaces: Vec::new() }]
    {
        let metadata = cluster.run(&command).metadata;
        let encoded = metadata.encode();
        assert!(Metadata::decode(encoded.slice(..encoded.len() - 1)).is_err());
        assert_eq!(Metadata::decode(encoded).unwrap(), *metadata);
    }
    assert_eq!(
        cluster
            .run(&Command::RecordBackup { whole_ms: 8, keyspaces: Vec::new() })
            .metadata
            .last_backup_ms(),
        Some(9)
    );
    assert_eq!(
        cluster
            .run(&Command::RecordBackup { whole_ms: 10, keyspaces: Vec::new() })
            .metadata
            .last_backup_ms(),
        Some(10)
    );
    cluster.refuses(&set("a", &"b".repeat(257)), "256 bytes");
}

#[test]
fn a_definition_is_reduced_to_the_cluster() {
    let mut cluster = settled(1);
    let wanted = KeyspaceSpec {
        regions: Some([("eu".into(), 3), ("us".into(), 2)].into()),
        read: Some(Consistency::LocalQuorum),
        ..spec(Mode::Eventual, 5, 16)
    };
    let (restored, notes) = stage(&mut cluster, "a", wanted);
    assert!(notes.contains("loses its regions") && notes.contains("3 instead of 5"), "{notes}");
    assert_eq!(named(&cluster, &restored.staging).read, Consistency::Quorum);
    let wanted =
        KeyspaceSpec { leader_region: Some(Some("eu".into())), ..spec(Mode::Strong, 1, 512) };
    let (restored, notes) = stage(&mut cluster, "b", wanted);
    assert!(notes.contains("loses its leader region"), "{notes}");
    assert_eq!(cluster.sets(&restored.staging).len(), 256);
}

#[test]
fn single_node_restore_gains_replicas_on_join() {
    let mut cluster = settled(1);
    let wanted =
        [("default", Mode::Strong, 3), ("two", Mode::Eventual, 2), ("one", Mode::Strong, 1)];
    for (name, mode, replication) in wanted {
        let (restored, notes) = stage(&mut cluster, name, spec(mode, replication, 1));
        assert_eq!(notes.contains("as nodes join"), replication > 1, "{notes}");
        cluster.run(&publish(&[restored], true));
    }
    for node in [2, 3] {
        let info = info(node);
        cluster.run(&Command::Join(None, info.clone()));
        cluster.nodes.insert(node, NodeReport { info, ..NodeReport::default() });
    }
    cluster.settle();
    for (name, _, replication) in wanted {
        assert_eq!(cluster.sets(name)[0].len(), usize::from(replication), "{name}");
    }
}

#[test]
fn replacement_keeps_predecessors_replication_factor() {
    let mut cluster = settled(3);
    for (name, replicas, note) in [("default", 3, "keeps"), ("new", 1, "below the cluster's")] {
        let (restored, notes) = stage(&mut cluster, name, spec(Mode::Strong, 1, 1));
        assert_eq!(cluster.sets(&restored.staging)[0].len(), replicas);
        assert!(notes.contains(note), "{notes}");
    }
}

#[test]
fn restored_default_gets_new_id_keeps_restrictions() {
    let mut cluster = settled(3);
    let (restored, _) = stage(&mut cluster, "default", spec(Mode::Eventual, 3, 16));
    let database = KeyspaceSpec { database: Some(Some(5)), ..KeyspaceSpec::default() };
    let staging = || restored.staging.clone();
    cluster.refuses(&Command::AlterKeyspace(staging(), database.clone()), "belongs to a restore");
    cluster.refuses(&Command::SplitKeyspace(staging(), 32), "belongs to a restore");
    cluster.run(&publish(std::slice::from_ref(&restored), false));
    let default = named(&cluster, "default");
    assert_eq!(
        (default.id, default.mode, default.database),
        (KeyspaceId(2), Mode::Eventual, Some(0))
    );
    cluster.refuses(&Command::DropKeyspace("default".into()), "cannot be dropped");
    cluster.refuses(&Command::AlterKeyspace("default".into(), database), "always database 0");
    assert!(named(&cluster, &restored.retired()).is_retired());
    cluster.run(&Command::DropKeyspace(restored.retired()));
    assert!(cluster.metadata.layout.placement(0).is_none());
    cluster.settle();
    assert_eq!(cluster.count("default", 3), 16);
}

#[test]
fn a_publication_with_any_fault_changes_nothing() {
    let mut cluster = settled(3);
    let (good, _) = stage(&mut cluster, "a", KeyspaceSpec::default());
    let (other, _) = stage(&mut cluster, "b", KeyspaceSpec::default());
    let version = cluster.metadata.version();
    for (bad, reason) in [
        (RestoredKeyspace { name: "a".into(), ..other.clone() }, "restored twice"),
        (RestoredKeyspace { name: "_restore.9".into(), ..other.clone() }, "a keyspace name has"),
        (RestoredKeyspace { staging: "default".into(), ..other.clone() }, "not a staging"),
        (RestoredKeyspace { staging: good.staging.clone(), ..other.clone() }, "no keyspace"),
        (RestoredKeyspace { database: Some(16), ..other }, "between 0 and 15"),
    ] {
        cluster.refuses(&publish(&[good.clone(), bad], true), reason);
    }
    let with_users = |expected| {
        let access = Some((Bytes::from_static(expected), Bytes::from_static(b"new")));
        Command::Publish(Restore {
            functions: Vec::new(),
            keyspaces: vec![good.clone()],
            drop_replaced: true,
            access,
        })
    };
    cluster.refuses(&with_users(b"stale"), "users were changed");
    assert_eq!(cluster.metadata.version(), version);
    assert_eq!(cluster.run(&with_users(b"")).metadata.access, "new");
}

#[test]
fn oversized_library_does_not_fail_the_restore() {
    let library = |name: &str, bytes: usize| FunctionLibrary {
        name: name.into(),
        source: vec![b'-'; bytes].into(),
        functions: Vec::new(),
    };
    for (bytes, reason) in
        [(64 << 10, "raise segment_size"), (FunctionLibrary::MAX_BYTES, "libraries would take")]
    {
        let mut cluster = settled(1);
        cluster.node(1).max_commit_bytes = 96 << 10;
        let (restored, _) = stage(&mut cluster, "a", spec(Mode::Strong, 1, 1));
        let id = named(&cluster, &restored.staging).id;
        let plan = cluster.run(&Command::Publish(Restore {
            functions: vec![library("large", bytes), library("small", 10)],
            keyspaces: vec![restored],
            drop_replaced: true,
            access: None,
        }));
        let notes = plan.notes.join("\n");
        assert!(notes.contains("large was not restored") && notes.contains(reason), "{notes}");
        assert_eq!(FunctionLibrary::all(&plan.metadata.settings).unwrap(), [library("small", 10)]);
        assert_eq!(named(&cluster, "a").id, id);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn publish_is_idempotent_and_keeps_names_unique(
        restores in prop::collection::vec(
            (prop::collection::btree_map(0..4_usize, prop::option::of(0..3_u16), 1..4), any::<bool>()),
            1..5,
        ),
    ) {
        let mut cluster = settled(3);
        for (wanted, drop_replaced) in restores {
            let stage = |(name, database): (usize, Option<u16>)| {
                let spec = KeyspaceSpec { database: Some(database), ..KeyspaceSpec::default() };
                stage(&mut cluster, ["a", "b", "c", "default"][name], spec).0
            };
            let restored: Vec<_> = wanted.into_iter().map(stage).collect();
            let before = cluster.metadata.layout.clone();
            let command = publish(&restored, drop_replaced);
            let first = cluster.run(&command);
            let second = cluster.run(&command);
            let after = first.metadata;
            prop_assert_eq!(second.metadata.version(), after.version());
            for one in &restored {
                let old = before.keyspace_named(&one.name);
                let new = named(&cluster, &one.name);
                prop_assert_eq!(new.id, before.keyspace_named(&one.staging).unwrap().id);
                let retired = after.layout.keyspace_named(&one.retired()).map(|one| one.id);
                prop_assert_eq!(retired, old.filter(|_| !drop_replaced).map(|old| old.id));
                match old.and_then(|old| old.database) {
                    Some(number) => prop_assert_eq!(new.database, Some(number)),
                    None => prop_assert!(one.database.is_none_or(|n| after.layout.database(n).is_some())),
                }
            }
            let all = after.layout.keyspaces();
            let names: BTreeSet<_> = all.iter().map(|one| &one.name).collect();
            let numbers: Vec<_> = all.iter().filter_map(|one| one.database).collect();
            prop_assert_eq!(names.len(), all.len());
            prop_assert_eq!(BTreeSet::from_iter(&numbers).len(), numbers.len());
            prop_assert!(named(&cluster, "default").is_default());
        }
    }
}
