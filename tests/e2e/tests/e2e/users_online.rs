//! `kvorum user`, `role` and `token` through the cluster, and their choice between it and a file.

mod redis_tokens;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Node, Plan, Process, http, kvorum, until};

const SECRET: &str = "0123456789abcdef0123456789abcdef-of-the-nodes";

/// Runs a command in a directory, from which it can discover no `kvorum dev` cluster.
fn run(directory: &Path, line: &str, environment: &[(&str, &str)], input: &str) -> (i32, String) {
    let mut command = Command::new(kvorum());
    command.args(line.split(' ')).current_dir(directory).env_clear();
    command.env("XDG_RUNTIME_DIR", directory).envs(environment.iter().copied());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that reads nothing may have ended before this.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text.trim().to_owned())
}

fn succeed((code, text): (i32, String)) -> String {
    assert_eq!(code, 0, "{text}");
    text
}

/// Nodes whose only user is `root`, with its token in `root.token`. Only node 1 has a users file.
fn start(nodes: u32) -> Cluster {
    let plan = Plan::nodes(nodes).with("auth", "required").with("jwt_secret", SECRET);
    let mut cluster = plan.with("cluster_secret", SECRET).prepare();
    let directory = cluster.scratch().to_owned();
    let local = |line| succeed(run(&directory, line, &[("KVORUM_JWT_SECRET", SECRET)], ""));
    local("user add root --role admin --no-password --users-file node.toml");
    let token = local("token issue root");
    fs::write(directory.join("root.token"), &token).unwrap();
    for (name, file) in [("users_file", "node.toml"), ("audit_log", "audit.log")] {
        cluster.node_mut(1).set(name, directory.join(file).to_str().unwrap());
    }
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    for node in 1..=nodes {
        until("the node knows root", || {
            (as_root(&cluster, node, "user list", "") == (0, "root\tadmin".to_owned()))
                .then_some(())
        });
    }
    cluster
}

/// Runs a command with the variables that `kvorum init` prints.
fn as_root(cluster: &Cluster, node: u32, line: &str, input: &str) -> (i32, String) {
    let endpoint = cluster.node(node).endpoint();
    let environment = [("KVORUM_ENDPOINT", &*endpoint), ("KVORUM_TOKEN_FILE", "root.token")];
    run(cluster.scratch(), line, &environment, input)
}

