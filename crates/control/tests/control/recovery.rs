//! Recovery from a lost majority.

use kvorum_control::{Command, NodeState, Reconciler, apply};
use kvorum_core::{Mode, PartitionId};

use crate::cluster::{Cluster, FIRST, id, spec, split};

#[test]
fn nothing_is_recovered_while_every_majority_stands() {
    let mut cluster = Cluster::new(3, 16);
    cluster.down.insert(1);
    let version = cluster.metadata.version();
    let plan = cluster.run(&Command::Recover { keep: Vec::new() });
    assert_eq!(plan.metadata.version(), version);
    assert!(plan.notes[0].contains("nothing to recover"));
}

#[test]
fn refused_while_survivor_still_reaches_node() {
    let mut cluster = Cluster::new(3, 1);
    cluster.down.insert(1);
    let mut view = cluster.view();
    view.reports.remove(&id(2));
    let error =
        apply(&cluster.metadata, &view, &cluster.policy, &Command::Recover { keep: Vec::new() })
            .unwrap_err();
    assert!(error.to_string().contains("node 2 is still connected"), "{error}");
}

#[test]
fn a_recovery_keeps_its_planned_members() {
    let mut cluster = Cluster::new(5, 16);
    cluster.down.extend([1, 2]);
    let dry_run = Command::Recover { keep: Vec::new() };
    let plan = apply(&cluster.metadata, &cluster.view(), &cluster.policy, &dry_run).unwrap();
    let agreed = Command::Recover { keep: plan.metadata.layout.nodes().to_vec() };
    cluster.down.insert(3);
    let error = apply(&cluster.metadata, &cluster.view(), &cluster.policy, &agreed).unwrap_err();
    assert!(error.to_string().contains("node 3 was to be kept"), "{error}");
    cluster.down.remove(&3);
    assert_eq!(cluster.run(&agreed).losses, plan.losses);
}

#[test]
fn diverging_recoveries_get_different_epochs() {
    let recover = |lost: [u32; 2]| {
        let mut cluster = Cluster::new(3, 1);
        cluster.down.extend(lost);
        let recovered = cluster.run(&Command::Recover { keep: Vec::new() }).metadata;
        cluster.settle();
        assert_eq!(cluster.metadata.recovery_id(), recovered.recovery_id());
        recovered.epoch()
    };
    assert_eq!([[2, 3], [1, 3], [1, 2]].map(recover), [1, 2, 3]);
}

#[test]
fn the_survivors_continue_and_regrow_with_a_replacement() {
    let mut cluster = Cluster::new(5, 16);
    cluster.create("e", spec(Mode::Eventual, 3, 16));
    cluster.down.extend([1, 2, 3]);
    cluster.refuses(&Command::Remove(id(1)), "cluster recover");
    let plan = cluster.run(&Command::Recover { keep: Vec::new() });
    assert_eq!((plan.losses[0].partition, plan.losses[0].sources.len()), (FIRST, 0));
    assert_eq!((plan.metadata.epoch(), cluster.node_state(1)), (4, NodeState::Removed));
    assert_eq!(plan.metadata.survivors, [(id(4), 4), (id(5), 5)]);
    let pending = |cluster: &Cluster| {
        let group = cluster.assignment(PartitionId::METADATA);
        group.fence < group.forced
    };
    assert!(pending(&cluster));
    cluster.settle();
    assert!(!pending(&cluster));
    assert!(cluster.state().summary().advice.concat().contains("add 1 node with"));
    cluster.join();
    cluster.settle();
    assert!(!cluster.state().summary().advice.concat().contains("--join"));
    assert_eq!(
        [4, 5, 6].map(|node| cluster.metadata.layout.partitions_on(id(node)).count()),
        [33; 3]
    );
}

