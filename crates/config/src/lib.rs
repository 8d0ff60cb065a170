//! Node configuration. In order of precedence: flags, environment, file, defaults.
//!
//! One table ([`settings`]) holds every setting; the command line, `kvorum config check`, the
//! list in `docs/reference/configuration.md` and the example file are made from it.

mod check;
mod command;
mod document;
mod duration;
mod encryption;
mod error;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod load;
mod logging;
mod memory;
mod outgoing;
mod parse;
mod ports;
mod report;
mod setting;
mod table;
mod transport;
mod users;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use kvorum_core::{Mode, NodeId, RequestMemory, limits};
use kvorum_node::{
    Advertised, BootstrapPolicy, Convergence, Cuts, EngineKind, MasterKeySource, Options,
    PeerAddress, ProofSync, Secret, WalSync,
};

pub use command::quoted;
pub use document::{example, file_with, markdown};
pub use duration::parse as duration;
pub use error::ConfigError;
pub use load::{Inputs, Source};
pub use parse::bytes;
pub use setting::Setting;
pub use users::{TokenSecret, Users};

use outgoing::Outgoing;
use parse::{LogFormat, LogLevel};
use transport::Transport;

/// The keyspace of requests that name none.
pub const DEFAULT_KEYSPACE: &str = "default";

/// The name of a gateway that is told none. Several may have it.
pub const GATEWAY: &str = "gateway";

/// Every setting, in documentation order.
#[must_use]
pub fn settings() -> &'static [Setting] {
    static ALL: LazyLock<Vec<Setting>> = LazyLock::new(|| {
        let first: &[Setting] = &table::SETTINGS;
        let others: [&[Setting]; 5] = [
            &logging::SETTINGS,
            &encryption::SETTINGS,
            &transport::SETTINGS,
            &users::SETTINGS,
            &outgoing::SETTINGS,
        ];
        [first, &others.concat()].concat()
    });
    &ALL
}

/// The text of an optional value; empty when there is none.
fn optional<T: ToString>(value: Option<&T>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    node_num: NodeId,
    weight: u32,
    region: String,
    zone: String,
    join: Vec<PeerAddress>,
    /// `None` for the default, which depends on `bind`.
    bootstrap: Option<BootstrapPolicy>,
    bootstrap_wait: Duration,
    evict_after: Duration,
    background_rate: u64,
    name: Option<String>,
    cluster: String,
    data_dir: Option<PathBuf>,
    bind: IpAddr,
    advertise_host: Option<String>,
    insecure: bool,
    resp_port: u16,
    resp_cluster_port: Option<u16>,
    resp_sentinel_port: Option<u16>,
    grpc_port: u16,
    http_port: u16,
    peer_port: u16,
    gossip_port: Option<u16>,
    max_connections: usize,
    client_buffer_limit: u64,
    request_memory: u64,
    peers: Vec<PeerAddress>,
    gossip_peers: Vec<PeerAddress>,
    cluster_secret: Option<Secret>,
    cluster_secret_file: Option<PathBuf>,
    master_key: Option<MasterKeySource>,
    transport: Transport,
    total_nodes: Option<u32>,
    replication_factor: Option<u8>,
    default_mode: Option<Mode>,
    default_partitions: Option<u16>,
    showcase: bool,
    compat_keyspace: String,
    max_value: u64,
    /// Absent unless it is set.
    max_strong_value: Option<u64>,
    /// See [`load::TINY_PAGES`].
    tiny_pages: bool,
    wal_sync: WalSync,
    io_threads: Option<u8>,
    sync_durable_lsn: ProofSync,
    segment_size: u64,
    engine: EngineKind,
    index_limit: u64,
    value_cache: u64,
    max_disk: u64,
    watch_history: u64,
    script_time_limit: Duration,
    hinted_handoff: bool,
    gc_lag: Duration,
    gc_interval: Duration,
    scrub_rate: u64,
    anti_entropy_interval: Duration,
    gossip_interval: Duration,
    log_level: Option<LogLevel>,
    log_format: LogFormat,
    debug_log: bool,
    users: Users,
    outgoing: Outgoing,
    /// The host name of this machine, if the environment tells it.
    host_name: Option<String>,
    /// No setting: only who starts the process has the other end.
    cuts: Option<Cuts>,
    /// No setting: how this process was started.
    start_command: String,
    /// No setting: the version and commit of the binary.
    build: &'static str,
    /// Where each setting came from, in the order of the table.
    sources: Vec<Source>,
    /// Names of the environment that look like settings and are none.
    unknown: Vec<String>,
}

