//! Replication of users, roles and revocations, and its interplay with each node's users file.

mod safe_defaults;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Node, Plan, http, run_with, until};
use serde_json::{Value, json};

const SECRET: &str = "0123456789abcdef0123456789abcdef-of-the-nodes";
const SETTINGS: [(&str, &str); 3] =
    [("auth", "required"), ("jwt_secret", SECRET), ("cluster_secret", SECRET)];

/// Three nodes, each with its own copy of a file in which `ann` and `bob` have the password `old`.
fn prepare() -> Cluster {
    let plan = SETTINGS.iter().fold(Plan::nodes(3), |plan, (name, value)| plan.with(name, value));
    let mut cluster = plan.prepare();
    edit(cluster.node(1), "user add ann --role admin", "old");
    edit(cluster.node(1), "user add bob --role admin", "old");
    let text = fs::read(file(cluster.node(1))).unwrap();
    for node in cluster.nodes_mut() {
        let path = file(node);
        fs::write(&path, &text).unwrap();
        node.set("users_file", path.to_str().unwrap());
    }
    cluster
}

fn start() -> Cluster {
    let mut cluster = prepare();
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    cluster
}

fn file(node: &Node) -> PathBuf {
    node.data_dir().with_extension("toml")
}

/// Runs an offline command on a node's file.
fn edit(node: &Node, command: &str, input: &str) -> String {
    let path = file(node);
    let environment =
        [("KVORUM_USERS_FILE", path.to_str().unwrap()), ("KVORUM_JWT_SECRET", SECRET)];
    let (code, text) = run_with(&Vec::from_iter(command.split(' ')), &environment, input);
    assert_eq!(code, 0, "{text}");
    text.trim().to_owned()
}

