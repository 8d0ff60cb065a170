//! Data directories written by earlier releases open whole. `fixtures/generate.py` made them and
//! describes their contents.

use std::fs;
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_client::backup::KeyspaceRequest;
use kvorum_client::{Client, EventKind, Options, Watch};
use kvorum_core::format::{FEATURE_LEVELS, SEGMENT};
use kvorum_core::{Hlc, Version};
use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Node, Plan, http, oldest_segment, until};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::clocks::read_changes;
use crate::membership::force_recovery;
use crate::staging::{commit, stage};
use crate::watch::Watching;

/// Unpacks a fixture into a cluster that is not running; also returns its manifest.
fn unpack(name: &str) -> (Cluster, Value) {
    let mut cluster = Plan::nodes(3).full_segments().prepare();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/{name}.tar.gz"));
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(cluster.scratch()).status();
    assert!(tar.unwrap().success());
    let manifest = fs::read(cluster.scratch().join("manifest.json")).unwrap();
    let manifest: Value = serde_json::from_slice(&manifest).unwrap();
    if manifest["password"].is_string() {
        // Its nodes required logins.
        cluster.set("auth", "disabled");
    }
    for (number, node) in (1..).zip(cluster.nodes_mut()) {
        if let Some(region) = manifest["regions"][format!("{number}")].as_str() {
            node.set("region", region);
        }
        for (name, value) in manifest["settings"].as_object().unwrap() {
            node.set(name, value.as_str().unwrap());
        }
    }
    (cluster, manifest)
}

/// Repeats the requests of the manifest, and expects the responses that the old release gave.
fn assert_whole(cluster: &Cluster, manifest: &Value) {
    let checks = manifest["checks"].as_array().unwrap();
    assert!(checks.len() > 100);
    for (check, node) in checks.iter().zip(cluster.nodes().iter().cycle()) {
        let text = |field: &str| check[field].as_str().unwrap();
        let headers = check["headers"].as_object().unwrap().iter();
        let headers: Vec<_> =
            headers.map(|(name, value)| (name.as_str(), value.as_str().unwrap())).collect();
        // Transactions were not atomic unless they said so.
        let mut body = text("body").to_owned();
        if text("path").ends_with("/txn") {
            let mut txn: Value = serde_json::from_str(&body).unwrap();
            txn["atomic"] = json!(txn["atomic"] == true);
            body = txn.to_string();
        }
        let response = until("the partition serves", || {
            let port = node.ports().http;
            let body = body.as_bytes();
            let response = http::request(port, text("method"), text("path"), &headers, body);
            response.ok().filter(|response| response.status < 500)
        });
        assert_eq!(json!(response.status), check["status"], "{}", text("path"));
        for (field, expected) in check["response"].as_object().unwrap() {
            assert_eq!(&response.json()[field], expected, "{field} of {}", text("path"));
        }
    }
    let mut client = cluster.node(1).resp();
    for database in ["0", "1"] {
        assert!(client.say(&["SELECT", database]).is_ok());
        let expiry = Answer::Integer(manifest["expires_at_ms"].as_i64().unwrap());
        assert_eq!(client.say(&["PEXPIRETIME", "expiring"]), expiry);
        assert!(client.say(&["SET", "new", "write"]).is_ok());
    }
    assert_redis_replies(cluster.node(2), manifest);
    // Replication would hide a node that dropped its own data.
    for node in cluster.nodes() {
        let log = node.log();
        assert!(
            !log.contains("damage") && !log.contains("are being rebuilt from other nodes"),
            "{log}"
        );
        assert!(!log.contains("corrupt"), "{log}");
    }
}

/// Repeats the Redis commands of the manifest, and expects the replies that the old release gave.
fn assert_redis_replies(node: &Node, manifest: &Value) {
    for (line, expected) in manifest["redis"].as_object().into_iter().flatten() {
        let mut stream = TcpStream::connect(("127.0.0.1", node.ports().resp)).unwrap();
        write!(stream, "{line}\r\nQUIT\r\n").unwrap();
        assert_eq!(json!(read_to_string(stream).unwrap()), *expected, "{line}");
    }
}

/// The first start migrates the cluster, and the second reads old and new formats side by side.
fn opens_whole(name: &str) {
    let (mut cluster, manifest) = unpack(name);
    for _ in 0..2 {
        cluster.start_all();
        assert_whole(&cluster, &manifest);
        for node in cluster.nodes() {
            let status = http::get(node.ports().http, "/v1/cluster/rebalance").unwrap().json();
            assert!(status["feature_level"].as_u64() >= Some(FEATURE_LEVELS.0.into()), "{status}");
            assert_eq!(node.segment_version(), SEGMENT.current);
        }
        let expiring = ["HSETEX", "migrated", "EX", "1000", "FIELDS", "1", "f", "v"];
        let answer = until("a command of feature level 5 runs", || {
            Some(cluster.node(3).resp().say(&expiring)).filter(|answer| !answer.is_not_executed())
        });
        assert_eq!(answer, Answer::Integer(1));
        cluster.kill_all();
    }
}

