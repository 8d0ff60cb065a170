//! ACL SETUSER against a model of Redis's rules: whatever the model forbids, kvorum denies, on the
//! Redis port and in the grants that gRPC and REST check.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_auth::Privilege;
use kvorum_core::Verbs;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// Name, categories in redis-server 7.0, what it needs on its key (`r`, `w`) or channel (`c`, or `p`
/// for a pattern), and a command line in which `K` stands for that.
const COMMANDS: &[(&str, &str, &str, &str)] = &[
    ("get", "read string fast", "r", "GET K"),
    ("hgetall", "read hash slow", "r", "HGETALL K"),
    ("sort_ro", "read set sortedset list slow dangerous", "r", "SORT_RO K"),
    ("set", "write string slow", "w", "SET K 1"),
    ("rpush", "write list fast", "w", "RPUSH K 1"),
    ("del", "keyspace write slow", "w", "DEL K"),
    ("unlink", "keyspace write fast", "w", "UNLINK K"),
    ("incr", "write string fast", "rw", "INCR K"),
    ("getdel", "write string fast", "rw", "GETDEL K"),
    ("getex", "write string fast", "rw", "GETEX K"),
    ("scan", "keyspace read slow", "", "SCAN 0"),
    ("keys", "keyspace read slow dangerous", "", "KEYS *"),
    ("flushdb", "keyspace write slow dangerous", "", "FLUSHDB"),
    ("publish", "pubsub fast", "c", "PUBLISH K x"),
    ("subscribe", "pubsub slow", "c", "SUBSCRIBE K"),
    ("psubscribe", "pubsub slow", "p", "PSUBSCRIBE K*"),
    ("eval", "slow scripting", "", "EVAL \"return 1\" 0"),
    ("multi", "fast transaction", "", "MULTI"),
    ("ping", "fast connection", "", "PING"),
    ("select", "fast connection", "", "SELECT 1"),
    ("info", "slow dangerous", "", "INFO server"),
    ("client|list", "admin slow dangerous connection", "", "CLIENT LIST"),
    ("config|get", "admin slow dangerous", "", "CONFIG GET port"),
    ("acl|setuser", "admin slow dangerous", "", "ACL SETUSER nobody on"),
];
const NAMES: [&str; 3] = ["a", "ab", "b"];

const PATTERNS: &str = "~* allkeys ~a* ~ab* %R~* %R~a* %R~ab* %W~a* %W~ab* %W~b* %RW~b* &* \
    allchannels &a* &ab*";
const BROAD: &str = "+@all allcommands +@read +@write +@pubsub +@connection +@scripting";
const OTHERS: &str = "on off reset resetkeys resetchannels nocommands -@all -@read -@write \
    -@dangerous -@admin -@pubsub -@connection -@scripting -@transaction -@fast -@slow -@keyspace \
    -@list +@string +@fast +@slow +@admin +@dangerous +get -get +set -set -del -unlink +del -incr \
    -keys +keys -scan -flushdb +flushdb -select -publish -subscribe -config -acl|setuser +ping \
    +info ~a ~?b* nopass";

/// A user in Redis.
#[derive(Clone, Default)]
struct Model {
    enabled: bool,
    commands: BTreeSet<&'static str>,
    /// Patterns and their flags.
    keys: BTreeMap<String, String>,
    channels: BTreeSet<String>,
}

impl Model {
    fn apply(&mut self, rule: &str) {
        match (rule, rule.split_at(1)) {
            ("on" | "off", _) => self.enabled = rule == "on",
            ("reset", _) => *self = Model::default(),
            ("resetkeys", _) => self.keys.clear(),
            ("resetchannels", _) => self.channels.clear(),
            ("allkeys", _) => self.apply("~*"),
            ("allchannels", _) => self.apply("&*"),
            ("allcommands", _) => self.apply("+@all"),
            ("nocommands", _) => self.apply("-@all"),
            (_, ("~", _)) => self.apply(&format!("%RW{rule}")),
            (_, ("%", rest)) => {
                let (flags, pattern) = rest.split_once('~').unwrap();
                self.keys.entry(pattern.to_owned()).or_default().push_str(&flags.to_lowercase());
            }
            (_, ("&", pattern)) => self.channels.extend([pattern.to_owned()]),
            (_, (sign @ ("+" | "-"), target)) => {
                for (name, categories, ..) in COMMANDS {
                    let applies = match target.strip_prefix('@') {
                        Some(one) => one == "all" || categories.split(' ').any(|own| own == one),
                        None => *name == target || name.split('|').next() == Some(target),
                    };
                    if applies && sign == "+" {
                        self.commands.insert(name);
                    } else if applies {
                        self.commands.remove(name);
                    }
                }
            }
            _ => panic!("{rule} was accepted"),
        }
    }

