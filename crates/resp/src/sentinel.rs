//! SENTINEL: every node names a master, so that a client configured for Sentinel finds a healthy node.
//!
//! Any node serves any request, so the nodes need not agree at once. A service
//! name that is not a keyspace's stands for database 0.
//!
//! Clients check that a listed replica calls itself one, and others refuse to write to a node that does. So
//! only nodes with a Sentinel port, whose operator wants Sentinel clients, are replicas here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_control::ClusterState;
use kvorum_core::{Frame, Keyspace, Mode, Publication};
use kvorum_node::{Broker, NodeStatus, NodeView, Scope, Status, Topic, TopicKind};

use crate::call::{Call, Handled};
use crate::clients::lock;
use crate::error::{ErrorReply, layout_unknown};
use crate::isolation::Reach;
use crate::server::{self, Server};
use crate::table::Command;
use crate::topology::{is_live, redis_id};

/// The cluster setting with the service names that are listed, separated by spaces.
pub(crate) const NAMES_SETTING: &str = "sentinel-master-names";
const DEFAULT_NAMES: &str = "mymaster default";
/// Bounds on the unlisted names that are announced because a client has asked for them.
const MAX_SERVICES: usize = 256;
const MAX_SERVICE_BYTES: usize = 256;
const SWITCH_CHANNEL: &str = "+switch-master";

pub(crate) fn names(node: &dyn NodeView) -> String {
    let own =
        node.cluster().and_then(|cluster| cluster.metadata.settings.get(NAMES_SETTING).cloned());
    own.unwrap_or_else(|| DEFAULT_NAMES.to_owned())
}

/// The cluster as this node sees it.
struct View {
    cluster: Arc<ClusterState>,
    status: Arc<Status>,
}

impl View {
    fn of(node: &dyn NodeView) -> Result<View, ErrorReply> {
        Ok(View { cluster: node.cluster().ok_or_else(layout_unknown)?, status: node.status() })
    }

    fn for_client(call: &Call<'_, '_>) -> Result<View, ErrorReply> {
        call.server.is_sentinel.store(true, Ordering::Relaxed);
        View::of(call.calls.node())
    }

    fn reach(&self) -> Reach<'_> {
        Reach::new(&self.status, &self.cluster.metadata.layout)
    }

    fn nodes(&self) -> impl Iterator<Item = &NodeStatus> {
        self.status.nodes.iter().filter(|node| node.advertised.resp_port != 0)
    }

    /// The leader, or else a live replica. `None` if this node is cut off from the majority.
    fn master(&self, service: &str) -> Option<&NodeStatus> {
        self.master_of(self.keyspace(service)?)
    }

    fn keyspace(&self, service: &str) -> Option<&Keyspace> {
        let layout = &self.cluster.metadata.layout;
        // A node has one role, so where there are replicas all services have the same master.
        let has_replicas = self.nodes().any(|node| node.advertised.resp_sentinel_port != 0);
        let first = layout.database(0);
        first.filter(|_| has_replicas).or_else(|| layout.keyspace_named(service)).or(first)
    }

    /// The other nodes that hold the master's data and present themselves as its replicas.
    fn replicas(&self, keyspace: &Keyspace, master: &NodeStatus) -> Vec<&NodeStatus> {
        let layout = &self.cluster.metadata.layout;
        let holders = layout.partitions(keyspace.id).next().map(|first| layout.replicas(first));
        let is_replica = |node: &&NodeStatus| {
            node.id != master.id
                && keyspace.database == Some(0)
                && node.advertised.resp_sentinel_port != 0
                && holders.is_some_and(|holders| holders.contains(&node.id))
        };
        self.nodes().filter(is_replica).collect()
    }

    fn replica_count(&self, service: &str, master: &NodeStatus) -> usize {
        self.keyspace(service).map_or(0, |keyspace| self.replicas(keyspace, master).len())
    }

    fn master_of(&self, keyspace: &Keyspace) -> Option<&NodeStatus> {
        let layout = &self.cluster.metadata.layout;
        let partition = layout.partitions(keyspace.id).next()?;
        let replicas = layout.replicas(partition);
        if keyspace.mode == Mode::Strong && !self.reach().has_quorum(partition) {
            return None;
        }
        let leader = self.cluster.view.leader(partition);
        let live = self.nodes().filter(|node| is_live(node, &self.cluster));
        live.min_by_key(|node| (Some(node.id) != leader, !replicas.contains(&node.id)))
    }

    /// A node on the other side of the cut, for the clients that ask only one Sentinel. It changes each
    /// second, since this node cannot tell which of them are alive.
    fn unreached(&self, now_ms: u64) -> Option<&NodeStatus> {
        let reach = Some(self.reach()).filter(|reach| reach.is_cut_off())?;
        let others = Vec::from_iter(self.nodes().filter(|node| !reach.includes(node)));
        others.get(((now_ms / 1000) as usize).checked_rem(others.len())?).copied()
    }

    fn describe_replica(&self, replica: &NodeStatus, master: &NodeStatus) -> Frame {
        let is_usable = is_live(replica, &self.cluster) && self.reach().includes(replica);
        let flags = if is_usable { "slave" } else { "s_down,slave,disconnected" };
        let [host, port] = address(master);
        let more = [
            ("role-reported", "slave".to_owned()),
            ("master-link-down-time", "0".to_owned()),
            ("master-link-status", if is_usable { "ok" } else { "err" }.to_owned()),
            ("master-host", host),
            ("master-port", port),
            ("slave-priority", "100".to_owned()),
            ("slave-repl-offset", self.cluster.metadata.version().to_string()),
        ];
        describe(replica, replica.advertised.resp_port, &address(replica).join(":"), flags, more)
    }

    fn describe_master(&self, server: &Server, service: &str) -> Option<Frame> {
        let master = self.master(service)?;
        remember(server, service, Some(&address(master)));
        let nodes = self.nodes().count();
        let more = [
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.cluster.metadata.version().to_string()),
            ("num-slaves", self.replica_count(service, master).to_string()),
            ("num-other-sentinels", nodes.saturating_sub(1).to_string()),
            ("quorum", (nodes / 2 + 1).to_string()),
        ];
        Some(describe(master, master.advertised.resp_port, service, "master", more))
    }
}