#[test]
fn the_log_engine_of_b5e232b_opens() {
    opens_whole("b5e232b/data/log");
}

#[test]
fn encrypted_data_of_b5e232b_opens() {
    opens_whole("b5e232b/data/encrypted");
}

#[test]
fn the_redb_engine_of_b5e232b_opens() {
    opens_whole("b5e232b/data/redb");
}

#[test]
fn the_fjall_engine_of_b5e232b_opens() {
    opens_whole("b5e232b/data/fjall");
}

#[test]
fn the_sqlite_engine_of_b5e232b_opens() {
    opens_whole("b5e232b/data/sqlite");
}

#[test]
fn the_log_engine_of_a4e0787_opens() {
    opens_whole("a4e0787/data/log");
}

#[test]
fn encrypted_data_of_a4e0787_opens() {
    opens_whole("a4e0787/data/encrypted");
}

#[test]
fn the_redb_engine_of_a4e0787_opens() {
    opens_whole("a4e0787/data/redb");
}

#[test]
fn the_fjall_engine_of_a4e0787_opens() {
    opens_whole("a4e0787/data/fjall");
}

#[test]
fn the_sqlite_engine_of_a4e0787_opens() {
    opens_whole("a4e0787/data/sqlite");
}

#[test]
fn the_log_engine_of_b999370c_opens() {
    opens_whole("b999370c/data/log");
}

#[test]
fn encrypted_data_of_b999370c_opens() {
    opens_whole("b999370c/data/encrypted");
}

#[test]
fn the_redb_engine_of_b999370c_opens() {
    opens_whole("b999370c/data/redb");
}

#[test]
fn the_fjall_engine_of_b999370c_opens() {
    opens_whole("b999370c/data/fjall");
}

#[test]
fn the_sqlite_engine_of_b999370c_opens() {
    opens_whole("b999370c/data/sqlite");
}

#[test]
fn a_backup_of_b999370c_restores() {
    let (source, manifest) = unpack("b999370c/data/log");
    let cluster = Plan::nodes(3).full_segments().start();
    let location = source.scratch().join("backups");
    cluster.cli(1, &["backup", "restore", location.to_str().unwrap(), "--replace", "--yes"]);
    assert_redis_replies(cluster.node(1), &manifest);
}

#[test]
fn recovery_of_migrated_cluster_rejects_lost_positions() {
    let (mut cluster, _) = unpack("a4e0787/data/log");
    cluster.start_all();
    cluster.cli(3, &["cluster", "wait"]);
    cluster.kill_all();
    for id in [1, 2] {
        cluster.node(id).wipe();
    }
    force_recovery(&mut cluster);
    let node = cluster.node(3);
    let refusals = |version: Version| {
        let watch = Watch::prefix("k").after_version(version);
        let errors =
            [Watching::try_at(node, watch).err(), read_changes(node, "k", version.hlc).err()];
        errors.map(|error| error.map(|error| error.code().to_owned()))
    };
    let compacted = [Some("COMPACTED".to_owned()), Some("COMPACTED".to_owned())];
    Watching::at(node, Watch::key("k"));
    let kept = node.rpc().put("k", "kept").unwrap().version;
    let lost = Version { hlc: Hlc::from_wall_ms(kept.hlc.wall_ms() + 50_000), ..kept };
    assert_eq!(refusals(kept), [None, None]);
    assert_eq!(refusals(lost), compacted);

    // The rank of the survivor.
    let epoch = 3;
    let marked = until("the leader marks its entries", || {
        Some(node.rpc().put("k", "marked").unwrap().version).filter(|new| new.hlc.has_mark(epoch))
    });
    assert_eq!(refusals(marked), [None, None]);
    assert_eq!(refusals(lost), compacted);
}

/// Starts a fixture with logins required; also returns the password of its users.
fn start_with_users(name: &str) -> (Cluster, String) {
    let (mut cluster, manifest) = unpack(name);
    for node in cluster.nodes_mut() {
        node.set("auth", "required");
        node.set("cluster_secret", "0123456789abcdef");
        // It stands in for a users file, so the users can only come from the metadata.
        node.set("jwt_secret", "0123456789abcdef0123456789abcdef");
        node.start();
    }
    cluster.node_mut(3).await_whole();
    (cluster, manifest["password"].as_str().unwrap().to_owned())
}

