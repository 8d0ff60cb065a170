//! Nodes in containers: generated secrets, health checks and memory limits.

use std::fs;
use std::path::Path;

use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, MemoryGroup, Plan, checkpoint, exec, run_with, until};

/// Asks a node for its health, with the certificates in `certs` if it has some.
fn health(cluster: &Cluster, id: u32, certs: Option<&Path>) -> (i32, String) {
    let port = cluster.node(id).ports().http.to_string();
    let mut environment = vec![("KVORUM_HTTP_PORT", port)];
    if let Some(certs) = certs {
        let file = |name: String| certs.join(name).to_str().unwrap().to_owned();
        environment.push(("KVORUM_TLS_CA", file("ca.crt".to_owned())));
        environment.push(("KVORUM_TLS_CERT", file(format!("node-{id}.crt"))));
        environment.push(("KVORUM_TLS_KEY", file(format!("node-{id}.key"))));
    }
    let environment: Vec<(&str, &str)> =
        environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
    run_with(&["healthcheck"], &environment, "")
}

#[test]
fn health_check_reports_readiness_with_reason() {
    let mut cluster = Plan::nodes(2).full_segments().prepare();
    let (code, text) = health(&cluster, 1, None);
    assert_eq!((code, text.contains("is not ready")), (1, true), "{text}");
    // Alone it answers, but has nobody to found the cluster with.
    cluster.node_mut(1).start();
    until("node 1 answers", || health(&cluster, 1, None).1.contains("NOTSERVING").then_some(()));
    assert_eq!(health(&cluster, 1, None).0, 1);
    cluster.node_mut(2).start();
    until("node 1 is ready", || (health(&cluster, 1, None).0 == 0).then_some(()));
}

#[test]
#[ignore = "slow"]
fn what_secrets_makes_is_all_that_nodes_need() {
    let mut cluster = Plan::nodes(2).full_segments().prepare();
    let dir = cluster.scratch().join("secrets");
    let authority = cluster.scratch().join("authority");
    let make = || {
        let path = |path: &Path| path.to_str().unwrap().to_owned();
        let arguments = ["--dir", &path(&dir), "--authority", &path(&authority), "db1", "db2"];
        let output = exec("secrets", &arguments);
        assert!(output.status.success(), "{output:?}");
    };
    make();
    assert!(authority.join("ca.key").exists() && !dir.join("ca.key").exists());
    let file = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    for id in 1..=2 {
        let node = cluster.node_mut(id);
        for (setting, name) in [
            ("tls_ca", "ca.crt"),
            ("tls_cert", &*format!("node-{id}.crt")),
            ("tls_key", &*format!("node-{id}.key")),
            ("cluster_secret_file", "cluster.secret"),
            ("jwt_secret_file", "token.secret"),
            ("master_key_file", "master.key"),
            ("users_file", "users.toml"),
        ] {
            node.set(setting, &file(name));
        }
        node.set("auth", "required");
        node.start();
    }
    // The certificate is for db1, where nothing answers; the node is asked all the same.
    until("node 1 is ready", || (health(&cluster, 1, Some(&dir)).0 == 0).then_some(()));

    let secret = fs::read(dir.join("cluster.secret")).unwrap();
    let token = fs::read(dir.join("token")).unwrap();
    make();
    assert_eq!(fs::read(dir.join("cluster.secret")).unwrap(), secret, "secrets stay");
    assert_ne!(fs::read(dir.join("token")).unwrap(), token, "tokens are renewed");
    let endpoint = format!("localhost:{}", cluster.node(2).ports().grpc);
    let with =
        ["--endpoint", &endpoint, "--tls-ca", &file("ca.crt"), "--token-file", &file("token")];
    let put = exec("put", &[&["greeting", "hello"][..], &with].concat());
    assert!(put.status.success(), "{put:?}");
}

#[test]
#[ignore = "slow"]
fn default_settings_refuse_new_keys_before_oom() {
    // With the hash tag all keys are in one slot, like the members of a collection, and so in one
    // block of a checkpoint.
    for prefix in ["", "{tag}"] {
        let Some(group) = MemoryGroup::new() else {
            eprintln!("skipped: this process may not make a memory cgroup");
            return;
        };
        group.cap(256 << 20);
        let mut cluster =
            Plan::nodes(1).full_segments().on_disk().with("default_mode", "eventual").prepare();
        let node = cluster.node_mut(1);
        node.start_with(&group.lead().each_ref().map(String::as_str));
        node.start();
        node.await_whole();
        let padding = "k".repeat(4000);
        let key = |number: usize| format!("{prefix}{number}{padding}");
        let mut client = node.resp();
        let refusal = (0..1000).find_map(|batch| {
            let keys = Vec::from_iter((batch * 100..).take(100).map(key));
            let sets = Vec::from_iter(keys.iter().map(|key| vec![b"SET", key.as_bytes(), b"v"]));
            client.pipeline(&sets).iter().find_map(|answer| answer.error().map(str::to_owned))
        });
        assert!(refusal.as_ref().is_some_and(|text| text.starts_with("INDEXFULL ")), "{refusal:?}");
        // Overwrites need no memory, and make a checkpoint of the full index due.
        let older = checkpoint(node.data_dir());
        until("the full index has a checkpoint", || {
            let value = vec![b'v'; 1 << 20];
            for _ in 0..8 {
                assert!(client.call(&[b"SET", key(0).as_bytes(), &value]).unwrap().is_ok());
            }
            (checkpoint(node.data_dir()) > older).then_some(())
        });
        node.kill();
        node.start();
        node.await_whole();
        assert_eq!(node.resp().say(&["DEL", &key(1)]), Answer::Integer(1));
    }
}
