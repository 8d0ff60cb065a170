//! Connections of a cluster with users.

use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_auth::testing::World as Users;

use super::*;
use crate::clients::Clients;
use crate::principal::Principal;
use crate::table::{COMMANDS, Command, Run};

/// A connection whose errands are carried out.
struct Client<'a> {
    connection: Connection,
    world: &'a World,
    runtime: tokio::runtime::Runtime,
}

impl<'a> Client<'a> {
    fn new(users: &Users, world: &'a World) -> Client<'a> {
        let connection = Connection::open(&mut protocol(6379, users.authenticator.clone()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Client { connection, world, runtime }
    }

    fn logged_in(users: &Users, world: &'a World, user: &str) -> Client<'a> {
        let mut client = Client::new(users, world);
        assert_eq!(client.say(&format!("AUTH {user} password")), "+OK\r\n");
        client
    }

    fn say(&mut self, line: &str) -> String {
        self.connection.receive(format!("{line}\r\n").as_bytes(), self.world);
        let mut told = self.connection.settle(self.world);
        while let Some(offloaded_task) = self.connection.session.offloaded_task() {
            self.runtime.block_on(offloaded_task.into_future());
            let Connection { session, next_call, calls, closed, .. } = &mut self.connection;
            *closed |= session.offloaded_task_done(&mut Port::new(self.world, next_call, calls))
                == Flow::Close;
            told.extend(self.connection.settle(self.world));
        }
        String::from_utf8(told).unwrap()
    }
}

/// What redis-server puts before the reason when it refuses an EXEC.
const DISCARDED: &str = "-EXECABORT Transaction discarded because of: ";

/// Every command and subcommand, with as many words as it needs.
fn every_line() -> Vec<(&'static Command, String)> {
    let subcommands = |command: &'static Command| match command.run {
        Run::Subcommands(own) => own.iter().collect(),
        _ => vec![command],
    };
    let line = |command: &'static Command| {
        let named = command.name.split('|').count();
        let words = match command.name {
            "xread" => vec!["STREAMS 1 1"],
            "xreadgroup" => vec!["GROUP 1 1 STREAMS 1 1"],
            _ => vec!["1"; usize::from(command.arity.unsigned_abs()) - named],
        };
        (command, format!("{} {}", command.name.replace('|', " "), words.join(" ")))
    };
    COMMANDS.iter().flat_map(subcommands).map(line).collect()
}

#[test]
fn unauthenticated_client_can_only_log_in() {
    let users = Users::new();
    let world = World::new();
    for (command, line) in every_line() {
        let told = Client::new(&users, &world).say(&line);
        match command.name {
            "quit" => assert_eq!(told, "+OK\r\n"),
            "reset" => assert_eq!(told, "+RESET\r\n"),
            "auth" => assert!(told.starts_with("-WRONGPASS "), "{told}"),
            "hello" => assert!(told.starts_with("-NOAUTH HELLO must be called"), "{told}"),
            "exec" => assert_eq!(told, format!("{DISCARDED}NOAUTH Authentication required.\r\n")),
            _ => assert_eq!(told, "-NOAUTH Authentication required.\r\n", "{line}"),
        }
    }
    assert!(world.seen.borrow().is_empty());
}

#[test]
fn who_may_do_nothing_is_refused_every_command() {
    let users = Users::new();
    let world = World::new();
    for (command, line) in every_line() {
        if !["quit", "reset", "auth", "hello"].contains(&command.name) {
            let told = Client::logged_in(&users, &world, "nobody").say(&line);
            let start = if command.name == "exec" { DISCARDED } else { "-" };
            assert!(told.starts_with(&format!("{start}NOPERM user nobody lacks ")), "{line}");
            assert!(told.ends_with("nothing was executed\r\n"), "{told}");
        }
    }
    assert!(world.seen.borrow().is_empty());
}

#[test]
fn no_command_reaches_keys_that_belong_to_others() {
    let users = Users::new();
    let world = World::new();
    for (command, line) in every_line() {
        let data = ["readonly", "write"].iter().any(|flag| command.flags.contains(flag));
        if data {
            let told = Client::logged_in(&users, &world, "elsewhere").say(&line);
            // SCAN, KEYS and RANDOMKEY see nothing, or only what is allowed.
            let scans = ["scan", "keys", "randomkey"].contains(&command.name);
            assert!(scans || told.starts_with('-'), "{line}: {told}");
        }
    }
    for request in world.seen.borrow().iter() {
        assert!(matches!(&request.op, Op::Scan { prefix, .. } if prefix.starts_with(b"other:")));
    }
}

#[test]
fn user_accesses_only_own_keys() {
    let users = Users::new();
    let world = World::new();
    let mut admin = Client::logged_in(&users, &world, "admin");
    assert_eq!(admin.say("MSET ann:1 a bob:1 b"), "+OK\r\n");
    let mut ann = Client::logged_in(&users, &world, "ann@default");
    assert_eq!(ann.say("GET ann:1"), "$1\r\na\r\n");
    assert_eq!(ann.say("INCR ann:n"), ":1\r\n");
    let refused = |verbs| {
        format!(
            "-NOPERM user ann lacks {verbs} permission on key \"bob:1\" in keyspace default; \
             nothing was executed\r\n"
        )
    };
    for (line, verbs) in [
        ("GET bob:1", "read"),
        ("MSET ann:2 x bob:1 y", "write"),
        ("DEL ann:1 bob:1", "delete"),
        ("RENAME ann:1 bob:1", "read and write"),
    ] {
        assert_eq!(ann.say(line), refused(verbs), "{line}");
    }
    assert_eq!(ann.say("GET ann:2"), "$-1\r\n", "nothing of MSET was done");
    assert_eq!(ann.say("KEYS *1"), "*1\r\n$5\r\nann:1\r\n");
    assert_eq!(ann.say("MULTI"), "+OK\r\n");
    assert_eq!(ann.say("SET bob:1 x"), "+QUEUED\r\n");
    assert_eq!(ann.say("EXEC"), refused("write"));
    for line in ["FLUSHDB", "FLUSHALL", "CONFIG GET *", "ACL LIST", "CLIENT LIST", "INFO"] {
        assert!(ann.say(line).starts_with("-NOPERM "), "{line}");
    }
    assert_eq!(admin.say("GET bob:1"), "$1\r\nb\r\n");
}

#[test]
fn packed_batch_needs_login_and_permission_on_every_key() {
    let users = Users::new();
    let world = World::new();
    world.obey("unshard");
    let batch = ["SET ann:1 a", "SET bob:1 b", "GET bob:1"].map(packed::array).concat();
    let told = Client::new(&users, &world).say(batch.trim_end());
    assert_eq!(told, "-NOAUTH Authentication required.\r\n".repeat(3));
    let told = Client::logged_in(&users, &world, "ann").say(batch.trim_end());
    assert!(told.starts_with("+OK") && told.matches("-NOPERM").count() == 2, "{told}");
    assert_eq!(Client::logged_in(&users, &world, "admin").say("GET bob:1"), "$-1\r\n");
}

#[test]
fn pipelined_commands_wait_for_login() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::new(&users, &world);
    let told = client.say("HELLO 3 AUTH ann password SETNAME me\r\nACL WHOAMI\r\nGET ann:x");
    assert!(told.starts_with("%7\r\n$6\r\nserver\r\n"), "{told}");
    assert!(told.ends_with("$3\r\nann\r\n_\r\n"), "in the version it asked for: {told}");
    assert!(client.say("AUTH ann wrong").starts_with("-WRONGPASS invalid username-password pair"));
    assert_eq!(client.say("ACL WHOAMI"), "$3\r\nann\r\n", "a failed login changes nothing");
    assert!(client.say("AUTH ann@nowhere password").starts_with("-NOKEYSPACE "));
    assert_eq!(client.say("RESET"), "+RESET\r\n");
    assert!(client.say("PING").starts_with("-NOAUTH "));
}

#[test]
fn throttled_login_keeps_the_previous_one() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::logged_in(&users, &world, "ann");
    let mut replies = (0..100).map(|_| client.say("AUTH elsewhere wrong"));
    let refusal = replies.find(|reply| !reply.starts_with("-WRONGPASS ")).unwrap();
    assert!(refusal.contains("too many logins have failed"), "{refusal}");
    assert_eq!(client.say("ACL WHOAMI"), "$3\r\nann\r\n");
}

