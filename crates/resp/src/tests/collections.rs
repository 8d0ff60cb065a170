//! What interpreted commands need of the front end: the feature level, scripts and large MULTIs.

use std::sync::Arc;

use kvorum_auth::testing::World as Users;
use kvorum_control::{ClusterState, ClusterView, Command, Metadata, NodeReport};
use kvorum_core::{Action, NodeId};
use kvorum_node::NodeView;

use super::acl::certified;
use super::*;

#[test]
fn first_use_raises_feature_level() {
    let world = World::new();
    world.feature_level.set(1);
    let mut connection = connect();
    let replies = connection.say("SET s 1\r\nINCR s\r\nHSET h\r\nSELECT 1\r\nHSET h f v", &world);
    assert!(replies.contains("-NOTSTRONG HSET needs a strong keyspace"), "{replies}");
    assert!(replies.contains("SELECT 0 selects the strong keyspace default"), "{replies}");
    assert_eq!(world.administered.take(), []);
    let replies = connection.say("SELECT 0\r\nHSET h f v\r\nHGET h f", &world);
    assert_eq!(replies, "+OK :1 $1 v");
    assert_eq!(connection.say("HLEN h", &world), ":1");
    assert_eq!(world.administered.take(), [Command::EnableCollections]);
}

#[test]
fn restricted_script_raises_level_only_in_new_cluster() {
    let users = Users::new();
    // The initial level in the report of each of two nodes, if it has arrived.
    for (reported, expected) in [
        (None, "-CLUSTERDOWN"),
        (Some([None, None]), "-CLUSTERDOWN"),
        (Some([Some(5), None]), "-CLUSTERDOWN"),
        (Some([Some(5), Some(0)]), "kvorum cluster upgrade"),
        (Some([Some(5), Some(5)]), ":7"),
    ] {
        let world = World::new();
        world.feature_level.set(1);
        let ids = [1, 2].map(|id| NodeId::new(id).unwrap());
        let mut metadata = Metadata::genesis(&world.layout().unwrap());
        let record = metadata.nodes.pop_first().unwrap().1;
        metadata.nodes = ids.map(|id| (id, record.clone())).into();
        world.cluster.replace(reported.map(|levels| {
            let reports = ids.into_iter().zip(levels).filter_map(|(id, level)| {
                Some((id, Arc::new(NodeReport { initial_level: level?, ..NodeReport::default() })))
            });
            let view = ClusterView { reports: reports.collect() };
            Arc::new(ClusterState { metadata: Arc::new(metadata), view })
        }));
        let reply = certified(&users, "ann").say("EVAL \"return 7\" 1 ann:1", &world);
        assert!(reply.contains(expected), "{reported:?}: {reply}");
        assert_eq!(world.administered.take().is_empty(), expected != ":7", "{reported:?}");
    }
}

#[test]
fn failed_feature_level_raise_blocks_new_commands() {
    let world = World::new();
    world.feature_level.set(1);
    world.obey("fail create with unavailable after 0");
    let mut connection = connect();
    let lines = "LPUSH l a\r\nEVAL return 0\r\nMULTI\r\nSET s 1\r\nSADD s a\r\nEXEC";
    let replies = connection.say(lines, &world);
    assert_eq!(replies.matches("-UNAVAILABLE").count(), 3, "{replies}");
    assert!(replies.contains("+QUEUED +QUEUED -UNAVAILABLE"), "{replies}");
    assert_eq!(world.administered.take(), [Command::EnableCollections]);
    assert_eq!(connection.say("SET s 1\r\nOBJECT ENCODING s", &world), "+OK $3 int");
    assert!(world.seen.take().iter().all(|request| !request.op.has_commands()));
    world.obey("heal");
    assert_eq!(connection.say("LPUSH l a", &world), ":1");
}

#[test]
fn script_creates_unassigned_database_only_on_write() {
    let world = World::new();
    let mut connection = connect();
    assert_eq!(connection.say("SELECT 5\r\nHGETALL h\r\nZCARD z", &world), "+OK *0 :0");
    assert_eq!(world.administered.take(), [Command::Read]);
    assert_eq!(connection.say("EVAL_RO \"return redis.call('type','k')\" 0", &world), "+none");
    assert_eq!(connection.say("EVAL \"return redis.call('del','k')\" 0", &world), ":0");
    assert_eq!(world.administered.take(), [Command::Read, Command::Read]);
    assert_eq!(connection.say("EVAL \"return redis.call('incr','k')\" 0", &world), ":1");
    assert_eq!(world.administered.take(), [Command::Read, Command::CreateDatabase(5)]);
}

#[test]
fn transaction_deduplicates_scripts_and_routes_by_keys() {
    let world = World::new();
    let lines = "MULTI\r\nEVAL \"return 7\" 0\r\nSET k v\r\nEVAL \"return 7\" 0\r\nEXEC";
    assert_eq!(connect().say(lines, &world), "+OK +QUEUED +QUEUED +QUEUED *3 :7 +OK :7");
    let Op::Txn(txn) = world.seen.take().remove(0).op else { panic!("no transaction") };
    let carries = txn.then.iter().map(|step| match &step.action {
        Action::Command(command) => command.script.is_some(),
        _ => false,
    });
    assert_eq!(Vec::from_iter(carries), [true, false, false]);
    assert!(txn.keys().all(|key| key == "k"));
}

#[test]
fn a_transaction_takes_commands_up_to_its_limit() {
    let lines = format!(
        "MULTI\r\n{}EXEC",
        "INCR n\r\n".repeat(kvorum_core::RequestLimits::SMALL.arguments)
    );
    let replies = connect().say(&lines, &World::new());
    assert!(replies.ends_with(&format!(":{}", kvorum_core::RequestLimits::SMALL.arguments)));
}

#[test]
fn a_pipeline_on_collections_travels_in_batches() {
    let world = World::new();
    let lines = "HSET h f v\r\nHGETALL h\r\n".repeat(500);
    assert!(connect().say(&lines, &world).ends_with(":0 *2 $1 f $1 v"));
    assert!(world.seen.borrow().len() <= 4, "{} requests", world.seen.borrow().len());
}