    fn allows(&self, command: &str, name: &str) -> bool {
        let (_, _, needs, _) = COMMANDS.iter().find(|row| row.0 == command).unwrap();
        let matches = |pattern: &String| glob::matches(pattern.as_bytes(), name.as_bytes());
        let has_access = match *needs {
            "" => true,
            "c" => self.channels.iter().any(matches),
            "p" => self.channels.contains("*") || self.channels.contains(&format!("{name}*")),
            _ => self.keys.iter().any(|(pattern, flags)| {
                matches(pattern) && needs.chars().all(|flag| flags.contains(flag))
            }),
        };
        self.enabled && self.commands.contains(command) && has_access
    }
}

fn check_commands(node: &Node, model: &Model) {
    for (command, _, needs, line) in COMMANDS {
        for name in NAMES.iter().take(if needs.is_empty() { 1 } else { NAMES.len() }) {
            let words = line.split(' ').map(|word| match word {
                "K" | "K*" => word.replace('K', name),
                _ => word.to_owned(),
            });
            let words = Vec::from_iter(words);
            let mut lines = vec![words.join(" ")];
            if !["eval", "multi", "ping", "select", "info"].contains(command)
                && !command.contains('|')
                && !command.ends_with("subscribe")
            {
                lines.push(format!("EVAL \"return redis.call('{}')\" 0", words.join("','")));
            }
            for line in lines.iter().filter(|_| !model.allows(command, name)) {
                let reply = node.app(line);
                assert!(reply.contains("NOPERM") || reply.contains("NOAUTH"), "{line}: {reply}");
            }
        }
    }
}

fn check_grants(node: &Node, model: &Model) {
    let Ok(login) = node.users.authenticator.by_name("app") else { return };
    let identity = login.identity;
    for name in NAMES {
        let may = |keyspace, verbs| identity.may(keyspace, name.as_bytes(), verbs);
        let allows = |command| model.allows(command, name);
        for (is_granted, is_allowed) in [
            (may("default", Verbs::READ), allows("get") && allows("hgetall")),
            (may("default", Verbs::WRITE), allows("set")),
            (may("default", Verbs::DELETE), allows("del") || allows("unlink")),
            (may("default", Verbs::SCAN), allows("scan") || allows("keys")),
            (may("default", Verbs::ADMIN), allows("flushdb") && allows("config|get")),
            (may("default", Verbs::METRICS), allows("info")),
            (may("db1", Verbs::READ) || may("db1", Verbs::WRITE), allows("select")),
            (Privilege::Everything.check(&identity, "").is_ok(), allows("acl|setuser")),
        ] {
            assert!(!is_granted || is_allowed, "{name}: {:?}", identity.permissions());
        }
    }
}

fn rule() -> impl Strategy<Value = &'static str> {
    let of = |rules: &'static str| select(Vec::from_iter(rules.split_whitespace()));
    prop_oneof![of(PATTERNS), of(BROAD), of(OTHERS)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn rules_are_never_widened(
        commands in prop::collection::vec(prop::collection::vec(rule(), 1..7), 1..5),
    ) {
        let mut node = Node::new();
        let mut model = Model::default();
        node.set("on");
        model.apply("on");
        for rules in commands {
            let before = node.users.authenticator.users_digest();
            let reply = node.say(&format!("ACL SETUSER app {}", rules.join(" ")));
            if reply == "+OK" {
                rules.iter().for_each(|rule| model.apply(rule));
                check_commands(&node, &model);
                check_grants(&node, &model);
            } else {
                prop_assert!(reply.starts_with("-ERR Error in ACL SETUSER modifier"), "{}", reply);
                prop_assert_eq!(node.users.authenticator.users_digest(), before);
            }
        }
    }
}