#[test]
fn reload_revokes_permissions_of_open_connection() {
    let users = Users::new();
    let world = World::new();
    let mut ann = Client::logged_in(&users, &world, "ann");
    assert_eq!(ann.say("GET ann:1"), "$-1\r\n");
    let text = std::fs::read_to_string(users.file()).unwrap();
    std::fs::write(users.file(), text.replace("roles = [\"ann\"]", "roles = []")).unwrap();
    users.authenticator.reload().unwrap();
    assert!(ann.say("GET ann:1").starts_with("-NOPERM "));
    std::fs::write(users.file(), "[users]").unwrap();
    users.authenticator.reload().unwrap();
    assert!(ann.say("GET ann:1").starts_with("-NOAUTH "));
}

#[test]
fn recreated_user_does_not_inherit_idle_connection() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::logged_in(&users, &world, "ann");
    let text = std::fs::read_to_string(users.file()).unwrap();
    for name in ["users.eva", "users.ann"] {
        std::fs::write(users.file(), text.replace("users.ann", name)).unwrap();
        users.authenticator.reload().unwrap();
    }
    assert!(client.say("GET ann:1").starts_with("-NOAUTH"));
    assert_eq!(client.say("AUTH ann password"), "+OK\r\n");
}

#[test]
fn unauthenticated_client_has_small_buffers() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::new(&users, &world);
    let many = format!("*1000\r\n{}", "$100\r\n".to_owned() + &"x".repeat(100) + "\r\n");
    client.connection.receive(many.as_bytes(), &world);
    for _ in 0..300 {
        let argument = format!("$100\r\n{}\r\n", "x".repeat(100));
        client.connection.receive(argument.as_bytes(), &world);
    }
    let told = String::from_utf8(client.connection.settle(&world)).unwrap();
    assert!(told.contains("unauthenticated multibulk length"), "{told}");
    assert!(client.connection.closed && !client.connection.session.drains_input());
    let mut pipelined = Client::new(&users, &world);
    let behind = "PING ".to_owned() + &"x".repeat(40_000);
    pipelined.connection.receive(format!("AUTH ann password\r\n{behind}").as_bytes(), &world);
    assert_eq!(pipelined.connection.session.pending_bytes(), usize::MAX, "no more is read");
    assert!(pipelined.connection.session.timeout().is_some());
}

