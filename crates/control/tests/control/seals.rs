//! The barrier before a keyspace is dropped, replaced or renumbered.

use std::sync::Arc;

use kvorum_control::{
    Barrier, Command, Confirmation, KeyspaceSpec, Metadata, NodeReport, Plan, Restore,
    RestoredKeyspace, apply, seals, staged,
};
use kvorum_core::{Consistency, Executed, Mode, Outcome};

use super::cluster::{Cluster, id, info, spec};

/// A cluster with the keyspace `k` on all its nodes.
fn cluster(regions: &[&str], spec: KeyspaceSpec) -> Cluster {
    let mut cluster = Cluster::new(regions.len() as u32, 1);
    for (node, region) in (1..).zip(regions) {
        cluster.node(node).info.region = (*region).into();
    }
    cluster.create("k", KeyspaceSpec { replication: Some(regions.len() as u8), ..spec });
    cluster.settle();
    cluster
}

fn three(mode: Mode) -> Cluster {
    cluster(&[""; 3], spec(mode, 3, 2))
}

fn removal() -> Command {
    Command::DropKeyspace("k".into())
}

fn plan(cluster: &Cluster, command: &Command) -> Plan {
    apply(&cluster.metadata, &cluster.view(), &cluster.policy, command).unwrap()
}

fn barrier(cluster: &Cluster, command: &Command) -> Outcome<Option<Barrier>> {
    Barrier::of(command, &cluster.metadata, &cluster.view(), &mut plan(cluster, command))
}

fn announce(cluster: &mut Cluster) -> Barrier {
    let barrier = barrier(cluster, &removal()).unwrap().unwrap();
    cluster.metadata = Arc::new(barrier.announcement().unwrap());
    barrier
}

fn passes_without(cluster: &mut Cluster, down: &[u32]) -> bool {
    cluster.down = down.iter().copied().collect();
    barrier(cluster, &removal()).is_ok()
}

#[test]
fn drop_needs_majorities_or_accept_data_loss() {
    for mode in [Mode::Strong, Mode::Eventual] {
        let mut cluster = three(mode);
        assert!(passes_without(&mut cluster, &[3]));
        assert!(!passes_without(&mut cluster, &[2, 3]));
        let refusal = barrier(&cluster, &removal()).unwrap_err().to_string();
        assert!(refusal.contains("node 3") && refusal.contains("--accept-data-loss"), "{refusal}");
        let forced = Command::AcceptDataLoss(Box::new(removal()));
        let mut plan = plan(&cluster, &forced);
        let barrier = Barrier::of(&forced, &cluster.metadata, &cluster.view(), &mut plan);
        assert!(barrier.unwrap().is_none());
        assert!(plan.notes.last().unwrap().contains("will be lost"));
    }
}

#[test]
fn eventual_drop_needs_overlap_with_every_write_quorum() {
    let eventual = spec(Mode::Eventual, 3, 1);
    let one = KeyspaceSpec { write: Some(Consistency::One), ..eventual.clone() };
    assert!(!passes_without(&mut cluster(&[""; 3], one), &[3]));

    let mut regional = cluster(&["a", "a", "a", "b", "b"], eventual.clone());
    assert!(passes_without(&mut regional, &[1, 4]));
    assert!(!passes_without(&mut regional, &[4, 5]));

    assert!(passes_without(&mut cluster(&["a", "b", "c"], eventual.clone()), &[3]));
    let local = KeyspaceSpec { write: Some(Consistency::LocalQuorum), ..eventual };
    assert!(!passes_without(&mut cluster(&["a", "b", "c"], local), &[3]));
}

#[test]
fn raising_default_from_one_needs_every_replica() {
    let one = KeyspaceSpec { write: Some(Consistency::One), ..spec(Mode::Eventual, 3, 1) };
    let mut cluster = cluster(&[""; 3], one);
    let quorum = KeyspaceSpec { write: Some(Consistency::Quorum), ..KeyspaceSpec::default() };
    let raise = Command::AlterKeyspace("k".into(), quorum);
    assert!(barrier(&cluster, &raise).is_ok());
    cluster.down = [3].into();
    let refusal = barrier(&cluster, &raise).unwrap_err().to_string();
    assert!(refusal.contains("node 3") && refusal.contains("default levels"), "{refusal}");
}

