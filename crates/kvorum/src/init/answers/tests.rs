//! The settings that follow from answers, as a server reads them.

use kvorum_server::config::{Config, Inputs, file_with};

use super::*;

fn answers(nodes: u32, node: u32, hosts: Option<&[&str]>, secure: bool) -> Answers {
    let hosts = hosts.map(|hosts| hosts.iter().map(|host| (*host).to_owned()).collect());
    let data_dir = format!("data/node{node}");
    Answers { nodes, hosts, node, replication_factor: nodes.min(3), data_dir, secure }
}

/// What a server makes of the file.
fn loaded(answers: &Answers) -> Config {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("kvorum.toml");
    let secrets = directory.path().join("secrets");
    if answers.secure {
        answers.make_secrets(&secrets).unwrap();
        assert!(answers.are_secrets_in(&secrets));
    }
    std::fs::write(&file, file_with(&answers.settings(&secrets).unwrap())).unwrap();
    Config::load(&Inputs { file: Some(file), ..Inputs::default() }).unwrap()
}

#[test]
fn local_nodes_get_distinct_ports_and_peers() {
    let options = loaded(&answers(3, 2, None, false)).node_options();
    let ports = options.advertised;
    assert_eq!((ports.resp_port, ports.grpc_port, ports.http_port), (6380, 50052, 8002));
    let peers: Vec<String> = options.peers.iter().map(ToString::to_string).collect();
    assert_eq!(peers, ["1=127.0.0.1:50051", "2=127.0.0.1:50052", "3=127.0.0.1:50053"]);
}

#[test]
fn remote_nodes_are_addressed_by_host_name() {
    let hosts = ["db1", "db2", "fd00::3"];
    let options = loaded(&answers(3, 1, Some(&hosts), true)).node_options();
    assert_eq!((options.advertised.host.as_str(), options.advertised.grpc_port), ("db1", 50051));
    let peers: Vec<String> = options.peers.iter().map(ToString::to_string).collect();
    assert_eq!(peers, ["1=db1:50051", "2=db2:50051", "3=[fd00::3]:50051"]);
    // Whoever wants no protection has said so, and the node starts all the same.
    let options = loaded(&answers(3, 2, Some(&hosts), false)).node_options();
    assert_eq!((options.advertised.host.as_str(), options.advertised.grpc_port), ("db2", 50051));
}

#[test]
fn a_node_alone_needs_no_peers() {
    assert!(loaded(&answers(1, 1, None, true)).node_options().peers.is_empty());
}

#[test]
fn second_host_creates_no_ca() {
    let hosts = ["db1", "db2"];
    let refused = |node, hosts: Option<&[&str]>| {
        answers(2, node, hosts, true).may_make_secrets(Path::new("secrets")).err()
    };
    assert_eq!((refused(1, Some(&hosts)), refused(2, None)), (None, None));
    let said = refused(2, Some(&hosts)).unwrap();
    assert!(said.starts_with("secrets has no certificate for node 2"), "{said}");
}

#[test]
fn each_node_has_one_host() {
    let check = |text: &str| one_for_each(&text.parse().unwrap(), 3);
    assert_eq!(check("localhost"), Ok(()));
    assert_eq!(check("a, b, c"), Ok(()));
    assert_eq!(check("a,b").unwrap_err(), "2 hosts named for 3 nodes");
    assert_eq!(check("a,,c").unwrap_err(), "invalid host \"\"");
}

#[test]
fn steps_for_other_hosts_depend_on_security() {
    let hosts = ["db1", "fd00::2"];
    let steps = answers(2, 1, Some(&hosts), false).other_nodes(Path::new("secrets"), &[]);
    let other =
        "kvorum init --nodes 2 --hosts db1,fd00::2 --node 2 --replication-factor 2 --secure no";
    assert!(steps.contains(other), "{steps}");
    let invited = [("fd00::2", PathBuf::from("secrets/node-2.join"))];
    let steps = answers(2, 1, Some(&hosts), true).other_nodes(Path::new("secrets"), &invited);
    let commands: Vec<&str> = steps.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    let moved = "scp secrets/node-2.join [fd00::2]: && rm secrets/node-2.join";
    assert_eq!(commands, [moved, "kvorum init --join node-2.join"]);
}