impl Config {
    /// Whoever has lowered `max_value` has meant it for every keyspace.
    fn max_strong_value(&self) -> u64 {
        let is_lowered = self.max_value < limits::DEFAULT_MAX_VALUE as u64;
        let default =
            if is_lowered { self.max_value } else { limits::DEFAULT_MAX_STRONG_VALUE as u64 };
        self.max_strong_value.unwrap_or(default)
    }

    fn defaults() -> Config {
        Config {
            node_num: parse::FIRST_NODE,
            weight: 1,
            region: String::new(),
            zone: String::new(),
            join: Vec::new(),
            bootstrap: None,
            bootstrap_wait: Duration::from_secs(2),
            evict_after: Duration::from_secs(600),
            background_rate: 64 << 20,
            name: None,
            cluster: kvorum_node::Options::DEFAULT_CLUSTER.to_owned(),
            data_dir: None,
            bind: IpAddr::V4(Ipv4Addr::LOCALHOST),
            advertise_host: None,
            insecure: false,
            resp_port: 6379,
            resp_cluster_port: None,
            resp_sentinel_port: None,
            grpc_port: transport::DEFAULT_GRPC_PORT,
            http_port: 8001,
            peer_port: 51051,
            gossip_port: None,
            max_connections: 10_000,
            client_buffer_limit: 256 << 20,
            request_memory: RequestMemory::DEFAULT_BYTES as u64,
            peers: Vec::new(),
            gossip_peers: Vec::new(),
            cluster_secret: None,
            cluster_secret_file: None,
            master_key: None,
            transport: Transport::default(),
            total_nodes: None,
            replication_factor: None,
            default_mode: None,
            default_partitions: None,
            showcase: false,
            compat_keyspace: DEFAULT_KEYSPACE.to_owned(),
            max_value: limits::DEFAULT_MAX_VALUE as u64,
            max_strong_value: None,
            tiny_pages: false,
            wal_sync: WalSync::Auto,
            io_threads: None,
            sync_durable_lsn: ProofSync::Auto,
            segment_size: 64 << 20,
            engine: EngineKind::Log,
            index_limit: 1 << 30,
            value_cache: 64 << 20,
            max_disk: 0,
            watch_history: 64 << 20,
            script_time_limit: limits::DEFAULT_SCRIPT_TIME_LIMIT,
            hinted_handoff: true,
            gc_lag: Duration::from_secs(3600),
            gc_interval: Duration::from_secs(600),
            scrub_rate: 4 << 20,
            anti_entropy_interval: Duration::from_secs(30),
            gossip_interval: Duration::from_millis(500),
            log_level: None,
            log_format: LogFormat::Text,
            debug_log: false,
            users: Users::default(),
            outgoing: Outgoing::default(),
            host_name: None,
            cuts: None,
            start_command: String::new(),
            build: env!("CARGO_PKG_VERSION"),
            sources: vec![Source::Default; settings().len()],
            unknown: Vec::new(),
        }
    }

    /// The same for a node that can be cut off from others, to see what that does.
    #[must_use]
    pub fn with_cuts(self, cuts: Cuts) -> Config {
        Config { cuts: Some(cuts), ..self }
    }

    /// The same for a node that others can tell people how to start, should it end.
    #[must_use]
    pub fn started_by(self, start_command: String) -> Config {
        Config { start_command, ..self }
    }

    /// Sets the version and commit that the node reports.
    #[must_use]
    pub fn with_build(self, build: &'static str) -> Config {
        Config { build, ..self }
    }

    /// The name of the node.
    #[must_use]
    pub fn name(&self) -> String {
        let default = || match self.is_gateway() {
            true => GATEWAY.to_owned(),
            false => format!("node-{}", self.node_num),
        };
        self.name.clone().unwrap_or_else(default)
    }

    /// Whether the node is a gateway, which keeps no data.
    pub const fn is_gateway(&self) -> bool {
        self.weight == 0
    }

