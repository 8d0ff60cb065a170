//! The configuration of a node.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::challenge::Secrets;
use kvorum_cluster::membership::Secret;
use kvorum_cluster::peers::Peer;
use kvorum_control::Metadata;
use kvorum_core::{Mode, NodeId, RequestMemory};
use kvorum_storage::EngineKind;
use kvorum_tls::NodeTls;

use crate::cuts::Cuts;
use crate::incoming::ConnectionBudget;
use crate::keys::MasterKeySource;
use crate::traces::Tracer;

/// The directory of the store inside the data directory.
pub(crate) const STORE_DIRECTORY: &str = "store";

/// The address at which a peer answers Hello: its gRPC port, or its HTTP port, which also serves
/// gRPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddress {
    /// The id of the node, if the list names it; otherwise Hello tells.
    pub id: Option<NodeId>,
    /// Host name or address.
    pub host: String,
    /// The gRPC port.
    pub port: u16,
}

impl PeerAddress {
    /// Reads a list such as `1=host:port,2=host:port` or `host:port,host:port`.
    ///
    /// # Errors
    /// A sentence that names the entry that is wrong.
    pub fn parse_list(text: &str) -> Result<Vec<PeerAddress>, String> {
        let peers = kvorum_cluster::peers::parse(text).map_err(|error| error.to_string())?;
        let address = |Peer { id, host, port }| PeerAddress { id, host, port };
        Ok(peers.into_iter().map(address).collect())
    }
}

/// Writes the entry as [`PeerAddress::parse_list`] reads it.
impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Peer { id: self.id, host: self.host.clone(), port: self.port }.fmt(f)
    }
}

/// The thread that syncs the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WalSync {
    /// On the shard thread: best on few cores.
    Inline,
    /// On a thread of its own: best on many cores or slow disks.
    Thread,
    /// On a thread, except for small frames on a fast disk with fewer than four cores.
    #[default]
    Auto,
}

/// When the durable-LSN file is synced, which proves the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofSync {
    /// For votes, and for writes that not all replicas have synced.
    Auto,
    /// After every sync of the log.
    Always,
    /// Never: the disk is trusted to keep what it has synced.
    Never,
}

/// Is called with the node's own id. It runs on the shard thread, so it must not block.
#[derive(Clone)]
pub struct MetadataObserver(pub Arc<Observe>);

type Observe = dyn Fn(NodeId, &Metadata) + Send + Sync;

impl fmt::Debug for MetadataObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetadataObserver")
    }
}

/// Options of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the cluster; nodes of other names are refused.
    pub cluster: String,
    /// The id of this node. A gateway draws another one.
    pub id: NodeId,
    /// `id` was not configured: a node that joins gets the next free one, and keeps it.
    pub id_is_default: bool,
    /// Its relative share of the replicas.
    pub weight: u32,
    /// Its failure domain; empty for none.
    pub zone: String,
    /// Members of the cluster to join; empty to bootstrap one with `peers`.
    pub join: Vec<PeerAddress>,
    /// Addresses at which a blank initial node looks for its cluster.
    pub probes: Vec<PeerAddress>,
    /// When a blank node may create a cluster.
    pub bootstrap: crate::BootstrapPolicy,
    /// How long the only member of a cluster waits at its start to be contacted by later members.
    pub bootstrap_wait: Duration,
    /// Whether clients must authenticate. If so, a node that joins must require it too.
    pub requires_auth: bool,
    /// Sees each version of the metadata before the node serves under it.
    pub observer: Option<MetadataObserver>,
    /// Whether other nodes and gateways may connect. If not, they would bypass authentication.
    pub admits_peers: bool,
    /// How long a node may be down before its replicas are rebuilt elsewhere; zero for never.
    pub evict_after: Duration,
    /// The lowest and highest feature level that it supports.
    pub feature_levels: (u16, u16),
    /// The rate limit of moves and repairs.
    pub background_bytes_per_second: u64,
    /// The node is a gateway: it has no replicas and nothing on disk.
    pub gateway: bool,
    /// The name of this node.
    pub name: String,
    /// Where the data lives.
    pub data_dir: PathBuf,
    /// The initial nodes, this one included or not; empty for a cluster of one.
    pub peers: Vec<PeerAddress>,
    /// The listener of streams between nodes.
    pub peer_listen: SocketAddr,
    /// Where the datagrams of gossip arrive.
    pub gossip_listen: SocketAddr,
    /// The time between two probes of other nodes; how soon a node is called suspect or down is a
    /// multiple of it. More than half a second counts as that.
    pub gossip_interval: Duration,
    /// Authenticates gossip datagrams and, without `tls`, peer connections.
    pub cluster_secret: Option<Secret>,
    /// The secret before it, which nodes may still have.
    pub former_secret: Option<Secret>,
    /// This node's certificate and the trusted CAs.
    pub tls: Option<Arc<NodeTls>>,
    /// How many connections each listener keeps open.
    pub max_connections: usize,
    /// The file descriptors that the connections of all listeners share.
    pub connection_budget: ConnectionBudget,
    /// How many connections each address may have at the listeners of protocols; 0 for no such limit.
    pub max_connections_per_address: usize,
    /// Memory for the unread replies and unexecuted commands of all client connections together.
    pub client_buffer_bytes: usize,
    /// The addresses told to others, as host and port.
    pub advertised: Advertised,
    /// Replicas per key; `min(3, nodes)` when absent. Fixed at bootstrap.
    pub replication_factor: Option<u8>,
    /// The replication mode of the keyspace `default`; strong when absent. Fixed at bootstrap.
    pub default_mode: Option<Mode>,
    /// The partitions of a strong `default`; by the number of nodes when absent. Fixed at bootstrap.
    pub default_partitions: Option<u16>,
    /// Whether a new cluster also gets the keyspace `eventual`. Fixed at bootstrap.
    pub showcase: bool,
    /// Where the log is synced.
    pub wal_sync: WalSync,
    /// The number of threads that serve sessions; `None` chooses it by the number of cores.
    pub io_threads: Option<u8>,
    /// When a second sync proves the log.
    pub sync_durable_lsn: ProofSync,
    /// The longest value that is stored as one record, in bytes.
    pub max_value: usize,
    /// For tests: small values are laid out like large ones.
    pub tiny_pages: bool,
    /// The budget for large requests. Each node needs one of its own.
    pub request_memory: RequestMemory,
    /// The size of the log's segments, in bytes.
    pub segment_bytes: u64,
    /// The index engine. Fixed at the node's first start.
    pub engine: EngineKind,
    /// The memory the index may use, in bytes.
    pub index_limit_bytes: u64,
    /// The memory for recently read values, in bytes.
    pub value_cache_bytes: u64,
    /// The disk space the store may use, in bytes; zero means all there is.
    pub max_disk_bytes: u64,
    /// Bytes of recent changes that each strong keyspace keeps.
    pub history_bytes: u64,
    /// How long a script or command may run.
    pub script_time_limit: Duration,
    /// Hinted handoff, anti-entropy and garbage collection.
    pub convergence: Convergence,
    /// How fast the log is read again to find corruption, in bytes per second; zero for never.
    pub scrub_bytes_per_second: u64,
    /// Where the master key is found; without one the data is not encrypted.
    pub master_key: Option<MasterKeySource>,
    /// By what this node can be cut off from others; nothing but in experiments.
    pub cuts: Option<Cuts>,
    /// Set if requests are traced.
    pub tracer: Option<Tracer>,
}