/// Whether the Sentinel port has a command.
pub(crate) fn offers(command: &Command) -> bool {
    match command.name {
        "info" | "role" | "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" => true,
        "select" | "wait" | "waitaof" | "kv.consistency" | "client|tracking" | "client|pause"
        | "client|unpause" => false,
        _ => matches!(command.group, "sentinel" | "connection") || command.top_name() == "command",
    }
}

/// The section of `INFO` on the Sentinel port.
pub(crate) fn describe_masters(node: &dyn NodeView, out: &mut String) -> std::fmt::Result {
    let names = names(node);
    let view = View::of(node).ok();
    let masters =
        names.split_whitespace().filter_map(|name| Some((name, view.as_ref()?.master(name)?)));
    let masters = Vec::from_iter(masters);
    write!(out, "sentinel_masters:{}\r\nsentinel_tilt:0\r\n", masters.len())?;
    let sentinels = view.iter().flat_map(View::nodes).count();
    masters.into_iter().enumerate().try_for_each(|(at, (name, master))| {
        let address = address(master).join(":");
        let replicas = view.as_ref().map_or(0, |view| view.replica_count(name, master));
        write!(
            out,
            "master{at}:name={name},status=ok,address={address},slaves={replicas},sentinels={sentinels}\r\n"
        )
    })
}