#[test]
fn drop_during_move_needs_possible_sole_voter() {
    let mut cluster = three(Mode::Strong);
    let single = KeyspaceSpec { replication: Some(1), ..KeyspaceSpec::default() };
    cluster.run(&Command::AlterKeyspace("k".into(), single));
    cluster.wait(1);
    let layout = &cluster.metadata.layout;
    let target = layout.assignments().find_map(|(_, one)| one.next.first()).unwrap().get();
    assert!(!passes_without(&mut cluster, &[target]));
}

#[test]
fn only_replicas_that_have_adopted_the_seal_count() {
    let mut cluster = three(Mode::Strong);
    let mut view = cluster.view();
    let mut barrier = announce(&mut cluster);
    let admits = |barrier: &Barrier| {
        barrier.admit(&cluster.metadata, &mut plan(&cluster, &removal())).is_ok()
    };
    for (node, expected) in
        (1..).zip([Confirmation::TooFew, Confirmation::Quorum, Confirmation::All])
    {
        view.reports.insert(id(node), Arc::clone(&cluster.view().reports[&id(node)]));
        assert_eq!(barrier.observe(&view), expected);
        assert_eq!(admits(&barrier), expected != Confirmation::TooFew);
    }
    assert_eq!(seals(&cluster.run(&removal()).metadata).count(), 0);
}

#[test]
fn abandoned_seal_lifts_and_blocks_late_commit() {
    let mut cluster = three(Mode::Strong);
    let mut late = announce(&mut cluster);
    late.observe(&cluster.view());
    cluster.wait(5);
    assert_eq!(seals(&cluster.metadata).count(), 1);
    cluster.change_leader();
    cluster.wait(12);
    assert_eq!(seals(&cluster.metadata).count(), 0);
    assert!(late.admit(&cluster.metadata, &mut plan(&cluster, &removal())).is_err());

    let newer = announce(&mut cluster);
    assert!(late.admit(&cluster.metadata, &mut plan(&cluster, &removal())).is_err());
    assert_eq!(late.lifted(&cluster.metadata), None);
    assert_eq!(seals(&newer.lifted(&cluster.metadata).unwrap()).count(), 0);
}

#[test]
fn unsealed_change_needs_confirmation_after_commit() {
    let renumbering = KeyspaceSpec { database: Some(None), ..KeyspaceSpec::default() };
    let command = Command::AlterKeyspace("k".into(), renumbering);
    let numbered = KeyspaceSpec { database: Some(Some(2)), ..spec(Mode::Strong, 3, 1) };
    let mut cluster = cluster(&[""; 3], numbered);
    let first = barrier(&cluster, &command).unwrap().unwrap();
    cluster.metadata = Arc::new(first.announcement().unwrap());
    let announced = cluster.view();
    let mut second = first.after_commit(&cluster.metadata, &announced).unwrap();
    let mut plan = cluster.run(&command);
    second.observe(&announced);
    let error = second.conclude(&mut plan).unwrap_err();
    assert_eq!(error.executed(), Executed::Unknown, "{error}");
    second.observe(&cluster.view());
    second.conclude(&mut plan).unwrap();
    let mut sealed = three(Mode::Strong);
    assert!(announce(&mut sealed).after_commit(&sealed.metadata, &sealed.view()).is_none());
}

/// A cluster in which `k` has database 2.
fn numbered() -> Cluster {
    cluster(&[""; 3], KeyspaceSpec { database: Some(Some(2)), ..spec(Mode::Strong, 3, 1) })
}

/// Drops a keyspace without a seal, as a cluster below feature level 5 did, and nodes 2 and 3 miss that.
fn unconfirmed_drop(mut cluster: Cluster, name: &str, tolerated: usize) -> Cluster {
    let keyspace = cluster.metadata.layout.keyspace_named(name).unwrap().clone();
    let mut dropped = (*plan(&cluster, &Command::DropKeyspace(name.into())).metadata).clone();
    let database = keyspace.database.map_or("-".to_owned(), |number| number.to_string());
    dropped.settings.insert(
        format!("unconfirmed.{}.{}", dropped.version(), keyspace.id.0),
        format!("1 {name} {database} 1,2,3 {tolerated}"),
    );
    cluster.metadata = Arc::new(dropped);
    cluster.down = [2, 3].into();
    cluster
}

