//! Settings and the files they name, as people write them.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use kvorum_e2e::{Dev, Plan, PortBlock, run_with, until};

/// The settings that name files, and what [`make_files`] calls these.
const FILES: [(&str, &str); 9] = [
    ("config", "kvorum.toml"),
    ("users_file", "users.toml"),
    ("master_key_file", "master.key"),
    ("cluster_secret_file", "cluster.secret"),
    ("jwt_secret_file", "token.secret"),
    ("jwt_keys", "jwks.json"),
    ("tls_ca", "ca.crt"),
    ("tls_cert", "node-1.crt"),
    ("tls_key", "node-1.key"),
];

fn succeed(arguments: &[&str], input: &str) {
    let (code, text) = run_with(arguments, &[], input);
    assert_eq!(code, 0, "{arguments:?}: {text}");
}

fn make_files(dir: &Path) -> impl Fn(&str) -> String + use<> {
    let dir = dir.to_str().unwrap().to_owned();
    succeed(&["secrets", "--dir", &dir, "localhost"], "");
    let path = move |name: &str| format!("{dir}/{name}");
    fs::write(path("kvorum.toml"), "auth = \"required\"\nbind = \"localhost\"\n").unwrap();
    fs::write(path("jwks.json"), r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#).unwrap();
    path
}

#[test]
#[ignore = "slow"]
fn config_check_reports_same_errors_as_server() {
    let mut cluster = Plan::nodes(1).full_segments().prepare();
    let path = make_files(cluster.scratch());
    let flags = FILES.map(|(setting, file)| {
        cluster.node_mut(1).set_flag(setting, &path(file));
        format!("--{}={}", setting.replace('_', "-"), path(file))
    });
    let check = [&["config", "check"][..], &flags.each_ref().map(String::as_str)].concat();
    let assert_refused = |file| {
        let (code, text) = run_with(&check, &[], "");
        assert_eq!((code, text.trim()), (1, &*cluster.node(1).refuse().sentence), "{file}");
    };
    for (_, file) in FILES {
        let good = fs::read(path(file)).unwrap();
        fs::write(path(file), "[wrong").unwrap();
        assert_refused(file);
        fs::remove_file(path(file)).unwrap();
        assert_refused(file);
        fs::write(path(file), good).unwrap();
    }
    succeed(&check, "");
}

#[test]
fn config_check_validates_paths_without_writing() {
    let dir = tempfile::tempdir().unwrap();
    let check = |flag, name| {
        run_with(&["config", "check", flag, dir.path().join(name).to_str().unwrap()], &[], "").0
    };
    fs::write(dir.path().join("log"), "half a line").unwrap();
    assert_eq!(
        ["log", "new", "missing/log", "."].map(|name| check("--audit-log", name)),
        [0, 0, 1, 1]
    );
    assert_eq!(["data/node1", "log/node1"].map(|name| check("--data-dir", name)), [0, 1]);
    assert_eq!(fs::read_to_string(dir.path().join("log")).unwrap(), "half a line");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
#[ignore = "slow"]
fn files_accept_bom_crlf_and_utf16() {
    let encodings: [fn(String) -> Vec<u8>; 2] =
        [String::into_bytes, |text| text.encode_utf16().flat_map(u16::to_le_bytes).collect()];
    for encode in encodings {
        let mut cluster = Plan::nodes(1).full_segments().prepare();
        let path = make_files(cluster.scratch());
        fs::write(path("password"), "pässword\n").unwrap();
        for file in FILES.map(|(_, file)| file).into_iter().chain(["token", "password", "ca.key"]) {
            let text = fs::read_to_string(path(file)).unwrap().replace('\n', "\r\n");
            fs::write(path(file), encode(format!("\u{feff}{text}"))).unwrap();
        }
        for (setting, file) in FILES {
            cluster.node_mut(1).set_flag(setting, &path(file));
        }
        cluster.node_mut(1).start();
        let endpoint = format!("127.0.0.1:{}, ", cluster.node(1).ports().grpc);
        let put = ["put", "k", "v", "--endpoint", &endpoint, "--tls-ca", &path("ca.crt")];
        let await_put = |login: &[&str]| {
            until(login[0], || (run_with(&[&put, login].concat(), &[], "").0 == 0).then_some(()));
        };
        await_put(&["--token-file", &path("token")]);
        let add = ["user", "add", "ann", "--role", "admin", "--users-file", &path("users.toml")];
        succeed(&add, "pässword");
        await_put(&["--user", "ann", "--password-file", &path("password")]);
        succeed(&["cert", "issue", "--node", "node-1", "--dir", &path("")], "");
        succeed(&["token", "show", &path("token")], "");
    }
}

#[test]
fn empty_token_file_reported_as_cause() {
    let (code, text) = run_with(&["token", "show", "/dev/null"], &[], "");
    assert!(code != 0 && text.contains("/dev/null is empty"), "{text}");
}

#[test]
#[ignore = "slow"]
fn colocated_nodes_start_without_resp_and_peer_ports() {
    let mut cluster = Plan::nodes(3).full_segments().prepare();
    // A loopback address of this test's own, so that nobody else has the default ports.
    let [high, low] = cluster.node(1).ports().grpc.to_be_bytes();
    let host = format!("127.{high}.{low}.1");
    let addresses = [1, 2, 3].map(|id| format!("{host}:{}", cluster.node(id).ports().grpc));
    for node in cluster.nodes_mut() {
        node.set("bind", &host);
        for (setting, variable, value) in [
            ("node_num", "NODE_NUM", node.id().to_string()),
            ("grpc_port", "GRPC_PORT", node.ports().grpc.to_string()),
            ("http_port", "GOSSIP_PORT", node.ports().http.to_string()),
            ("peers", "PEERS", addresses.join(",")),
            ("resp_port", "KVORUM_RESP_PORT", String::new()),
            ("peer_port", "KVORUM_PEER_PORT", String::new()),
        ] {
            node.set_variable(setting, variable, &value);
        }
    }
    // Another start order gives the nodes other ports.
    for order in [[1, 2, 3], [3, 2, 1]] {
        for id in order {
            cluster.node_mut(id).start();
        }
        for address in &addresses {
            until("every node takes writes", || {
                (run_with(&["put", "k", "v", "--endpoint", address], &[], "").0 == 0).then_some(())
            });
        }
        cluster.kill_all();
    }
}

#[test]
fn dev_assigns_distinct_legacy_json_ports() {
    let block = PortBlock::take();
    let first = block.of(1).resp;
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "secret").unwrap();
    let dev = Dev::start(&[
        "--ephemeral",
        "--auto-ports",
        "--base-port-offset=11000",
        "--",
        "--legacy-json-port",
        &first.to_string(),
        "--jwt-secret-file",
        secret.path().to_str().unwrap(),
    ]);
    dev.event("ready");
    for port in first..first + 3 {
        assert!(TcpStream::connect(("127.0.0.1", port)).is_ok(), "{port}");
    }
}
