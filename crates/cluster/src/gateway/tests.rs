//! Gateways and members of all sorts, and what they say to each other.

use kvorum_core::layout::Placement;
use kvorum_core::{Consistency, Keyspace, KeyspaceId, Lsn, Mode, Mono};

use super::*;
use crate::bootstrap::{Bootstrap, Candidate, Decision, Greeting, Persisted};

fn id(n: u32) -> NodeId {
    NodeId::new(n).unwrap()
}

fn layout(nodes: u32) -> Layout {
    let nodes: Vec<NodeId> = (1..=nodes).map(id).collect();
    let keyspace = Keyspace {
        id: KeyspaceId::DEFAULT,
        name: "default".to_owned(),
        mode: Mode::Strong,
        placement: 0,
        database: None,
        read: Consistency::Lease,
        write: Consistency::Quorum,
    };
    let placement = Placement::new(vec![nodes.clone(); 4]).unwrap();
    Layout::new(1, nodes, vec![keyspace], vec![placement]).unwrap()
}

/// The admission by a node of a cluster that was bootstrapped with this log.
fn pass_of(log: u128, node: u32, nodes: u32) -> Admission {
    let bootstrapped = BootstrapRecord::new(vec![(id(1), log)], layout(nodes));
    Admission {
        node: id(node),
        nonce: 7,
        bootstrapped,
        metadata: Arc::new(Metadata::genesis(&layout(nodes))),
    }
}

fn admission(node: u32, nodes: u32) -> Admission {
    pass_of(1, node, nodes)
}

fn gateway() -> Gateway {
    Gateway::new("test".to_owned(), id_of(5), 9)
}

/// A cluster of one node, bootstrapped or not.
fn member(bootstrapped: bool) -> Bootstrap {
    let me = Candidate {
        cluster: "test".to_owned(),
        node: id(1),
        nonce: 3,
        log_id: 1,
        start: 1,
        recovered: Lsn(0),
        highest: kvorum_core::Hlc(0),
        corrupted: false,
    };
    let mut member = Bootstrap::permitted(me, layout(1), Persisted::default(), Mono(0)).unwrap();
    if bootstrapped {
        assert!(matches!(member.decide(Mono(0)), Decision::Persist(_)));
        member.persisted();
        assert_eq!(member.decide(Mono(0)), Decision::Serve);
    }
    member
}

#[test]
fn learns_layout_shared_by_all_members() {
    let mut gateway = gateway();
    assert!(gateway.admitted().is_none());
    gateway.receive(&admission(1, 3)).unwrap();
    gateway.receive(&admission(2, 3)).unwrap();
    assert_eq!(gateway.admitted(), Some(&layout(3)));
}

#[test]
fn members_of_different_clusters_are_not_served_together() {
    let mut gateway = gateway();
    gateway.receive(&admission(1, 3)).unwrap();
    let refusal = gateway.receive(&admission(2, 2)).unwrap_err();
    assert_eq!(refusal.kind, RefusalKind::OtherCluster);
    assert_eq!(gateway.admitted(), Some(&layout(3)));
    assert!(gateway.is_lost());
    gateway.connected(id(1));
    assert!(!gateway.is_lost(), "it serves on as long as somebody of its cluster is there");
}

#[test]
fn rebootstrapped_cluster_is_treated_as_foreign() {
    let mut gateway = gateway();
    gateway.receive(&pass_of(1, 1, 3)).unwrap();
    assert!(gateway.receive(&pass_of(2, 1, 3)).is_err() && gateway.is_lost());
    gateway.receive(&pass_of(1, 1, 3)).unwrap();
    assert!(!gateway.is_lost());
}

#[test]
fn a_gateway_avoids_nodes_from_before_a_recovery() {
    let mut gateway = gateway();
    let mut recovered = admission(1, 3);
    let mut parts = recovered.metadata.layout.to_parts();
    parts.version += 1 << 40;
    Arc::make_mut(&mut recovered.metadata).layout = Arc::new(Layout::from_parts(parts).unwrap());
    gateway.receive(&recovered).unwrap();
    assert!(!gateway.receive(&admission(2, 3)).unwrap_err().kind.is_fatal());
    assert_eq!(gateway.metadata(), Some(&recovered.metadata));
}

#[test]
fn a_gateway_refuses_a_diverged_recovery() {
    let recovered_by = |node: u32| {
        let mut admission = admission(node, 3);
        let metadata = Arc::make_mut(&mut admission.metadata);
        let mut parts = metadata.layout.to_parts();
        parts.version += (1 << 40) + u64::from(node);
        metadata.layout = Arc::new(Layout::from_parts(parts).unwrap());
        metadata.survivors = vec![(id(node), node.into())];
        admission
    };
    let mut gateway = gateway();
    gateway.receive(&recovered_by(2)).unwrap();
    for node in [1, 3] {
        let refusal = gateway.receive(&recovered_by(node)).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::OtherCluster);
    }
    assert!(gateway.is_lost());
}

#[test]
fn member_admits_own_gateways_without_changing_layout() {
    let registration = gateway().registration().clone();
    assert_eq!(member(false).admit(&registration), Ok(None));
    let member = member(true);
    let admission = member.admit(&registration).unwrap().unwrap();
    assert_eq!(admission.bootstrapped.layout.nodes(), [id(1)]);
    assert_eq!(member.layout().nodes(), [id(1)]);
    let rival = Registration { gateway: id(1), ..registration.clone() };
    assert!(!member.admit(&rival).unwrap_err().kind.is_fatal());
    let lost = Registration { cluster: "other".to_owned(), ..registration };
    assert!(member.admit(&lost).unwrap_err().kind.is_fatal());
}

#[test]
fn ids_lie_in_upper_half() {
    for drawn in [0, 1, u64::from(FIRST_ID) - 1, u64::from(FIRST_ID), u64::MAX] {
        assert!((FIRST_ID..=NodeId::MAX).contains(&id_of(drawn).get()));
    }
}

#[test]
fn gateway_messages_are_read_as_they_were_written() {
    let cluster_report = ClusterReport { down: vec![id(2)], ..ClusterReport::default() };
    let bytes = cluster_report.encode();
    assert_eq!(ClusterReport::decode(bytes.clone()), Ok(cluster_report));
    for len in 0..bytes.len() {
        assert!(ClusterReport::decode(bytes.slice(..len)).is_err());
    }
    let greetings = [
        Greeting::Registration(gateway().registration().clone()),
        Greeting::Admission(Box::new(admission(1, 3))),
    ];
    for greeting in greetings {
        let bytes = greeting.encode();
        assert_eq!(Greeting::decode(bytes.clone()), Ok(greeting));
        for len in 0..bytes.len() {
            assert!(Greeting::decode(bytes.slice(..len)).is_err());
        }
    }
}