#[test]
fn users_are_described_to_administrators_without_their_secrets() {
    let users = Users::new();
    let world = World::new();
    let mut admin = Client::logged_in(&users, &world, "admin");
    let list = admin.say("ACL LIST");
    assert!(list.contains("user ann on (* ~ann:* read write delete scan txn)"), "{list}");
    assert!(admin.say("ACL USERS").contains("elsewhere"));
    let ann = admin.say("ACL GETUSER ann");
    assert!(ann.contains("roles") && !ann.contains("argon2") && !list.contains("argon2"));
    assert_eq!(admin.say("ACL GETUSER eve"), "$-1\r\n");
    assert!(admin.say("ACL CAT string").contains("strlen"));
    assert!(admin.say("ACL CAT x").starts_with("-ERR Unknown category"));
}

#[test]
fn per_user_connection_limit_is_enforced() {
    let users = Users::new();
    let world = World::new();
    let first = Client::logged_in(&users, &world, "both");
    let mut second = Client::new(&users, &world);
    let refused = second.say("AUTH both password");
    assert!(refused.starts_with('-') && refused.contains("connections of this user"), "{refused}");
    assert_eq!(second.say("PING"), "-NOAUTH Authentication required.\r\n");
    drop(first);
    assert_eq!(second.say("AUTH both password"), "+OK\r\n");
    assert_eq!(second.say("AUTH both password"), "+OK\r\n", "its own place is its own");
}

#[test]
fn user_removal_invalidates_in_flight_login() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::new(&users, &world);
    client.connection.receive(b"AUTH ann password\r\n", &world);
    client.connection.settle(&world);
    let offloaded_task = client.connection.session.offloaded_task().unwrap();
    client.runtime.block_on(offloaded_task.into_future());
    std::fs::write(users.file(), "[users]").unwrap();
    users.authenticator.reload().unwrap();
    let Connection { session, next_call, calls, .. } = &mut client.connection;
    session.offloaded_task_done(&mut Port::new(&world, next_call, calls));
    client.connection.settle(&world);
    assert_eq!(client.say("GET ann:1"), "-NOAUTH Authentication required.\r\n");
}

