//! Refusals, repeats and plans.

use bytes::Bytes;
use kvorum_control::{Command, KeyspaceSpec, NodeInfo, NodeState};
use kvorum_core::{Consistency, Keyspace, KeyspaceId, Layout, Mode};

use crate::cluster::{Cluster, bootstrap, id, info, spec, split};

#[test]
fn impossible_requests_are_refused_with_the_reason() {
    let mut cluster = Cluster::new(3, 16);
    cluster.node(2).max_commit_bytes = 64 << 10;
    let none = KeyspaceSpec::default;
    let create = |name: &str, spec| Command::CreateKeyspace(name.into(), spec);
    let alter = |spec| Command::AlterKeyspace("default".into(), spec);
    for (command, reason) in [
        (Command::Drain(id(1)), "below the replication factor 3"),
        (Command::Remove(id(1)), "below the replication factor 3"),
        (Command::Replace(id(1), None), "--join"),
        (Command::Replace(id(1), Some(id(1))), "itself"),
        (Command::Drain(id(9)), "no node 9"),
        (Command::Join(Some(id(2)), info(9)), "already in use"),
        (Command::Join(Some(id(9)), info(2)), "as node 2"),
        (Command::Join(Some(id(1 << 19)), info(9)), "524287"),
        (Command::Join(None, NodeInfo { log_id: 9, ..info(2) }), "another address"),
        (
            Command::Join(None, NodeInfo { feature_levels: (98, 99), ..info(9) }),
            "upgrade the cluster first",
        ),
        (create("", none()), "name"),
        (create("a/b", none()), "name"),
        (create("_metadata", none()), "name"),
        (create(&"a".repeat(65), none()), "name"),
        (create("default", spec(Mode::Eventual, 3, 16)), "already exists"),
        (create("a", spec(Mode::Strong, 4, 1)), "needs 4 active nodes"),
        (create("a", spec(Mode::Strong, 0, 1)), "between 1 and 7"),
        (create("a", spec(Mode::Strong, 3, 0)), "power of two"),
        (create("a", spec(Mode::Eventual, 3, 1024)), "segment_size"),
        (create("a", KeyspaceSpec { database: Some(Some(0)), ..none() }), "belongs to"),
        (Command::CreateDatabase(16), "between 0 and 15"),
        (alter(spec(Mode::Eventual, 3, 16)), "keyspace create"),
        (alter(spec(Mode::Strong, 3, 32)), "keyspace split"),
        (alter(KeyspaceSpec { read: Some(Consistency::One), ..none() }), "lease"),
        (alter(KeyspaceSpec { database: Some(None), ..none() }), "database 0"),
        (split(8), "merged"),
        (split(512), "1 to 256"),
        (Command::DropKeyspace("default".into()), "cannot be dropped"),
        (Command::DropKeyspace("_metadata".into()), "no keyspace"),
        (Command::SetAccess { expected: Bytes::new(), new: vec![0; 30_000].into() }, "limit"),
    ] {
        cluster.refuses(&command, reason);
    }
}

#[test]
fn a_repeated_command_changes_nothing() {
    let mut cluster = Cluster::new(6, 1);
    for command in [
        Command::CreateKeyspace("db2".into(), spec(Mode::Eventual, 2, 16)),
        Command::CreateDatabase(2),
        Command::AlterKeyspace("db2".into(), spec(Mode::Eventual, 3, 16)),
        split(16),
        Command::Drain(id(1)),
        Command::Undrain(id(1)),
        Command::Remove(id(2)),
        Command::Replace(id(3), None),
        Command::SetAccess { expected: Bytes::new(), new: "users".into() },
        Command::Join(None, info(7)),
    ] {
        let before = cluster.metadata.version();
        for _ in 0..2 {
            assert_eq!(cluster.run(&command).metadata.version(), before + 1, "{command:?}");
        }
        cluster.wait(20);
        assert_eq!(cluster.metadata.version(), cluster.run(&command).metadata.version());
    }
    assert_eq!(cluster.metadata.layout.database(2).unwrap().name, "db2-2");
    let stale = Command::SetAccess { expected: Bytes::new(), new: "others".into() };
    assert_eq!(cluster.run(&stale).metadata.access, "users");
    cluster.refuses(&Command::Join(None, info(2)), "was removed");
    cluster.refuses(&Command::Join(Some(id(2)), info(9)), "never reused");
}

