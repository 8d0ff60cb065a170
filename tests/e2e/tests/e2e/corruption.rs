//! Bit rot: everything with an intact copy is served and repaired, and nothing damaged is served.

use std::fs;
use std::path::Path;

use kvorum_e2e::{
    Cluster, Damage, Layout, Ledger, Plan, checkpoint, flip_anywhere, has_parity, occurrences,
    on_both_layouts, until,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

const WIDE: Damage = Damage::Bytes(8);
const KEYS: usize = 40;
/// The keys of [`fill`] that tests damage on node 2.
const DAMAGED_KEYS: [usize; 3] = [200, 500, 800];

/// A cluster whose log soon has several segments.
fn plan(nodes: u32) -> Plan {
    Plan::nodes(nodes).on_disk().with("max_value", "16KiB").with("segment_size", "256KiB")
}

fn key(n: usize) -> String {
    format!("k{n}")
}

fn value(n: usize) -> String {
    format!("value-{n:06}-end")
}

/// Writes all keys, and waits until every node has logged them.
fn filled(plan: Plan) -> Cluster {
    let cluster = plan.start();
    await_parity(&cluster);
    let mut client = cluster.node(1).resp();
    for n in 0..KEYS {
        until("a write", || client.say(&["SET", &key(n), &value(n)]).is_ok().then_some(()));
    }
    for node in cluster.nodes() {
        await_stored(&cluster, node.id(), KEYS - 1);
    }
    cluster
}

/// A new cluster rewrites its first segment, which would move values while a test damages them.
fn await_parity(cluster: &Cluster) {
    for node in cluster.nodes() {
        until("all segments have parity", || has_parity(node.data_dir()).then_some(()));
    }
}

fn await_stored(cluster: &Cluster, node: u32, n: usize) {
    let data_dir = cluster.node(node).data_dir();
    until(&format!("node {node} stores value {n}"), || occurrences(data_dir, &value(n)).pop());
}

fn damage(cluster: &Cluster, node: u32, n: usize, damage: Damage) {
    damage.to_value(cluster.node(node).data_dir(), &value(n));
}

/// The keys from `first` on are read at the first attempt, and no replica was discarded.
fn assert_served(cluster: &Cluster, first: usize) {
    for node in cluster.nodes() {
        let mut client = node.resp();
        for n in first..KEYS {
            assert_eq!(client.say(&["GET", &key(n)]).value(), Some(value(n).as_bytes()));
        }
        assert!(client.say(&["SET", "new", "value"]).is_ok());
        assert!(!node.log().contains("rebuil"), "{}", node.log());
    }
}

#[test]
fn a_running_leader_fetches_its_damaged_values() {
    on_both_layouts(|layout| {
        let cluster = filled(plan(3).layout(layout));
        for (n, extent) in [WIDE, WIDE, Damage::Bit(4)].into_iter().enumerate() {
            let [leader, follower, _] = cluster.roles(&key(n));
            damage(&cluster, leader, n, extent);
            damage(&cluster, follower, n, extent);
        }
        let previous = cluster.node(1).resp().say(&["GETDEL", &key(0)]);
        assert_eq!(previous.value(), Some(value(0).as_bytes()));
        assert_served(&cluster, 1);
        await_stored(&cluster, cluster.leader_of(&key(1)), 1);
    });
}

#[test]
#[ignore = "slow"]
fn all_nodes_are_repaired_without_reads() {
    let run = |plan| {
        let mut cluster = filled(plan);
        cluster.kill_all();
        for (n, node) in (1..=3).enumerate() {
            damage(&cluster, node, n, WIDE);
            damage(&cluster, node, n + 3, Damage::Bit(0));
        }
        cluster.start_all();
        for (n, node) in (1..=3).enumerate() {
            await_stored(&cluster, node, n);
        }
        assert_served(&cluster, 0);
    };
    on_both_layouts(|layout| run(plan(3).layout(layout)));
    run(plan(3).with("default_mode", "eventual"));
}

#[test]
#[ignore = "slow"]
fn zeroed_block_on_every_node_loses_nothing() {
    for plan in [plan(3), plan(3).with("default_mode", "eventual"), plan(1)] {
        let mut cluster = filled(plan);
        cluster.kill_all();
        for (node, n) in cluster.nodes().iter().zip([KEYS - 1, 20, 5]) {
            let (segment, offset) = occurrences(node.data_dir(), &value(n)).swap_remove(0);
            Damage::Block.at(&segment, offset);
        }
        cluster.start_all();
        assert_served(&cluster, 0);
    }
}

#[test]
#[ignore = "slow"]
fn checkpointed_bad_blocks_on_two_nodes_are_repaired() {
    let mut cluster = filled(Plan::nodes(3));
    // A replica rebuilds if it loses its term and vote together with their mirror. This change moves
    // those of the metadata group behind the keys, among which a new cluster may have written them.
    cluster.cli(1, &["keyspace", "create", "later"]);
    for node in cluster.nodes() {
        until("a checkpoint of the keys to damage", || {
            let bytes = fs::read(checkpoint(node.data_dir())?).ok()?;
            bytes.windows(3).any(|part| part == b"k25").then_some(())
        });
    }
    cluster.kill_all();
    for (node, n) in [(1, 5), (2, 20)] {
        let (segment, offset) =
            occurrences(cluster.node(node).data_dir(), &value(n)).swap_remove(0);
        Damage::Bytes(16 << 10).at(&segment, offset - offset % 4096);
    }
    cluster.start_all();
    assert_served(&cluster, 0);
}

#[test]
#[ignore = "slow"]
fn write_survives_one_zeroed_or_truncated_log_tail() {
    for truncates in [false, true] {
        let mut cluster = plan(3).start();
        until("a write", || cluster.node(1).resp().say(&["SET", "a", "b"]).is_ok().then_some(()));
        let [leader, damaged, absent] = cluster.roles(&key(KEYS));
        cluster.node_mut(absent).kill();
        let mut client = cluster.node(leader).resp();
        until("a write", || client.say(&["SET", &key(KEYS), &value(KEYS)]).is_ok().then_some(()));
        cluster.kill_all();
        let found = occurrences(cluster.node(damaged).data_dir(), &value(KEYS));
        let (segment, offset) = &found[0];
        let file = fs::OpenOptions::new().write(true).open(segment).unwrap();
        let len = file.metadata().unwrap().len();
        file.set_len(offset - offset % 4096).unwrap();
        if !truncates {
            file.set_len(len).unwrap();
        }
        cluster.node_mut(damaged).start();
        cluster.node_mut(absent).start();
        let get = ["GET", &key(KEYS)];
        until("the two are connected", || (cluster.node(absent).sees() == 2).then_some(()));
        let early = cluster.node(absent).resp().say(&get);
        assert!(early.error().is_some() || early.value().is_some(), "{early:?}");
        cluster.start_all();
        let answer = cluster.node(absent).resp().say(&get);
        assert_eq!(answer.value(), Some(value(KEYS).as_bytes()));
    }
}

#[test]
#[ignore = "slow"]
fn single_node_without_last_frame_waits_for_operator() {
    let mut cluster = filled(plan(1));
    assert!(cluster.node(1).resp().say(&["SET", &key(KEYS), &value(KEYS)]).is_ok());
    cluster.kill_all();
    let (segment, offset) = occurrences(cluster.node(1).data_dir(), &value(KEYS)).swap_remove(0);
    // Everything from that block on is zeroed, as if it had never been written.
    let file = fs::OpenOptions::new().write(true).open(segment).unwrap();
    let len = file.metadata().unwrap().len();
    file.set_len(offset - offset % 4096).unwrap();
    file.set_len(len).unwrap();
    cluster.node_mut(1).start();
    until("the loss is logged", || cluster.node(1).log().contains("log is corrupt").then_some(()));
    let answer = cluster.node(1).resp().say(&["GET", &key(KEYS)]);
    assert!(answer.is_not_executed(), "{answer:?}");
    until("the loss is reported", || {
        (cluster.node(1).metric("kvorum_quorum_lost_partitions") > 0.0).then_some(())
    });
    cluster.cli(1, &crate::membership::RECOVER);
    cluster.await_whole();
    let mut client = cluster.node(1).resp();
    for n in 0..KEYS {
        let answer = until("a read", || {
            Some(client.say(&["GET", &key(n)])).filter(|answer| !answer.is_not_executed())
        });
        assert_eq!(answer.value(), Some(value(n).as_bytes()), "{answer:?} for key {n}");
    }
}

#[test]
#[ignore = "slow"]
fn single_node_corrects_flipped_bit() {
    on_both_layouts(|layout| {
        let mut cluster = filled(plan(1).layout(layout));
        cluster.kill_all();
        damage(&cluster, 1, 0, Damage::Bit(4));
        cluster.start_all();
        assert_served(&cluster, 0);
        until("the correction is logged", || {
            cluster.node(1).log().contains("corrected bit errors").then_some(())
        });
        cluster.node_mut(1).stop();
        cluster.start_all();
        assert_served(&cluster, 0);
    });
}

#[test]
#[ignore = "slow"]
fn a_single_node_loses_only_the_damaged_key() {
    on_both_layouts(|layout| {
        let mut cluster = filled(plan(1).layout(layout));
        cluster.kill_all();
        damage(&cluster, 1, 0, WIDE);
        damage(&cluster, 1, 1, Damage::Bit(7));
        for _ in 0..2 {
            cluster.stop_all();
            cluster.start_all();
            assert_served(&cluster, 1);
            for command in [&["GET", "k0"][..], &["GETDEL", "k0"]] {
                let answer = cluster.node(1).resp().say(command);
                assert!(answer.error().is_some_and(|e| e.starts_with("CORRUPT")), "{answer:?}");
            }
        }
        assert!(cluster.node(1).resp().say(&["SET", "k0", &value(0)]).is_ok());
        assert_served(&cluster, 0);
    });
}

/// `KVORUM_TRIALS` and `KVORUM_FIRST_TRIAL` select the seeds; 120 in a row cover all combinations.
#[test]
#[ignore = "slow"]
fn random_bit_flips_lose_nothing() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first: u32 = number("KVORUM_FIRST_TRIAL", 0);
    (first..first + number("KVORUM_TRIALS", 5)).for_each(trial);
}

