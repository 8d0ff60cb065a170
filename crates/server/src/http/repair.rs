//! Repair: `/v1/repair`.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use kvorum_core::{Chunk, Mono, NodeId, counted};
use kvorum_node::{RepairEvent, RepairProgress, RepairStep, RepairVerdict};

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::body;
use super::problem::Problem;
use super::uri::Query;
use kvorum_api::data::{KeyspaceStatus, PeerStatus};

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::{Admin, Metrics};
    let show = Doc::new("The anti-entropy status of the node.")
        .query("keyspace", "Of an eventual keyspace only; of all when absent.")
        .query("since", "Counts what was compared since this reading of the node's `clock`.")
        .query("started_ms", "That of the same answer, so that a restart is noticed.")
        .answers::<body::Repair>("application/json");
    let run = Doc::new("Run anti-entropy now.")
        .query("peer", "Only with the node of this id.")
        .answers::<body::RepairBegun>("application/json");
    api.route(Verb::Get, "/v1/repair", Metrics, status, &show).route(
        Verb::Post,
        "/v1/repair",
        Admin,
        begin,
        &run,
    )
}

async fn status(State(app): State<App>, query: Query) -> Result<Json<body::Repair>, Problem> {
    query.only(&["keyspace", "since", "started_ms"])?;
    let name = query.text("keyspace")?.unwrap_or_default();
    let since = Mono(query.number("since")?.unwrap_or_default());
    let status = app.data().repairs().status(&name, since)?;
    let started_ms = app.data().status().started_s * 1000;
    let has_restarted = query.number("started_ms")?.is_some_and(|known| known != started_ms);
    Ok(Json(body::Repair {
        started_ms,
        verdict: verdict(&status.peers, has_restarted),
        events_since_ms: app.data().repairs().events_since_ms(),
        node: status.node.get(),
        clock: status.clock.0,
        peers: status.peers.iter().map(peer).collect(),
        keyspaces: status.keyspaces.iter().map(keyspace).collect(),
        scrub_bytes_per_second: status.scrub_bytes_per_second,
        last_scrub_s: status.scrubbed.map(seconds),
        quarantined: status.quarantined,
        events: app.data().repairs().events().iter().map(event).collect(),
    }))
}

async fn begin(State(app): State<App>, query: Query) -> Result<Json<body::RepairBegun>, Problem> {
    query.only(&["peer"])?;
    let peer = query.number("peer")?.map(|id| u32::try_from(id).unwrap_or(u32::MAX));
    let clock = app.data().repairs().start(peer).await?;
    Ok(Json(body::RepairBegun { clock: clock.0, started_ms: app.data().status().started_s * 1000 }))
}

fn verdict(peers: &[PeerStatus], has_restarted: bool) -> body::RepairVerdict {
    let up = || peers.iter().filter(|peer| peer.up);
    let total: usize = peers.iter().map(|peer| peer.partitions).sum();
    let compared: usize = up().map(|peer| peer.compared).sum();
    let differing: usize = up().map(|peer| peer.differing).sum();
    let progress = format!("compared {compared} of {}", counted(total, "replica"));
    let pairs = peers.iter().map(|&PeerStatus { up, partitions, compared, differing, .. }| {
        RepairProgress { is_reachable: up, partitions, compared, differing }
    });
    let (state, sentence) = match RepairVerdict::of(pairs) {
        _ if has_restarted => {
            ("restarted", "the node has restarted since; compare again".to_owned())
        }
        RepairVerdict::Nothing => {
            ("nothing", "this node shares no eventual keyspace with another".to_owned())
        }
        RepairVerdict::Comparing => ("comparing", progress),
        RepairVerdict::Differing => {
            ("differing", format!("{progress}, with differences in {differing}; repair goes on"))
        }
        RepairVerdict::Incomplete => {
            let down = peers.iter().filter(|peer| !peer.up && peer.partitions > 0);
            let down = Vec::from_iter(down.map(|peer| format!("node {}", peer.node))).join(" and ");
            ("incomplete", format!("{progress}; there is no answer from {down}"))
        }
        RepairVerdict::InSync => ("in_sync", format!("{progress}: they are in sync")),
    };
    body::RepairVerdict { compared, sentence, state, total }
}

fn keyspace(keyspace: &KeyspaceStatus) -> body::RepairKeyspace {
    let held_up_by = keyspace.held_up_by.iter().map(|node| node.get());
    body::RepairKeyspace {
        name: keyspace.name.clone(),
        floor_age_s: keyspace.floor_age.map(seconds),
        digest: format!("{:016x}", keyspace.digest),
        tombstones: keyspace.tombstones,
        held_up_by: held_up_by.collect(),
    }
}

fn peer(peer: &PeerStatus) -> body::RepairPeer {
    body::RepairPeer {
        node: peer.node.get(),
        up: peer.up,
        partitions: peer.partitions,
        compared: peer.compared,
        differing: peer.differing,
        last_compared_s: peer.last_compared.map(seconds),
        last_clean_s: peer.last_clean.map(seconds),
        sessions: peer.sessions,
        failures: peer.failures,
        last_failure: peer.last_failure,
        sent: peer.sent,
        received: peer.received,
        bytes: peer.bytes,
    }
}

fn event(event: &RepairEvent) -> body::RepairEvent {
    let name = match event.step {
        RepairStep::RoundBegan => "round_began",
        RepairStep::RoundEnded => "round_ended",
        RepairStep::NoPeers => "no_peers",
        RepairStep::RepairBegan => "repair_began",
        RepairStep::Mismatch => "mismatch",
        RepairStep::RepairEnded => "repair_ended",
        RepairStep::Failed => "failed",
    };
    body::RepairEvent {
        at_ms: event.at_ms,
        event: name,
        peer: event.peer.map(NodeId::get),
        chunk: event.chunk.map(Chunk::number),
        keys: event.keys,
    }
}

fn seconds(age: Duration) -> f64 {
    age.as_millis() as f64 / 1000.0
}

#[cfg(test)]
mod tests {
    use kvorum_core::Mono;

    use super::super::tests::page;

    #[tokio::test]
    async fn replicas_are_in_sync_only_if_all_were_compared() {
        let page = page();
        let state = async |query: &str| {
            page.get(&format!("/v1/repair?{query}")).await.json()["verdict"]["state"].clone()
        };
        assert_eq!(state("since=500000").await, "comparing");
        assert_eq!(state("").await, "differing");
        page.memory.change_status(|status| {
            for pair in &mut status.repair.peers[0].pairs {
                (pair.compared, pair.clean) = (Some(Mono(9)), Some(Mono(9)));
            }
        });
        assert_eq!(state("").await, "in_sync");
        assert_eq!(state("started_ms=5").await, "restarted");
        page.memory.change_status(|status| status.nodes[1].up = false);
        assert_eq!(state("").await, "incomplete");
        page.memory.change_status(|status| status.repair.peers.clear());
        assert_eq!(state("").await, "nothing");
    }
}
