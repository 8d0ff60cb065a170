//! What machines do to a store while clients write: power that fails, disks that fail, fill up or slow
//! down, clocks that are wrong, networks that lose packets. No acknowledged write is lost.
//!
//! A fault of one node hits the leader. [`matrix`] tries these and all other faults on every kind of
//! keyspace; docs/internals/testing.md lists them.

mod matrix;

use std::fs;
use std::path::{Path, PathBuf};

use kvorum_e2e::{
    Cluster, Ledger, Load, LoopDisk, MemoryGroup, Network, Plan, Tmpfs, exec, on_both_layouts,
    until,
};

use crate::crashes::verified;
use crate::keyspaces::{FOLLOWERS, Keyspace, LEADER, ports_without};

/// Segments are small, so that whole logs fit on small disks.
fn plan(keyspace: Keyspace) -> Plan {
    keyspace.plan().on_disk().with("max_value", "16KiB").with("segment_size", "256KiB")
}

/// The power of all nodes fails at the same moment, three times.
fn power_fails(keyspace: Keyspace) -> Option<Ledger> {
    let disk = LoopDisk::mount(256 << 20)?;
    let data_dirs = |plan: Plan, id| plan.data_dir(id, &disk.path().join(format!("node{id}")));
    let mut cluster = (1..=3).fold(plan(keyspace), data_dirs).start();
    let load = Load::start(&cluster.resp_ports());
    for _ in 0..3 {
        load.await_progress(500);
        disk.cut_power();
        cluster.kill_all();
        disk.restart();
        cluster.start_all();
    }
    load.await_progress(500);
    Some(verified(load, &cluster))
}

/// A disk fails to sync once the leader has synced a while; the node ends, and comes back.
fn a_sync_fails(keyspace: Keyspace) -> Option<Ledger> {
    has_strace().then_some(())?;
    let mut cluster = plan(keyspace).prepare();
    inject(&mut cluster, "error=EIO:when=500+");
    cluster.start_all();
    keyspace.await_leader(&cluster);
    let load = Load::start(&cluster.resp_ports());
    the_leader_ends(&mut cluster, &load);
    cluster.node_mut(LEADER).start_with(&[]);
    cluster.start_all();
    load.await_progress(200);
    Some(verified(load, &cluster))
}

/// The disk of the leader turns read-only; the node ends, and comes back with the disk.
fn a_disk_turns_read_only(keyspace: Keyspace) -> Option<Ledger> {
    let disk = LoopDisk::mount(128 << 20)?;
    let mut cluster = plan(keyspace).data_dir(LEADER, &disk.path().join("data")).start();
    keyspace.await_leader(&cluster);
    let load = Load::start(&cluster.resp_ports());
    load.await_progress(200);
    disk.refuse_writes();
    the_leader_ends(&mut cluster, &load);
    disk.restart();
    cluster.start_all();
    load.await_progress(200);
    Some(verified(load, &cluster))
}

/// After a while every sync of the leader takes most of a second.
fn a_disk_gets_slow(keyspace: Keyspace) -> Option<Ledger> {
    has_strace().then_some(())?;
    let mut cluster = plan(keyspace).prepare();
    inject(&mut cluster, "delay_enter=800000:when=100+");
    cluster.start_all();
    keyspace.await_leader(&cluster);
    let load = Load::start(&cluster.resp_ports());
    until("the leader notices that its disk is slow", || {
        (cluster.node(LEADER).metric("kvorum_disk_slow") > 0.0).then_some(())
    });
    load.await_progress(500);
    Some(verified(load, &cluster))
}

/// The file system of the leader is full for a while.
fn a_disk_fills_up(keyspace: Keyspace) -> Option<Ledger> {
    let disk = Tmpfs::mount(32 << 20)?;
    let mut cluster = plan(keyspace).data_dir(LEADER, &disk.path().join("data")).start();
    keyspace.await_leader(&cluster);
    let load = Load::with_values_of(2000, &cluster.resp_ports());
    load.await_progress(200);
    let filler = disk.fill();
    until("the leader says that its disk is full", || {
        (cluster.node(LEADER).metric("kvorum_disk_full") > 0.0).then_some(())
    });
    until("it logs that", || {
        cluster.node(LEADER).log().contains("[STORE] the disk is full").then_some(())
    });
    load.await_progress(500);
    fs::remove_file(filler).unwrap();
    cluster.await_whole();
    load.await_progress(200);
    Some(verified(load, &cluster))
}

