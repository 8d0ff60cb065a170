//! Every fault on every kind of keyspace, and the page that lists them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use kvorum_e2e::{Ledger, Network};

use crate::keyspaces::Keyspace;
use crate::{crashes, partitions};

/// Something that goes wrong while clients write.
struct Fault {
    name: &'static str,
    /// What clients and operators see of it.
    seen: &'static str,
    /// Lets it happen, verifies all that was written, and returns it; nothing where it cannot be tried.
    run: fn(Keyspace) -> Option<Ledger>,
}

const FAULTS: &[Fault] = &[
    Fault {
        name: "each node is killed in turn (`kill -9`)",
        seen: "the others go on",
        run: |keyspace| Some(crashes::each_node_is_killed_in_turn(keyspace)),
    },
    Fault {
        name: "all nodes are killed at once, three times",
        seen: "all data is intact after restart",
        run: |keyspace| Some(crashes::all_nodes_are_killed_at_once(keyspace)),
    },
    Fault {
        name: "the power of all nodes fails at once, three times",
        seen: "all data is intact after restart",
        run: super::power_fails,
    },
    Fault {
        name: "a node hangs for 20 s",
        seen: "the others go on, and it comes back by itself",
        run: |keyspace| Some(crashes::a_node_hangs(keyspace)),
    },
    Fault {
        name: "a disk is lost",
        seen: "the node copies everything from the others",
        run: |keyspace| Some(crashes::a_disk_is_wiped(keyspace).1),
    },
    Fault {
        name: "a disk fails to sync (`EIO`)",
        seen: "the node exits without retrying; the others go on",
        run: super::a_sync_fails,
    },
    Fault {
        name: "a disk turns read-only",
        seen: "the node exits; the others go on",
        run: super::a_disk_turns_read_only,
    },
    Fault {
        name: "a disk takes 800 ms for each sync",
        seen: "other nodes lead; the others go on",
        run: super::a_disk_gets_slow,
    },
    Fault {
        name: "a disk is full for a while",
        seen: "the others go on, and it comes back by itself",
        run: super::a_disk_fills_up,
    },
    Fault {
        name: "the kernel kills a node because memory runs out",
        seen: "the others go on",
        run: super::memory_runs_out,
    },
    Fault {
        name: "a clock is an hour ahead",
        seen: "`kvorum status` says so",
        run: super::a_clock_is_wrong,
    },
    Fault {
        name: "a node is cut off from the others",
        seen: "the majority goes on; the node refuses writes",
        run: |keyspace| {
            let network = Network::of(3)?;
            let cluster = network.start(keyspace.plan());
            keyspace.await_leader(&cluster);
            Some(partitions::a_node_is_cut_off(&network, &cluster))
        },
    },
    Fault {
        name: "a node is heard by the others and hears nobody",
        seen: "the majority goes on",
        run: super::a_node_hears_nobody,
    },
    Fault {
        name: "the link of a node carries 500 kbit/s, with up to 400 ms of delay",
        seen: "the others go on",
        run: super::a_link_is_slow,
    },
    Fault {
        name: "the link of a node comes and goes, ten times",
        seen: "the majority goes on",
        run: super::a_link_comes_and_goes,
    },
    Fault {
        name: "one packet in five is lost",
        seen: "all goes on, slower",
        run: super::packets_are_lost,
    },
];

/// Where the page is.
fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/testing.md")
}

/// With this in the environment all faults are tried, which takes some minutes.
const ALL: &str = "KVORUM_FAULTS";

#[test]
fn every_fault_loses_nothing() {
    if std::env::var_os(ALL).is_some() {
        try_all();
    }
    let page = fs::read_to_string(path()).expect("there is a page");
    let section = page.split("\n## ").find(|text| text.starts_with("Fault matrix\n"));
    let lines = section.expect("the page has a fault matrix").lines();
    let rows: Vec<_> = lines.filter(|line| line.starts_with("| ")).skip(1).collect();
    let known: Vec<_> =
        FAULTS.iter().map(|fault| format!("| {} | {} |", fault.name, fault.seen)).collect();
    assert_eq!(rows, known, "the page lists other faults");
}

/// Tries every fault on every kind of keyspace, and prints the counts of acknowledged writes.
fn try_all() {
    for (number, Fault { name, run, .. }) in (1..).zip(FAULTS) {
        for keyspace in Keyspace::ALL {
            let began = Instant::now();
            let cell = match run(keyspace) {
                Some(ledger) => ledger.acknowledged().to_string(),
                None => "not tried".to_owned(),
            };
            let took = began.elapsed().as_secs();
            eprintln!("{number} of {}: {keyspace:?}: {name}: {cell} ({took} s)", FAULTS.len());
        }
    }
}