#[test]
fn emptying_a_keyspace_is_recorded() {
    let users = Users::new();
    let world = World::new();
    assert_eq!(Client::logged_in(&users, &world, "admin").say("FLUSHALL"), "+OK\r\n");
    let record = users.record();
    assert!(
        record.contains("\"admin\",\"user\":\"admin\"") && record.contains("flushall"),
        "{record}"
    );
}

/// Connections of these users to one port.
fn on_one_port<const N: usize>(users: &Users, world: &World, names: [&str; N]) -> [Connection; N] {
    let mut port = protocol(6379, users.authenticator.clone());
    names.map(|name| {
        let mut connection = Connection::open(&mut port);
        assert_eq!(connection.say(&format!("AUTH {name} password"), world), "+OK");
        connection
    })
}

#[test]
fn monitor_and_slowlog_hide_arguments_from_an_operator() {
    let users = Users::new();
    let world = World::new();
    let [mut admin, mut operator, mut monitor] =
        on_one_port(&users, &world, ["admin", "operator", "operator"]);
    operator.say("CONFIG SET slowlog-log-slower-than 0", &world);
    assert_eq!(monitor.say("MONITOR", &world), "+OK");
    admin.say("APPEND secret secret", &world);
    let log = operator.say("SLOWLOG GET", &world);
    assert!(log.contains("*2 $6 APPEND $0 ") && !log.contains("secret"), "{log}");
    let lines = monitor.say("PING", &world);
    assert!(lines.contains("APPEND") && !lines.contains("secret"), "{lines}");
}

#[test]
fn invalidations_cannot_be_redirected_to_another_user() {
    let users = Users::new();
    let world = World::new();
    let [_other, _own, mut ann] = on_one_port(&users, &world, ["admin", "ann", "ann"]);
    assert!(ann.say("CLIENT TRACKING ON REDIRECT 1", &world).ends_with("does not exist"));
    assert_eq!(ann.say("CLIENT TRACKING ON REDIRECT 2", &world), "+OK");
}

fn principal_of(users: &Users, user: &str) -> Principal {
    let authenticator = &users.authenticator;
    let entry = Clients::default().open((Ipv4Addr::LOCALHOST, 1).into());
    let mut principal = Principal::new(authenticator.clone(), entry, None);
    let generation = authenticator.generation();
    principal.enter(authenticator.policy().log_in(user).unwrap(), generation).unwrap();
    principal
}

#[test]
fn logins_survive_suspensions_that_race_with_their_renewal() {
    let users = Users::new();
    let authenticator = &users.authenticator;
    // With one user, a suspension can be as short as a renewal.
    std::fs::write(users.file(), "[users.ann]").unwrap();
    authenticator.reload().unwrap();
    let is_done = AtomicBool::new(false);
    let renew_until_done = || {
        let mut principal = principal_of(&users, "ann");
        while !is_done.load(Ordering::Acquire) {
            principal.renew();
        }
        principal.renew();
        assert_eq!(principal.name(), "ann");
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(renew_until_done);
        }
        for round in 0..100_000 {
            authenticator.expire("the users are stale".to_owned());
            authenticator.resume();
            // The next suspension begins at a varying point of the renewal that follows this one.
            for _ in 0..round % 50 {
                std::hint::spin_loop();
            }
        }
        is_done.store(true, Ordering::Release);
    });
}

/// A command with a longer value than a client may send without a login.
fn long_set() -> String {
    format!("*3\r\n$3\r\nSET\r\n$5\r\nann:k\r\n$100000\r\n{}", "v".repeat(100_000))
}

#[test]
fn suspended_login_is_never_told_to_authenticate() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::logged_in(&users, &world, "ann");
    users.authenticator.expire("the users are stale".to_owned());
    let long_set = long_set();
    let replies = ["GET ann:k", &long_set].map(|line| client.say(line));
    assert!(replies.iter().all(|reply| reply.contains("the users are stale")), "{replies:?}");
    users.authenticator.resume();
    assert_eq!(client.say(&long_set), "+OK\r\n");
}

#[test]
fn suspension_stays_the_reason_until_the_next_renewal() {
    let users = Users::new();
    let mut principal = principal_of(&users, "ann");
    users.authenticator.expire("the users are stale".to_owned());
    principal.renew();
    users.authenticator.resume();
    assert!(principal.is_unauthenticated() && principal.suspension().is_some());
    principal.renew();
    assert!(!principal.is_unauthenticated() && principal.suspension().is_none());
}