/// Another process takes all the memory that the leader may have, so that the kernel kills it.
fn memory_runs_out(keyspace: Keyspace) -> Option<Ledger> {
    let memory = MemoryGroup::new()?;
    let mut cluster = plan(keyspace).prepare();
    cluster.node_mut(LEADER).start_with(&memory.lead().each_ref().map(String::as_str));
    cluster.start_all();
    keyspace.await_leader(&cluster);
    let load = Load::start(&cluster.resp_ports());
    load.await_progress(300);
    memory.run_out();
    the_leader_ends(&mut cluster, &load);
    cluster.node_mut(LEADER).start_with(&[]);
    cluster.start_all();
    load.await_progress(200);
    Some(verified(load, &cluster))
}

/// The clock of the leader is an hour ahead, and then right again.
fn a_clock_is_wrong(keyspace: Keyspace) -> Option<Ledger> {
    let library = faketime()?;
    let mut cluster = plan(keyspace).start();
    cluster.node_mut(LEADER).stop();
    let preload = format!("LD_PRELOAD={}", library.display());
    let clock = ["FAKETIME=+1h", "FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_DISABLE_SHM=1"];
    cluster.node_mut(LEADER).start_with(&[&["env", preload.as_str()], &clock[..]].concat());
    cluster.start_all();
    let load = Load::start(&cluster.resp_ports());
    let endpoint = format!("127.0.0.1:{}", cluster.node(FOLLOWERS[0]).ports().grpc);
    until("kvorum status tells of the clock", || {
        let told = exec("status", &["--endpoint", &endpoint]);
        String::from_utf8_lossy(&told.stdout)
            .contains(&format!("the clock of node {LEADER} is"))
            .then_some(())
    });
    until("its metrics tell how far it is ahead", || {
        let seconds = cluster.node(LEADER).metric("kvorum_clock_offset_seconds");
        (3500.0..3700.0).contains(&seconds).then_some(())
    });
    load.await_progress(500);
    cluster.node_mut(LEADER).kill();
    cluster.node_mut(LEADER).start_with(&[]);
    cluster.start_all();
    load.await_progress(500);
    Some(verified(load, &cluster))
}

/// Clients write through `nodes` nodes, followers first, during and after a network fault.
fn the_network_fails(
    keyspace: Keyspace,
    nodes: usize,
    harm: impl FnOnce(&Network, &Load),
) -> Option<Ledger> {
    let network = Network::of(3)?;
    let mut cluster = network.start(plan(keyspace));
    keyspace.await_leader(&cluster);
    let mut ports = ports_without(&cluster, LEADER);
    ports.push(cluster.node(LEADER).ports().resp);
    let load = Load::start(&ports[..nodes]);
    load.await_progress(200);
    harm(&network, &load);
    network.heal();
    cluster.await_whole();
    load.await_progress(200);
    Some(verified(load, &cluster))
}

/// One packet in five between the nodes is lost.
fn packets_are_lost(keyspace: Keyspace) -> Option<Ledger> {
    the_network_fails(keyspace, 3, |network, load| {
        network.lose(20);
        load.await_progress(200);
        assert!(network.dropped() > 20, "packets were on their way");
    })
}

/// The leader is heard by the others and hears nobody.
fn a_node_hears_nobody(keyspace: Keyspace) -> Option<Ledger> {
    the_network_fails(keyspace, 2, |network, load| {
        for follower in FOLLOWERS {
            network.cut(follower, LEADER);
        }
        load.await_progress(500);
    })
}

/// Hardly anything gets through to the leader and from it, and late.
fn a_link_is_slow(keyspace: Keyspace) -> Option<Ledger> {
    the_network_fails(keyspace, 2, |network, load| {
        network.slow_down(LEADER, "500kbit");
        load.await_progress(1000);
        network.speed_up(LEADER);
    })
}

/// The leader is cut off and comes back, again and again.
fn a_link_comes_and_goes(keyspace: Keyspace) -> Option<Ledger> {
    the_network_fails(keyspace, 3, |network, load| {
        for _ in 0..10 {
            load.await_progress(100);
            network.isolate(LEADER);
            load.await_progress(100);
            network.heal();
        }
    })
}

/// The others go on while the leader ends by itself, as it must when its log cannot be written.
fn the_leader_ends(cluster: &mut Cluster, load: &Load) {
    until("the leader ends", || cluster.node_mut(LEADER).has_ended().then_some(()));
    load.await_progress(300);
    cluster.node_mut(LEADER).kill();
}

