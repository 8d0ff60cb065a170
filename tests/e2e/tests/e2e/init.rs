//! Nodes that are set up by `kvorum init`.

mod guide;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use kvorum_e2e::{Plan, kvorum, run_with};

#[test]
#[ignore = "slow"]
fn separately_initialized_nodes_form_secure_cluster() {
    let mut cluster = Plan::nodes(3).prepare();
    let secrets = cluster.scratch().join("secrets");
    let secrets = secrets.to_str().unwrap().to_owned();
    for id in 1..=3 {
        let file = cluster.scratch().join(format!("node{id}.toml"));
        let file = file.to_str().unwrap().to_owned();
        let node = id.to_string();
        let answers = ["--nodes", "3", "--node", &node, "--secure", "yes", "--yes"];
        let data = cluster.node(id).data_dir().to_str().unwrap().to_owned();
        let places = ["--secrets", &secrets, "--file", &file, "--data-dir", &data];
        // The scratch directory may be a volume of its own, where only a home directory can hold keys.
        let home = [("HOME", cluster.scratch().to_str().unwrap())];
        let (code, said) = run_with(&[&["init"], &answers[..], &places].concat(), &home, "");
        assert!(code == 0 && said.contains("kvorum server --config"), "{said}");
        // The ports are free ones; everything else is as it was written.
        cluster.node_mut(id).set_flag("config", &file);
    }
    for node in cluster.nodes_mut() {
        node.start();
    }
    let port = cluster.node(3).ports().grpc;
    let endpoint = format!("https://localhost:{port}");
    let secret = |name: &str| Path::new(&secrets).join(name).to_str().unwrap().to_owned();
    let ca = secret("ca.crt");
    let token = secret("token");
    let who = [("KVORUM_TLS_CA", ca.as_str()), ("KVORUM_TOKEN_FILE", token.as_str())];
    let try_put = || run_with(&["put", "k", "v", "--endpoint", &endpoint], &who, "");
    kvorum_e2e::until("the cluster takes writes", || (try_put().0 == 0).then_some(()));
    let (code, said) = run_with(&["get", "k", "--endpoint", &endpoint], &who[..1], "");
    assert_eq!(code, 1, "nobody may read without a login: {said}");
}

#[test]
fn remote_node_waits_for_first_nodes_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let file = path("kvorum.toml");
    let secrets = path("secrets");
    let init = |node: &str| {
        let answers = ["--hosts", "db1,db2,db3", "--nodes", "3", "--node", node, "--yes"];
        let places =
            ["--secrets", &secrets, "--file", &file, "--force", "--data-dir", &path("data")];
        run_with(&[&["init"], &answers[..], &places].concat(), &[], "")
    };
    let (code, said) = init("2");
    assert_eq!((code, said.contains("run `kvorum init` for node 1")), (2, true), "{said}");
    assert!(!Path::new(&secrets).exists() && !Path::new(&file).exists());
    assert_eq!(init("1").0, 0);
    let (code, said) = init("2");
    assert_eq!((code, said.contains("kvorum init --join node-2.join")), (2, true), "{said}");
}

/// Runs a command line in a directory; returns its exit code and all that it printed.
fn run_in(dir: &Path, line: &str) -> (i32, String) {
    fs::create_dir_all(dir).unwrap();
    let mut command = Command::new(kvorum());
    let output = command.args(line.split(' ')).env_clear().current_dir(dir).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), said)
}

#[track_caller]
fn expect(dir: &Path, line: &str, code: i32, words: &str) {
    let (found, said) = run_in(dir, line);
    assert!(found == code && said.contains(words), "{line}: {found}: {said}");
}

#[test]
#[ignore = "slow"]
fn invitation_carries_settings_without_silent_overwrite() {
    let root = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| root.path().join(name));
    expect(&first, "init --hosts db1 --yes --secrets vault", 0, "KVORUM_ENDPOINT=db1:50051");
    let config = fs::read_to_string(first.join("kvorum.toml")).unwrap();
    fs::write(first.join("kvorum.toml"), config + "segment_size = \"128MiB\"\nzone = \"a\"\n")
        .unwrap();
    expect(&first, "cert issue --user ann", 0, "vault/user-ann.crt");
    expect(&first, "invite db2:50051", 2, "without a port");
    expect(&first, "invite localhost", 2, "cannot reach localhost");
    expect(&first, "invite db2 --node 1", 2, "the member on this host");
    expect(&first, "invite db2 --file ../two", 0, "lacks these settings of kvorum.toml: zone\n");
    assert_eq!(fs::metadata(root.path().join("two")).unwrap().mode() & 0o777, 0o600);
    expect(&first, "invite db3 --file ../two", 2, "--force replaces it");
    expect(&first, "invite db3", 0, "the join file of node 3");

    let whole = fs::read_to_string(root.path().join("two")).unwrap();
    fs::write(root.path().join("half"), &whole[..whole.len() / 2]).unwrap();
    expect(&second, "init --join ../half", 1, "truncated");
    assert_eq!(fs::read_dir(&second).unwrap().count(), 0);
    expect(&second, "init --join ../two", 0, "kvorum server --config kvorum.toml");
    let config = fs::read_to_string(second.join("kvorum.toml")).unwrap();
    for line in ["node_num = 2", "join = \"db1:50051\"", "segment_size = \"128MiB\""] {
        assert!(config.contains(line), "{config}");
    }
    expect(&second, "invite db4", 1, "run this command on the host that has ca.key");
    expect(&second, "cert issue --node node-2", 1, "run this command on the host that has ca.key");

    let read = |name: &str| fs::read(second.join("kvorum-secrets").join(name)).unwrap();
    let before = [read("master.key"), read("node-2.key")];
    assert_eq!(before[0].len(), 65, "a key that is appended needs a line of its own");
    expect(&first, "invite db2 --node 2 --file ../two --force", 0, "node 2");
    expect(&second, "init --join ../two", 2, "kvorum.toml already exists");
    expect(&second, "init --join ../two --file other.toml", 2, "node-2.key already exists");
    assert_eq!([read("master.key"), read("node-2.key")], before);
    expect(&second, "init --join ../two --force", 0, "node 2");
    assert!(read("master.key") == before[0] && read("node-2.key") != before[1]);
}

#[test]
fn invited_node_on_same_host_gets_distinct_ports() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    expect(dir, "init --nodes 1 --secure no --yes", 0, "node 1");
    expect(dir, "invite localhost", 2, "kvorum server --join");
    expect(dir, "init --nodes 1 --secure yes --yes --force", 0, "node 1");
    expect(dir, "invite db2", 2, "loopback only");
    expect(dir, "invite localhost", 0, "kvorum init --join");
    expect(dir, "init --join kvorum-secrets/node-2.join", 0, "--config node2.toml");
    expect(dir, "config check --config node2.toml", 0, "grpc_port = 50052");
}

#[test]
fn prompts_for_settings_and_keeps_existing_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("kvorum.toml");
    let file = file.to_str().unwrap();
    let data = directory.path().join("some where");
    let typed = format!("1\n\n{}\nno\n", data.display());
    let (code, said) = run_with(&["init", "--file", file], &[], &typed);
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("How many nodes"), "{said}");
    let written = fs::read_to_string(file).unwrap();
    assert!(written.contains(&format!("data_dir = \"{}\"", data.display())), "{written}");
    let (code, said) = run_with(&["init", "--file", file, "--yes"], &[], "");
    assert_eq!((code, said.contains("--force replaces it")), (2, true), "{said}");
    assert_eq!(fs::read_to_string(file).unwrap(), written);
}