#[test]
fn empty_dead_node_removable_unless_drain_needs_it() {
    let mut cluster = Cluster::new(4, 1);
    cluster.run(&Command::Drain(id(1)));
    cluster.down.insert(4);
    cluster.refuses(&Command::Remove(id(4)), "replication factor");
    // An evicted node becomes active when it returns, so the drain still needs it.
    cluster.wait(12);
    assert_eq!(cluster.node_state(4), NodeState::Evicted);
    cluster.refuses(&Command::Drain(id(4)), "replication factor");
    cluster.refuses(&Command::Remove(id(4)), "replication factor");

    let mut cluster = Cluster::new(1, 1);
    cluster.join();
    cluster.wait(1);
    cluster.down.insert(2);
    cluster.run(&Command::Remove(id(2)));
    cluster.settle();
    assert_eq!(cluster.metadata.layout.nodes(), [id(1)]);
}

#[test]
fn new_keyspace_prefers_live_nodes() {
    for nodes in [3, 4] {
        let mut cluster = Cluster::new(nodes, 1);
        cluster.down.insert(nodes);
        cluster.run(&Command::CreateDatabase(2));
        assert_eq!([1, 2, 3].map(|node| cluster.count("db2", node)), [1; 3]);
        assert_ne!(cluster.sets("db2")[0][0], nodes);
    }
}

#[test]
fn split_plan_shows_crossslot_warning_and_moves() {
    let mut cluster = Cluster::new(4, 1);
    let plan = cluster.run(&split(8));
    let notes = plan.notes.join("\n");
    assert!(notes.contains("CROSSSLOT"), "{notes}");
    assert_eq!(plan.moves.iter().map(|one| one.bytes).sum::<u64>(), 750);
}

#[test]
fn drop_keyspace_keeps_shared_partitions() {
    let mut parts = bootstrap(3, 16).to_parts();
    parts.keyspaces[0].mode = Mode::Eventual;
    let other = Keyspace {
        id: KeyspaceId(2),
        name: "e".into(),
        database: None,
        ..parts.keyspaces[0].clone()
    };
    parts.keyspaces.push(other);
    let mut cluster = Cluster::with(&Layout::from_parts(parts).unwrap(), None);
    cluster.run(&split(32));
    assert_eq!(cluster.sets("e").len(), 32);
    cluster.run(&Command::DropKeyspace("e".into()));
    assert_eq!((cluster.metadata.layout.keyspaces().len(), cluster.sets("default").len()), (1, 32));
}

#[test]
fn feature_level_needs_command_and_unanimous_support() {
    let mut cluster = Cluster::new(3, 1);
    let level = kvorum_core::format::FEATURE_LEVELS.1;
    assert_eq!(cluster.run(&Command::Upgrade).metadata.feature_level, level);
    cluster.node(1).info.feature_levels = (level, level + 2);
    cluster.node(2).info.feature_levels = (level, level + 1);
    cluster.refuses(&Command::Upgrade, "node 3 supports no");
    cluster.node(3).info.feature_levels = (level, level + 1);
    cluster.settle();
    cluster.down.insert(3);
    cluster.refuses(&Command::Upgrade, "node 3 is down");
    cluster.down.clear();
    assert_eq!(cluster.run(&Command::Upgrade).metadata.feature_level, level + 1);
    cluster.refuses(&Command::Join(None, info(4)), "upgrade the node");
}

#[test]
fn stop_unsafe_with_full_node_or_write_all() {
    let mut cluster = Cluster::new(3, 1);
    let all = KeyspaceSpec { write: Some(Consistency::All), ..spec(Mode::Eventual, 3, 1) };
    cluster.node(2).used_bytes = 1;
    assert!(cluster.state().can_stop(id(1)).unwrap_err().contains("node 2, which is full"));
    assert_eq!(cluster.state().can_stop(id(2)), Ok(()));
    cluster.node(2).used_bytes = 0;
    cluster.create("all", all);
    assert!(cluster.state().can_stop(id(1)).unwrap_err().contains("its quorum is 3"));
}