/// Lets strace stand between the leader and its disk from its next start on.
fn inject(cluster: &mut Cluster, what: &str) {
    let rule = format!("inject=fdatasync:{what}");
    let strace = ["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null"];
    let rules = ["-e", "trace=fdatasync", "-e", &rule];
    cluster.node_mut(LEADER).start_with(&[&strace[..], &rules].concat());
}

#[test]
#[ignore = "slow"]
fn slow_syncs_leave_the_shard_thread() {
    if !has_strace() {
        return eprintln!("skipped: this needs strace");
    }
    let mut cluster = Plan::nodes(1).prepare();
    let strace = ["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null"];
    let rules = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_exit=1000"];
    cluster.node_mut(1).start_with(&[&strace[..], &rules].concat());
    cluster.start_all();
    let mut client = cluster.node(1).resp();
    for _ in 0..200 {
        assert!(client.say(&["SET", "k", "v"]).is_ok());
    }
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.node(1).process().id())).unwrap();
    let mut statuses =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("status")).ok());
    let wal = statuses.find(|status| status.contains("kvorum-wal")).unwrap();
    let sleeps = wal.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    assert!(sleeps.unwrap().trim().parse::<u32>().unwrap() >= 100, "{wal}");
}

#[test]
#[ignore = "slow"]
fn rest_call_ends_while_the_shard_thread_is_stuck() {
    if !has_strace() {
        return eprintln!("skipped: this needs strace");
    }
    let mut cluster = Plan::nodes(1).with("wal_sync", "inline").prepare();
    let strace = ["strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null"];
    let rules = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=12s:when=150"];
    cluster.node_mut(1).start_with(&[&strace[..], &rules].concat());
    cluster.start_all();
    let port = cluster.node(1).ports().http;
    let put = |_| kvorum_e2e::http::request(port, "PUT", "/v1/keyspaces/default/keys/k", &[], b"v");
    let is_lost = |text: String| text.contains("the coordinating node was lost");
    assert!((0..150).map(put).any(|response| is_lost(response.unwrap().text())));
}

pub fn has_strace() -> bool {
    std::process::Command::new("strace").arg("-V").output().is_ok()
}

/// Where Debian's faketime has the library that does its work.
pub(crate) fn faketime() -> Option<PathBuf> {
    let machine = std::env::consts::ARCH;
    let path = format!("/usr/lib/{machine}-linux-gnu/faketime/libfaketimeMT.so.1");
    Path::new(&path).exists().then(|| path.into())
}

/// Tries a fault on one kind of keyspace.
fn try_in(keyspace: Keyspace, fault: fn(Keyspace) -> Option<Ledger>) {
    if fault(keyspace).is_none() {
        eprintln!("skipped: this needs root, e2fsprogs, strace, faketime, iproute2 and nftables");
    }
}

fn try_in_strong(fault: fn(Keyspace) -> Option<Ledger>) {
    on_both_layouts(|layout| try_in(Keyspace::Strong(layout), fault));
}

#[test]
#[ignore = "slow"]
fn full_leader_disk_blocks_nobody() {
    try_in_strong(a_disk_fills_up);
}

#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_cluster_power_cut() {
    try_in_strong(power_fails);
}

#[test]
#[ignore = "slow"]
fn sync_failure_stops_only_affected_node() {
    try_in(Keyspace::Eventual, a_sync_fails);
    try_in_strong(a_sync_fails);
}

#[test]
#[ignore = "slow"]
fn read_only_disk_stops_only_affected_node() {
    try_in_strong(a_disk_turns_read_only);
}

#[test]
#[ignore = "slow"]
fn slow_disk_is_detected_and_blocks_nobody() {
    try_in_strong(a_disk_gets_slow);
}

#[test]
#[ignore = "slow"]
fn oom_kill_loses_nothing() {
    try_in(Keyspace::Eventual, memory_runs_out);
    try_in_strong(memory_runs_out);
}

#[test]
#[ignore = "slow"]
fn slow_link_blocks_no_other_node() {
    try_in_strong(a_link_is_slow);
}

#[test]
#[ignore = "slow"]
fn clock_skew_is_reported_and_loses_nothing() {
    try_in(Keyspace::Eventual, a_clock_is_wrong);
    try_in_strong(a_clock_is_wrong);
}

#[test]
#[ignore = "slow"]
fn where_packets_are_lost_no_writes_are() {
    try_in_strong(packets_are_lost);
}
