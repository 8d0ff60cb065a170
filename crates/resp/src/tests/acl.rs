//! ACL SETUSER, DELUSER, GENPASS and LOG.

mod model;

use kvorum_auth::testing::World as Users;

use super::*;

/// A node with users, and a connection of `admin`.
struct Node {
    users: Users,
    world: World,
    admin: Connection,
}

impl Node {
    fn new() -> Node {
        let users = Users::new();
        let world = World::new();
        world.obey("unshard");
        Node { admin: certified(&users, "admin"), users, world }
    }

    fn say(&mut self, line: &str) -> String {
        self.admin.say(line, &self.world)
    }

    fn set(&mut self, rules: &str) {
        assert_eq!(self.say(&format!("ACL SETUSER app {rules}")), "+OK", "{rules}");
    }

    /// The reply on a new connection of `app`.
    fn app(&self, line: &str) -> String {
        certified(&self.users, "app").say(line, &self.world)
    }

    fn accepts(&self, password: &str) -> bool {
        let mut connection =
            Connection::open(&mut protocol(6379, self.users.authenticator.clone()));
        connection.say(&format!("AUTH app {password}"), &self.world) == "+OK"
    }

    fn check(&self, allowed: &[&str], denied: &[&str]) {
        for line in allowed {
            let reply = self.app(line);
            assert!(!reply.contains("-NOPERM") && !reply.starts_with('-'), "{line}: {reply}");
        }
        for line in denied {
            let reply = self.app(line);
            assert!(reply.contains("NOPERM"), "{line}: {reply}");
        }
    }
}

/// A connection whose certificate names a user, which saves hashing a password.
pub(super) fn certified(users: &Users, user: &str) -> Connection {
    let mut protocol = protocol(6379, users.authenticator.clone());
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 50_000));
    let certificate = kvorum_auth::UserCertificate { user: user.into(), issued_s: u64::MAX };
    let session = protocol.open(address, Some(certificate));
    Connection { session, ..Connection::open(&mut protocol) }
}

#[test]
fn the_rules_that_applications_send_work() {
    let mut node = Node::new();
    let script = |call: &str| format!("EVAL \"return redis.call({call})\" 0");
    node.set("on ~app:* +@all");
    node.check(
        &["SET app:1 1", "INCR app:1", "DEL app:1", "SCAN 0", "INFO", &script("'incr','app:1'")],
        &[
            "GET other",
            "FLUSHDB",
            "PUBLISH app:1 x",
            "ACL SETUSER x",
            &script("'publish','app:1','x'"),
        ],
    );
    node.set("reset on ~* &* +@all -@dangerous");
    node.check(
        &["RPUSH l a", "SCAN 0", "PUBLISH c x", "MULTI\nLPOP l\nEXEC", &script("'scan','0'")],
        &["KEYS *", "SORT l", "INFO", "FLUSHALL", "MULTI\nKEYS *", &script("'keys','*'")],
    );
    node.set("reset on allkeys allcommands");
    node.check(&["FLUSHALL", "CONFIG GET port", "ACL SETUSER x"], &["PUBLISH c x"]);
    node.set("reset on ~* +@read");
    node.check(&["GET k", "HGETALL h", "SCAN 0", "DBSIZE"], &["SET k 1", "DEL k", "SELECT 1"]);
    node.set("+@write");
    node.check(&["INCR k", "RENAME k j", "DEL j"], &["FLUSHDB", "MULTI", &script("'get','k'")]);
    node.set("resetkeys %R~r:* %W~w:*");
    node.check(&["GET r:1", "SET w:1 1"], &["SET r:1 1", "GET w:1", "INCR w:1", "GET k"]);
    node.set("off");
    assert!(node.app("GET r:1").starts_with("-NOAUTH"));
}

#[test]
fn unsupported_rule_is_named_and_changes_nothing() {
    let mut node = Node::new();
    node.set("on ~app:* +@read");
    let before = node.users.authenticator.users_digest();
    for (rules, named) in [
        ("nopass", "nopass"),
        ("#5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8", "#..."),
        (">secret1 >secret2 >secret3", ">..."),
        ("<secret", "<..."),
        ("~exact", "~exact"),
        ("~a*b*", "~a*b*"),
        ("~[ab]*", "~[ab]*"),
        ("&news", "&news"),
        ("%~a*", "%~a*"),
        ("(~b* +get)", "(~b*"),
        ("+select|0", "+select|0"),
        ("-flushal", "-flushal"),
        ("+@nothing", "+@nothing"),
        ("-hgetall", "-hgetall"),
        ("+lpush", "+lpush"),
        ("+flushdb", "+flushdb"),
        ("+@admin", "+@admin"),
        ("%R~b* %W~bc*", "%W~bc*"),
    ] {
        for user in ["app", "new"] {
            let reply = node.say(&format!("ACL SETUSER {user} off +@read {rules}"));
            let expected = format!("-ERR Error in ACL SETUSER modifier '{named}': ");
            assert!(reply.starts_with(&expected), "{rules}: {reply}");
            assert!(
                reply.ends_with("nothing was executed") && !reply.contains("secret"),
                "{reply}"
            );
        }
    }
    assert_eq!(node.users.authenticator.users_digest(), before);
}