/// Commits a change of `k`, which has database 2, as the only one that nodes 2 and 3 miss.
fn unconfirmed(command: &Command) -> (Cluster, Barrier) {
    let mut cluster = numbered();
    let first = barrier(&cluster, command).unwrap().unwrap();
    cluster.metadata = Arc::new(first.announcement().unwrap());
    let second = first.after_commit(&cluster.metadata, &cluster.view()).unwrap();
    let mut plan = plan(&cluster, command);
    second.record_replicas(&mut plan);
    cluster.metadata = Arc::new(Metadata::decode(plan.metadata.encode()).unwrap());
    cluster.down = [2, 3].into();
    (cluster, second)
}

fn outcome(cluster: &Cluster, command: &Command) -> Result<(), Executed> {
    let plan = apply(&cluster.metadata, &cluster.view(), &cluster.policy, command);
    plan.map(drop).map_err(|error| error.executed())
}

fn creation(name: &str, database: Option<u16>) -> Command {
    let spec = KeyspaceSpec { database: Some(database), ..spec(Mode::Strong, 1, 1) };
    Command::CreateKeyspace(name.into(), spec)
}

#[test]
fn unconfirmed_drop_blocks_its_name_and_number() {
    let mut cluster = unconfirmed_drop(numbered(), "k", 1);
    let staging = cluster.run(&Command::Stage("k".into(), spec(Mode::Strong, 1, 1))).metadata;
    let staging = staged(&staging).unwrap().name.clone();
    let keyspaces = vec![RestoredKeyspace { staging, name: "k".into(), database: None }];
    let restore = Command::Publish(Restore {
        functions: Vec::new(),
        keyspaces,
        drop_replaced: true,
        access: None,
    });
    let blocked =
        [restore.clone(), creation("k", None), creation("j", Some(2)), Command::CreateDatabase(2)];
    for command in &blocked {
        assert_eq!(outcome(&cluster, command), Err(Executed::No), "{command:?}");
    }
    assert_eq!(outcome(&cluster, &removal()), Err(Executed::Unknown));
    assert_eq!(outcome(&cluster, &creation("j", Some(3))), Ok(()));
    let forced = plan(&cluster, &Command::AcceptDataLoss(Box::new(restore)));
    assert!(forced.notes.iter().any(|note| note.contains("will be lost")), "{:?}", forced.notes);
    assert!(forced.metadata.settings.is_empty());

    cluster.down.clear();
    for command in &blocked {
        assert_eq!(outcome(&cluster, command), Ok(()), "{command:?}");
    }
    cluster.wait(1);
    assert!(cluster.metadata.settings.is_empty());
}

#[test]
fn unconfirmed_record_of_format_1_is_read() {
    let mut cluster = unconfirmed_drop(numbered(), "k", 1);
    let stored = include_bytes!("../fixtures/unconfirmed-1.metadata");
    cluster.metadata = Arc::new(Metadata::decode(stored.as_slice().into()).unwrap());
    assert_eq!(outcome(&cluster, &creation("k", None)), Err(Executed::No));
    assert_eq!(outcome(&cluster, &creation("j", Some(2))), Err(Executed::No));
    assert_eq!(outcome(&cluster, &creation("j", Some(3))), Ok(()));
}

#[test]
fn unreadable_record_blocks_every_name_until_confirmed() {
    for value in ["2 k 2 1,2,3 1", "1 k two 1,2,3 1", ""] {
        let mut cluster = unconfirmed_drop(numbered(), "k", 1);
        let settings = &mut Arc::make_mut(&mut cluster.metadata).settings;
        *settings.values_mut().next().unwrap() = value.into();
        cluster.down = [3].into();
        cluster.wait(20);
        assert_eq!(outcome(&cluster, &creation("j", None)), Err(Executed::No), "{value}");
        cluster.down.clear();
        cluster.wait(1);
        assert!(cluster.metadata.settings.is_empty());
    }
}

