//! Disks that fill up: writes are refused with nothing done, deletes go on, and space that comes
//! back is used.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use kvorum_e2e::resp::{Answer, Resp};
use kvorum_e2e::{Cluster, Layout, Load, LoopDisk, Plan, Tmpfs, until};

use crate::keyspaces::Keyspace;

const VALUE: [u8; 8 << 10] = [b'v'; 8 << 10];

fn small(plan: Plan) -> Plan {
    plan.with("max_value", "16KiB").with("segment_size", "256KiB")
}

/// Writes new keys until the disk is full, and returns them.
fn write_until_full(client: &mut Resp) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let key = format!("big{}", keys.len());
        match client.call(&[b"SET", key.as_bytes(), &VALUE]).unwrap() {
            answer if answer.is_ok() => keys.push(key),
            answer => {
                let text = answer.error().unwrap_or_default().to_owned();
                assert!(text.starts_with("DISKFULL "), "{answer:?}");
                return keys;
            }
        }
        assert!(keys.len() < 10_000, "the disk does not become full");
    }
}

fn assert_full_and_back(cluster: &Cluster) {
    let mut client = cluster.node(1).resp();
    let keys = write_until_full(&mut client);
    assert!(keys.len() > 50, "full after {} values", keys.len());
    // Reads go on, on every node, and so do deletes.
    for (at, node) in cluster.nodes().iter().enumerate() {
        let answer = node.resp().say(&["GET", &keys[at]]);
        assert_eq!(answer.value(), Some(VALUE.as_slice()));
    }
    let (deleted, kept) = keys.split_at(keys.len() / 2);
    assert_eq!(client.say(&["DEL", &deleted[0], &deleted[1]]), Answer::Integer(2));
    for key in &deleted[2..] {
        assert_eq!(client.say(&["DEL", key]), Answer::Integer(1), "{key}");
    }
    until("writes are taken again", || {
        client.call(&[b"SET", b"after", &VALUE]).unwrap().is_ok().then_some(())
    });
    for node in cluster.nodes() {
        let mut reader = node.resp();
        for key in kept {
            assert_eq!(reader.say(&["GET", key]).value(), Some(VALUE.as_slice()), "{key}");
        }
        for key in deleted {
            assert_eq!(reader.say(&["GET", key]), Answer::Null, "{key}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn writes_are_refused_until_deletes_free_space() {
    for keyspace in Keyspace::ALL {
        let plan = small(keyspace.plan());
        assert_full_and_back(&plan.with("max_disk", "8MiB").start());
    }
}

#[test]
fn one_full_node_does_not_block_writes() {
    let Some(disk) = Tmpfs::mount(32 << 20) else {
        eprintln!("skipped: this process may not mount a file system");
        return;
    };
    // In an eventual keyspace a client can ask for a write on all replicas.
    let plan = small(Plan::nodes(3)).with("default_mode", "eventual");
    let mut cluster = plan.data_dir(2, &disk.path().join("data")).start();
    let load = Load::with_values_of(2000, &cluster.resp_ports());
    load.await_progress(200);
    let filler = disk.fill();
    let mut client = cluster.node(1).resp();
    assert!(client.say(&["KV.CONSISTENCY", "WRITE", "ALL"]).is_ok());
    // A write that all replicas must take says that one cannot.
    until("node 2 refuses writes", || {
        let answer = client.call(&[b"SET", b"everywhere", &VALUE]).unwrap();
        answer.error().is_some_and(|text| text.starts_with("DISKFULL ")).then_some(())
    });
    load.await_progress(300);
    fs::remove_file(filler).unwrap();
    until("node 2 takes writes again", || {
        client.call(&[b"SET", b"everywhere", &VALUE]).unwrap().is_ok().then_some(())
    });
    load.await_progress(100);
    cluster.await_whole();
    load.stop().verify(&cluster.resp_ports());
}

/// Repeats a command while compaction frees the space that earlier ones have used.
fn drain(client: &mut Resp, line: &str) -> Answer {
    until(&format!("{line} is admitted"), || {
        let answer = client.say(&Vec::from_iter(line.split(' ')));
        answer.error().is_none().then_some(answer)
    })
}

/// Pushes jobs until many in a row are refused. Returns the length of the queue, or 0 if none fit.
fn fill_queue(client: &mut Resp, job: &str) -> i64 {
    let mut jobs = 0;
    let mut refusals = 0;
    until("the disk stays full", || {
        while let Answer::Integer(length) = client.say(&["LPUSH", "{q}jobs", job]) {
            jobs = length;
            refusals = 0;
        }
        refusals += 1;
        (refusals > 30).then_some(jobs)
    })
}

#[test]
#[ignore = "slow"]
fn workers_drain_queue_that_filled_disk() {
    let job = std::str::from_utf8(&VALUE).unwrap();
    for (nodes, layout) in [(1, Layout::Unsharded), (3, Layout::Unsharded), (3, Layout::Sharded)] {
        let cluster = small(Plan::nodes(nodes)).layout(layout).with("max_disk", "8MiB").start();
        let client = &mut cluster.node(nodes).resp();
        for n in 1..=10 {
            drain(client, &format!("ZADD z {n} {n}"));
            drain(client, &format!("HSET h {n} {job}"));
            drain(client, &format!("XADD x {n}-1 f {job}"));
        }
        drain(client, "XGROUP CREATE x g 0");
        let mut jobs = 0;
        // Compaction or a new leader can find room seconds after a refusal. Three such pushes fit into
        // the consumers' reserve, so a push that wrongly used it would never be refused here.
        let refusal = (0..3).find_map(|_| {
            jobs = fill_queue(client, job).max(jobs);
            client.say(&["RPUSH", "{q}other", job, job, job, job]).error().map(str::to_owned)
        });
        assert!(refusal.as_ref().is_some_and(|text| text.starts_with("DISKFULL ")), "{refusal:?}");
        for line in [
            "ZPOPMIN z",
            "XREADGROUP GROUP g c COUNT 2 STREAMS x >",
            "XACK x g 1-1",
            "HDEL h 7",
            "XTRIM x MAXLEN 9",
        ] {
            let answer = client.say(&Vec::from_iter(line.split(' ')));
            assert_eq!(answer.error(), None, "{line} on {nodes} nodes");
        }
        for _ in 0..jobs {
            assert_eq!(
                drain(client, "RPOPLPUSH {q}jobs {q}active").value(),
                Some(VALUE.as_slice())
            );
            assert_eq!(drain(client, "LPOP {q}active").value(), Some(VALUE.as_slice()));
        }
        assert_eq!(client.say(&["EXISTS", "{q}jobs", "{q}active"]), Answer::Integer(0));
        drain(client, &format!("RPUSH {{q}}jobs {job}"));
    }
}

/// Takes all free space, as another program would.
fn fill(disk: &Path) {
    let mut filler =
        fs::File::options().create(true).append(true).open(disk.join("filler")).unwrap();
    for size in [1 << 20, 4 << 10] {
        while filler.write_all(&vec![1; size]).and_then(|()| filler.sync_all()).is_ok() {}
    }
}

#[test]
#[ignore = "slow"]
fn full_btrfs_refuses_writes_and_allows_restart() {
    let Some(disk) = LoopDisk::mount_btrfs(128 << 20) else {
        eprintln!("skipped: this process cannot make or mount a btrfs");
        return;
    };
    let mut cluster = small(Plan::nodes(1)).start();
    let node = cluster.node_mut(1);
    assert!(node.resp().say(&["SET", "old", "kept"]).is_ok());
    let overwrite = |client: &mut Resp| {
        for _ in 0..200 {
            drain(client, &format!("SET overwritten {}", "v".repeat(VALUE.len())));
        }
    };
    overwrite(&mut node.resp());
    until("it has spares", || {
        let files = fs::read_dir(node.data_dir().join("store")).unwrap().flatten();
        let spares = files.filter(|file| file.file_name().to_string_lossy().starts_with("free-"));
        (spares.count() > 4).then_some(())
    });
    node.stop();
    // Like those of an older release, the copied files are copy-on-write.
    let data_dir = disk.path().join("data");
    let mut copy = Command::new("cp");
    copy.args(["-r", "--sparse=never"]).arg(node.data_dir()).arg(&data_dir);
    assert!(copy.status().unwrap().success());
    fill(disk.path());
    node.set_data_dir(&data_dir);
    node.start();
    node.await_whole();
    assert_eq!(node.resp().say(&["GET", "old"]).value(), Some(b"kept".as_slice()));

    // Compaction frees the copied segments, which must not become spares.
    fs::remove_file(disk.path().join("filler")).unwrap();
    let mut client = node.resp();
    overwrite(&mut client);
    fill(disk.path());
    write_until_full(&mut client);
    assert_eq!(client.say(&["DEL", "overwritten"]), Answer::Integer(1));
    node.kill();
    node.start();
    node.await_whole();
    assert_eq!(node.resp().say(&["GET", "old"]).value(), Some(b"kept".as_slice()));
    assert_eq!(node.resp().say(&["GET", "overwritten"]), Answer::Null);
}
