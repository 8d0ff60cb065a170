//! The corpora of the fuzz targets, and where their first inputs come from: what nodes say to each
//! other. `KVORUM_BLESS=1 cargo test -p kvorum-cluster fuzzing` writes them anew.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_control::Metadata;
use kvorum_core::{Layout, Mono, NodeId, Now, layout::Placement};

use crate::bootstrap::{BootstrapRecord, Greeting, Name, Refusal, RefusalKind};
use crate::gateway::{Admission, ClusterReport, Registration};
use crate::membership::{Effect, Gossip, HealthReport, Path as Way, fuzzing::options};

fn corpus(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus").join(target)
}

fn write(target: &str, name: &str, bytes: &[u8]) {
    if std::env::var_os("KVORUM_BLESS").is_some() {
        fs::create_dir_all(corpus(target)).unwrap();
        fs::write(corpus(target).join(name), bytes).unwrap();
    }
}

fn repeat(target: &str, check: fn(&[u8])) {
    let files = fs::read_dir(corpus(target)).unwrap();
    let inputs = files.map(|file| fs::read(file.unwrap().path()).unwrap());
    assert!(inputs.map(|input| check(&input)).count() > 0);
}

fn id(number: u32) -> NodeId {
    NodeId::new(number).unwrap()
}

#[test]
fn the_corpus_of_greetings_holds() {
    let cluster = "kvorum".to_owned();
    let nodes = vec![id(1), id(2)];
    let placement = Placement::new(vec![nodes.clone(); 4]).unwrap();
    let layout = Layout::new(1, nodes, Vec::new(), vec![placement]).unwrap();
    let metadata = Arc::new(Metadata::genesis(&layout));
    let bootstrapped = BootstrapRecord::new(vec![(id(1), 7), (id(2), 8)], layout);
    let node = id(1);
    let gateway = id(1 << 19);
    let nonce = 5;
    let refusal = Refusal { kind: RefusalKind::Busy, reason: "wait".to_owned() };
    for (name, greeting) in [
        ("name", Greeting::Name(Name { cluster: cluster.clone(), node, nonce })),
        ("refused", Greeting::Refused(refusal)),
        ("visit", Greeting::Registration(Registration { cluster, gateway, nonce })),
        ("pass", Greeting::Admission(Box::new(Admission { node, nonce, bootstrapped, metadata }))),
        ("join", Greeting::Join(Box::default())),
    ] {
        write("greetings", name, &greeting.encode());
    }
    let cluster_report = ClusterReport { health: HealthReport::default(), down: vec![id(2)] };
    write("greetings", "bulletin", &cluster_report.encode());
    repeat("greetings", super::greeting);
}

/// What reaches node 1 in the first seconds of three nodes, as the target reads it.
fn first_seconds() -> Vec<u8> {
    let mut now = Mono(1_000_000);
    let mut nodes: Vec<Gossip> = (1..=3).map(|n| Gossip::new(options(id(n)), now)).collect();
    let mut script = Vec::new();
    let mut in_flight: Vec<(usize, Bytes)> = Vec::new();
    while script.len() < 3000 {
        for (to, datagram) in std::mem::take(&mut in_flight) {
            if to == 0 {
                script.extend([4 * (datagram.len() >> 8) as u8, datagram.len() as u8]);
                script.extend(&datagram);
            }
            let _ = nodes[to].receive(Now { mono: now, wall_ms: 1 }, Way::Udp, &datagram);
        }
        now = now + Duration::from_millis(100);
        script.extend([1, 2]);
        for node in &mut nodes {
            node.tick(now);
            for effect in node.take_effects() {
                if let Effect::Send { to, datagram, .. } = effect {
                    in_flight.push((to.get() as usize - 1, datagram));
                }
            }
        }
    }
    script
}

#[test]
fn the_corpus_of_gossip_holds() {
    write("gossip", "three-nodes", &first_seconds());
    repeat("gossip", super::gossip);
}