#[test]
fn suspension_that_refuses_a_change_of_state_closes_the_connection() {
    let users = Users::new();
    let world = World::new();
    for (before, refused) in [
        ("PING", "MULTI"),
        ("PING", "WATCH ann:k"),
        ("PING", "SELECT 1"),
        ("PING", "HELLO 3"),
        ("PING", "KV.CONSISTENCY WRITE ALL"),
        ("PING", "CLIENT TRACKING ON"),
        ("MULTI", "EXEC"),
        ("MULTI", "DISCARD"),
        ("PING", "*3\r\n$3\r\nSET\r\n$5\r\nann:k\r\n$100000"),
    ] {
        let mut client = Client::logged_in(&users, &world, "ann");
        assert!(client.say(before).starts_with('+'));
        users.authenticator.expire("the users are stale".to_owned());
        let reply = client.say(refused);
        assert!(reply.starts_with("-CLUSTERDOWN "), "{refused}: {reply}");
        assert!(reply.contains("the users are stale"), "{refused}: {reply}");
        assert!(client.connection.closed, "{refused}");
        users.authenticator.resume();
        assert_eq!(client.say("PING"), "");
        assert!(client.connection.session.drains_input(), "{refused}");
    }
}

#[test]
fn long_command_refused_by_a_suspension_aborts_its_transaction() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::logged_in(&users, &world, "ann");
    assert_eq!(client.say("MULTI\r\nSET ann:first 1"), "+OK\r\n+QUEUED\r\n");
    users.authenticator.expire("the users are stale".to_owned());
    assert!(client.say(&long_set()).starts_with('-'));
    users.authenticator.resume();
    assert!(client.say("EXEC").starts_with("-EXECABORT"));
}

#[test]
fn refused_exec_ends_its_transaction() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::logged_in(&users, &world, "ann");
    let too_long = format!("*2\r\n$4\r\nEXEC\r\n$2000000\r\n{}", "v".repeat(2_000_000));
    for exec in ["EXEC now", &too_long] {
        assert_eq!(client.say("MULTI\r\nSET ann:k 1"), "+OK\r\n+QUEUED\r\n");
        let reply = client.say(exec);
        assert!(reply.starts_with(DISCARDED), "{reply}");
        assert_eq!(client.say("EXISTS ann:k"), ":0\r\n");
    }
}

#[test]
fn second_login_refused_by_a_suspension_closes_the_connection() {
    let users = Users::new();
    let world = World::new();
    for login in ["AUTH elsewhere password", "HELLO 3 AUTH ann password"] {
        let mut client = Client::logged_in(&users, &world, "ann");
        users.authenticator.expire("the users are stale".to_owned());
        let replies = client.say(&format!("{login}\r\nSET ann:k 1"));
        assert!(replies.contains("the users are stale"), "{login}: {replies}");
        assert_eq!(replies.lines().count(), 1, "{login}: {replies}");
        assert!(client.connection.closed && client.connection.session.drains_input(), "{login}");
        users.authenticator.resume();
    }
}

#[test]
fn first_login_refused_by_a_suspension_can_be_repeated() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::new(&users, &world);
    users.authenticator.expire("the users are stale".to_owned());
    assert!(client.say("AUTH ann password").contains("the users are stale"));
    users.authenticator.resume();
    assert_eq!(client.say("AUTH ann password"), "+OK\r\n");
}

#[test]
fn long_command_refused_by_a_suspension_does_not_wait_for_a_pause() {
    let users = Users::new();
    let world = World::new();
    let [mut admin, mut ann] = on_one_port(&users, &world, ["admin", "ann"]);
    assert_eq!(admin.say("CLIENT PAUSE 1000", &world), "+OK");
    users.authenticator.expire("the users are stale".to_owned());
    ann.receive(format!("{}\r\n", long_set()).as_bytes(), &world);
    let reply = String::from_utf8(ann.settle(&world)).unwrap();
    assert!(reply.contains("the users are stale"), "{reply}");
}

/// The replies to a command during which `change` happens and more input arrives.
fn interrupted(client: &mut Client<'_>, command: &str, change: impl FnOnce()) -> String {
    client.connection.receive(format!("{command}\r\n").as_bytes(), client.world);
    assert!(!client.connection.calls.is_empty(), "{command} is in flight");
    change();
    client.say("PING")
}

