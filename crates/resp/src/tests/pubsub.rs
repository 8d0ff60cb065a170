//! Several connections that publish, subscribe and look at each other.

use std::task::Waker;

use kvorum_auth::testing::World as Users;
use kvorum_node::{NodeView, Topic, TopicKind};

use super::*;
use crate::clients::Clients;
use crate::encoder::Encoder;
use crate::principal::Principal;
use crate::subscriptions::Subscriptions;

impl Connection {
    /// What it writes when woken; `None` if it aborts.
    fn hear(&mut self, world: &World) -> Option<String> {
        let flow = self.session.woken(&mut Port::new(world, &mut self.next_call, &mut self.calls));
        let written = String::from_utf8(self.settle(world)).unwrap();
        (flow != Flow::Abort).then(|| written.trim_end().replace("\r\n", " "))
    }
}

fn connections<const N: usize>(authenticator: Authenticator) -> [Connection; N] {
    let mut protocol = protocol(6379, authenticator);
    [(); N].map(|()| {
        let mut connection = Connection::open(&mut protocol);
        connection.session.attach(Waker::noop().clone(), (Ipv4Addr::LOCALHOST, 6379).into());
        connection
    })
}

#[test]
fn message_format_follows_subscription_and_protocol() {
    let world = World::new();
    let [mut old, mut new, mut publisher] = connections(Authenticator::open());
    old.say("SUBSCRIBE a\r\nPSUBSCRIBE a*", &world);
    new.say("HELLO 3\r\nCLIENT REPLY OFF", &world);
    assert_eq!(new.say("SSUBSCRIBE a\r\nPING", &world), ">3 $10 ssubscribe $1 a :1");
    assert_eq!(publisher.say("PUBLISH a m\r\nSPUBLISH a s", &world), ":2 :1");
    let heard = "*3 $7 message $1 a $1 m *4 $8 pmessage $2 a* $1 a $1 m";
    assert_eq!(old.hear(&world).unwrap(), heard);
    assert_eq!(new.hear(&world).unwrap(), ">3 $8 smessage $1 a $1 s");
    drop((old, new));
    assert_eq!(publisher.say("PUBLISH a m\r\nSPUBLISH a s", &world), ":0 :0");
}

#[test]
fn publish_follows_earlier_writes_and_precedes_scripts() {
    let world = World::new();
    let [mut subscriber, mut publisher] = connections(Authenticator::open());
    subscriber.say("SUBSCRIBE a", &world);
    publisher.receive(b"SET k v\r\nPUBLISH a m\r\nEVAL \"return 1\" 0\r\n", &world);
    assert_eq!(subscriber.hear(&world).unwrap(), "");
    assert!(!publisher.calls.iter().any(|(_, request)| request.op.has_commands()));
    assert_eq!(publisher.settle(&world), b"+OK\r\n:1\r\n:1\r\n");
    let heard = "*3 $7 message $1 a $1 m *3 $11 unsubscribe $1 a :0";
    assert_eq!(subscriber.say("UNSUBSCRIBE", &world), heard);
}

#[test]
fn slow_subscriber_is_disconnected_at_limit() {
    let world = World::new();
    let [mut slow, mut publisher] = connections(Authenticator::open());
    slow.say("SUBSCRIBE a", &world);
    let message = "x".repeat(1 << 20);
    let command = format!("*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n${}\r\n{message}", message.len());
    let aborted = (1..100).find(|_| {
        assert_eq!(publisher.say(&command, &world), ":1");
        let mut port = Port::new(&world, &mut slow.next_call, &mut slow.calls);
        slow.session.woken(&mut port) == Flow::Abort
    });
    // Four messages fit in its output buffer.
    assert_eq!(aborted, Some(4 + 32));
}

#[test]
fn last_unsubscribe_does_not_hide_dropped_messages() {
    let world = World::new();
    let [mut publisher] = connections(Authenticator::open());
    // Only another thread can fill the mailbox within one step of a session.
    let entry = Clients::default().open((Ipv4Addr::LOCALHOST, 1).into());
    let topics = [Topic { kind: TopicKind::Channel, name: "a".into() }];
    let mut slow = Subscriptions::default();
    slow.add(&topics, world.broker().unwrap(), &entry, 0);
    let message = "x".repeat(1 << 20);
    let command = format!("*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n${}\r\n{message}", message.len());
    for _ in 0..40 {
        publisher.say(&command, &world);
    }
    let principal = &mut Principal::new(Authenticator::open(), entry, None);
    let out = &mut Encoder::default();
    slow.remove(&topics[0]);
    slow.finish_removal(out, principal, &|_| true);
    assert!(slow.needs_delivery() && slow.deliver(out, 0, principal, false, &|_| true).is_err());
}

