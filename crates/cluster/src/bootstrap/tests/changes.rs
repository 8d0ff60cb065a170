//! Joins, removals and recoveries.

use kvorum_control::NodeRecord;

use super::*;

const NOW: Mono = Mono(0);
const RECOVERED: u64 = 1 << 40;

/// The three initial nodes and node 4, which has joined with log 4.
fn grown(version: u64, edit: impl Fn(&mut Metadata)) -> Arc<Metadata> {
    let mut metadata = Metadata::genesis(&layout(3));
    let mut record = NodeRecord::default();
    record.info.log_id = 4;
    metadata.nodes.insert(id(4), record);
    edit(&mut metadata);
    let mut parts = metadata.layout.to_parts();
    parts.version = version;
    parts.nodes.extend((metadata.nodes[&id(4)].state != NodeState::Removed).then_some(id(4)));
    metadata.layout = Arc::new(Layout::from_parts(parts).unwrap());
    Arc::new(metadata)
}

fn joined(seed: &mut Bootstrap, log_id: u128) -> Bootstrap {
    seed.adopt(&grown(2, |_| {}));
    let mut node =
        Bootstrap::joining(Candidate { log_id, ..bootstrap(4, 4).me }, grown(2, |_| {}), NOW);
    node.receive(&hello(seed, 4), NOW).unwrap();
    node.persisted();
    node
}

#[test]
fn joined_node_rebuilds_only_with_different_log() {
    for (log_id, rebuilding) in [(4, false), (44, true)] {
        let node = joined(&mut cluster()[0], log_id);
        assert_eq!(node.membership().unwrap().rebuilding, rebuilding);
        let membership = node.membership().map(Membership::encode);
        let again = start(4, 9, 1, Persisted { membership, watermarks: None }).unwrap();
        assert_eq!(again.metadata(), node.metadata());
    }
}

#[test]
fn lagging_member_and_blank_node_await_metadata() {
    let mut all = cluster();
    let full = hello(&joined(&mut all[0], 4), 2);
    for node in [&mut all[1], &mut bootstrap(2, 3)] {
        assert_eq!(
            kind(node.receive(&Hello { metadata: None, ..full.clone() }, NOW)),
            RefusalKind::Behind
        );
        node.receive(&full, NOW).unwrap();
        assert_eq!(node.nodes().len(), 4);
        assert_eq!(hello(node, 4).known.unwrap().log_id, 4);
    }
}

#[test]
fn join_is_idempotent_until_node_is_removed() {
    let seed = &mut cluster()[0];
    let request = JoinRequest { cluster: "test".to_owned(), log_id: 4, ..JoinRequest::default() };
    assert_eq!(seed.check_join(&request, NOW), Ok(None));
    let node = joined(seed, 4);
    assert_eq!(seed.check_join(&request, NOW), Ok(Some(id(4))));
    seed.adopt(&grown(3, |metadata| {
        metadata.nodes.get_mut(&id(4)).unwrap().state = NodeState::Removed;
    }));
    assert_eq!(seed.check_join(&request, NOW).unwrap_err().kind, RefusalKind::Removed);
    assert_eq!(kind(seed.receive(&hello(&node, 1), NOW)), RefusalKind::Removed);
}

#[test]
fn log_excluded_by_recovery_cannot_harm_survivors() {
    let [mut first, mut second, mut old]: [Bootstrap; 3] = cluster().try_into().unwrap();
    first.adopt(&grown(RECOVERED, |metadata| {
        metadata.survivors = vec![(id(1), 1), (id(2), 2), (id(3), 33)];
    }));
    first.receive(&hello(&second, 1), NOW).unwrap();
    second.receive(&hello(&first, 2), NOW).unwrap();
    assert_eq!(second.epoch(), 1);

    let known = Some(Watermark { log_id: 1, nonce: 77, start: 9, durable: Lsn(1000) });
    assert_eq!(kind(first.receive(&Hello { known, ..hello(&old, 1) }, NOW)), RefusalKind::Removed);
    first.refused(old.receive(&hello(&first, 3), NOW).unwrap_err());
    assert_eq!(first.decide(NOW), Decision::Serve);
    assert!(matches!(old.decide(NOW), Decision::Refuse(why) if why.kind == RefusalKind::Removed));
    assert_eq!(old.epoch(), 0, "the new layout would delete its data");
}

#[test]
fn separately_recovered_nodes_refuse_each_other() {
    let [mut first, mut second, _]: [Bootstrap; 3] = cluster().try_into().unwrap();
    for (node, log_ids) in [(&mut first, [1, 22]), (&mut second, [11, 2])] {
        node.adopt(&grown(RECOVERED, |metadata| {
            metadata.survivors = vec![(id(1), log_ids[0]), (id(2), log_ids[1])];
        }));
    }
    let greeting = Greeting::Hello(Box::new(hello(&second, 1)));
    assert_eq!(Greeting::decode(greeting.encode()), Ok(greeting));
    assert_eq!(kind(first.receive(&hello(&second, 1), NOW)), RefusalKind::OtherCluster);
    assert_eq!(kind(second.receive(&hello(&first, 2), NOW)), RefusalKind::OtherCluster);
}

#[test]
fn misaddressed_watermark_causes_no_rebuild() {
    let mut all = cluster();
    let misaddressed = hello(&all[0], 3);
    all[1].receive(&misaddressed, NOW).unwrap();
    assert_eq!(all[1].decide(NOW), Decision::Serve);
}

#[test]
fn joining_node_excludes_nobody() {
    let mut blank = Bootstrap::joining(bootstrap(4, 4).me, grown(RECOVERED, |_| {}), NOW);
    assert_eq!(kind(blank.receive(&hello(&cluster()[0], 4), NOW)), RefusalKind::Behind);
}
