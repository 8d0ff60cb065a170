//! Data directories written by earlier releases open whole. `fixtures/generate.py` made them and
//! describes their contents.

use std::fs;
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_client::backup::KeyspaceRequest;
use kvorum_client::{Client, EventKind, Options, Watch};
use kvorum_core::{Hlc, Version};
use kvorum_e2e::resp::Answer;
use kvorum_e2e::{Cluster, Node, Plan, http, oldest_segment, until};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::clocks::read_changes;
use crate::membership::force_recovery;
use crate::permissions::{authorization, cluster_status, log_in, require_login};
use crate::staging::{commit, stage};
use crate::watch::Watching;

/// Unpacks a fixture into a cluster that is not running; also returns its manifest.
fn unpack(name: &str) -> (Cluster, Value) {
    let mut cluster = Plan::nodes(3).prepare();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/{name}.tar.gz"));
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(cluster.scratch()).status();
    assert!(tar.unwrap().success());
    let manifest = fs::read(cluster.scratch().join("manifest.json")).unwrap();
    let manifest: Value = serde_json::from_slice(&manifest).unwrap();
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
        let response = until("the partition serves", || {
            let port = node.ports().http;
            let body = text("body").as_bytes();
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
    for (line, expected) in manifest["redis"].as_object().into_iter().flatten() {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.node(2).ports().resp)).unwrap();
        write!(stream, "{line}\r\nQUIT\r\n").unwrap();
        assert_eq!(json!(read_to_string(stream).unwrap()), *expected, "{line}");
    }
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

fn opens_whole(name: &str) {
    let (mut cluster, manifest) = unpack(name);
    // The second start reads old and new formats side by side.
    for _ in 0..2 {
        cluster.start_all();
        assert_whole(&cluster, &manifest);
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
fn a4e0787_data_survives_feature_level_raise() {
    for variant in ["log", "encrypted", "redb"] {
        let (mut cluster, manifest) = unpack(&format!("a4e0787/data/{variant}"));
        cluster.start_all();
        cluster.cli(1, &["cluster", "wait"]);
        assert_whole(&cluster, &manifest);
        for node in cluster.nodes() {
            assert_eq!(node.segment_version(), 8, "a4e0787 could not open the directory");
        }
        cluster.cli(1, &["cluster", "upgrade", "--yes"]);
        for node in cluster.nodes() {
            until("the new segment version is written", || {
                node.resp().say(&["SET", "new", "write"]);
                (node.segment_version() > 8).then_some(())
            });
        }
        cluster.kill_all();
        cluster.start_all();
        assert_whole(&cluster, &manifest);
    }
}

#[test]
fn recovery_rejects_lost_positions_before_feature_level_raise() {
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

    cluster.cli(3, &["cluster", "upgrade", "--yes"]);
    // The rank of the survivor.
    let epoch = 3;
    let marked = until("the leader knows the feature level", || {
        Some(node.rpc().put("k", "marked").unwrap().version).filter(|new| new.hlc.has_mark(epoch))
    });
    assert_eq!(refusals(marked), [None, None]);
    assert_eq!(refusals(lost), compacted);
}

#[test]
fn a4e0787_users_keep_passwords_and_roles() {
    let (mut cluster, manifest) = unpack("a4e0787/data/log");
    let password = manifest["password"].as_str().unwrap();
    for node in cluster.nodes_mut() {
        node.set("auth", "required");
        node.set("cluster_secret", "0123456789abcdef");
        // It stands in for a users file, so the users can only come from the metadata.
        node.set("jwt_secret", "0123456789abcdef0123456789abcdef");
        node.start();
    }
    let joined = cluster.node_mut(3);
    joined.await_whole();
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
    assert!(code == 0 && text.contains("nodes of an older release may be running"), "{text}");
    assert_eq!(client.say(&["ACL", "DELUSER", "bob"]), Answer::Integer(1));
    let log = joined.log();
    let warning = log.lines().find(|line| line.contains("nodes of an older release may be"));
    assert!(warning.is_some_and(|line| line.contains("WARN") && line.contains("bob")), "{log}");
}

#[test]
fn only_a_permitted_command_raises_the_feature_level() {
    let (mut cluster, _) = unpack("b5e232b/data/log");
    require_login(&mut cluster);
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    let node = cluster.node(1);
    let level = || cluster_status(node)["feature_level"].as_u64().unwrap();
    let before = level();
    assert!(before < 3);
    let [mut reader, mut shop] = ["reader", "shop"].map(|user| log_in(node, user));
    let headers = [("authorization", authorization("shop"))];
    let path = "/v1/keyspaces/default/watch?prefix=other:";
    assert_eq!(http::request(node.ports().http, "GET", path, &headers, b"").unwrap().status, 403);
    for line in ["HSET h f v", "EVAL return(1) 1 k", "PUBLISH c m", "SUBSCRIBE c", "SCRIPT FLUSH"] {
        let answer = shop.say(&line.split(' ').collect::<Vec<_>>());
        assert!(answer.error().unwrap().starts_with("NOPERM"), "{line}: {answer:?}");
    }
    assert_eq!(level(), before);
    until("reader reads", || (reader.say(&["HLEN", "h"]) == Answer::Integer(0)).then_some(()));
    assert_eq!(level(), 3);
}

#[test]
fn backup_restore_raise_feature_level_only_on_request() {
    let (mut cluster, _) = unpack("b5e232b/data/log");
    cluster.start_all();
    cluster.cli(1, &["cluster", "wait"]);
    let node = cluster.node(1);
    let level = || {
        let status = http::get(node.ports().http, "/v1/cluster/rebalance").unwrap();
        status.json()["feature_level"].as_u64().unwrap()
    };
    let before = level();
    let backup = |line: &str, location: &Path| {
        let words = Vec::from_iter(line.split(' ').chain(location.to_str()));
        kvorum_e2e::run_with(&words, &[("KVORUM_ENDPOINT", &node.endpoint())], "")
    };
    let location = cluster.scratch().join("backups");
    let fixture =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/backup/fixtures/format-1/plain");
    for (line, location) in [("backup create", &location), ("backup restore", &fixture)] {
        let (code, text) = backup(line, location);
        assert!(code == 1 && text.contains("Pass --raise-feature-level"), "{line}: {text}");
        assert_eq!(level(), before);
    }
    for line in ["backup restore --dry-run", "backup restore --dry-run --raise-feature-level"] {
        let (code, text) = backup(&format!("{line} --replace"), &fixture);
        assert_eq!((code, level()), (0, before), "{line}: {text}");
        for part in ["would restore", "delete all keys of default", "level would have to rise"] {
            assert!(text.contains(part), "{line}: {text}");
        }
        assert_eq!(text.matches("cannot be undone").count(), 1, "{line}: {text}");
    }
    // The command of a4e0787 makes the same calls, without a flag.
    let (code, text) = backup("backup create --raise-feature-level", &location);
    assert_eq!((code, level()), (0, 4), "{text}");
    let (code, text) = backup("backup create", &location);
    assert_eq!((code, level()), (0, 4), "{text}");
}

#[test]
fn confirmed_unsealed_restore_does_not_wait_for_dead_replica() {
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
fn denied_script_or_transaction_keeps_feature_level() {
    let (mut cluster, _) = unpack("b5e232b/data/log");
    require_login(&mut cluster);
    cluster.nodes_mut().iter_mut().for_each(Node::start);
    cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    let node = cluster.node(1);
    let level = || cluster_status(node)["feature_level"].as_u64().unwrap();
    let before = level();
    let mut reader = log_in(node, "reader");
    for (lines, error) in [
        (&["MULTI", "HLEN h", "SET h v", "EXEC"][..], "NOPERM"),
        (&["MULTI", "HLEN h", "HSET h f v", "EXEC"], "EXECABORT"),
        (&["MULTI", "SCRIPT LOAD return(1)", "SET h v", "EXEC"], "EXECABORT"),
        (&["EVAL redis.call('set','k','v') 0"], "kvorum cluster upgrade"),
        (&["MULTI", "EVAL redis.call('set','k','v') 0", "EXEC"], "EXECABORT"),
        (&["MULTI", "SORT_RO l BY w*", "EXEC"], "kvorum cluster upgrade"),
    ] {
        let answers = lines.iter().map(|line| reader.say(&Vec::from_iter(line.split(' '))));
        let answers = Vec::from_iter(answers);
        assert_eq!(level(), before, "{lines:?}");
        assert!(answers.last().unwrap().error().unwrap().contains(error), "{answers:?}");
    }
    until("a permitted transaction runs", || {
        assert!(reader.say(&["MULTI"]).is_ok());
        assert_eq!(reader.say(&["HLEN", "h"]).error(), None);
        (reader.say(&["EXEC"]) == Answer::Array(vec![Answer::Integer(0)])).then_some(())
    });
    assert_eq!(level(), 3);
    assert_eq!(reader.say(&["EVAL", "return 1", "0"]), Answer::Integer(1));
}

#[test]
fn acl_rules_blocked_while_older_nodes_possible() {
    let mut source = Plan::nodes(1).prepare();
    let (mut target, _) = unpack("b5e232b/data/log");
    for cluster in [&mut source, &mut target] {
        require_login(cluster);
        cluster.nodes_mut().iter_mut().for_each(Node::start);
        cluster.nodes_mut().iter_mut().for_each(Node::await_whole);
    }
    let mut root = log_in(source.node(1), "root");
    until("the new cluster takes rules", || {
        root.say(&["ACL", "SETUSER", "app", "on", "&news.*", "+publish"]).is_ok().then_some(())
    });
    let run = |cluster: &Cluster, line: &str| {
        let endpoint = cluster.node(1).endpoint();
        let login = ["--user", "root", "--password-file", "/dev/stdin", "--endpoint", &endpoint];
        kvorum_e2e::run_with(&Vec::from_iter(line.split(' ').chain(login)), &[], "password")
    };
    let location = source.scratch().join("backups");
    let (code, text) = run(&source, &format!("backup create {}", location.display()));
    assert_eq!(code, 0, "{text}");
    let restore =
        format!("backup restore {} --replace --yes --raise-feature-level", location.display());
    let grant = "role add rules --keyspace @acl --prefix +publish --allow read";
    for line in [&restore, grant] {
        let (code, text) = run(&target, line);
        assert!(code != 0 && text.contains("need feature level 5"), "{line}: {text}");
    }
}