#[test]
fn secured_data_of_b999370c_does_not_open_without_auth() {
    let (mut cluster, _) = unpack("b999370c/data/log");
    cluster.node_mut(1).unset("auth");
    let refusal = cluster.node(1).refuse().sentence;
    assert!(refusal.contains("the cluster requires logins"), "{refusal}");
}

#[test]
fn b999370c_user_keeps_acl_rules() {
    let (cluster, password) = start_with_users("b999370c/data/log");
    let mut client = cluster.node(3).resp();
    assert!(client.say(&["AUTH", "app", &password]).is_ok());
    until("app reads", || client.say(&["GET", "k20"]).value().map(drop));
    assert_eq!(client.say(&["PUBLISH", "news.eu", "m"]), Answer::Integer(0));
    for denied in
        [&["GET", "k10"][..], &["STRLEN", "k20"], &["SET", "k20", "v"], &["PUBLISH", "c", "m"]]
    {
        assert!(client.say(denied).error().unwrap().starts_with("NOPERM"), "{denied:?}");
    }
}

#[test]
fn a4e0787_users_keep_passwords_and_roles() {
    let (cluster, password) = start_with_users("a4e0787/data/log");
    let password = password.as_str();
    let joined = cluster.node(3);
    let mut client = joined.resp();
    assert!(client.say(&["AUTH", "bob", "another"]).error().unwrap().starts_with("WRONGPASS"));
    assert!(client.say(&["AUTH", "bob", password]).is_ok());
    until("bob reads", || client.say(&["GET", "k10"]).value().map(drop));
    for denied in [&["GET", "k20"][..], &["SET", "k10", "v"]] {
        assert!(client.say(denied).error().unwrap().starts_with("NOPERM"), "{denied:?}");
    }
    assert!(client.say(&["AUTH", "ann", password]).is_ok());
    until("ann writes", || client.say(&["SET", "k20", "v"]).is_ok().then_some(()));
    let endpoint = joined.endpoint();
    let login = ["--user", "ann", "--password-file", "/dev/stdin", "--endpoint", &endpoint];
    let revoke = [&["token", "revoke", "--issued-to", "bob"], &login[..]].concat();
    let (code, text) = kvorum_e2e::run_with(&revoke, &[], password);
    assert_eq!(code, 0, "{text}");
    assert_eq!(client.say(&["ACL", "DELUSER", "bob"]), Answer::Integer(1));
}

#[test]
fn restore_in_migrated_cluster_does_not_wait_for_dead_replica() {
    let runtime = Runtime::new().unwrap();
    let _context = runtime.enter();
    let (mut cluster, _) = unpack("b5e232b/data/log");
    cluster.start_all();
    cluster.cli(1, &["cluster", "wait"]);
    let backup = Client::new(Options::new([cluster.node(1).endpoint()])).unwrap().backup();
    let definition = KeyspaceRequest { name: "default".into(), ..KeyspaceRequest::default() };
    let request = commit(&runtime.block_on(stage(&backup, definition, 0)), true);
    cluster.node_mut(3).kill();
    runtime.block_on(backup.commit_restore(request.clone())).unwrap();
    runtime.block_on(backup.commit_restore(request)).unwrap();
    for via in [1, 2] {
        cluster.cli(via, &["keyspace", "create", "again", "--database=3"]);
        cluster.cli(via, &["keyspace", "drop", "again", "--yes"]);
    }
}

#[test]
fn blank_node_and_gateway_adopt_b5e232b_partitions() {
    let (mut cluster, _) = unpack("b5e232b/data/log");
    cluster.node(1).wipe();
    cluster.start_all();
    let mut gateway = cluster.gateway(1);
    gateway.start();
    gateway.await_whole();
    for node in cluster.nodes().iter().chain([&gateway]) {
        assert_eq!(crate::layouts::partitions(node), 16);
        until("old data is served", || {
            (node.resp().say(&["EXISTS", "expiring"]) == Answer::Integer(1)).then_some(())
        });
    }
}

#[test]
fn log_format_3_opens() {
    opens_whole("log-3/data/log");
}

#[test]
fn encrypted_log_format_3_opens() {
    opens_whole("log-3/data/encrypted");
}

#[test]
fn log_format_4_opens() {
    opens_whole("log-4/data/log");
}

#[test]
fn encrypted_log_format_4_opens() {
    opens_whole("log-4/data/encrypted");
}

#[test]
fn the_index_table_of_log_format_4_opens() {
    opens_whole("log-4/data/redb");
}

#[test]
fn log_format_5_opens_with_metadata_and_split() {
    opens_whole("log-5/data/log");
}

#[test]
fn log_format_6_opens_with_its_regions() {
    opens_whole("log-6/data/log");
}