#[test]
fn kill_that_includes_the_caller_waits_for_blocked_clients() {
    let world = World::new();
    let [mut me, mut worker] = connections(Authenticator::open());
    worker.receive(b"BLPOP jobs 0\r\n", &world);
    assert!(!me.say("CLIENT LIST", &world).contains("flags=b"));
    worker.session.submitted();
    assert!(me.say("CLIENT LIST", &world).contains("flags=b"));
    me.receive(b"CLIENT KILL TYPE normal SKIPME no\r\nPING\r\n", &world);
    assert!(me.session.output().is_empty() && me.session.offloaded_task().is_some());
    let mut port = Port::new(&world, &mut me.next_call, &mut me.calls);
    assert_eq!(me.session.offloaded_task_done(&mut port), Flow::Close);
    assert_eq!(&me.session.output()[..], b":2\r\n");
}

#[test]
fn grants_restrict_channels_and_revocation_ends_subscription() {
    let users = Users::new();
    let world = World::new();
    let [mut ann, mut admin, mut operator] = connections(users.authenticator.clone());
    for (connection, user) in
        [(&mut ann, "ann"), (&mut admin, "admin"), (&mut operator, "operator")]
    {
        connection.say(&format!("HELLO 3 AUTH {user} password"), &world);
    }
    admin.say("SUBSCRIBE secret ann:1\r\nPSUBSCRIBE * ann:*", &world);
    for line in [
        "SUBSCRIBE ann:1 secret",
        "SSUBSCRIBE secret",
        "PSUBSCRIBE an*",
        "PSUBSCRIBE ann[:x]",
        "PUBLISH secret m",
        "PUBSUB NUMSUB secret",
        "SCRIPT FLUSH",
        "CLIENT KILL ID 2",
        "CLIENT UNBLOCK 2",
    ] {
        assert!(ann.say(line, &world).starts_with("-NOPERM "), "{line}");
    }
    assert!(operator.say("SUBSCRIBE ann:1", &world).starts_with("-NOPERM "));
    assert_eq!(ann.say("PUBSUB CHANNELS\r\nPUBSUB NUMPAT", &world), "*1 $5 ann:1 :1");
    assert_eq!(ann.say(r"PSUBSCRIBE ann\:?", &world), r">3 $10 psubscribe $6 ann\:? :1");
    let text = std::fs::read_to_string(users.file()).unwrap();
    std::fs::write(users.file(), text.replace("prefix = \"ann:\"", "prefix = \"b:\"")).unwrap();
    users.authenticator.reload().unwrap();
    admin.say("PUBLISH ann:1 private", &world);
    assert!(!ann.say("PING", &world).contains("private"));
    assert_eq!(ann.hear(&world), None);
}

#[test]
fn connections_are_listed_unblocked_and_killed() {
    let world = World::new();
    let [mut me, mut subscriber, mut queuing] = connections(Authenticator::open());
    subscriber.say("SUBSCRIBE a b\r\nSSUBSCRIBE c", &world);
    queuing.say("MULTI\r\nGET k", &world);
    for (line, pattern) in [
        ("CLIENT INFO", "* id=1 * laddr=127.0.0.1:6379 * flags=N * cmd=client|info *"),
        ("CLIENT LIST TYPE pubsub", "$* id=2 * flags=P capa= db=0 sub=2 psub=0 ssub=1 multi=-1 *"),
        ("CLIENT LIST ID 3", "* flags=x * multi=1 * cmd=get *"),
        ("INFO stats", "* pubsub_channels:2 pubsub_patterns:0 pubsubshard_channels:1*"),
        ("CLIENT UNBLOCK 3", ":0"),
        ("CLIENT KILL TYPE pubsub ID 3", ":0"),
        ("CLIENT KILL TYPE pubsub USER default", ":1"),
        ("CLIENT KILL ID 2", ":0"),
        ("CLIENT KILL LADDR 127.0.0.1:6379", ":1"),
    ] {
        let told = me.say(line, &world);
        assert!(glob::matches(pattern.as_bytes(), told.as_bytes()), "{line}: {told}");
    }
    assert_eq!((subscriber.hear(&world), queuing.hear(&world)), (None, None));
    assert_eq!(me.say("CLIENT KILL 127.0.0.1:50000", &world), "+OK");
    assert!(me.closed);
}
