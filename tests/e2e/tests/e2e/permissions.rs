//! Every Redis command, HTTP route and RPC, tried by users with few permissions. The node's own lists
//! say which there are, so a new one fails these tests until it has a row.

mod diagnostics;
mod grpc;
mod redis;
mod rest;
mod subscriptions;

use std::collections::BTreeSet;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, http, until};
use serde_json::Value;

use self::Expect::{Allowed, Lacks, NoLogin};

/// `shop` has the verbs of the example in docs/operating/security.md, and `tenant` has `txn` too.
const USERS: &str = r#"
users.root = { password = "HASH", roles = ["admin"] }
users.reader = { password = "HASH", roles = ["reader"] }
users.shop = { password = "HASH", roles = ["shop"] }
users.tenant = { password = "HASH", roles = ["shop", "txn"] }
users.ops = { password = "HASH", roles = ["operator"] }
users.writer = { password = "HASH", roles = ["writer"] }
roles.writer.grants = [{ keyspaces = "*", verbs = ["write", "delete", "txn"] }]
roles.reader.grants = [{ keyspaces = "*", verbs = ["read", "scan"] }]
roles.shop.grants = [{ keyspaces = "*", prefix = "cart:", verbs = ["read", "write", "delete", "scan"] }]
roles.txn.grants = [{ keyspaces = "*", prefix = "cart:", verbs = ["txn"] }]
"#;
/// A cheap hash of "password".
const HASH: &str =
    "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4";

/// A version that no record has.
const VERSION: &str = "0000000000000001-00000001";

/// The keys that requests work on. In a request, `@` stands for the caller's prefix.
const FIXTURE: [&str; 9] = [
    "DEL @s @new @h @l @set @z @x",
    "SET @s 5",
    "HSET @h f 1",
    "RPUSH @l 1 2",
    "SADD @set a b",
    "ZADD @z 1 a 2 b",
    "XADD @x 1-1 f v",
    "XGROUP CREATE @x g 0",
    "XREADGROUP GROUP g c STREAMS @x >",
];

/// A user, and the prefix of the keys that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Caller {
    user: Option<&'static str>,
    prefix: &'static str,
}

const ANONYMOUS: Caller = Caller { user: None, prefix: "cart:" };
const READER: Caller = Caller { user: Some("reader"), prefix: "cart:" };
const OWNER: Caller = Caller { user: Some("shop"), prefix: "cart:" };
const OUTSIDER: Caller = Caller { user: Some("shop"), prefix: "other:" };
const ROOT: Caller = Caller { user: Some("root"), prefix: "cart:" };
const OPERATOR: Caller = Caller { user: Some("ops"), prefix: "cart:" };
const WRITER: Caller = Caller { user: Some("writer"), prefix: "cart:" };

/// What a caller must get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expect {
    Allowed,
    NoLogin,
    /// A denial that names exactly these verbs.
    Lacks(&'static str),
}

/// For [`ANONYMOUS`], [`READER`], [`OWNER`] and [`OUTSIDER`].
type Outcomes = [Expect; 4];

const OPEN: Outcomes = [Allowed; 4];
const ANY_USER: Outcomes = [NoLogin, Allowed, Allowed, Allowed];
const READ: Outcomes = [NoLogin, Allowed, Allowed, Lacks("read")];
const SCAN: Outcomes = [NoLogin, Allowed, Allowed, Lacks("scan")];
const SCAN_VALUES: Outcomes = [NoLogin, Allowed, Allowed, Lacks("read and scan")];
const COUNT: Outcomes = [NoLogin, Allowed, Lacks("scan"), Lacks("scan")];
const WRITE: Outcomes = [NoLogin, Lacks("write"), Allowed, Lacks("write")];
const MODIFY: Outcomes = [NoLogin, Lacks("write"), Allowed, Lacks("read and write")];
const DELETE: Outcomes = [NoLogin, Lacks("delete"), Allowed, Lacks("delete")];
const TRANSACTION: Outcomes =
    [NoLogin, Lacks("write and txn"), Lacks("txn"), Lacks("read, write and txn")];
const METRICS: Outcomes = [NoLogin, Lacks("metrics"), Lacks("metrics"), Lacks("metrics")];
const ADMIN: Outcomes = [NoLogin, Lacks("admin"), Lacks("admin"), Lacks("admin")];
const EVERYTHING: Outcomes = {
    let all = Lacks("read, write, delete, scan, txn, admin and metrics");
    [NoLogin, Lacks("write, delete, txn, admin and metrics"), all, all]
};