    /// The name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Where the data lives.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        let default = || match self.seeds() {
            [_, ..] if self.is_default("node_num") => {
                format!("data/joined-{}", self.grpc_port).into()
            }
            _ => format!("data/node{}", self.node_num).into(),
        };
        self.data_dir.clone().unwrap_or_else(default)
    }

    /// The host under which others reach this node; empty if nothing tells.
    #[must_use]
    pub fn advertise_host(&self) -> String {
        match &self.advertise_host {
            Some(host) => host.clone(),
            None if self.bind.is_unspecified() => self.host_name.clone().unwrap_or_default(),
            None => self.bind.to_string(),
        }
    }

    /// The address of the RESP listener.
    #[must_use]
    pub const fn resp_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind, self.resp_port)
    }

    /// The address of the Redis Cluster listener, if it is enabled.
    #[must_use]
    pub fn resp_cluster_address(&self) -> Option<SocketAddr> {
        self.resp_cluster_port.map(|port| SocketAddr::new(self.bind, port))
    }

    /// The address of the Sentinel listener, if it is enabled.
    #[must_use]
    pub fn resp_sentinel_address(&self) -> Option<SocketAddr> {
        self.resp_sentinel_port.map(|port| SocketAddr::new(self.bind, port))
    }

    /// The address of the gRPC listener.
    #[must_use]
    pub const fn grpc_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind, self.grpc_port)
    }

    /// The address of the HTTP listener.
    #[must_use]
    pub const fn http_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind, self.http_port)
    }

    /// The address of the listener for streams between nodes.
    #[must_use]
    pub const fn peer_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind, self.peer_port)
    }

    /// Where the datagrams of gossip arrive; the number of the HTTP port, unless told otherwise.
    #[must_use]
    pub fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.bind, self.gossip_port.unwrap_or(self.http_port))
    }

    /// The keyspace that the interfaces of the reference systems use.
    #[must_use]
    pub fn compat_keyspace(&self) -> &str {
        &self.compat_keyspace
    }

    /// How many connections each listener is meant to keep open.
    pub const fn max_connections(&self) -> usize {
        self.max_connections
    }

    /// The lowest level that is logged, and whether as JSON.
    pub fn logging(&self) -> (tracing::Level, bool) {
        let fallback = if self.debug_log { LogLevel::Debug } else { LogLevel::Info };
        let level = self.log_level.unwrap_or(fallback);
        (level.into(), self.log_format == LogFormat::Json)
    }

    /// The nodes of the cluster, with or without this one. The gRPC port and the HTTP port, whose
    /// number gossip has, both answer introductions.
    fn listed(&self) -> &[PeerAddress] {
        if self.peers.is_empty() { &self.gossip_peers } else { &self.peers }
    }

    /// The members to join through. An initial node has none, so all nodes can share their settings.
    fn seeds(&self) -> &[PeerAddress] {
        let numbered = !self.is_default("node_num");
        let is_me = |peer: &PeerAddress| (numbered || peer.id.is_none()) && self.is_named_by(peer);
        if self.listed().iter().any(is_me) { &[] } else { &self.join }
    }

    /// Whether no flag, variable or file gives a setting.
    fn is_default(&self, name: &str) -> bool {
        let mut sources = settings().iter().zip(&self.sources);
        sources.any(|(setting, source)| setting.name == name && *source == Source::Default)
    }

    /// Whether an entry of the list of peers is this node itself.
    fn is_named_by(&self, peer: &PeerAddress) -> bool {
        let ports = [self.grpc_port, self.http_port];
        let is_here = || peer.host == self.advertise_host() && ports.contains(&peer.port);
        !self.is_gateway() && peer.id.map_or_else(is_here, |id| id == self.node_num)
    }

    /// Whether other nodes learn its number from who answers at its gRPC port.
    pub fn is_found_by_port(&self) -> bool {
        self.listed().iter().any(|peer| peer.id.is_none())
    }

    /// Every port that a node of this machine may have: those of this one, and those that the list of
    /// peers names.
    pub fn ports(&self) -> Vec<u16> {
        let own = [self.resp_port, self.grpc_port, self.http_port, self.peer_port];
        let listed = self.listed().iter().chain(&self.join).map(|peer| peer.port);
        own.into_iter()
            .chain([self.gossip_address().port()])
            .chain(self.users.json_port)
            .chain(self.resp_cluster_port)
            .chain(self.resp_sentinel_port)
            .chain(listed)
            .collect()
    }

    /// The options of the node itself, but for its certificate ([`Config::tls`]).
    #[must_use]
    pub fn node_options(&self) -> Options {
        Options {
            cluster: self.cluster.clone(),
            id: self.node_num,
            id_is_default: self.is_default("node_num"),
            gateway: self.is_gateway(),
            weight: self.weight,
            zone: self.zone.clone(),
            join: self.seeds().to_vec(),
            probes: if self.seeds().is_empty() { self.join.clone() } else { Vec::new() },
            bootstrap: self.bootstrap_policy(),
            bootstrap_wait: match self.bind.is_loopback() && self.is_default("bootstrap_wait") {
                true => Duration::ZERO,
                false => self.bootstrap_wait,
            },
            requires_auth: self.users.are_required(),
            observer: None,
            admits_peers: self.admits_peers(),
            evict_after: self.evict_after,
            feature_levels: kvorum_core::format::FEATURE_LEVELS,
            background_bytes_per_second: self.background_rate,
            name: self.name(),
            data_dir: self.data_dir(),
            peers: self.listed().to_vec(),
            peer_listen: self.peer_address(),
            gossip_listen: self.gossip_address(),
            gossip_interval: self.gossip_interval,
            cluster_secret: self.cluster_secret.clone(),
            former_secret: self.transport.former_secret.clone(),
            tls: None,
            max_connections: self.max_connections,
            connection_budget: kvorum_node::ConnectionBudget::new(usize::MAX),
            max_connections_per_address: self.users.per_address(self.max_connections),
            request_memory: RequestMemory::with_max_value(
                usize::try_from(self.request_memory).unwrap_or(usize::MAX),
                usize::try_from(self.max_strong_value()).unwrap_or(usize::MAX),
            ),
            client_buffer_bytes: usize::try_from(self.client_buffer_limit).unwrap_or(usize::MAX),
            advertised: Advertised {
                host: self.advertise_host(),
                resp_port: self.resp_port,
                resp_cluster_port: self.resp_cluster_port.unwrap_or(0),
                resp_sentinel_port: self.resp_sentinel_port.unwrap_or(0),
                grpc_port: self.grpc_port,
                http_port: self.http_port,
                peer_port: self.peer_port,
                gossip_port: self.gossip_address().port(),
                start_command: self.start_command.clone(),
                region: self.region.clone(),
                build: self.build.to_owned(),
            },
            replication_factor: self.replication_factor,
            default_mode: self.default_mode,
            default_partitions: self.default_partitions,
            showcase: self.showcase,
            wal_sync: self.wal_sync,
            io_threads: self.io_threads,
            sync_durable_lsn: self.sync_durable_lsn,
            max_value: usize::try_from(self.max_value).unwrap_or(limits::DEFAULT_MAX_VALUE),
            tiny_pages: self.tiny_pages,
            segment_bytes: self.segment_size,
            engine: self.engine,
            index_limit_bytes: self.index_limit,
            value_cache_bytes: self.value_cache,
            max_disk_bytes: self.max_disk,
            history_bytes: self.watch_history,
            script_time_limit: self.script_time_limit,
            convergence: Convergence {
                hinted_handoff: self.hinted_handoff,
                anti_entropy_interval: self.anti_entropy_interval,
                gc_lag: self.gc_lag,
                gc_interval: self.gc_interval,
            },
            scrub_bytes_per_second: self.scrub_rate,
            master_key: self.master_key.clone(),
            cuts: self.cuts.clone(),
            tracer: None,
        }
    }

    /// When an empty node creates a cluster without a marker. By default only one that no other machine
    /// can reach does.
    #[must_use]
    pub fn bootstrap_policy(&self) -> BootstrapPolicy {
        let local =
            if self.bind.is_loopback() { BootstrapPolicy::Always } else { BootstrapPolicy::Marker };
        self.bootstrap.unwrap_or(local)
    }

    /// Takes where the master key comes from; there is one place.
    fn set_master_key(&mut self, source: MasterKeySource) -> Result<(), String> {
        match self.master_key.replace(source) {
            Some(earlier) => Err(format!("{earlier} is set as well")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
