//! The node and cluster status of the in-memory backend.

use std::time::Duration;

use bytes::Bytes;
use kvorum_core::{KeyspaceId, Mono, NodeId, PartitionId};
use kvorum_node::{
    Activity, Advertised, EngineKind, HealthReport, HotKey, KeyspaceRepair, Led, Load, MemberState,
    NodeStatus, Pair, PeerRepair, PendingHints, Repair, Serving, SlowRequest, Status,
};

use super::WALL_MS;

pub(super) fn status(ids: &[NodeId]) -> Status {
    let load = Load { reads: 4, writes: 5, p99_us: 900, keys: 5, ..Load::default() };
    let node = |id: &NodeId| NodeStatus {
        id: *id,
        name: format!("node-{id}"),
        advertised: Advertised {
            host: "127.0.0.1".to_owned(),
            resp_port: 6378 + u16::try_from(id.get()).unwrap(),
            resp_cluster_port: 0,
            resp_sentinel_port: 0,
            grpc_port: 50050 + u16::try_from(id.get()).unwrap(),
            http_port: 8000 + u16::try_from(id.get()).unwrap(),
            peer_port: 51050 + u16::try_from(id.get()).unwrap(),
            gossip_port: 8000 + u16::try_from(id.get()).unwrap(),
            start_command: format!("kvorum server --node-num {id}"),
            region: String::new(),
            build: format!("1.2.{id}"),
        },
        up: true,
        standing: MemberState::Alive,
        pulse: Some(HealthReport { load, serving: true, ..HealthReport::default() }),
        heartbeat: 10 + u64::from(id.get()),
        last_seen_s: WALL_MS / 1000,
        leads: vec![Led { keyspace: "strong".to_owned(), partitions: 21 }],
        waiting: PendingHints::default(),
    };
    Status {
        key_stats: kvorum_core::KeyStats::default(),
        id: ids[0],
        serving: Serving::Yes,
        nodes: ids.iter().map(node).collect(),
        gateways: Vec::new(),
        nodes_with_other_secret: Vec::new(),
        protocol_mismatch: false,
        replication_factor: 3,
        rebuilding: Vec::new(),
        awaiting_snapshot: Vec::new(),
        started_s: WALL_MS / 1000 - 60,
        keys: 5,
        key_counts: Vec::new(),
        disk_bytes: 4096,
        disk_free_bytes: 1 << 30,
        index_bytes: 512,
        engine: EngineKind::Log,
        index_limit_bytes: 1 << 30,
        pending_requests: 0,
        leaders: Vec::new(),
        repair: repair(ids[1]),
        activity: activity(),
        encryption: None,
        certificate_until_s: None,
    }
}

fn activity() -> Activity {
    let keyspace = KeyspaceId::DEFAULT;
    let key = Bytes::from_static(b"\xffhot");
    let slow = SlowRequest {
        number: 3,
        at_ms: WALL_MS,
        keyspace,
        kind: "get",
        key_start: Bytes::from_static(b"user:"),
        key_len: 400,
        took: Duration::from_millis(30),
        waited: Duration::from_millis(2),
        error: None,
        from_session: false,
        client: Some([10, 0, 0, 7].into()),
    };
    let hot_keys = [HotKey { keyspace, key, per_second: 70 }].into();
    let big = kvorum_node::BigKey { keyspace, key: "big".into(), bytes: 70_000 };
    Activity { hot_keys, big_keys: [big].into(), slow: [slow].into() }
}

/// A second after the start: of two partitions shared with a node, one was clean 0.6 s ago, and the
/// other one, which was clean 0.8 s ago, was not 0.1 s ago.
fn repair(node: NodeId) -> Repair {
    let pair = |number, compared, clean| Pair {
        partition: PartitionId { placement: 0, number },
        compared: Some(Mono(compared)),
        clean: Some(Mono(clean)),
    };
    let peer = PeerRepair {
        pairs: vec![pair(0, 400_000, 400_000), pair(1, 900_000, 200_000)],
        sessions: 4,
        failures: 1,
        last_failure: Some("there is too much to do"),
        sent: 5,
        received: 6,
        bytes: 700,
        ..PeerRepair::new(node)
    };
    let keyspace = KeyspaceRepair {
        name: "eventual".to_owned(),
        placement: 0,
        gc_horizon_ms: Some(WALL_MS - 3_600_000),
        digest: 0xab,
        tombstones: 8,
        held_up_by: vec![node],
    };
    Repair {
        peers: vec![peer],
        keyspaces: vec![keyspace],
        scrub_bytes_per_second: 4 << 20,
        scrubbed: Some(Mono(0)),
        quarantined: 4,
        ..Repair::default()
    }
}
