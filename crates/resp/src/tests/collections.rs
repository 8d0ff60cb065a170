//! What interpreted commands need of the front end: a strong keyspace, scripts and large MULTIs.

use kvorum_control::Command;
use kvorum_core::Action;

use super::*;

#[test]
fn collections_need_a_strong_keyspace() {
    let world = World::new();
    let mut connection = connect();
    let replies = connection.say("SET s 1\r\nINCR s\r\nHSET h\r\nSELECT 1\r\nHSET h f v", &world);
    assert!(replies.contains("-NOTSTRONG HSET needs a strong keyspace"), "{replies}");
    assert!(replies.contains("SELECT 0 selects the strong keyspace default"), "{replies}");
    assert_eq!(world.administered.take(), []);
    let replies = connection.say("SELECT 0\r\nHSET h f v\r\nHGET h f", &world);
    assert_eq!(replies, "+OK :1 $1 v");
    assert_eq!(connection.say("HLEN h", &world), ":1");
    assert_eq!(world.administered.take(), []);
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