/// What a caller got.
#[derive(Debug)]
enum Got {
    Done,
    NoLogin,
    Denied(String),
    Failed(String),
}

/// Requests with the same outcomes. One that ends in ` => TEXT` fails with that text where it is
/// allowed, because it cannot succeed on this node.
type Rows = (Outcomes, &'static [&'static str]);

/// A front end under test.
trait Protocol {
    fn send(&self, caller: Caller, request: &str) -> Got;

    /// Sends a request that must change nothing in other ways as well. Returns what went wrong.
    fn send_variants(&self, _: Caller, _: &str, _: Expect) -> Vec<String> {
        Vec::new()
    }
}

/// What a denied or read-only request must leave as it is.
#[derive(Debug, PartialEq)]
struct State {
    metadata_version: Value,
    keys: Value,
    /// The node's settings and script cache.
    volatile: [Answer; 2],
}

/// A node with users and keys.
struct Server {
    cluster: Cluster,
    /// The SHA-1 of a cached script.
    sha: String,
}

/// Makes the nodes require a login by one of the users above.
pub fn require_login(cluster: &mut Cluster) {
    let users = cluster.scratch().join("limited-users.toml");
    std::fs::write(&users, USERS.replace("HASH", HASH)).unwrap();
    for node in cluster.nodes_mut() {
        node.set("auth", "required");
        node.set("users_file", users.to_str().unwrap());
        node.set("jwt_secret", "0123456789abcdef0123456789abcdef");
        node.set("cluster_secret", "0123456789abcdef");
    }
}

/// A Redis connection of one of the users above.
pub fn log_in(node: &Node, user: &str) -> Resp {
    let mut client = node.resp();
    assert!(client.say(&["AUTH", user, "password"]).is_ok());
    client
}

/// The `authorization` header of one of the users above.
pub fn authorization(user: &str) -> &'static str {
    match user {
        "root" => "Basic cm9vdDpwYXNzd29yZA==",
        "reader" => "Basic cmVhZGVyOnBhc3N3b3Jk",
        "shop" => "Basic c2hvcDpwYXNzd29yZA==",
        "ops" => "Basic b3BzOnBhc3N3b3Jk",
        _ => panic!("no header for {user}"),
    }
}

/// The committed state of the cluster.
pub fn cluster_status(node: &Node) -> Value {
    until("the metadata is readable", || {
        let response = as_root(node, "GET", "/v1/cluster/rebalance?linearizable=true", "");
        (response.status == 200).then(|| response.json())
    })
}

fn as_root(node: &Node, method: &str, path: &str, body: &str) -> http::Response {
    let headers = [("authorization", authorization("root")), ("content-type", "application/json")];
    http::request(node.ports().http, method, path, &headers, body.as_bytes()).unwrap()
}

fn say(client: &mut Resp, line: &str) -> Answer {
    client.say(&line.split(' ').collect::<Vec<_>>())
}