#[test]
fn suspension_hides_no_keys_from_a_running_scan() {
    let users = Users::new();
    let world = World::new();
    world.obey("unshard");
    let mut admin = Client::logged_in(&users, &world, "admin");
    assert_eq!(admin.say("MSET ann:1 a bob:1 b other:1 c"), "+OK\r\n");
    for command in ["KEYS *", "SCAN 0 COUNT 1000"] {
        let mut client = Client::logged_in(&users, &world, "ann");
        let suspend = || users.authenticator.expire("the users are stale".to_owned());
        let replies = interrupted(&mut client, command, suspend);
        assert!(replies.contains("$5\r\nann:1\r\n"), "{command}: {replies}");
        users.authenticator.resume();
    }
    let mut client = Client::logged_in(&users, &world, "both");
    let suspend = || users.authenticator.expire("the users are stale".to_owned());
    let replies = interrupted(&mut client, "KEYS *", suspend);
    assert!(replies.starts_with("*2\r\n") && !replies.contains("bob:1"), "{replies}");
}

#[test]
fn later_step_of_a_command_names_the_end_of_its_login() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::logged_in(&users, &world, "ann");
    let suspend = || users.authenticator.expire("the users are stale".to_owned());
    let replies = interrupted(&mut client, "KEYS *", suspend);
    let reply = replies.lines().next().unwrap();
    assert!(reply.starts_with("-CLUSTERDOWN ") && reply.contains("the users are stale"), "{reply}");
    users.authenticator.resume();
    let replies = interrupted(&mut client, "KEYS *", || remove_all(&users));
    assert!(replies.starts_with("-NOAUTH "), "{replies}");
}

fn remove_all(users: &Users) {
    std::fs::write(users.file(), "[users]").unwrap();
    users.authenticator.reload().unwrap();
}

#[test]
fn eventual_flush_that_loses_its_permission_does_not_report_success() {
    let suspend = |users: &Users| users.authenticator.expire("the users are stale".to_owned());
    let restrict = |users: &Users| {
        let text = std::fs::read_to_string(users.file()).unwrap();
        std::fs::write(users.file(), text.replace("[\"admin\"]", "[\"ann\"]")).unwrap();
        users.authenticator.reload().unwrap();
    };
    let changes: [(fn(&Users), _); 2] = [(suspend, "-CLUSTERDOWN "), (restrict, "-NOPERM ")];
    for (change, code) in changes {
        // With 64 partitions, the key is in one that is scanned after the change.
        for partitions in [1, 64] {
            let users = Users::new();
            let world = World::new();
            world.repartition(partitions);
            let mut client = Client::logged_in(&users, &world, "admin");
            assert_eq!(client.say("SELECT 1\r\nSET foo 1"), "+OK\r\n+OK\r\n");
            let replies = interrupted(&mut client, "FLUSHDB", || change(&users));
            assert!(replies.starts_with(code), "{partitions} partitions: {replies}");
        }
    }
}

/// Sends 10,000 commands and reads nothing. Their replies exceed the output limit of a client without a login.
fn send_long_pipeline(client: &mut Client<'_>) {
    for _ in 0..10 {
        client.connection.receive("SET ann:k 1\r\n".repeat(1000).as_bytes(), client.world);
    }
}

#[test]
fn long_pipeline_is_read_after_its_login_has_ended() {
    let suspend = |users: &Users| users.authenticator.expire("the users are stale".to_owned());
    let changes: [(fn(&Users), _); 2] = [(suspend, "-CLUSTERDOWN "), (remove_all, "-NOAUTH ")];
    for (change, code) in changes {
        let users = Users::new();
        let world = World::new();
        let mut client = Client::logged_in(&users, &world, "ann");
        change(&users);
        send_long_pipeline(&mut client);
        assert!(client.connection.session.buffers_input(), "{code}");
        let replies = String::from_utf8(client.connection.settle(&world)).unwrap();
        assert_eq!(replies.lines().filter(|reply| reply.starts_with(code)).count(), 10_000);
    }
}

#[test]
fn long_pipeline_is_not_buffered_before_the_first_login() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::new(&users, &world);
    send_long_pipeline(&mut client);
    assert!(!client.connection.session.buffers_input());
}

