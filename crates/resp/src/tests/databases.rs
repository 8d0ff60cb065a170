//! Databases that are unassigned, created, renumbered and dropped.

use kvorum_auth::testing::World as Users;
use kvorum_control::Command;

use super::*;

fn in_database(number: u16, world: &World) -> Connection {
    let mut connection = connect();
    assert_eq!(connection.say(&format!("SELECT {number}"), world), "+OK");
    connection
}

#[test]
fn unassigned_database_reads_empty_without_creation() {
    let reads = "GET a\nMGET a b\nEXISTS a b\nTTL a\nTYPE a\nSTRLEN a\nGETRANGE a 0 1\nLCS a b\n\
                 BITCOUNT a\nOBJECT ENCODING a\nGETEX a\nSCAN 0\nSCAN 77\nKEYS *\nRANDOMKEY\nDBSIZE\n\
                 WATCH a\nMULTI\nGET a\nMGET a b\nEXEC\nMULTI\nSET a 1\nDISCARD\nSET a 1 EX x\nFLUSHDB";
    let world = World::new();
    world.obey("unshard");
    let empty = connect().say(reads, &world);
    world.seen.take();
    assert_eq!(in_database(15, &world).say(reads, &world), empty);
    assert_eq!(world.administered.take(), [Command::Read]);
    assert_eq!(world.seen.take(), []);
}

#[test]
fn first_write_creates_database_in_pipeline_order() {
    let many: String = (0..2000).map(|n| format!(" k{n} v")).collect();
    for (sent, replies) in [
        ("GET a\nSET a 1\nINCR a\nSELECT 0\nGET a", "$-1 +OK :2 +OK $-1"),
        ("WATCH a\nMULTI\nINCR a\nINCR b\nEXEC\nDBSIZE", "+OK +OK +QUEUED +QUEUED *2 :1 :1 :2"),
        (&format!("MSET{many}\nDBSIZE"), "+OK :2000"),
    ] {
        let world = World::new();
        assert_eq!(in_database(2, &world).say(sent, &world), replies);
        assert_eq!(world.administered.take(), [Command::Read, Command::CreateDatabase(2)]);
    }
}

#[test]
fn first_write_via_other_node_is_immediately_visible() {
    for (sent, replies) in [
        ("EXISTS a", ":1"),
        ("DBSIZE", ":1"),
        ("FLUSHDB\nEXISTS a", "+OK :0"),
        ("MULTI\nINCR a\nEXEC", "+OK +QUEUED *-1"),
    ] {
        let world = World::new();
        let mut reader = in_database(2, &world);
        assert_eq!(reader.say("WATCH a\nEXISTS a", &world), "+OK :0");
        world.on_another_node(|| drop(in_database(2, &world).say("SET a 1", &world)));
        assert_eq!(reader.say(sent, &world), replies);
    }
}

#[test]
fn control_plane_failure_reports_not_executed() {
    for (step, sent) in
        [("confirm", "GET a"), ("confirm", "KEYS *"), ("confirm", "FLUSHDB"), ("create", "INCR a")]
    {
        let world = World::new();
        let mut connection = in_database(2, &world);
        world.obey(&format!("fail {step} with timeout after 0"));
        assert!(connection.say(sent, &world).ends_with("nothing was executed"), "{sent}");
        world.obey("heal");
        assert_eq!(connection.say("INCR a", &world), ":1");
    }
}

#[test]
fn a_forbidden_write_creates_nothing() {
    let users = Users::new();
    let world = World::new();
    let mut connection = Connection::open(&mut protocol(6379, users.authenticator));
    let replies = connection.say("AUTH elsewhere password\nSELECT 2\nSET a 1", &world);
    assert!(replies.starts_with("+OK +OK -NOPERM"), "{replies}");
    assert_eq!(world.administered.take(), [Command::Read]);
}

#[test]
fn connection_keeps_selected_number_or_name() {
    let world = World::new();
    let renumber = |number| world.edit_layout(|parts| parts.keyspaces[1].database = number);
    let mut low = in_database(1, &world);
    let mut named = connect();
    assert_eq!(named.say("SET a 0\nAUTH default@eventual x\nSET a 1", &world), "+OK +OK +OK");
    renumber(Some(20));
    let mut high = in_database(20, &world);
    assert_eq!(low.say("GET a\nFLUSHDB", &world), "$-1 +OK");
    assert_eq!(high.say("GET a\nCONFIG GET databases", &world), "$1 1 *2 $9 databases $2 21");
    assert!(named.say("CLIENT INFO", &world).contains(" db=20 "));
    renumber(None);
    assert!(high.say("FLUSHDB", &world).starts_with("-NOKEYSPACE"));
    assert_eq!(connect().say("GET a\nFLUSHALL", &world), "$1 0 +OK");
    assert_eq!(named.say("GET a", &world), "$1 1");
    world.edit_layout(|parts| parts.keyspaces.truncate(1));
    assert!(named.say("GET a", &world).starts_with("-NOKEYSPACE"));
    assert_eq!(low.say("INCR a\nCOPY a b DB 1", &world), ":1 :1");
}