impl Server {
    fn start() -> Server {
        let mut cluster = Plan::nodes(1).prepare();
        require_login(&mut cluster);
        let node = cluster.node_mut(1);
        node.set("resp_cluster_port", &(node.ports().resp + 4).to_string());
        node.start();
        node.await_whole();
        let sha = say(&mut log_in(node, "root"), "SCRIPT LOAD return(1)");
        let sha = String::from_utf8(sha.value().unwrap().to_vec()).unwrap();
        // It also commits the users of the file, after which the metadata rests.
        let added = as_root(node, "PUT", "/v1/users/spare", r#"{"roles":["reader"]}"#);
        assert!(added.status < 300, "{}", added.text());
        until("the cluster is settled", || (cluster_status(node)["settled"] == true).then_some(()));
        let server = Server { cluster, sha };
        server.reset_keys(OWNER);
        server.reset_keys(OUTSIDER);
        server
    }

    fn node(&self) -> &Node {
        self.cluster.node(1)
    }

    fn reset_keys(&self, caller: Caller) {
        let lines = FIXTURE.map(|line| line.replace('@', caller.prefix));
        let commands = lines.iter().map(|line| line.split(' ').map(str::as_bytes).collect());
        for answer in log_in(self.node(), "root").pipeline(&commands.collect::<Vec<_>>()) {
            assert_eq!(answer.error(), None);
        }
    }

    /// Every write gives its key a new version, and every change of keyspaces, users or settings
    /// gives the metadata one.
    fn state(&self) -> State {
        let keys = as_root(self.node(), "GET", "/v1/keyspaces/default/keys?limit=100", "").json();
        let metadata_version = cluster_status(self.node())["version"].take();
        assert!(metadata_version.is_u64() && keys["keys"][0]["version"].is_string(), "{keys}");
        assert!(keys["cursor"].is_null(), "the keys do not fit into one page: {keys}");
        let mut root = log_in(self.node(), "root");
        let lines = ["CONFIG GET *", &format!("SCRIPT EXISTS {}", self.sha)];
        State { metadata_version, keys, volatile: lines.map(|line| say(&mut root, line)) }
    }

    /// Tries every row as an operator, who must lack `delete` for the `destructive` requests and
    /// change no key with any other.
    fn check_operator(&self, protocol: &impl Protocol, table: &[Rows], destructive: &[&str]) {
        let before = self.state().keys;
        let others = rows(table).map(|(_, row)| split(row).0);
        for request in others.chain(destructive.iter().copied()) {
            let got = protocol.send(OPERATOR, request);
            let lacks_delete = matches!(&got, Got::Denied(text) if text.contains("delete"));
            assert!(lacks_delete || !destructive.contains(&request), "{request}: {got:?}");
            assert_eq!(self.state().keys, before, "{request}");
        }
    }

    /// Tries every row as every caller.
    fn check(&self, protocol: &impl Protocol, table: &[Rows]) {
        let mut faults = Vec::new();
        let mut before = self.state();
        for (outcomes, row) in rows(table) {
            let writes = outcomes[1] != Allowed && outcomes[2] == Allowed;
            for (caller, expect) in [ANONYMOUS, READER, OWNER, OUTSIDER].into_iter().zip(outcomes) {
                if !(writes && caller == OWNER) {
                    faults.extend(fault(protocol, caller, row, expect));
                    faults.extend(protocol.send_variants(caller, split(row).0, expect));
                }
            }
            if row == "POST /v1/logout" {
                // The metadata records one logout for each caller but the anonymous one.
                before.metadata_version = (before.metadata_version.as_u64().unwrap() + 3).into();
            }
            let after = self.state();
            if after != before {
                faults.push(format!("{row}: changed {before:?} into {after:?}"));
                before = after;
            }
            if writes {
                faults.extend(fault(protocol, OWNER, row, Allowed));
                self.reset_keys(OWNER);
                let after = self.state();
                assert_eq!(after.metadata_version, before.metadata_version, "{row}");
                before = after;
            }
        }
        // The comparison would have noticed a change, even of one element.
        say(&mut log_in(self.node(), "root"), "HSET other:h f 2");
        assert_ne!(self.state(), before);
        // The arguments of what nobody above was allowed are valid too.
        for (_, row) in rows(table).filter(|(outcomes, _)| !outcomes.contains(&Allowed)) {
            faults.extend(fault(protocol, ROOT, row, Allowed));
        }
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }
}

fn rows(table: &[Rows]) -> impl Iterator<Item = (Outcomes, &'static str)> {
    table.iter().flat_map(|(outcomes, rows)| rows.iter().map(|row| (*outcomes, *row)))
}

/// The request of a row, and the text with which it fails where it is allowed.
fn split(row: &str) -> (&str, Option<&str>) {
    row.split_once(" => ").map_or((row, None), |(request, failure)| (request, Some(failure)))
}

fn fault(protocol: &impl Protocol, caller: Caller, row: &str, expect: Expect) -> Option<String> {
    let (request, failure) = split(row);
    let got = protocol.send(caller, request);
    let fits = match (expect, &got) {
        (Allowed, Got::Done) => failure.is_none(),
        (Allowed, Got::Failed(text)) => failure.is_some_and(|failure| text.contains(failure)),
        (NoLogin, Got::NoLogin) => true,
        (Lacks(verbs), Got::Denied(text)) => {
            text.contains(&format!(" lacks {verbs} permission on "))
                && (text.contains("nothing was executed") || text.contains("was not executed"))
        }
        _ => false,
    };
    (!fits).then(|| format!("{row}: {caller:?} must get {expect:?}, but got {got:?}"))
}

/// Fails unless each of the node's names is one that `has_row` finds in a request.
fn assert_complete(names: BTreeSet<String>, table: &[Rows], has_row: fn(&str, &str) -> bool) {
    assert!(names.len() > 40, "{names:?}");
    let missing = |name: &String| !rows(table).any(|(_, row)| has_row(name, split(row).0));
    let missing: Vec<String> = names.into_iter().filter(missing).collect();
    assert!(missing.is_empty(), "add rows for {missing:#?}");
}
