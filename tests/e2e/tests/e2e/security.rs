//! What unauthenticated clients, and users who want too much, get from a node that knows its users.

use std::io::Write;
use std::net::TcpStream;
use std::path::PathBuf;

use kvorum_client::{Credentials, Options};
use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Node, Plan, Rpc, http, run_with, until};

const PASSWORD: &str = "correct horse battery staple";
const SECRET: &str = "0123456789abcdef0123456789abcdef-of-the-nodes";

/// A node with two users: `root` may do everything, `ann` works with the keys `ann:…`.
struct Guarded {
    cluster: Cluster,
}

impl Guarded {
    fn start(settings: &[(&str, &str)]) -> Guarded {
        let mut cluster = Plan::nodes(1).prepare();
        let users = cluster.scratch().join("users.toml");
        let users = users.to_str().unwrap();
        for (arguments, input) in [
            (vec!["role", "add", "ann", "--prefix", "ann:", "--allow", "read,write,scan"], ""),
            (vec!["user", "add", "ann", "--role", "ann"], PASSWORD),
            (vec!["user", "add", "root", "--role", "admin"], PASSWORD),
        ] {
            let (code, text) = run_with(&arguments, &[("KVORUM_USERS_FILE", users)], input);
            assert_eq!(code, 0, "{text}");
        }
        let audit_log = cluster.scratch().join("audit.log");
        let node = cluster.node_mut(1);
        node.set("auth", "required");
        node.set("users_file", users);
        node.set("jwt_secret", SECRET);
        node.set("audit_log", audit_log.to_str().unwrap());
        for (name, value) in settings {
            node.set(name, value);
        }
        node.start();
        node.await_whole();
        Guarded { cluster }
    }

    fn node(&self) -> &Node {
        self.cluster.node(1)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.scratch().join(name)
    }

    /// A client of gRPC that shows these credentials.
    fn rpc(&self, credentials: Credentials) -> Rpc {
        let address = format!("127.0.0.1:{}", self.node().ports().grpc);
        Rpc::of(Options { credentials, retries_per_ten: 0, ..Options::new([address]) })
    }

    /// Runs a command with the users' file and the secret of the node in its environment.
    fn run(&self, arguments: &[&str]) -> (i32, String) {
        let users = self.path("users.toml");
        let environment =
            [("KVORUM_USERS_FILE", users.to_str().unwrap()), ("KVORUM_JWT_SECRET", SECRET)];
        run_with(arguments, &environment, "")
    }

    fn token(&self, arguments: &[&str]) -> String {
        let (code, text) = self.run(&[&["token", "issue"], arguments].concat());
        assert_eq!(code, 0, "{text}");
        text.trim().to_owned()
    }

    fn get(&self, path: &str, token: &str) -> u16 {
        let header = format!("Bearer {token}");
        let headers = [("Authorization", header.as_str())];
        http::request(self.node().ports().http, "GET", path, &headers, b"").unwrap().status
    }
}

fn password(user: &str) -> Credentials {
    Credentials::Password { user: user.to_owned(), password: PASSWORD.to_owned() }
}

#[test]
fn every_port_enforces_authentication_and_permissions() {
    let guarded = Guarded::start(&[]);
    let node = guarded.node();
    let mut resp = node.resp();
    assert_eq!(
        resp.call(&[b"GET", b"ann:1"]).unwrap().error(),
        Some("NOAUTH Authentication required.")
    );
    for path in ["/v1/nodes", "/metrics", "/v1/keyspaces/default/keys/ann:1", "/openapi.json"] {
        assert_eq!(http::get(node.ports().http, path).unwrap().status, 401, "{path}");
    }
    for path in ["/livez", "/readyz", "/healthz"] {
        assert_eq!(http::get(node.ports().http, path).unwrap().status, 200, "{path}");
    }
    assert_eq!(guarded.rpc(Credentials::None).get("ann:1").unwrap_err().code(), "NOAUTH");

    assert!(resp.call(&[b"AUTH", b"ann", PASSWORD.as_bytes()]).unwrap().is_ok());
    assert!(resp.call(&[b"SET", b"ann:1", b"v"]).unwrap().is_ok());
    assert!(resp.call(&[b"GET", b"bob:1"]).unwrap().is_not_executed());
    let ann = guarded.rpc(password("ann"));
    assert_eq!(ann.get("ann:1").unwrap().unwrap().value, "v");
    assert_eq!(ann.put("bob:1", "v").unwrap_err().code(), "NOPERM");
    let token = guarded.token(&["ann"]);
    assert_eq!(guarded.get("/v1/keyspaces/default/keys/ann:1", &token), 200);
    assert_eq!(guarded.get("/v1/keyspaces/default/keys/bob:1", &token), 403);
    assert_eq!(guarded.get("/metrics", &token), 403);
}