/// Settings of hinted handoff, anti-entropy and tombstone GC in eventual keyspaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Convergence {
    /// Whether keys that a node has missed are remembered for it.
    pub hinted_handoff: bool,
    /// How often this node compares what it holds with each other node; zero for never unless that is
    /// asked for.
    pub anti_entropy_interval: Duration,
    /// How long deletions are kept at least. More than the longest deadline of a request.
    pub gc_lag: Duration,
    /// How often a partition with deletions tries to agree on their end.
    pub gc_interval: Duration,
}

/// A node's advertised addresses and start command. For a node that was never reached, only the
/// host and gRPC port from the peer list are known; the other ports are zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertised {
    /// The host, as others name it.
    pub host: String,
    /// The RESP port.
    pub resp_port: u16,
    /// The Redis Cluster port; zero if it is off.
    pub resp_cluster_port: u16,
    /// The Sentinel port; zero if it is off.
    pub resp_sentinel_port: u16,
    /// The gRPC port.
    pub grpc_port: u16,
    /// The HTTP port.
    pub http_port: u16,
    /// The port of streams between nodes.
    pub peer_port: u16,
    /// The port of gossip.
    pub gossip_port: u16,
    /// The command that starts it again, to be typed on its machine; empty if something else does that,
    /// or nobody knows.
    pub start_command: String,
    /// Its region; empty for none.
    pub region: String,
    /// Its version and commit, for display only; empty if unknown.
    pub build: String,
}

impl Advertised {
    /// The gRPC address, `host:port`; empty while it is not known.
    #[must_use]
    pub fn grpc(&self) -> String {
        self.at(self.grpc_port)
    }

    /// The HTTP address, `host:port`; empty while it is not known.
    #[must_use]
    pub fn http(&self) -> String {
        self.at(self.http_port)
    }

    fn at(&self, port: u16) -> String {
        match self.host.as_str() {
            "" => String::new(),
            _ if port == 0 => String::new(),
            // An IPv6 address needs brackets to be told from its port.
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        }
    }
}

impl Options {
    /// The name of a cluster whose operator has chosen none.
    pub const DEFAULT_CLUSTER: &str = "kvorum";

    /// The cluster secret and the former one.
    pub(crate) fn secrets(&self) -> Option<Secrets> {
        Some(Secrets { current: self.cluster_secret.clone()?, former: self.former_secret.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_handles_unknown_and_ipv6() {
        let at = |host: &str, grpc_port| {
            Advertised { host: host.to_owned(), grpc_port, ..Advertised::default() }.grpc()
        };
        assert_eq!(at("node1", 7), "node1:7");
        assert_eq!(at("::1", 7), "[::1]:7");
        assert_eq!(at("node1", 0), "");
        assert_eq!(at("", 7), "");
    }
}