fn trial(seed: u32) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed.into());
    let plan = plan(3).layout(Layout::BOTH[seed as usize / 2 % 2]).with("index_limit", "1MiB");
    let plan = plan.with("default_mode", if seed & 4 == 0 { "strong" } else { "eventual" });
    let mut cluster = match ["log", "redb", "fjall", "sqlite"].get(seed as usize % 5) {
        Some(engine) => plan.with("engine", engine).start(),
        None => plan.with("master_key", &"5a".repeat(32)).start(),
    };
    let ledger = Ledger::write(cluster.node(1).ports().resp, 300, 1000);
    let victims = if seed & 4 == 0 { cluster.roles("key") } else { [1, 2, 3] };
    let running = seed & 1 == 0;
    if !running {
        cluster.stop_all();
    }
    for &node in &victims[..=seed as usize % 3] {
        eprintln!("trial {seed}: {}", flip_anywhere(cluster.node(node).data_dir(), &mut rng));
    }
    if running {
        ledger.verify(&cluster.resp_ports());
        cluster.kill_all();
    }
    cluster.start_all();
    ledger.verify(&cluster.resp_ports());
    assert!(cluster.node(1).resp().say(&["SET", "new", "value"]).is_ok());
}

/// Some megabytes of values, each written once, so that every old segment is full of live ones.
fn fill(cluster: &Cluster) -> Ledger {
    await_parity(cluster);
    let ledger = Ledger::write(cluster.node(1).ports().resp, 1000, 2000);
    // The other two nodes are a quorum, so node 2 may be behind.
    for n in DAMAGED_KEYS {
        until(&format!("node 2 stores key {n}"), || {
            occurrences(cluster.node(2).data_dir(), &format!("=1:static:key{n}")).pop()
        });
    }
    ledger
}