#[test]
fn log_format_7_opens_with_its_collections() {
    opens_whole("log-7/data/log");
}

#[test]
fn log_format_8_opens_with_its_settings() {
    opens_whole("log-8/data/log");
}

#[test]
fn log_format_9_opens() {
    opens_whole("log-9/data/log");
}

#[test]
fn paged_values_and_aliases_open() {
    opens_whole("log-9/paging/log");
}

#[test]
fn field_expiries_functions_and_cache_policies_open() {
    opens_whole("log-9/extras/log");
}

#[test]
fn undo_records_of_formats_2_and_3_give_past_values() {
    for fixture in ["log-9/undo-2/log", "log-9/undo-3/log"] {
        let (mut cluster, _) = unpack(fixture);
        cluster.start_all();
        let keys = until("the keys are listed", || {
            let list =
                http::get(cluster.node(1).ports().http, "/v1/keyspaces/default/keys?limit=1000");
            list.ok()?.json()["keys"].as_array().cloned()
        });
        let version = |key: &Value| key["version"].as_str().unwrap().parse::<Version>().unwrap();
        let changed = version(keys.iter().find(|key| key["key"] == "paged").unwrap());
        let before = keys.iter().map(version).filter(|one| *one < changed).max().unwrap();
        let mut watching = Watching::at(cluster.node(1), Watch::key("paged").after_version(before));
        let mut parts = Vec::new();
        while parts.len() < 3 {
            for event in watching.next().unwrap().events {
                let EventKind::Put { value: Some(value), .. } = event.kind else {
                    panic!("no put")
                };
                parts.push(value.slice(40_300..40_306));
            }
        }
        assert_eq!(parts, ["string", "firstg", "deltag"], "{fixture}");
    }
}

#[test]
fn encrypted_log_format_9_opens() {
    opens_whole("log-9/data/encrypted");
}

#[test]
fn log_format_9_index_table_opens_with_manifest() {
    opens_whole("log-9/data/redb");
}

#[test]
fn log_format_8_history_spans_split() {
    let (mut cluster, manifest) = unpack("log-8/data/log");
    cluster.start_all();
    let mut checks = manifest["checks"].as_array().unwrap().iter();
    let before = checks.find(|check| check["path"] == "/v1/keyspaces/default/keys/k44").unwrap();
    let version = before["response"]["version"].as_str().unwrap();
    let watch = Watch::key("k45").after_version(version.parse().unwrap());
    let mut watching = Watching::at(cluster.node(1), watch);
    let mut lines = Vec::new();
    while lines.len() < 2 {
        lines.extend(watching.lines());
    }
    assert!(lines[0].contains("first") && lines[1].contains("second"), "{lines:?}");
}

#[test]
fn b5e232b_cluster_grows_and_drains_founder() {
    let (mut cluster, manifest) = unpack("b5e232b/data/log");
    cluster.start_all();
    let joiner = cluster.joiner(1);
    for (name, value) in manifest["settings"].as_object().unwrap() {
        joiner.set(name, value.as_str().unwrap());
    }
    cluster.start_all();
    cluster.cli(2, &["cluster", "drain", "1", "--yes", "--timeout=3m"]);
    cluster.cli(2, &["cluster", "wait", "--timeout=1m"]);
    assert_whole(&cluster, &manifest);
}

#[test]
fn unknown_segment_version_stops_node_without_writing() {
    let (cluster, _) = unpack("b5e232b/data/log");
    let segment = oldest_segment(cluster.node(1).data_dir());
    let mut bytes = fs::read(&segment).unwrap();
    for header in [0, bytes.len() - 4096] {
        bytes[header + 8] = 99;
    }
    fs::write(&segment, bytes).unwrap();
    // The lock is taken before anything is read, and that release had no file for it.
    fs::write(segment.with_file_name(".lock"), "").unwrap();
    let files = || -> Vec<(Vec<u8>, PathBuf)> {
        let entries = fs::read_dir(segment.parent().unwrap()).unwrap();
        entries
            .map(|entry| entry.unwrap().path())
            .map(|path| (fs::read(&path).unwrap(), path))
            .collect()
    };
    let before = files();
    let refusal = cluster.node(1).refuse();
    assert_eq!(refusal.code, Some(78));
    assert!(refusal.sentence.contains("unknown log segment format version 99"), "{refusal:?}");
    assert!(files() == before, "the data has changed");
}

#[test]
fn metadata_format_4_and_move_records_open() {
    let (mut cluster, manifest) = unpack("level-6/moves/log");
    cluster.start_all();
    assert_whole(&cluster, &manifest);
    let mut client = cluster.node(1).resp();
    client.select(5).unwrap();
    assert_eq!(client.say(&["MOVE", "moved", "0"]), Answer::Integer(1));
}