/// The first answer that is no temporary failure, and whether an earlier attempt may have been executed.
fn request(
    node: &Node,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> (http::Response, bool) {
    let header = format!("Bearer {token}");
    let body = body.to_string();
    let body = if method == "PUT" || method == "POST" { body.as_bytes() } else { b"" };
    let mut repeated = false;
    until(path, || {
        let answer =
            http::request(node.ports().http, method, path, &[("Authorization", &header)], body)
                .ok()?;
        repeated |= answer.status >= 500 && answer.json()["executed"] != "no";
        (answer.status < 500).then_some((answer, repeated))
    })
}

fn administer(node: &Node, method: &str, path: &str, body: &Value) -> Value {
    let (answer, repeated) =
        request(node, &edit(node, "token issue root --role admin", ""), method, path, body);
    assert!(answer.status == 200 || repeated, "{}", answer.text());
    answer.json()
}

fn accepts_token(node: &Node, token: &str) -> bool {
    request(node, token, "GET", "/v1/whoami", &Value::Null).0.status == 200
}

/// The first verdict of a node, which may be starting.
fn accepts(node: &Node, user: &str, password: &str) -> bool {
    until("the node checks a password", || {
        let mut resp = Resp::connect(node.ports().resp).ok()?;
        let answer = resp.call(&[b"AUTH", user.as_bytes(), password.as_bytes()]).ok()?;
        (answer.is_ok() || answer.error()?.starts_with("WRONGPASS")).then(|| answer.is_ok())
    })
}

/// Polls with a token, since failed passwords are rate-limited.
fn await_user(node: &Node, user: &str) {
    let token = edit(node, &format!("token issue {user}"), "");
    until("the node knows the user", || accepts_token(node, &token).then_some(()));
}

#[test]
fn change_reaches_connections_gateways_and_late_nodes() {
    let mut cluster = start();
    let mut gateway = cluster.gateway(2);
    for (name, value) in SETTINGS {
        gateway.set(name, value);
    }
    gateway.start();
    await_user(&gateway, "bob");
    let mut open = [cluster.node(2).resp(), gateway.resp()];
    assert!(open.iter_mut().all(|resp| resp.say(&["AUTH", "bob", "old"]).is_ok()));
    let issued =
        administer(cluster.node(1), "POST", "/v1/users/ann/tokens", &json!({ "ttl_s": 600 }));
    let token = issued["token"].as_str().unwrap();
    let id = issued["id"].as_str().unwrap();
    assert!(accepts_token(cluster.node(3), token));
    cluster.node_mut(3).kill();

    administer(cluster.node(1), "DELETE", "/v1/users/bob", &Value::Null);
    administer(&gateway, "PUT", "/v1/users/ann/password", &json!({ "password": "new" }));
    edit(cluster.node(2), &format!("token revoke --id {id}"), "");
    for resp in &mut open {
        until("bob is logged out", || {
            resp.say(&["GET", "k"]).error()?.starts_with("NOAUTH").then_some(())
        });
    }
    until("the revocation spreads", || (!accepts_token(&gateway, token)).then_some(()));
    assert_eq!(
        edit(cluster.node(1), "user list", ""),
        "ann\tadmin\nbob\tadmin",
        "a node wrote its file"
    );
    gateway.kill();

    let assert_current = |node: &Node| {
        assert!(!accepts_token(node, token));
        assert!(!accepts(node, "bob", "old") && !accepts(node, "ann", "old"));
        assert!(accepts(node, "ann", "new"));
    };
    cluster.node_mut(3).start();
    assert_current(cluster.node(3));

    let stale = fs::read(file(cluster.node(3))).unwrap();
    let joiner = cluster.joiner(1);
    joiner.set("auth", "off");
    let refusal = joiner.refuse();
    assert!(refusal.sentence.contains("auth=required"), "{}", refusal.sentence);
    let path = file(joiner);
    fs::write(&path, stale).unwrap();
    joiner.set("auth", "required");
    joiner.set("users_file", path.to_str().unwrap());
    joiner.start();
    assert_current(joiner);
}

#[test]
#[ignore = "slow"]
fn logins_and_file_fallback_work_without_quorum() {
    let mut cluster = start();
    let backup = fs::read(file(cluster.node(1))).unwrap();
    administer(cluster.node(1), "DELETE", "/v1/users/bob", &Value::Null);
    administer(cluster.node(1), "PUT", "/v1/users/eva", &json!({ "roles": ["admin"] }));
    cluster.kill_all();
    fs::write(file(cluster.node(1)), backup).unwrap();
    cluster.node_mut(1).set("users_max_staleness", "0");
    cluster.node_mut(1).start();
    assert!(!accepts(cluster.node(1), "bob", "old"));
    assert!(accepts(cluster.node(1), "ann", "old"));
    edit(cluster.node(1), "user add rescue --role admin", "new");
    await_user(cluster.node(1), "rescue");

    cluster.node_mut(2).start();
    await_user(cluster.node(2), "rescue");
    await_user(cluster.node(2), "eva");
    assert!(accepts(cluster.node(2), "rescue", "new") && !accepts(cluster.node(2), "bob", "old"));
}

#[test]
#[ignore = "slow"]
fn concurrent_changes_through_all_nodes_are_all_kept() {
    let cluster = start();
    std::thread::scope(|scope| {
        for node in cluster.nodes() {
            scope.spawn(move || {
                for round in 0..4 {
                    let name = format!("{}-{round}", node.id());
                    edit(node, &format!("user add file-{name} --no-password"), "");
                    administer(
                        node,
                        "PUT",
                        &format!("/v1/users/rest-{name}"),
                        &json!({ "roles": [] }),
                    );
                }
            });
        }
    });
    for node in cluster.nodes() {
        let count = || {
            administer(node, "GET", "/v1/users", &Value::Null)["users"].as_array().unwrap().len()
        };
        until("the node has every user", || (count() == 2 + 3 * 4 * 2).then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn unjoined_node_distrusts_file_and_reports_awaited_peers() {
    let mut cluster = prepare();
    cluster.node_mut(1).start();
    let node = cluster.node(1);
    let token = edit(node, "token issue ann", "");
    until("status gives the reason", || {
        let (_, text) =
            run_with(&["status", "--endpoint", &node.endpoint()], &[("KVORUM_TOKEN", &token)], "");
        text.contains("waiting for node 2, node 3").then_some(())
    });
    let answer = node.resp().say(&["AUTH", "ann", "old"]);
    assert!(answer.error().unwrap().contains("not serving"), "{answer:?}");
}

#[test]
#[ignore = "slow"]
fn node_rejects_clients_until_users_confirmed() {
    let mut cluster = prepare();
    cluster.node_mut(1).set("users_max_staleness", "5s");
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    let token = format!("Bearer {}", edit(cluster.node(1), "token issue ann", ""));
    let mut open = ["ann", "bob"].map(|user| {
        assert!(accepts(cluster.node(1), user, "old"));
        let mut resp = cluster.node(1).resp();
        assert!(resp.say(&["AUTH", user, "old"]).is_ok());
        resp
    });
    let whoami = |resp: &mut Resp| resp.say(&["ACL", "WHOAMI"]);
    let is_stale =
        |answer: Answer| answer.error().is_some_and(|text| text.contains("users_max_staleness"));

    cluster.node_mut(2).kill();
    cluster.node_mut(3).kill();
    for resp in &mut open {
        until("the open connection is refused", || is_stale(whoami(resp)).then_some(()));
    }
    assert!(is_stale(cluster.node(1).resp().say(&["AUTH", "ann", "old"])));
    let headers = [("Authorization", token.as_str())];
    let answer = http::request(cluster.node(1).ports().http, "GET", "/v1/whoami", &headers, b"");
    assert_eq!(answer.unwrap().status, 503);

    cluster.node(1).freeze();
    cluster.node_mut(2).start();
    cluster.node_mut(3).start();
    administer(cluster.node(2), "DELETE", "/v1/users/bob", &Value::Null);
    cluster.node(1).thaw();
    let [ann, bob] = &mut open;
    until("ann goes on without a new login", || whoami(ann).error().is_none().then_some(()));
    assert_eq!(whoami(ann).value(), Some(&b"ann"[..]));
    assert!(whoami(bob).error().unwrap().starts_with("NOAUTH"));

    // A restart does not begin a new period.
    cluster.kill_all();
    cluster.node_mut(1).start();
    until("the restarted node says why it refuses", || {
        let answer = Resp::connect(cluster.node(1).ports().resp).ok()?.say(&["AUTH", "ann", "old"]);
        assert!(!answer.is_ok());
        is_stale(answer).then_some(())
    });
}

#[test]
fn throttle_reported_despite_cached_password() {
    let cluster = start();
    assert!(accepts(cluster.node(1), "ann", "old"));
    let mut resp = cluster.node(1).resp();
    let mut guess =
        |password: &str| resp.say(&["AUTH", "ann", password]).error().map(str::to_owned);
    let is_throttled =
        |error: Option<String>| error.is_some_and(|text| text.contains("too many logins"));
    // The allowance for one more guess may return between the two.
    let mut rounds = (0..30).map(|number| [guess(&format!("guess {number}")), guess("old")]);
    assert!(rounds.any(|answers| answers.into_iter().all(is_throttled)));
}

#[test]
#[ignore = "slow"]
fn emptied_file_is_reported_and_removes_nobody() {
    let mut cluster = start();
    await_user(cluster.node(1), "ann");
    fs::write(file(cluster.node(1)), "").unwrap();
    until("the node reports it", || cluster.node(1).log().contains("it is empty").then_some(()));
    cluster.node_mut(1).kill();
    cluster.node_mut(1).start();
    administer(cluster.node(1), "PUT", "/v1/users/eva", &json!({ "roles": [] }));
    edit(cluster.node(1), "user add rescue --role admin", "new");
    for node in cluster.nodes() {
        await_user(node, "rescue");
        assert!(accepts(node, "ann", "old") && accepts(node, "bob", "old"));
    }
}

#[test]
fn removed_user_gets_all_replies_to_its_long_pipeline() {
    let cluster = start();
    let mut bob = cluster.node(1).resp();
    assert!(accepts(cluster.node(1), "bob", "old"));
    assert!(bob.say(&["AUTH", "bob", "old"]).is_ok());
    let text = vec![b'p'; 1_000_000];
    let send = |client: &mut Resp, count| {
        for _ in 0..count {
            client.push(&[b"ECHO", &text]);
            client.flush().unwrap();
        }
    };
    send(&mut bob, 30);
    administer(cluster.node(1), "DELETE", "/v1/users/bob", &Value::Null);
    send(&mut bob, 30);
    // It goes on sending while it reads, which must not reset the connection.
    let error = loop {
        match bob.receive().unwrap() {
            Answer::Error(error) => break error,
            reply => assert!(reply.value() == Some(&text)),
        }
        send(&mut bob, 1);
    };
    assert!(error.starts_with("NOAUTH"), "{error}");
    assert!(bob.is_closed());
}

#[test]
#[ignore = "slow"]
fn login_to_a_starting_node_lasts() {
    let mut cluster = start();
    for (user, login) in [("eve", "eve@late"), ("eve@example.org", "eve@example.org")] {
        cluster.node_mut(3).kill();
        edit(cluster.node(1), &format!("user add {user} --role admin"), "secret");
        await_user(cluster.node(2), user);
        if login != user {
            administer(cluster.node(1), "POST", "/v1/keyspaces", &json!({ "name": "late" }));
        }
        cluster.node_mut(3).start();
        let mut client = until("the node checks the password", || {
            let mut client = Resp::connect(cluster.node(3).ports().resp).ok()?;
            let answer = client.call(&[b"AUTH", login.as_bytes(), b"secret"]).ok()?;
            let Some(error) = answer.error() else { return Some(client) };
            assert!(error.starts_with("CLUSTERDOWN"), "{login}: {error}");
            None
        });
        assert_eq!(client.say(&["ACL", "WHOAMI"]).value(), Some(user.as_bytes()));
    }
}

#[test]
fn refused_upload_gets_its_status_after_sending_everything() {
    let cluster = start();
    // More than the socket buffers hold.
    let value = "v".repeat(30 << 20);
    let sized = format!("Content-Length: {}\r\n\r\n{value}", value.len());
    let chunked =
        format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{value}\r\n0\r\n\r\n", value.len());
    for body in [sized, chunked] {
        // RFC 9110 lets a client send the body without waiting for 100 Continue.
        for header in ["Connection: keep-alive", "Connection: close", "Expect: 100-continue"] {
            let address = (Ipv4Addr::LOCALHOST, cluster.node(1).ports().http);
            let mut stream = TcpStream::connect(address).unwrap();
            let head = format!(
                "PUT /v1/keyspaces/default/keys/k HTTP/1.1\r\nHost: localhost\r\n{header}\r\n"
            );
            stream.write_all((head + &body).as_bytes()).unwrap();
            let status = BufReader::new(stream).lines().next().unwrap().unwrap();
            assert_eq!(status, "HTTP/1.1 401 Unauthorized");
        }
    }
}

#[test]
#[ignore = "slow"]
fn refused_upload_is_not_asked_to_continue() {
    let cluster = start();
    let address = (Ipv4Addr::LOCALHOST, cluster.node(1).ports().http);
    let mut stream = TcpStream::connect(address).unwrap();
    let head = "PUT /v1/keyspaces/default/keys/k HTTP/1.1\r\nHost: localhost\r\n\
                Expect: 100-continue\r\nContent-Length: 100\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    assert!(response.starts_with("HTTP/1.1 401 Unauthorized\r\n"), "{response}");
    assert!(!response.contains("100 Continue"), "{response}");
    // The server would take another request on this connection for the missing body.
    assert!(response.contains("connection: close\r\n"), "{response}");
}

#[test]
fn user_removed_during_a_long_command_gets_its_earlier_replies() {
    let cluster = start();
    let [mut ann, mut bob] = ["ann", "bob"].map(|user| {
        assert!(accepts(cluster.node(1), user, "old"));
        let mut client = cluster.node(1).resp();
        assert!(client.say(&["AUTH", user, "old"]).is_ok());
        client
    });
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n{}\r\n", "v".repeat(1_000_000));
    let (head, rest) = set.split_at(100_000);
    bob.send_raw(format!("SET first 1\r\n{head}").as_bytes()).unwrap();
    until("the first write is executed", || ann.say(&["GET", "first"]).value().map(drop));
    administer(cluster.node(1), "DELETE", "/v1/users/bob", &Value::Null);
    until("the user is removed", || (!accepts(cluster.node(1), "bob", "old")).then_some(()));
    // The node stops within the value, and the client sends more than the socket buffers hold.
    bob.send_raw(rest.as_bytes()).unwrap();
    bob.send_raw(set.repeat(30).as_bytes()).unwrap();
    assert!(bob.receive().unwrap().is_ok());
    assert_eq!(bob.receive().unwrap().error(), Some("NOAUTH Authentication required."));
    assert!(bob.is_closed());
}