/// Waits until every node answers a token's read of a key with this status.
fn await_status(cluster: &Cluster, token: &str, key: &str, status: u16) {
    let header = format!("Bearer {token}");
    let path = format!("/v1/keyspaces/default/keys/{key}");
    for node in cluster.nodes() {
        until(&format!("node {} answers {status} for {key}", node.id()), || {
            let headers = [("Authorization", header.as_str())];
            let answer = http::request(node.ports().http, "GET", &path, &headers, b"").ok()?;
            (answer.status == status).then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn change_applies_cluster_wide_and_requires_quorum() {
    let mut cluster = start(3);
    let root = |node, line: &str| succeed(as_root(&cluster, node, line, "secret of ann"));
    root(2, "role add shop --prefix cart: --allow read,write");
    let added = root(1, "user add ann --role shop");
    assert_eq!(added, r#"user ann was added with the roles ["shop"] in the cluster"#);
    assert_eq!(root(3, "user list"), "ann\tshop\nroot\tadmin");
    assert!(cluster.node(3).resp().say(&["AUTH", "ann", "secret of ann"]).is_ok());
    let token = root(2, "token issue ann");
    await_status(&cluster, &token, "cart:1", 404);
    await_status(&cluster, &token, "price:1", 403);

    root(3, "role grant shop --prefix price: --allow read");
    await_status(&cluster, &token, "price:1", 404);
    root(1, "role revoke shop --prefix cart: --verbs read");
    await_status(&cluster, &token, "cart:1", 403);
    assert!(
        root(2, "role list").ends_with("shop\twrite on cart:* in *\nshop\tread on price:* in *")
    );
    root(2, "user grant ann --role admin");
    await_status(&cluster, &token, "cart:1", 404);
    root(3, "user revoke ann --role admin");
    await_status(&cluster, &token, "cart:1", 403);
    for line in ["user revoke ann --role admin", "role remove shop", "user remove root"] {
        let (code, text) = as_root(&cluster, 1, line, "");
        assert!(code == 1 && text.contains("executed: no"), "{line}: {text}");
    }

    cluster.node_mut(2).kill();
    cluster.node_mut(3).kill();
    // Until the leader's lease has run out, a change could still be proposed.
    until("the list is marked", || {
        let (_, text) = as_root(&cluster, 1, "user list", "");
        (text.starts_with("ann\tshop") && text.contains("may be outdated")).then_some(())
    });
    let (code, text) = as_root(&cluster, 1, "user remove ann", "");
    let is_clear = text.contains("no quorum") && text.contains("executed: no")
        || text.contains("executed: unknown");
    assert!(code == 3 && is_clear, "{text}");

    let audit = fs::read_to_string(cluster.scratch().join("audit.log")).unwrap();
    assert!(audit.contains("role shop lost the grant (read on cart:* in *)"), "{audit}");
    for secret in ["secret of ann", "argon2id", "eyJ"] {
        assert!(!audit.contains(secret) && !cluster.node(1).log().contains(secret), "{secret}");
    }
}

#[test]
fn revocation_without_users_file_propagates_and_is_final() {
    let cluster = start(1);
    let directory = cluster.scratch();
    let root = |line: &str| succeed(as_root(&cluster, 1, line, "pw"));
    let stale = fs::read(directory.join("node.toml")).unwrap();
    let leaked = succeed(run(directory, "token issue root", &[("KVORUM_JWT_SECRET", SECRET)], ""));
    fs::write(directory.join("leaked"), &leaked).unwrap();
    let endpoint = cluster.node(1).endpoint();
    let revoke = format!("token revoke --token-file leaked --endpoint {endpoint}");
    let (code, text) = run(directory, &revoke, &[], "");
    assert!(code == 1 && text.contains("NOAUTH"), "it is not the caller's login: {text}");
    await_status(&cluster, &leaked, "k", 404);
    assert!(root("token revoke --token-file leaked").ends_with("was revoked in the cluster"));
    await_status(&cluster, &leaked, "k", 401);
    assert!(!directory.join("users.toml").exists());
    let (code, text) = run(directory, &format!("{revoke} --login-token-file root.token"), &[], "");
    assert!(code == 1 && text.contains("exists already"), "{text}");

    root("user add ann --role admin");
    let first = root("token issue ann");
    let mut idle = cluster.node(1).resp();
    assert!(idle.say(&["AUTH", "ann", "pw"]).is_ok());
    root("user remove ann");
    root("user add ann --role admin --no-password");
    let second = root("token issue ann");
    await_status(&cluster, &second, "k", 404);
    await_status(&cluster, &first, "k", 401);
    let answer = idle.say(&["GET", "k"]);
    assert!(matches!(&answer, Answer::Error(text) if text.starts_with("NOAUTH")), "{answer:?}");
    assert_eq!(
        root("token revoke --issued-to ann"),
        "the tokens of user ann were revoked in the cluster"
    );
    let third = root("token issue ann");
    await_status(&cluster, &third, "k", 404);
    await_status(&cluster, &second, "k", 401);

    // The file has neither ann nor the revocations, and then another ann is added to it.
    assert_eq!(fs::read(directory.join("node.toml")).unwrap(), stale);
    root("user remove ann");
    await_status(&cluster, &third, "k", 401);
    root("user add ann --role admin --no-password --users-file node.toml");
    until("ann is back", || root("user list").contains("ann").then_some(()));
    for token in [&leaked, &first, &second, &third] {
        await_status(&cluster, token, "k", 401);
    }
}

#[test]
#[ignore = "slow"]
fn recreated_user_does_not_inherit_certificate() {
    let mut cluster = Plan::nodes(1).with("auth", "required").prepare();
    let directory = cluster.scratch().to_owned();
    let local = |line: &str| succeed(run(&directory, line, &[], ""));
    local("cert init --dir .");
    for holder in ["--node node-1", "--user root", "--user ann"] {
        local(&format!("cert issue --dir . {holder}"));
    }
    for user in ["root", "ann"] {
        local(&format!("user add {user} --role admin --no-password --users-file node.toml"));
    }
    let node = cluster.node_mut(1);
    for (name, file) in [
        ("users_file", "node.toml"),
        ("tls_ca", "ca.crt"),
        ("tls_cert", "node-1.crt"),
        ("tls_key", "node-1.key"),
    ] {
        node.set(name, directory.join(file).to_str().unwrap());
    }
    node.start();
    let ports = node.ports();
    let grpc = |holder: &str, line: &str| {
        let tls = format!("--tls-ca ca.crt --tls-cert {holder}.crt --tls-key {holder}.key");
        run(
            &directory,
            &format!("{line} --endpoint https://127.0.0.1:{} {tls}", ports.grpc),
            &[],
            "",
        )
    };
    let client = |program: &str, holder: &str, line: &str| {
        let line = format!("--cacert ca.crt --cert {holder}.crt --key {holder}.key {line}");
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(&directory).stdout(Stdio::piped());
        command
    };
    let url =
        |path| format!("-si -N -m 60 https://127.0.0.1:{}/v1/keyspaces/default/{path}", ports.http);
    let redis = format!("--tls -p {}", ports.resp);
    let is_accepted = |holder: &str| {
        let says = |program, line: &str, words| {
            let output = client(program, holder, line).output().unwrap();
            String::from_utf8_lossy(&output.stdout).contains(words)
        };
        [
            grpc(holder, "get k").0 == 0,
            says("curl", &url("keys/k"), " 200"),
            says("redis-cli", &format!("{redis} GET k"), "stored"),
        ]
    };
    until("the node serves", || (grpc("user-root", "put k stored").0 == 0).then_some(()));
    for extension in ["crt", "key"] {
        let path = |holder| directory.join(format!("{holder}.{extension}"));
        fs::rename(path("user-ann"), path("removed")).unwrap();
    }
    succeed(grpc("user-root", "token revoke --issued-to ann"));
    assert_eq!(is_accepted("removed"), [true; 3]);
    let mut session = Process::start(client("redis-cli", "removed", &redis).stdin(Stdio::piped()));
    let mut commands = session.take_stdin();
    let mut answers = BufReader::new(session.take_stdout()).lines();
    let mut get = || {
        writeln!(commands, "GET k").unwrap();
        answers.next().unwrap().unwrap()
    };
    assert_eq!(get(), "stored");
    let mut watch = Process::start(&mut client("curl", "removed", &url("watch?key=k")));
    let mut events = BufReader::new(watch.take_stdout()).lines().map(Result::unwrap);
    assert!(events.next().unwrap().contains(" 200"));
    succeed(grpc("user-root", "put k stored"));
    assert!(events.any(|line| line.contains("stored")));

    succeed(grpc("user-root", "user remove ann"));
    succeed(grpc("user-root", "user add ann --role admin --no-password"));
    assert_eq!(is_accepted("removed"), [false; 3]);
    assert!(get().starts_with("NOAUTH"));
    assert!(events.any(|line| line.contains("NOAUTH")));

    let Some(faketime) = crate::faults::faketime() else {
        return eprintln!("skipped: the rest needs faketime");
    };
    let issue_at = |offset| {
        let clock = [("LD_PRELOAD", faketime.to_str().unwrap()), ("FAKETIME", offset)];
        succeed(run(&directory, "cert issue --dir . --user ann", &clock, ""));
    };
    issue_at("+55");
    succeed(grpc("user-root", "user remove ann"));
    succeed(grpc("user-root", "user add ann --role admin --no-password"));
    assert_eq!(is_accepted("user-ann"), [false; 3]);
    let (_, refusal) = grpc("user-ann", "get k");
    assert!(refusal.contains("issue a new one after that minute"), "{refusal}");
    issue_at("+70");
    assert_eq!(is_accepted("user-ann"), [true; 3]);
}

#[test]
fn flags_override_environment_without_creating_stray_file() {
    let cluster = Plan::nodes(1).start();
    let directory = cluster.scratch();
    let endpoint = cluster.node(1).endpoint();
    let add = |flags: &str, environment: &[(&str, &str)]| {
        run(directory, format!("user add ann --no-password {flags}").trim(), environment, "")
    };
    let at = format!("--endpoint {endpoint}");
    let in_cluster = ("KVORUM_ENDPOINT", &*endpoint);
    let in_file = ("KVORUM_USERS_FILE", "variable.toml");
    for (code, text) in [add("", &[in_cluster]), add(&at, &[in_file])] {
        assert!(code == 1 && text.contains("NOUSERS") && text.contains("--users-file"), "{text}");
    }
    assert_eq!(add(&format!("{at} --users-file flag.toml"), &[]).0, 2);
    assert_eq!(run(directory, "token revoke --id 1", &[], "").0, 2);
    fs::write(directory.join("node.toml"), "auth = 'required'").unwrap();
    assert_eq!(add("", &[("KVORUM_CONFIG", "node.toml")]).0, 2);
    // As on a host that has joined, which has no users file.
    fs::create_dir(directory.join("kvorum-secrets")).unwrap();
    assert_eq!(add("", &[]).0, 2);
    assert_eq!(add("--users-file kvorum-secrets/users.toml", &[]), (0, String::new()));
    assert_eq!(add("", &[]).0, 2);
    let exists = |name| directory.join(name).exists();
    assert!(!exists("users.toml") && !exists("variable.toml") && !exists("flag.toml"));

    assert_eq!(add("--users-file flag.toml", &[in_cluster, in_file]), (0, String::new()));
    assert!(succeed(add("", &[in_cluster, in_file])).contains("in variable.toml"));
    fs::remove_dir_all(directory.join("kvorum-secrets")).unwrap();
    assert!(succeed(add("", &[])).contains("in users.toml"));
    fs::remove_file(directory.join("users.toml")).unwrap();
    fs::write(directory.join("kvorum.toml"), "users_file = './users.toml'").unwrap();
    assert!(succeed(add("", &[])).contains("in users.toml"));
    assert!(exists("users.toml") && exists("variable.toml") && exists("flag.toml"));
    let file = |line| succeed(run(directory, line, &[in_file], ""));
    file("role add shop --allow read,scan");
    file("role revoke shop --verbs scan");
    file("user grant ann --role shop");
    assert_eq!(file("user list"), "ann\tshop");
    assert!(file("role list").ends_with("shop\tread on * in *"));
}