#[test]
#[ignore = "slow"]
fn invalid_and_revoked_tokens_are_rejected() {
    let guarded = Guarded::start(&[]);
    let path = "/v1/keyspaces/default/keys?limit=1";
    let token = guarded.token(&["root"]);
    assert_eq!(guarded.get(path, &token), 200);
    let unsigned = token.rsplit_once('.').unwrap().0;
    for wrong in [
        guarded.token(&["root", "--audience", "elsewhere"]),
        guarded.token(&["root", "--issuer", "eve"]),
        guarded.token(&["nobody"]),
        format!("{unsigned}."),
        // {"alg":"none"}
        format!("eyJhbGciOiJub25lIn0.{}.", token.split('.').nth(1).unwrap()),
        format!("{token}x"),
    ] {
        assert_eq!(guarded.get(path, &wrong), 401, "{wrong}");
    }
    let file = guarded.path("token.txt");
    std::fs::write(&file, &token).unwrap();
    let (code, text) = guarded.run(&["token", "revoke", "--token-file", file.to_str().unwrap()]);
    assert_eq!(code, 0, "{text}");
    until("the token is refused", || (guarded.get(path, &token) == 401).then_some(()));
    assert_eq!(guarded.get(path, &guarded.token(&["root"])), 200);
}

#[test]
#[ignore = "slow"]
fn heads_that_never_end_are_cut_off() {
    let guarded = Guarded::start(&[]);
    let long = "x".repeat(100 << 10);
    let answer =
        http::request(guarded.node().ports().http, "GET", "/metrics", &[("X-A", &long)], b"");
    assert!(answer.is_err() || answer.unwrap().status == 431);
    assert_eq!(http::get(guarded.node().ports().http, "/livez").unwrap().status, 200);
}

#[test]
#[ignore = "slow"]
fn unauthenticated_flood_is_evicted_with_bounded_memory() {
    let guarded = Guarded::start(&[("max_connections_per_address", "100")]);
    let node = guarded.node();
    let before = node.process().memory();
    let mut held = Vec::new();
    for _ in 0..10_000 {
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", node.ports().resp)) else { continue };
        // More than an unauthenticated client may make the node keep.
        let _ = stream.write_all(b"*9\r\n$900\r\n");
        if held.len() < 100 {
            held.push(stream);
        }
    }
    let grown = node.process().memory().saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes");
    until("the unauthenticated clients have lost their places", || {
        let mut resp = kvorum_e2e::resp::Resp::connect(node.ports().resp).ok()?;
        resp.call(&[b"AUTH", b"ann", PASSWORD.as_bytes()]).ok()?.is_ok().then_some(())
    });
    drop(held);
}

#[test]
#[ignore = "slow"]
fn secrets_never_leak_and_audit_log_is_intact() {
    let guarded = Guarded::start(&[("log_level", "debug")]);
    let node = guarded.node();
    let token = guarded.token(&["root"]);
    assert_eq!(guarded.get("/v1/nodes", &token), 200);
    let wrong = Credentials::Password { user: "root".to_owned(), password: "guess-1".to_owned() };
    assert_eq!(guarded.rpc(wrong).get("k").unwrap_err().code(), "NOAUTH");
    guarded.rpc(password("root")).put("k", "v").unwrap();
    let mut resp = node.resp();
    resp.call(&[b"HELLO", b"3", b"AUTH", b"root", b"guess-2"]).unwrap();
    let header = format!("Bearer {token}");
    let metrics =
        http::request(node.ports().http, "GET", "/metrics", &[("Authorization", &header)], b"");
    let metrics = metrics.unwrap().text();
    assert!(metrics.contains("kvorum_auth_events_total"));
    let arguments = std::fs::read(format!("/proc/{}/cmdline", node.process().id())).unwrap();
    let arguments = String::from_utf8_lossy(&arguments).into_owned();
    let record = guarded.path("audit.log");
    until("the record tells of the failed login", || {
        std::fs::read_to_string(&record).ok()?.contains("login_failed").then_some(())
    });
    let written = std::fs::read_to_string(&record).unwrap();
    for (place, text) in
        [("log", node.log()), ("metrics", metrics), ("arguments", arguments), ("record", written)]
    {
        for secret in [PASSWORD, SECRET, &token, "guess-1", "guess-2", "$argon2id"] {
            assert!(!text.contains(secret), "{secret} is in the {place}");
        }
    }
    let (code, text) = guarded.run(&["audit", "verify", record.to_str().unwrap()]);
    assert!(code == 0 && text.contains("whole"), "{text}");
}

#[test]
fn rate_limited_address_still_gets_readiness() {
    let cluster = Plan::nodes(1).with("requests_per_address", "20").start();
    let node = cluster.node(1);
    let mut client = node.resp();
    (0..100).for_each(|_| client.push(&[b"GET", b"k"]));
    client.flush().unwrap();
    let answers: Vec<Answer> = (0..100).map(|_| client.receive().unwrap()).collect();
    let refused = answers.iter().filter_map(Answer::error);
    let refused = refused.filter(|text| text.starts_with("OVERLOAD ")).count();
    assert!((20..=90).contains(&refused), "{refused} of 100 were refused");
    let ask = |path| http::get(node.ports().http, path).unwrap();
    let refusal = (0..100).map(|_| ask("/v1/nodes")).find(|answer| answer.status != 200);
    let refusal = refusal.expect("a request is refused");
    assert_eq!(refusal.json()["executed"], "no", "{}", refusal.text());
    assert_eq!(ask("/readyz").status, 200);
}