#[test]
fn user_has_up_to_two_replaceable_passwords() {
    let mut node = Node::new();
    node.set(">one");
    assert!(!node.accepts("one"), "a new user is off");
    node.set("on >one");
    node.set(">other");
    assert!(node.say("ACL SETUSER app >two").contains("at most two passwords"));
    assert!(node.accepts("one") && node.accepts("other"));
    node.set("<other");
    assert!(node.accepts("one") && !node.accepts("other"));
    node.set(">two <one");
    assert!(node.accepts("two") && !node.accepts("one"));
    node.set("resetpass >hunter2");
    assert!(node.accepts("hunter2") && !node.accepts("two"));
    node.set("resetpass");
    assert!(!node.accepts("hunter2"));
    assert!(!node.say("ACL LOG").contains("hunter2"));
    let Node { users, admin, .. } = node;
    drop(admin);
    let record = users.record();
    assert!(record.contains("ACL SETUSER app resetpass >...") && !record.contains("hunter2"));
}

#[test]
fn listed_rules_recreate_same_user() {
    let mut node = Node::new();
    node.set("+@ALL -keys %R~b* ~a* -@dangerous &n.* -keys on");
    let rules = "on ~a* %R~b* &n.* +@all -@dangerous -keys";
    assert!(node.say("ACL LIST").contains(&format!("user app {rules} $")));
    let described = node.say("ACL GETUSER app");
    for part in ["+@all -@dangerous -keys $4 keys", "~a* %R~b* $8 channels $4 &n.*", "acl:app"] {
        assert!(described.contains(part), "{described}");
    }
    assert_eq!(node.app("ACL WHOAMI"), "$3 app");
    node.set("reset");
    assert!(node.say("ACL LIST").contains("user app off -@all $"));
    assert!(node.users.authenticator.policy().role("acl:app").is_none());
    node.set(rules);
    assert_eq!(node.say("ACL GETUSER app"), described);
}

#[test]
fn rules_cannot_restrict_ordinary_role() {
    let mut node = Node::new();
    assert!(node.say("ACL SETUSER ann -@write").contains("'-@write': ann has the role ann"));
    assert_eq!(node.say("ACL SETUSER ann off\nACL SETUSER ann on"), "+OK +OK");
    let mut ann = certified(&node.users, "ann");
    assert_eq!(ann.say("SET ann:1 x", &node.world), "+OK");
    assert_eq!(node.say("ACL SETUSER ann reset on ~ann:* +@read"), "+OK");
    assert!(ann.say("GET ann:1\nSET ann:1 y", &node.world).starts_with("$1 x -NOPERM"));
}

#[test]
fn setuser_respects_edited_and_shared_roles() {
    let mut node = Node::new();
    let edit = |users: &Users, change: fn(&mut kvorum_auth::Editor)| {
        let author =
            kvorum_auth::Author { identity: kvorum_core::Identity::named("admin"), from: None };
        let change = move |editor: &mut kvorum_auth::Editor| {
            change(editor);
            Ok(())
        };
        let changed = users.authenticator.change_users(author, String::new(), change);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(changed).unwrap();
    };
    node.set("on ~a* ~b* +@read");
    edit(&node.users, |editor| {
        let policy = editor.policy().unwrap();
        let kept = policy.role("acl:app").unwrap().grants().iter().filter(|one| one.prefix != "b");
        editor.set_grants("acl:app", &Vec::from_iter(kept.map(Into::into))).unwrap();
    });
    assert!(node.say("ACL SETUSER app +ping").contains("were edited; begin with reset"));
    node.check(&["GET a"], &["GET b"]);
    node.set("reset on ~a* +@read");

    edit(&node.users, |editor| editor.set_roles("nobody", &["acl:app".to_owned()]).unwrap());
    for before in ["PING", "ACL DELUSER app"] {
        node.say(before);
        assert!(node.say("ACL SETUSER app reset ~* +@all").contains("would also change nobody"));
    }
    assert!(certified(&node.users, "nobody").say("GET b", &node.world).starts_with("-NOPERM"));
}

#[test]
fn exec_rechecks_permissions_of_queued_commands() {
    let mut node = Node::new();
    node.set("on ~* +@all");
    let mut open = certified(&node.users, "app");
    assert_eq!(open.say("MULTI\nINCR k", &node.world), "+OK +QUEUED");
    node.set("-incr");
    assert!(open.say("EXEC", &node.world).starts_with("-NOPERM"));
    assert_eq!(open.say("GET k", &node.world), "$-1");
}

#[test]
fn deluser_removes_role_and_logs_out_connections() {
    let mut node = Node::new();
    node.set("on ~* +@all -@admin");
    let mut open = certified(&node.users, "app");
    assert_eq!(open.say("PING", &node.world), "+PONG");
    assert_eq!(node.say("ACL DELUSER app eve nobody app\nACL DELUSER app"), ":2 :0");
    assert!(open.say("PING", &node.world).starts_with("-NOAUTH"));
    assert!(node.users.authenticator.policy().role("acl:app").is_none());
    node.set("on");
    node.check(&[], &["GET k"]);
}