fn middle_of(file: &Path) -> u64 {
    fs::metadata(file).unwrap().len() / 2
}

/// Node 2 has found that something is missing, says so, and has got it back.
fn assert_rebuilt(cluster: &mut Cluster, ledger: &Ledger, rebuilds: usize) {
    cluster.start_all();
    let told = cluster.node(2).log().matches("are being rebuilt from other nodes").count();
    assert_eq!(told, rebuilds, "the damage was not noticed");
    let ports = cluster.resp_ports();
    ledger.verify(&ports);
    ledger.verify_alone(ports[1]);
}

#[test]
#[ignore = "slow"]
fn node_rebuilds_after_losing_segment_or_checkpoint() {
    let mut cluster = plan(3).with("default_mode", "eventual").start();
    let ledger = fill(&cluster);
    cluster.node_mut(2).stop();
    let mut segments = occurrences(cluster.node(2).data_dir(), "static:key500");
    segments.retain(|(file, _)| file.extension().is_some_and(|it| it == "log"));
    segments.dedup_by(|(one, _), (other, _)| one == other);
    for (segment, _) in segments {
        fs::remove_file(segment).unwrap();
    }
    assert_rebuilt(&mut cluster, &ledger, 1);

    // After a rebuild a checkpoint makes the corrupted part of the log needless.
    let data_dir = cluster.node(2).data_dir().to_owned();
    let file = until("node 2 has a checkpoint", || checkpoint(&data_dir));
    cluster.node_mut(2).stop();
    Damage::Bytes(8 << 10).at(&file, middle_of(&file));
    assert_rebuilt(&mut cluster, &ledger, 2);
}

#[test]
#[ignore = "slow"]
fn a_running_eventual_replica_repairs_a_damaged_value() {
    let cluster = plan(3).with("default_mode", "eventual").start();
    let ledger = fill(&cluster);
    let data_dir = cluster.node(2).data_dir();
    // Compaction may have read one of them already.
    for n in DAMAGED_KEYS {
        WIDE.to_value(data_dir, &format!("=1:static:key{n}"));
    }
    let ports = cluster.resp_ports();
    ledger.verify(&ports);
    until("node 2 has noticed the damage and is whole again", || {
        let noticed = cluster.node(2).log().contains("corrupt records");
        (noticed && cluster.node(2).is_whole()).then_some(())
    });
    ledger.verify_alone(ports[1]);
}