#[test]
fn complete_replica_with_newest_log_wins() {
    for (states, best) in [
        ([(false, 5, 1), (true, 9, 9), (true, 0, 0)], 1),
        ([(true, 5, 9), (true, 9, 1), (true, 0, 0)], 2),
        ([(true, 0, 9), (true, 0, 1), (false, 0, 0)], 1),
    ] {
        let mut cluster = Cluster::new(3, 1);
        cluster.edit = Box::new(move |node, _, replica| {
            (replica.rebuilding, replica.progress.last.1, replica.keys) = states[node as usize - 1];
            replica.leads = None;
        });
        assert_eq!(
            cluster.run(&Command::Recover { keep: Vec::new() }).losses[0].sources,
            [id(best)]
        );
        let new = cluster.assignment(FIRST);
        let version = cluster.metadata.version();
        assert_eq!((&new.current[..], new.forced), (&[id(best)][..], version));
        assert_eq!((new.since(id(best)), new.since(id(3))), (0, version));
    }
}

#[test]
fn complete_replica_outranks_one_awaiting_snapshot() {
    let mut cluster = Cluster::new(4, 1);
    cluster.run(&Command::Drain(id(1)));
    cluster.wait(1);
    cluster.down.extend([2, 4]);
    cluster.edit = Box::new(|node, _, replica| {
        (replica.progress.last, replica.leads) = ((2, node.into()), None);
        replica.awaits_snapshot = node == 3;
    });
    assert_eq!(cluster.run(&Command::Recover { keep: Vec::new() }).losses[0].sources, [id(1)]);
}

#[test]
fn leader_outranks_follower_sampled_later() {
    let mut cluster = Cluster::new(4, 1);
    cluster.run(&Command::Drain(id(1)));
    cluster.wait(1);
    cluster.down.extend([2, 4]);
    cluster.edit = Box::new(|node, _, replica| {
        (replica.progress.last, replica.leads) = ((2, node.into()), (node == 1).then_some(2));
    });
    assert_eq!(cluster.run(&Command::Recover { keep: Vec::new() }).losses[0].sources, [id(1)]);
}

#[test]
fn move_recovered_when_either_set_loses_majority() {
    for down in [[1, 2], [2, 4]] {
        let mut cluster = Cluster::new(4, 1);
        cluster.run(&Command::Drain(id(1)));
        cluster.wait(1);
        cluster.down.extend(down);
        cluster.run(&Command::Recover { keep: Vec::new() });
        assert_eq!(cluster.assignment(FIRST).forced, cluster.metadata.version());
        cluster.settle();
        assert_eq!(cluster.replicas(FIRST).len(), 2);
    }
}

#[test]
fn uninitialized_children_use_parents_survivor() {
    let mut cluster = Cluster::new(3, 1);
    cluster.run(&split(2));
    cluster.edit = Box::new(|node, partition, replica| {
        if partition.placement == 1 || node != 2 {
            (replica.rebuilding, replica.progress.last, replica.leads) = (true, (0, 0), None);
        }
    });
    cluster.run(&Command::Recover { keep: Vec::new() });
    assert!(cluster.metadata.layout.assignments().all(|(_, one)| one.hosts().eq([id(2)])));
}

#[test]
fn sole_voter_restored_once_after_all_report() {
    let mut cluster = Cluster::new(2, 1);
    cluster.down.insert(2);
    assert_eq!(Reconciler::restore_sole_voter(&cluster.metadata, &cluster.view()), None);
    cluster.down.clear();
    cluster.metadata =
        Reconciler::restore_sole_voter(&cluster.metadata, &cluster.view()).unwrap().into();
    assert_eq!(cluster.assignment(PartitionId::METADATA).forced, cluster.metadata.version());
    assert_eq!(Reconciler::restore_sole_voter(&cluster.metadata, &cluster.view()), None);
}

#[test]
fn removal_without_quorum_advises_recover_command() {
    let mut cluster = Cluster::new(2, 1);
    cluster.down.insert(2);
    cluster.refuses(&Command::Remove(id(2)), "cluster recover");
}