#[test]
fn an_administrator_cannot_lock_itself_out() {
    let mut node = Node::new();
    let before = node.users.authenticator.users_digest();
    for line in [
        "DELUSER slow admin",
        "SETUSER admin off",
        "SETUSER admin resetpass",
        "SETUSER admin reset on >new ~* +@all -acl",
    ] {
        let reply = node.say(&format!("ACL {line}"));
        assert!(reply.starts_with("-ERR") && reply.ends_with("nothing was executed"), "{reply}");
    }
    assert_eq!(node.users.authenticator.users_digest(), before);
}

#[test]
fn script_denials_are_logged_whatever_the_script_replies() {
    let mut node = Node::new();
    node.set("on ~app:* +@all -keys");
    node.app(r#"EVAL "return redis.error_reply('NOPERM key \"forged\"')" 0"#);
    node.app("EVAL \"return redis.acl_check_cmd('get','hidden')\" 0");
    assert_eq!(node.say("ACL LOG"), "*0");
    node.app("EVAL \"redis.pcall('get','caught') return 1\" 0");
    node.app("MULTI\nEVAL \"redis.pcall('keys','*') return 1\" 0\nEXEC");
    let log = node.say("ACL LOG");
    assert!(log.starts_with("*2 "), "{log}");
    assert!(log.contains("$3 key $7 context $3 lua $6 object $6 caught"), "{log}");
    assert!(log.contains("$7 command $7 context $3 lua $6 object $4 keys"), "{log}");
}

#[test]
fn denials_and_failed_logins_are_logged_in_groups() {
    let mut node = Node::new();
    node.set("on ~app:* +@all -keys");
    node.app(
        "GET \"a\\r\\n+b\"\nGET \"a\\r\\n+b\"\nPUBLISH news x\nCONFIG GET port\nMULTI\nKEYS *",
    );
    node.app("EVAL \"return redis.call('get','hidden')\" 0");
    assert!(!node.accepts("guess"));
    let log = node.say("ACL LOG");
    assert!(log.starts_with("*6 ") && !log.contains("guess"), "{log}");
    let mut rest = &*log;
    for (count, reason, context, object) in [
        (1, "auth", "toplevel", "AUTH"),
        (1, "key", "lua", "hidden"),
        (1, "command", "multi", "keys"),
        (1, "command", "toplevel", "config|get"),
        (1, "channel", "toplevel", "news"),
        (2, "key", "toplevel", "a\\r\\n+b"),
    ] {
        let fields = ["reason", reason, "context", context, "object", object, "username", "app"];
        let fields = fields.map(|text| format!("${} {text}", text.len()));
        let entry = format!("*14 $5 count :{count} {} $11 age-seconds", fields.join(" "));
        rest = rest.split_once(&entry).unwrap_or_else(|| panic!("{entry} in {log}")).1;
    }
    assert!(rest.contains("addr=127.0.0.1:50000"), "{rest}");
    assert!(node.say("ACL LOG 2").starts_with("*2 "));
    assert_eq!(node.say("ACL LOG RESET\nACL LOG"), "+OK *0");
}

#[test]
fn passwords_are_generated_in_the_length_asked_for() {
    let mut node = Node::new();
    let password = node.say("ACL GENPASS");
    let digits = password.strip_prefix("$64 ").unwrap();
    assert!(digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
    assert_ne!(node.say("ACL GENPASS"), password);
    assert!(node.say("ACL GENPASS 5").starts_with("$2 "));
    for bits in ["0", "-1", "4097", "x", "1 2"] {
        assert!(node.say(&format!("ACL GENPASS {bits}")).starts_with("-ERR"));
    }
}

#[test]
fn without_authentication_there_are_no_users_to_change() {
    for line in ["ACL SETUSER app on", "ACL DELUSER app", "ACL LOG"] {
        let reply = connect().say(line, &World::new());
        assert!(reply.starts_with("-ERR this node runs with auth=off"), "{reply}");
    }
}

#[test]
fn getex_always_needs_write_permission() {
    let mut node = Node::new();
    node.set("on %R~a* ~b* +@all");
    node.check(&["GET a", "GETEX b"], &["GETEX a", "GETEX a EX 0", "MULTI\nGETEX a\nEXEC"]);
}

#[test]
fn only_administrators_publish_the_events_of_sentinel() {
    let mut node = Node::new();
    node.set("on ~app:* &* +@all -@admin -@dangerous");
    for lines in [
        "PUBLISH +switch-master m",
        "MULTI\nPUBLISH +sentinel m\nEXEC",
        "EVAL \"return redis.call('publish', '+reboot', 'm')\" 1 app:1",
    ] {
        assert!(connect().say(lines, &node.world).ends_with(":0"), "{lines}");
        assert!(node.say(lines).ends_with(":0"), "{lines}");
        assert!(node.app(&lines.replace('+', "")).ends_with(":0"), "{lines}");
        assert!(!node.app(lines).ends_with(":0"), "{lines}");
    }
}
