//! Nobody gets in, or stays in, by mistake under the default settings.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

fn log_in(node: &Node, user: &str, password: &str) -> Resp {
    assert!(accepts(node, user, password));
    let mut client = node.resp();
    assert!(client.say(&["AUTH", user, password]).is_ok());
    client
}

fn say(client: &mut Resp, line: &str) -> Answer {
    client.say(&Vec::from_iter(line.split(' ')))
}

fn ok(client: &mut Resp, line: &str) {
    let answer = say(client, line);
    assert_eq!(answer.error(), None, "{line}");
}

/// Runs a command of the CLI against a node, with a user's token.
fn cli(node: &Node, user: &str, command: &str, input: &str) -> (i32, String) {
    let token = edit(node, &format!("token issue {user}"), "");
    let endpoint = node.endpoint();
    let words = Vec::from_iter(command.split(' ').chain(["--endpoint", &endpoint]));
    run_with(&words, &[("KVORUM_TOKEN", &token)], input)
}

fn is_anonymous_refused(node: &Node) -> bool {
    let answer = Resp::connect(node.ports().resp).and_then(|mut one| one.call(&[b"GET", b"k"]));
    answer.is_ok_and(|answer| answer.error().is_some_and(|text| text.starts_with("NOAUTH")))
}

#[test]
#[ignore = "slow"]
fn cut_off_node_issues_no_token_and_then_admits_only_a_new_user_of_its_file() {
    let mut cluster = start();
    let mut open = log_in(cluster.node(1), "ann", "old");
    cluster.node_mut(2).kill();
    cluster.node_mut(3).kill();
    let node = cluster.node(1);
    let header = format!("Bearer {}", edit(node, "token issue bob", ""));
    let headers = [("Authorization", header.as_str())];
    let port = node.ports().http;
    // A lease of the metadata group may outlast the others for a moment.
    until("no token is issued", || {
        let answer =
            http::request(port, "POST", "/v1/users/ann/tokens", &headers, br#"{"ttl_s":9}"#);
        (answer.ok()?.status >= 500).then_some(())
    });
    until("the open connection is refused", || {
        say(&mut open, "ACL WHOAMI").error()?.contains("users_max_staleness").then_some(())
    });

    edit(node, "user add rescue --role admin", "new");
    assert!(accepts(node, "rescue", "new"));
    assert!(
        node.resp().say(&["AUTH", "ann", "old"]).error().unwrap().contains("users_max_staleness")
    );
    let (code, text) = cli(node, "rescue", "cluster recover --accept-data-loss --yes", "");
    assert_eq!(code, 0, "{text}");
    until("ann goes on", || say(&mut open, "ACL WHOAMI").error().is_none().then_some(()));
}

#[test]
fn blocked_clients_lose_their_place_with_their_permissions() {
    let cluster = start();
    let mut ann = log_in(cluster.node(1), "ann", "old");
    for user in ["gone", "narrowed", "widened"] {
        ok(&mut ann, &format!("ACL SETUSER {user} on >pw ~jobs* ~events* +@all -@dangerous"));
        await_user(cluster.node(2), user);
    }
    let block = |user, command: &str| {
        let mut client = log_in(cluster.node(2), user, "pw");
        let Answer::Integer(id) = say(&mut client, "CLIENT ID") else { panic!("no id") };
        client.send_raw(format!("{command}\r\n").as_bytes()).unwrap();
        let mut admin = log_in(cluster.node(2), "ann", "old");
        until("it blocks", || {
            let list = say(&mut admin, &format!("CLIENT LIST ID {id}"));
            String::from_utf8_lossy(list.value()?).contains("flags=b").then_some(())
        });
        client
    };
    let removed = ["BLPOP jobs 0", "XREAD BLOCK 0 STREAMS events $"].map(|one| block("gone", one));
    let mut narrowed = block("narrowed", "BLPOP jobs 0");
    let mut widened = block("widened", "BLPOP jobs 0");
    ok(&mut ann, "ACL SETUSER narrowed resetkeys ~events*");
    assert!(narrowed.receive().unwrap().error().unwrap().starts_with("NOPERM"));
    ok(&mut ann, "ACL SETUSER widened ~more*");
    ok(&mut ann, "ACL DELUSER gone");
    ok(&mut ann, "RPUSH jobs job");
    ok(&mut ann, "XADD events 1-1 f v");
    for mut client in removed {
        assert_eq!(client.receive().unwrap().error(), Some("NOAUTH Authentication required."));
        assert!(client.is_closed());
    }
    assert_eq!(format!("{:?}", widened.receive().unwrap()), r#"["jobs", "job"]"#);
}

#[test]
fn process_without_auth_is_refused_by_a_cluster_that_requires_logins() {
    // Without a users file, only the members' own word says that logins are required.
    let plan = SETTINGS.iter().fold(Plan::nodes(3), |plan, (name, value)| plan.with(name, value));
    let mut cluster = plan.prepare();
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    administer(cluster.node(3), "PUT", "/v1/users/ann", &json!({ "roles": [] }));
    let mut gateway = cluster.gateway(1);
    gateway.set("cluster_secret", SECRET);
    gateway.unset("auth");
    cluster.node_mut(3).stop();
    cluster.node_mut(3).unset("auth");
    for node in [&gateway, cluster.node(3)] {
        let refusal = node.refuse().sentence;
        assert!(refusal.contains("the cluster requires logins"), "{refusal}");
    }
}

#[test]
#[ignore = "slow"]
fn logins_are_turned_on_and_off_node_by_node() {
    let mut cluster = prepare();
    cluster.set("auth", "off");
    cluster.start_all();
    let mut anonymous = cluster.node(2).resp();
    ok(&mut anonymous, "SET k v");
    let restart = |cluster: &mut Cluster, id, auth| {
        let node = cluster.node_mut(id);
        node.stop();
        node.set("auth", auth);
        node.start();
        node.await_whole();
    };
    restart(&mut cluster, 1, "required");
    for node in cluster.nodes() {
        until("the node requires logins", || is_anonymous_refused(node).then_some(()));
        assert_eq!(say(&mut log_in(node, "ann", "old"), "GET k").value(), Some(&b"v"[..]));
    }
    assert!(say(&mut anonymous, "GET k").error().unwrap().starts_with("NOAUTH"));

    (2..=3).for_each(|id| restart(&mut cluster, id, "required"));
    for id in 1..=3 {
        assert!(cluster.nodes().iter().all(is_anonymous_refused));
        restart(&mut cluster, id, "disabled");
        let withdrawn = || cluster.node(id).log().contains("no longer requires logins");
        until("it has withdrawn its requirement", || withdrawn().then_some(()));
    }
    (1..=3).for_each(|id| restart(&mut cluster, id, "off"));
    assert!(!cluster.nodes().iter().any(is_anonymous_refused));
}

#[test]
fn watch_replays_nothing_from_before_the_grant() {
    let cluster = start();
    let node = cluster.node(1);
    let mut ann = log_in(node, "ann", "old");
    ok(&mut ann, "ACL SETUSER early on >pw ~other* +@read");
    ok(&mut ann, "SET k deleted-secret");
    ok(&mut ann, "DEL k");
    ok(&mut ann, "ACL SETUSER late on >pw ~* +@read");
    ok(&mut ann, "ACL SETUSER early ~k*");
    let (_, version) = cli(node, "ann", "put k first --output json", "");
    let version = serde_json::from_str::<Value>(&version).unwrap()["version"].take();
    ok(&mut ann, "SET k second");
    // The first line with a value or an error.
    let watch = |user: &str, version: &str| {
        let token = edit(node, &format!("token issue {user}"), "");
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, node.ports().http)).unwrap();
        let path = format!("/v1/keyspaces/default/watch?prefix=k&after_version={version}");
        let head =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}");
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
        lines.find(|line| line.contains(r#""value""#) || line.contains(r#""code""#)).unwrap()
    };
    let start = "0000000000000001-00000000";
    assert!(watch("ann", start).contains("deleted-secret"));
    for user in ["early", "late"] {
        let line = watch(user, start);
        assert!(line.contains("COMPACTED"), "{user}: {line}");
        assert!(watch(user, version.as_str().unwrap()).contains("second"), "{user}");
    }
}

#[test]
fn password_is_rotated_without_a_gap() {
    let cluster = start();
    let node = cluster.node(1);
    let mut ann = log_in(node, "ann", "old");
    let works = |passwords: [&str; 2]| passwords.map(|one| accepts(node, "bob", one));
    ok(&mut ann, "ACL SETUSER bob >new >old");
    assert_eq!(works(["old", "new"]), [true, true]);
    assert!(say(&mut ann, "ACL SETUSER bob >third").error().unwrap().contains("at most two"));
    ok(&mut ann, "ACL SETUSER bob <old");
    assert_eq!(works(["old", "new"]), [false, true]);
    assert_eq!(cli(node, "ann", "user password bob --keep-old", "third").0, 0);
    assert_eq!(works(["new", "third"]), [true, true]);
    assert_ne!(cli(node, "ann", "user password bob --keep-old", "fourth").0, 0);
    assert_eq!(cli(node, "ann", "user password bob --drop-old", "").0, 0);
    assert_eq!(works(["new", "third"]), [false, true]);
    assert_ne!(cli(node, "ann", "user password bob --drop-old", "").0, 0);
}

#[test]
fn name_with_at_logs_in_with_its_token() {
    let cluster = start();
    let node = cluster.node(1);
    let token = edit(node, "token issue eve@example.org --role admin", "");
    for login in ["eve@example.org", "eve@example.org@default"] {
        let mut client = log_in(node, login, &token);
        assert_eq!(say(&mut client, "ACL WHOAMI").value(), Some(&b"eve@example.org"[..]));
    }
    assert!(!accepts(node, "eve@example.com", &token));
}

/// The permission bits of everything in a directory, and its own.
fn modes(path: &Path, change: &impl Fn(&Path)) -> Vec<u32> {
    change(path);
    let inner = fs::read_dir(path).into_iter().flatten();
    let inner = inner.flat_map(|entry| modes(&entry.unwrap().path(), change));
    inner.chain([path.metadata().unwrap().permissions().mode() & 0o777]).collect()
}

#[test]
fn data_is_private_also_in_an_existing_directory() {
    let mut cluster = Plan::nodes(1).prepare();
    let node = cluster.node_mut(1);
    node.start_with(&["sh", "-c", r#"umask 022; exec "$0" "$@""#]);
    for _ in 0..2 {
        node.start();
        node.await_whole();
        node.stop();
        let found = modes(node.data_dir(), &|_| {});
        assert!(found.len() > 2 && found.iter().all(|mode| mode & 0o077 == 0), "{found:?}");
        let open =
            |path: &Path| fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        modes(node.data_dir(), &open);
    }
}

#[test]
fn insecure_node_answers_only_to_its_names() {
    let plan = Plan::nodes(1).with("insecure", "true").with("allowed_hosts", "kv.example.org");
    let cluster = plan.start();
    for (host, status) in [("page.example", 421), ("kv.example.org:8001", 200), ("10.1.2.3", 200)] {
        let request =
            format!("GET /v1/keyspaces HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        let answer = http::exchange(cluster.node(1).ports().http, request.as_bytes()).unwrap();
        assert!(answer.starts_with(format!("HTTP/1.1 {status}").as_bytes()), "{host}");
    }
}

#[test]
fn init_puts_no_key_beside_the_data() {
    let scratch = tempfile::tempdir().unwrap();
    let [data, secrets, file] = ["data", "data/secrets", "kvorum.toml"]
        .map(|name| scratch.path().join(name).display().to_string());
    let words = ["init", "--nodes", "1", "--secure", "yes", "--yes", "--file", &file];
    let words = [&words[..], &["--data-dir", &data, "--secrets", &secrets]].concat();
    let (code, text) = run_with(&words, &[], "");
    assert!(code == 2 && text.contains("a copy of that volume would include the keys"), "{text}");
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
}