#[test]
fn unconfirmed_alter_blocks_its_repeat_and_a_drop() {
    let renumbering = KeyspaceSpec { database: Some(None), ..KeyspaceSpec::default() };
    let renumbering = Command::AlterKeyspace("k".into(), renumbering);
    let (mut cluster, second) = unconfirmed(&renumbering);
    cluster.wait(20);
    for command in [&renumbering, &removal()] {
        assert_eq!(outcome(&cluster, command), Err(Executed::No), "{command:?}");
    }
    cluster.metadata = Arc::new(second.without_record(&cluster.metadata).unwrap());
    assert_eq!(outcome(&cluster, &renumbering), Ok(()));
}

#[test]
fn majority_confirms_change_once_leases_have_expired() {
    let mut cluster = unconfirmed_drop(numbered(), "k", 1);
    cluster.down = [3].into();
    cluster.wait(2);
    assert_eq!(outcome(&cluster, &creation("k", None)), Err(Executed::No));
    cluster.wait(5);
    assert_eq!(outcome(&cluster, &creation("k", None)), Ok(()));
}

#[test]
fn forced_drop_ends_wait_for_unconfirmed_drop() {
    let mut cluster = unconfirmed_drop(numbered(), "k", 1);
    cluster.run(&Command::AcceptDataLoss(Box::new(removal())));
    assert_eq!(outcome(&cluster, &creation("k", None)), Ok(()));
}

#[test]
fn new_database_avoids_name_of_unconfirmed_drop() {
    let mut cluster = cluster(&[""; 3], spec(Mode::Strong, 3, 1));
    cluster.create("db5", spec(Mode::Strong, 3, 1));
    cluster.settle();
    let cluster = unconfirmed_drop(cluster, "db5", 1);
    assert_eq!(outcome(&cluster, &Command::CreateDatabase(5)), Err(Executed::No));
    assert_eq!(outcome(&cluster, &Command::CreateDatabase(6)), Ok(()));
}

#[test]
fn removing_unconfirmed_replica_warns_and_frees_name() {
    let one = KeyspaceSpec { write: Some(Consistency::One), ..spec(Mode::Eventual, 3, 1) };
    let mut cluster = unconfirmed_drop(cluster(&[""; 3], one), "k", 0);
    cluster.down = [3].into();
    let info = info(4);
    cluster.run(&Command::Join(None, info.clone()));
    cluster.nodes.insert(4, NodeReport { info, ..NodeReport::default() });
    cluster.wait(20);
    assert_eq!(outcome(&cluster, &creation("k", None)), Err(Executed::No));
    let notes = cluster.run(&Command::Remove(id(3))).notes;
    assert!(notes.iter().any(|note| note.contains("did not confirm")), "{notes:?}");
    cluster.wait(60);
    assert_eq!(outcome(&cluster, &creation("k", None)), Ok(()));
}

#[test]
fn removing_unreachable_eventual_replica_warns_of_loss() {
    let mut cluster = Cluster::new(4, 1);
    cluster.create("k", spec(Mode::Eventual, 3, 1));
    cluster.settle();
    let node = cluster.sets("k")[0][0];
    let warns = |cluster: &Cluster| {
        plan(cluster, &Command::Remove(id(node))).notes.iter().any(|note| note.contains("are lost"))
    };
    assert!(!warns(&cluster));
    cluster.down.insert(node);
    assert!(warns(&cluster));
}

#[test]
fn database_renumbering_needs_reachable_majority() {
    let number = |number| {
        let spec = KeyspaceSpec { database: Some(number), ..KeyspaceSpec::default() };
        Command::AlterKeyspace("k".into(), spec)
    };
    let mut cluster = three(Mode::Strong);
    cluster.down = [2, 3].into();
    assert!(barrier(&cluster, &number(Some(2))).unwrap().is_none());
    cluster.run(&number(Some(2)));
    assert!(barrier(&cluster, &number(None)).is_err());
    assert!(barrier(&cluster, &number(Some(3))).is_err());
}
