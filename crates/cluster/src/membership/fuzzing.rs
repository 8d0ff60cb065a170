//! The gossip fuzz target: a node that receives arbitrary datagrams at arbitrary times
//! (`fuzz/README.md`).

use std::time::Duration;

use kvorum_core::{Mono, NodeId, Now};

use super::datagram::MAX_BYTES;
use super::{Addresses, Effect, Gossip, Incarnation, Options, Path, fingerprint};

/// The options of one of three nodes.
pub(crate) fn options(me: NodeId) -> Options {
    let nodes: Vec<NodeId> = (1..=3).filter_map(NodeId::new).collect();
    Options {
        me,
        cluster: fingerprint("kvorum", &nodes),
        nodes,
        incarnation: Incarnation::of_start(1),
        process: me.get().into(),
        secret: None,
        interval: Duration::from_millis(500),
        addresses: Addresses::default(),
    }
}

/// Reads a list of events: datagrams, whose checksums are put right first, and time that passes.
///
/// # Panics
/// If the node sends a datagram that is too long, or wants to be woken without end.
pub fn gossip(input: &[u8]) {
    let mut now = Mono(1_000_000);
    let mut node = Gossip::new(options(NodeId::FIRST), now);
    let mut script = input;
    while let [kind, count, rest @ ..] = script {
        script = rest;
        let path = if kind & 2 == 0 { Path::Udp } else { Path::Stream };
        if kind & 1 == 0 {
            let len = ((usize::from(kind >> 2) % 6) << 8) + usize::from(*count);
            let (datagram, rest) = script.split_at(len.min(script.len()));
            script = rest;
            let clocks = Now { mono: now, wall_ms: 1 };
            let _ = node.receive(clocks, path, &sealed(datagram));
        } else {
            pass(&mut node, &mut now, Duration::from_millis(50) * u32::from(*count));
            if path == Path::Stream {
                let from = NodeId::new(u32::from(kind >> 2) % 4 + 1).unwrap_or(NodeId::FIRST);
                node.set_connected(from, kind & 64 == 0);
                node.heard(from, now, 1);
            }
        }
        carry_out(&mut node);
    }
    pass(&mut node, &mut now, Duration::from_secs(5));
}

fn pass(node: &mut Gossip, now: &mut Mono, span: Duration) {
    let until = *now + span;
    let mut ticks = 0;
    while node.next_deadline() <= until {
        *now = node.next_deadline().max(*now);
        node.tick(*now);
        carry_out(node);
        ticks += 1;
        assert!(ticks < 100_000, "it wants to be woken again and again");
    }
    *now = until;
}

fn carry_out(node: &mut Gossip) {
    for effect in node.take_effects() {
        if let Effect::Send { datagram, .. } = effect {
            assert!(datagram.len() <= MAX_BYTES, "{} bytes", datagram.len());
        }
    }
}

/// The datagram with the right checksum at its end.
fn sealed(datagram: &[u8]) -> Vec<u8> {
    let body = datagram.split_last_chunk::<4>().map_or(datagram, |(body, _)| body);
    [body, &crc32c::crc32c(body).to_le_bytes()].concat()
}