/// Records what a client was told. That master may die before the announcer has seen it.
fn remember(server: &Server, service: &str, master: Option<&[String; 2]>) {
    let mut asked = lock(&server.sentinel_services);
    if (asked.len() < MAX_SERVICES || asked.contains_key(service))
        && service.len() <= MAX_SERVICE_BYTES
        && !service.contains(char::is_whitespace)
    {
        asked.entry(service.to_owned()).or_default().extend(master.map(|parts| parts.join(" ")));
    }
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME service`
pub(crate) fn master_address(call: &mut Call<'_, '_>) -> Handled {
    let service = service(call);
    let now_ms = call.calls.now().wall_ms;
    let view = View::for_client(call).ok();
    let master =
        view.and_then(|view| view.master(&service).or_else(|| view.unreached(now_ms)).map(address));
    remember(call.server, &service, master.as_ref());
    // After any other refusal, Predis does not ask the next node.
    let master = master.ok_or_else(|| ErrorReply { code: "IDONTKNOW", ..no_quorum() })?;
    call.frame(&Frame::bulks(master.map(Into::into)))
}

/// `SENTINEL MASTER service`
pub(crate) fn master(call: &mut Call<'_, '_>) -> Handled {
    let master = View::for_client(call)?.describe_master(call.server, &service(call));
    call.frame(&master.ok_or_else(no_quorum)?)
}

/// `SENTINEL MASTERS`
pub(crate) fn masters(call: &mut Call<'_, '_>) -> Handled {
    let names = names(call.calls.node());
    // Some clients give up on an error, and ask the next node only after an empty list.
    let view = View::for_client(call).ok();
    let masters = names
        .split_whitespace()
        .filter_map(|name| view.as_ref()?.describe_master(call.server, name));
    call.frame(&Frame::Array(masters.collect()))
}

/// `SENTINEL REPLICAS service`
pub(crate) fn replicas(call: &mut Call<'_, '_>) -> Handled {
    let view = View::for_client(call).ok();
    let service = service(call);
    let rows = view.as_ref().and_then(|view| {
        let keyspace = view.keyspace(&service)?;
        let master = view.master_of(keyspace)?;
        let replicas = view.replicas(keyspace, master).into_iter();
        Some(replicas.map(|replica| view.describe_replica(replica, master)).collect())
    });
    call.frame(&Frame::Array(rows.unwrap_or_default()))
}

/// The host and port of the master that this node is listed as a replica of.
pub(crate) fn followed(node: &dyn NodeView) -> Option<(String, u16)> {
    let view = View::of(node).ok()?;
    let keyspace = view.cluster.metadata.layout.database(0)?;
    let master = view.master_of(keyspace)?;
    let is_replica = view.replicas(keyspace, master).iter().any(|one| one.id == view.status.id);
    let [host, _] = address(master);
    is_replica.then_some((host, master.advertised.resp_port))
}

/// `SENTINEL SENTINELS service`
pub(crate) fn sentinels(call: &mut Call<'_, '_>) -> Handled {
    let view = View::for_client(call)?;
    let others = view.nodes().filter(|node| node.id != view.status.id).filter_map(|node| {
        let port = match call.server.mode {
            server::Mode::Sentinel => node.advertised.resp_sentinel_port,
            _ => node.advertised.resp_port,
        };
        let flags = if node.up { "sentinel" } else { "s_down,sentinel,disconnected" };
        (port != 0).then(|| describe(node, port, &redis_id(node.id), flags, []))
    });
    let others = Frame::Array(others.collect());
    call.frame(&others)
}

/// `SENTINEL CKQUORUM service`
pub(crate) fn check_quorum(call: &mut Call<'_, '_>) -> Handled {
    let view = View::for_client(call)?;
    view.master(&service(call)).ok_or_else(no_quorum)?;
    let usable = view.nodes().filter(|node| node.up).count();
    call.simple(&format!(
        "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
    ))
}

/// `SENTINEL MYID`
pub(crate) fn myid(call: &mut Call<'_, '_>) -> Handled {
    call.frame(&Frame::Bulk(redis_id(call.calls.node().id()).into()))
}

/// Tells this node's subscribers of `+switch-master` when it names another master.
#[derive(Default)]
pub(crate) struct Announcer {
    addresses: BTreeMap<String, String>,
}

impl Announcer {
    pub(crate) fn run(&mut self, server: &Server, node: &dyn NodeView, broker: &Broker) {
        let Ok(view) = View::of(node) else { return };
        let channel = Topic { kind: TopicKind::Channel, name: SWITCH_CHANNEL.into() };
        let is_wanted = || {
            server.is_sentinel.load(Ordering::Relaxed)
                || broker.subscribers(&channel, Scope::Process) > 0
        };
        let names = names(node);
        let asked: Vec<String> = lock(&server.sentinel_services).keys().cloned().collect();
        let names: BTreeSet<_> =
            names.split_whitespace().chain(asked.iter().map(String::as_str)).collect();
        self.addresses.retain(|name, _| names.contains(name.as_str()));
        for name in names {
            let Some(new) = view.master(name).map(|master| address(master).join(" ")) else {
                continue;
            };
            let told = lock(&server.sentinel_services).get_mut(name).map(std::mem::take);
            let announced = self.addresses.insert(name.to_owned(), new.clone());
            let mut known = announced.into_iter().chain(told.into_iter().flatten());
            if let Some(old) = known.find(|old| *old != new && is_wanted()) {
                let message = format!("{name} {old} {new}").into();
                broker.publish_locally(&Publication {
                    channel: SWITCH_CHANNEL.into(),
                    message,
                    sharded: false,
                });
            }
        }
    }
}

fn service(call: &Call<'_, '_>) -> String {
    String::from_utf8_lossy(call.arg(2)).into_owned()
}

fn address(node: &NodeStatus) -> [String; 2] {
    [
        node.advertised.host.trim_matches(['[', ']']).to_owned(),
        node.advertised.resp_port.to_string(),
    ]
}

/// Some clients find the first five fields by their positions.
fn describe(
    node: &NodeStatus,
    port: u16,
    name: &str,
    flags: &str,
    more: impl IntoIterator<Item = (&'static str, String)>,
) -> Frame {
    let [host, _] = address(node);
    let fields = [
        ("name", name.to_owned()),
        ("ip", host),
        ("port", port.to_string()),
        ("runid", redis_id(node.id)),
        ("flags", flags.to_owned()),
    ];
    Frame::Map(
        fields
            .into_iter()
            .chain(more)
            .map(|(name, value)| (Frame::text(name), Frame::Bulk(value.into())))
            .collect(),
    )
}

fn no_quorum() -> ErrorReply {
    ErrorReply::new("NOQUORUM", "this node does not reach a majority; nothing was executed")
}
