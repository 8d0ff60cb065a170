//! Nodes whose index is in a table on the disk. Each engine holds that of one node, so that one
//! cluster tries all of them, and every copy is compared with those of the others.

use std::fs;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Load, Plan, Tmpfs, exec, until};

use crate::crashes::verified;

/// The engine of each node, from node 1 on.
const ENGINES: [&str; 3] = ["redb", "fjall", "sqlite"];
/// The least memory that an index may have: half of it is for changes.
const INDEX_LIMIT: f64 = (1 << 20) as f64;

/// Small segments and little memory, so that tables are written all the time.
fn plan(mode: &str) -> Plan {
    let plan = Plan::nodes(3).with("default_mode", mode).with("index_limit", "1MiB");
    plan.with("max_value", "16KiB").with("segment_size", "256KiB")
}

fn start(plan: Plan) -> Cluster {
    let mut cluster = plan.prepare();
    for (node, engine) in cluster.nodes_mut().iter_mut().zip(ENGINES) {
        node.set("engine", engine);
    }
    cluster.start_all();
    cluster
}

/// All nodes are killed three times under load.
fn killed(mode: &str) {
    let mut cluster = start(plan(mode));
    let load = Load::with_values_of(1000, &cluster.resp_ports());
    for _ in 0..3 {
        load.await_progress(1000);
        cluster.kill_all();
        cluster.start_all();
    }
    load.await_progress(300);
    verified(load, &cluster);
}

#[test]
#[ignore = "slow"]
fn eventual_writes_survive_killing_all_nodes() {
    killed("eventual");
}

#[test]
#[ignore = "slow"]
fn strong_writes_survive_killing_all_nodes() {
    killed("strong");
}

/// Sets so many keys, many at a time. Who writes waits for an engine that does not keep up.
fn set(cluster: &Cluster, count: usize) -> Vec<String> {
    let mut resp = cluster.node(1).resp();
    let names: Vec<String> = (0..count).map(|number| format!("key{number:08}")).collect();
    for names in names.chunks(500) {
        let sets = names.iter().map(|name| vec![&b"SET"[..], name.as_bytes(), b"value"]);
        for answer in resp.pipeline(&sets.collect::<Vec<_>>()) {
            assert!(answer.is_ok(), "{answer:?}");
        }
    }
    names
}

#[test]
#[ignore = "slow"]
fn full_disks_allow_reads_and_writes_resume_later() {
    let disks: Option<Vec<Tmpfs>> = ENGINES.iter().map(|_| Tmpfs::mount(64 << 20)).collect();
    let Some(disks) = disks else {
        eprintln!("skipped: this process may not mount a file system");
        return;
    };
    let with_disk =
        |plan: Plan, (id, disk): (u32, &Tmpfs)| plan.data_dir(id, &disk.path().join("data"));
    // Memory for what is deleted while a table cannot be written, and spare segments large enough to
    // make room for it.
    let plan = plan("eventual").with("index_limit", "4MiB").with("segment_size", "1MiB");
    let mut cluster = start((1..).zip(&disks).fold(plan, with_disk));
    let names = set(&cluster, 6000);
    // Among them are those that are kept for deletions.
    until("six spare segments are ready", || {
        let mut taken = cluster.nodes().iter().map(|node| node.metric("kvorum_disk_bytes"));
        taken.all(|bytes| bytes >= f64::from(7 << 20)).then_some(())
    });
    let fillers: Vec<_> = disks.iter().map(Tmpfs::fill).collect();
    let mut resp = cluster.node(1).resp();
    let value = [b'v'; 8 << 10];
    until("values are refused", || {
        let answer = resp.call(&[b"SET", b"big", &value]).unwrap();
        answer.error().is_some_and(|text| text.starts_with("DISKFULL ")).then_some(())
    });
    let (deleted, kept) = names.split_at(3000);
    let delete = |resp: &mut Resp| {
        let deletes = deleted.iter().map(|name| vec![&b"DEL"[..], name.as_bytes()]);
        let answers = resp.pipeline(&deletes.collect::<Vec<_>>());
        answers.iter().filter(|answer| matches!(answer, Answer::Integer(_))).count()
    };
    // They go on as long as there is room for them beside what the tables need.
    assert!(delete(&mut resp) > 0, "no deletion is taken");
    for (node, engine) in cluster.nodes_mut().iter_mut().zip(ENGINES) {
        node.assert_running();
        let mut resp = node.resp();
        assert_eq!(resp.say(&["GET", &kept[0]]).value(), Some(&b"value"[..]), "{engine}");
    }
    // What was stopped on a full disk starts on it.
    cluster.kill_all();
    cluster.start_all();
    for filler in fillers {
        fs::remove_file(filler).unwrap();
    }
    let mut resp = cluster.node(1).resp();
    until("values are taken again", || {
        resp.call(&[b"SET", b"big", &value]).unwrap().is_ok().then_some(())
    });
    until("all is deleted", || (delete(&mut resp) == deleted.len()).then_some(()));
    for (node, engine) in cluster.nodes().iter().zip(ENGINES) {
        let mut resp = node.resp();
        assert_eq!(resp.say(&["GET", &kept[999]]).value(), Some(&b"value"[..]), "{engine}");
        assert_eq!(resp.say(&["GET", &deleted[0]]), Answer::Null, "{engine}");
    }
}

#[test]
#[ignore = "slow"]
fn nodes_hold_more_keys_than_their_memory_does() {
    const KEYS: usize = 20_000;
    let mut cluster = start(plan("eventual"));
    let names = set(&cluster, KEYS);
    cluster.kill_all();
    cluster.start_all();
    for (node, engine) in cluster.nodes().iter().zip(ENGINES) {
        until(&format!("{engine} has all keys"), || {
            (node.metric("kvorum_keys") as usize == KEYS).then_some(())
        });
        let memory = node.metric("kvorum_index_bytes");
        assert!(memory <= INDEX_LIMIT, "{engine}: {memory}");
        let value = node.resp().say(&["GET", &names[KEYS / 2]]);
        assert_eq!(value.value(), Some(&b"value"[..]), "{engine}");
    }
}

#[test]
fn engine_is_reported_and_cannot_be_changed() {
    let mut cluster = start(plan("strong"));
    let endpoint = format!("127.0.0.1:{}", cluster.node(1).ports().grpc);
    let status = exec("status", &["--endpoint", &endpoint]);
    let status = String::from_utf8_lossy(&status.stdout).into_owned();
    for engine in ENGINES {
        assert!(status.contains(engine), "{engine} is missing in: {status}");
    }
    let node = cluster.node_mut(1);
    node.stop();
    node.set("engine", "sqlite");
    let refusal = node.refuse();
    assert_eq!(refusal.code, Some(78), "{}", refusal.sentence);
    let said = "made with the engine redb and cannot be opened with sqlite";
    assert!(refusal.sentence.contains(said), "{}", refusal.sentence);
    node.paste(&refusal.command);
    node.await_whole();
}
