//! Cluster topology: `/v1/nodes`, `/v1/keyspaces`, `/v1/layout`, `/v1/route`.

use axum::Json;
use axum::extract::State;
use kvorum_core::layout::RegionPolicy;
use kvorum_core::{CachePolicy, Error, Keyspace, Layout, NodeId};
use kvorum_node::{HealthReport, NodeStatus};
use serde_json::Value;

use super::api::{Api, Doc, Verb};
use super::app::App;
use super::body;
use super::problem::Problem;
use super::uri::Query;

pub fn routes(api: Api) -> Api {
    use kvorum_auth::Privilege::User;
    let json = "application/json";
    let nodes = Doc::new("The nodes and gateways of the cluster, as this node sees them.")
        .answers::<body::Nodes>(json);
    let keyspaces = Doc::new("The keyspaces and their defaults.").answers::<body::Keyspaces>(json);
    let layout = Doc::new("Which nodes hold which slots.")
        .query("keyspace", "default when absent.")
        .answers::<body::Layout>(json);
    let route = Doc::new("Which nodes hold a key.")
        .query("keyspace", "default when absent.")
        .query("key", "The key.")
        .answers::<body::Route>(json);
    api.route(Verb::Get, "/v1/nodes", User, list_nodes, &nodes)
        .route(Verb::Get, "/v1/keyspaces", User, list_keyspaces, &keyspaces)
        .route(Verb::Get, "/v1/layout", User, show_layout, &layout)
        .route(Verb::Get, "/v1/route", User, find_route, &route)
        .route(Verb::Get, "/openapi.json", User, document, &Doc::new("This document."))
}

async fn list_nodes(State(app): State<App>) -> Json<body::Nodes> {
    let status = app.data().status();
    let nodes = status.nodes.iter().map(node).collect();
    let gateways = status.gateways.iter().map(node).collect();
    Json(body::Nodes { nodes, gateways })
}

async fn list_keyspaces(State(app): State<App>) -> Result<Json<body::Keyspaces>, Problem> {
    let layout = app.data().layout()?;
    let keyspaces = kvorum_api::data::listed(&layout)
        .map(|one| keyspace(&layout, one, app.data().cache_policy(one.id)))
        .collect();
    Ok(Json(body::Keyspaces { keyspaces }))
}

async fn show_layout(State(app): State<App>, query: Query) -> Result<Json<body::Layout>, Problem> {
    query.only(&["keyspace"])?;
    let name = query.text("keyspace")?.unwrap_or_default();
    let (layout, id) = app.data().listed_keyspace(&name)?;
    let status = app.data().status();
    let partitions = layout.partitions(id).filter_map(|partition| {
        let slots = layout.slots(partition)?;
        let replicas = layout.replicas(partition).iter().copied();
        Some(body::Partition {
            first_slot: slots.start().get(),
            last_slot: slots.end().get(),
            replicas: replicas.map(NodeId::get).collect(),
            leader: status.leader_of(partition).map(NodeId::get),
        })
    });
    let partitions = partitions.collect();
    Ok(Json(body::Layout { version: layout.version(), partitions }))
}

async fn find_route(State(app): State<App>, query: Query) -> Result<Json<body::Route>, Problem> {
    query.only(&["keyspace", "key"])?;
    let name = query.text("keyspace")?.unwrap_or_default();
    let key = query.bytes("key").ok_or_else(|| Error::invalid("the parameter key is needed"))?;
    let route = app.data().route(&name, &key)?;
    Ok(Json(body::Route {
        slot: route.slot.get(),
        partition: route.partition.number,
        layout_version: route.layout_version,
        replicas: route.replicas.iter().map(node).collect(),
        leader: route.leader.map(NodeId::get),
    }))
}

async fn document(State(app): State<App>) -> Json<Value> {
    Json(app.document().clone())
}

fn node(node: &NodeStatus) -> body::Node {
    let leads = node.leads.iter().map(|led| (led.keyspace.clone(), led.partitions));
    let leads = leads.collect();
    body::Node {
        id: node.id.get(),
        name: node.name.clone(),
        region: node.advertised.region.clone(),
        build: node.advertised.build.clone(),
        host: node.advertised.host.clone(),
        resp_port: node.advertised.resp_port,
        grpc_port: node.advertised.grpc_port,
        http_port: node.advertised.http_port,
        peer_port: node.advertised.peer_port,
        gossip_port: node.advertised.gossip_port,
        up: node.up,
        state: node.standing.name(),
        pulse: node.pulse.as_ref().map(pulse),
        heartbeat: node.heartbeat,
        last_seen_s: node.last_seen_s,
        leads,
        hint_keys: node.waiting.keys,
        hint_bytes: node.waiting.bytes,
        dirty_slots: node.waiting.dirty_slots,
    }
}

fn pulse(pulse: &HealthReport) -> body::HealthReport {
    let load = &pulse.load;
    body::HealthReport {
        operations_per_second: load.reads + load.writes,
        reads_per_second: load.reads,
        writes_per_second: load.writes,
        failures_per_second: load.failures,
        median_us: load.median_us,
        p99_us: load.p99_us,
        keys: load.keys,
        memory_bytes: load.memory_bytes,
        cpu_percent: load.cpu_percent,
        disk_bytes: load.disk_bytes,
        started_s: load.started_s,
        rebuilding_partitions: load.rebuilding,
        disk_percent: pulse.disk_percent,
        queue_delay_us: pulse.queue_delay_us,
        layout_version: pulse.layout,
        clock_ahead_ms: pulse.clock_ahead_ms,
        serving: pulse.serving,
        rebuilding: pulse.rebuilding,
        disk_full: pulse.disk_full,
        disk_slow: pulse.disk_slow,
        disk_limit_bytes: load.disk_limit_bytes,
        index_full: pulse.index_full,
        index_limit_bytes: load.index_limit_bytes,
    }
}

/// A keyspace and its defaults.
pub fn keyspace(layout: &Layout, keyspace: &Keyspace, cache: CachePolicy) -> body::Keyspace {
    let replicas = layout.partitions(keyspace.id).map(|one| layout.replicas(one).len()).max();
    let policy = layout.placement(keyspace.placement).map(|own| own.regions.clone());
    let RegionPolicy { replicas: regions, leader: leader_region } = policy.unwrap_or_default();
    body::Keyspace {
        regions,
        leader_region,
        max_size: Some(cache.max_bytes).filter(|bytes| *bytes > 0),
        eviction: cache.eviction.order().map(|_| cache.eviction.name().to_owned()),
        id: keyspace.id.0,
        name: keyspace.name.clone(),
        mode: keyspace.mode.to_string(),
        read_consistency: keyspace.read.to_string(),
        write_consistency: keyspace.write.to_string(),
        partitions: layout.partitions(keyspace.id).count(),
        replicas,
        replication_factor: layout.placement(keyspace.placement).map_or(0, |own| own.replication),
        database: keyspace.database,
        keys: None,
    }
}