#[test]
fn only_a_suspended_login_keeps_a_large_backlog() {
    let suspend = |users: &Users| users.authenticator.expire("the users are stale".to_owned());
    let changes: [(fn(&Users), _); 2] = [(suspend, true), (remove_all, false)];
    for (change, is_kept) in changes {
        let users = Users::new();
        let world = World::new();
        let mut client = Client::logged_in(&users, &world, "ann");
        // The unread replies stop the execution of commands before the login ends.
        let ping = format!("PING {}\r\n", "p".repeat(50_000));
        (0..100).for_each(|_| client.connection.receive(ping.as_bytes(), &world));
        assert!(client.connection.session.buffers_input());
        change(&users);
        (0..10).for_each(|_| send_long_pipeline(&mut client));
        let pending = client.connection.session.pending_bytes();
        assert_eq!(pending > 1 << 20, is_kept, "{pending} bytes");
        assert_eq!(client.connection.closed, !is_kept);
        assert_eq!(client.connection.session.drains_input(), !is_kept);
    }
}

#[test]
fn long_command_whose_login_ends_is_refused_and_drained() {
    let many_arguments = format!("*10001\r\n$5\r\nRPUSH\r\n{}", "$5\r\nann:k\r\n".repeat(10_000));
    let long_value = long_set();
    for command in [&long_value, &many_arguments] {
        let users = Users::new();
        let world = World::new();
        let mut client = Client::logged_in(&users, &world, "ann");
        client.connection.receive(&command.as_bytes()[..50_000], &world);
        remove_all(&users);
        client.connection.receive(&command.as_bytes()[50_000..60_000], &world);
        let replies = String::from_utf8(client.connection.settle(&world)).unwrap();
        assert!(client.connection.closed && client.connection.session.drains_input());
        assert_eq!(replies, "-NOAUTH Authentication required.\r\n");
    }
}

/// Adds an administrator with the password of the other users.
fn add_user(users: &Users, name: &str) {
    let text = std::fs::read_to_string(users.file()).unwrap();
    let password = text.lines().find(|line| line.starts_with("password")).unwrap();
    let added = format!("{text}\n[users.\"{name}\"]\n{password}\nroles = [\"admin\"]\n");
    std::fs::write(users.file(), added).unwrap();
    users.authenticator.reload().unwrap();
}

/// Sends `AUTH` to a node that loads the user only afterwards, and returns the replies to it and to `ACL WHOAMI`.
fn log_in_during_startup(user: &str, login: &str) -> String {
    let users = Users::new();
    let world = World::new();
    users.authenticator.suspend("the users are being loaded");
    let mut client = Client::new(&users, &world);
    client.connection.receive(format!("AUTH {login} password\r\n").as_bytes(), &world);
    add_user(&users, user);
    users.authenticator.resume();
    client.say("ACL WHOAMI")
}

#[test]
fn login_that_waits_for_its_user_lasts() {
    for login in ["eve", "eve@default"] {
        assert_eq!(log_in_during_startup("eve", login), "+OK\r\n$3\r\neve\r\n", "{login}");
    }
}

#[test]
fn login_that_waits_for_its_user_keeps_the_at_sign_in_the_name() {
    // Before the users are loaded, the second name looks like ann in the keyspace default.
    for user in ["eve@example.org", "ann@default"] {
        let expected = format!("+OK\r\n${}\r\n{user}\r\n", user.len());
        assert_eq!(log_in_during_startup(user, user), expected);
    }
}

#[test]
fn login_ends_if_its_user_is_replaced_before_the_reply() {
    let users = Users::new();
    let world = World::new();
    let mut client = Client::new(&users, &world);
    client.connection.receive(b"AUTH ann password\r\n", &world);
    let verification = client.connection.session.offloaded_task().unwrap();
    client.runtime.block_on(verification.into_future());
    let text = std::fs::read(users.file()).unwrap();
    remove_all(&users);
    std::fs::write(users.file(), text).unwrap();
    users.authenticator.reload().unwrap();
    let Connection { session, next_call, calls, .. } = &mut client.connection;
    let _ = session.offloaded_task_done(&mut Port::new(&world, next_call, calls));
    assert_eq!(client.say("ACL WHOAMI"), "+OK\r\n-NOAUTH Authentication required.\r\n");
}
