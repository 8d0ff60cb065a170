//! Node, network, cluster and storage settings.

use kvorum_core::{Mode, limits};

use crate::parse::{self, ENGINES, MODES, WAL_SYNCS};
use crate::setting::Setting;
use crate::{Config, optional};

pub(crate) static SETTINGS: [Setting; 53] = [
    Setting {
        name: "node_num",
        compat: &["NODE_NUM"],
        help: "The id of this node. It must be unique in the cluster and never change. With \
               `join`, the default is the next free number.",
        default: "1",
        switch: false,
        apply: |config, text| parse::node_num(text).map(|id| config.node_num = id),
        show: |config| config.node_num.to_string(),
    },
    Setting {
        name: "weight",
        compat: &[],
        help: "This node's relative share of the replicas, up to 1000. 0 makes it a gateway, which \
               stores no data, forwards requests and needs no `node_num`.",
        default: "1",
        switch: false,
        apply: |config, text| parse::number(text, 0, 1000).map(|weight| config.weight = weight),
        show: |config| config.weight.to_string(),
    },
    Setting {
        name: "region",
        compat: &[],
        help: "The region or data centre of this node or gateway. Keyspaces set their replication \
               factor per region, and local consistency levels wait for this region only.",
        default: "",
        switch: false,
        apply: |config, text| parse::word(text).map(|region| config.region = region),
        show: |config| config.region.clone(),
    },
    Setting {
        name: "zone",
        compat: &[],
        help: "The failure domain of this node, such as a rack or an availability zone. The \
               replicas of a partition are spread over zones.",
        default: "",
        switch: false,
        apply: |config, text| parse::word(text).map(|zone| config.zone = zone),
        show: |config| config.zone.clone(),
    },
    Setting {
        name: "name",
        compat: &[],
        help: "The name of this node.",
        default: "node-{node_num}, or gateway",
        switch: false,
        apply: |config, text| parse::word(text).map(|name| config.name = Some(name)),
        show: Config::name,
    },
    Setting {
        name: "cluster",
        compat: &[],
        help: "The name of the cluster. Nodes with a different cluster name are refused.",
        default: "kvorum",
        switch: false,
        apply: |config, text| parse::word(text).map(|name| config.cluster = name),
        show: |config| config.cluster.clone(),
    },
    Setting {
        name: "data_dir",
        compat: &["DATA_DIR"],
        help: "The data directory. Only one node can use it at a time. With `join` and no \
               `node_num`, the default is `data/joined-{grpc_port}`.",
        default: "data/node{node_num}",
        switch: false,
        apply: |config, text| parse::path(text).map(|path| config.data_dir = Some(path)),
        show: |config| config.data_dir().display().to_string(),
    },
    Setting {
        name: "bind",
        compat: &[],
        help: "The IP address of all listeners, or `localhost`. A non-loopback address requires \
               TLS and authentication, or `insecure`.",
        default: "127.0.0.1",
        switch: false,
        apply: |config, text| parse::address(text).map(|address| config.bind = address),
        show: |config| config.bind.to_string(),
    },
    Setting {
        name: "advertise_host",
        compat: &[],
        help: "The host under which clients and other nodes reach this node.",
        default: "{bind}, or the environment's HOSTNAME when that is 0.0.0.0",
        switch: false,
        apply: |config, text| parse::host(text).map(|host| config.advertise_host = Some(host)),
        show: Config::advertise_host,
    },
    Setting {
        name: "insecure",
        compat: &[],
        help: "Allows non-loopback listeners without TLS or authentication.",
        default: "false",
        switch: true,
        apply: |config, text| parse::flag(text).map(|on| config.insecure = on),
        show: |config| config.insecure.to_string(),
    },
    Setting {
        name: "resp_port",
        compat: &[],
        help: "The port of the Redis protocol.",
        default: "6379",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.resp_port = port),
        show: |config| config.resp_port.to_string(),
    },
    Setting {
        name: "resp_cluster_port",
        compat: &[],
        help: "The port of the Redis Cluster protocol, for cluster-aware clients. Off unless set.",
        default: "",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.resp_cluster_port = Some(port)),
        show: |config| optional(config.resp_cluster_port.as_ref()),
    },
    Setting {
        name: "resp_sentinel_port",
        compat: &[],
        help: "The port for Redis Sentinel clients, which serves no data. With it, followers call themselves replicas. Off unless set.",
        default: "",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.resp_sentinel_port = Some(port)),
        show: |config| optional(config.resp_sentinel_port.as_ref()),
    },
    Setting {
        name: "grpc_port",
        compat: &["GRPC_PORT"],
        help: "The gRPC port, for clients and peer discovery.",
        default: "50051",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.grpc_port = port),
        show: |config| config.grpc_port.to_string(),
    },
    Setting {
        name: "http_port",
        compat: &["GOSSIP_PORT"],
        help: "The HTTP port: REST, health, membership, metrics.",
        default: "8001",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.http_port = port),
        show: |config| config.http_port.to_string(),
    },
    Setting {
        name: "peer_port",
        compat: &[],
        help: "The port for replication between nodes.",
        default: "51051",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.peer_port = port),
        show: |config| config.peer_port.to_string(),
    },
    Setting {
        name: "gossip_port",
        compat: &[],
        help: "The UDP port for gossip and failure detection.",
        default: "{http_port}",
        switch: false,
        apply: |config, text| parse::port(text).map(|port| config.gossip_port = Some(port)),
        show: |config| config.gossip_address().port().to_string(),
    },
    Setting {
        name: "cluster_secret",
        compat: &[],
        help: "The shared secret that authenticates nodes and gossip, at least 16 bytes. It has no flag, \
               which other processes could read.",
        default: "",
        switch: false,
        apply: |config, text| {
            parse::secret(text).map(|secret| config.cluster_secret = Some(secret))
        },
        show: |config| match (&config.cluster_secret, &config.cluster_secret_file) {
            (Some(_), None) => "(set)".to_owned(),
            _ => String::new(),
        },
    },
    Setting {
        name: "cluster_secret_file",
        compat: &[],
        help: "A file that contains `cluster_secret`. Surrounding whitespace is ignored.",
        default: "",
        switch: false,
        apply: |config, text| {
            let secret = parse::secret_in(text)?;
            let path = parse::path(text)?;
            if config.cluster_secret.is_some() {
                return Err("cluster_secret is set as well".to_owned());
            }
            (config.cluster_secret, config.cluster_secret_file) = (Some(secret), Some(path));
            Ok(())
        },
        show: |config| {
            let path = config.cluster_secret_file.as_ref();
            path.map(|path| path.display().to_string()).unwrap_or_default()
        },
    },
    Setting {
        name: "max_connections",
        compat: &[],
        help: "The connection limit of each port. It is lowered if the open file limit requires \
               it.",
        default: "10000",
        switch: false,
        apply: |config, text| parse::number(text, 1, 1_000_000).map(|n| config.max_connections = n),
        show: |config| config.max_connections.to_string(),
    },
    Setting {
        name: "client_buffer_limit",
        compat: &[],
        help: "Memory for the unread replies of all clients, and the unexecuted commands of Redis connections. \
               Beyond it, clients that do not read their replies are slowed down, then refused. \
               The default is at most an eighth of the container's memory.",
        default: "256MiB",
        switch: false,
        apply: |config, text| {
            parse::bytes(text, 1 << 20, 1 << 40).map(|size| config.client_buffer_limit = size)
        },
        show: |config| parse::in_units(config.client_buffer_limit),
    },
    Setting {
        name: "request_memory",
        compat: &[],
        help: "Memory for large requests and their replies together. One request may have a sixteenth of \
               it in arguments, write an eighth and return a quarter, up to 128, 256 and 512 MiB. \
               The default rises to eight times `max_strong_value`, and is at most a third of the \
               container's or the machine's memory.",
        default: "2GiB",
        switch: false,
        apply: |config, text| {
            parse::bytes(text, 1 << 20, 1 << 40).map(|size| config.request_memory = size)
        },
        show: |config| parse::in_units(config.request_memory),
    },
    Setting {
        name: "peers",
        compat: &["PEERS"],
        help: "The gRPC addresses of the initial nodes, with or without this one: \
               `host:port,host:port` or `1=host:port,2=host:port`. Empty for a single node. Later \
               nodes use `join`, and need not be added.",
        default: "",
        switch: false,
        apply: |config, text| config.parse_peers(text).map(|peers| config.peers = peers),
        show: |config| parse::list(&config.peers),
    },
    Setting {
        name: "join",
        compat: &[],
        help: "The gRPC address of a member of the cluster to join, or a list of them. The port \
               defaults to 50051. Keep it for restarts, which succeed without that member. If \
               `peers` names this node, it only looks there for an existing cluster.",
        default: "",
        switch: false,
        apply: |config, text| config.parse_seeds(text).map(|seeds| config.join = seeds),
        show: |config| parse::list(&config.join),
    },
    Setting {
        name: "bootstrap",
        compat: &[],
        help: "When an empty node may create a new cluster. The marker that `kvorum bootstrap` or \
               `kvorum init` leaves in its data directory always permits it, once. `marker` permits \
               nothing else, and `local` also a node that listens only on loopback. A time such as \
               2027-03-01T14:30:00Z permits it until then. `always` is for throwaway nodes.",
        default: "local",
        switch: false,
        apply: |config, text| parse::bootstrap(text).map(|policy| config.bootstrap = policy),
        show: |config| match config.bootstrap {
            Some(kvorum_node::BootstrapPolicy::Until(end_ms)) => kvorum_core::format_time(end_ms),
            policy => parse::name_of(&policy, &parse::BOOTSTRAP_POLICIES),
        },
    },
    Setting {
        name: "bootstrap_wait",
        compat: &[],
        help: "How long the only member of a cluster waits at a restart, in case its directory is a \
               copy from before the cluster grew. A node on loopback waits only if this is set.",
        default: "2s",
        switch: false,
        apply: |config, text| {
            parse::seconds_or_never(text).map(|span| config.bootstrap_wait = span)
        },
        show: |config| crate::duration::format(config.bootstrap_wait),
    },
    Setting {
        name: "evict_after",
        compat: &[],
        help: "How long a node may be down before its replicas are rebuilt on other nodes: at least \
               10s, or 0 for never. Should be the same on every node.",
        default: "10m",
        switch: false,
        apply: |config, text| parse::evict_after(text).map(|span| config.evict_after = span),
        show: |config| crate::duration::format(config.evict_after),
    },
    Setting {
        name: "gossip_peers",
        compat: &["GOSSIP_PEERS"],
        help: "The gossip (HTTP) addresses of the cluster's nodes. Used if `peers` is empty.",
        default: "",
        switch: false,
        apply: |config, text| config.parse_peers(text).map(|peers| config.gossip_peers = peers),
        show: |config| parse::list(&config.gossip_peers),
    },
    Setting {
        name: "total_nodes",
        compat: &["TOTAL_NODES"],
        help: "The expected number of nodes. A peer list that disagrees is refused.",
        default: "",
        switch: false,
        apply: |config, text| parse::number(text, 1, 1000).map(|n| config.total_nodes = Some(n)),
        show: |config| optional(config.total_nodes.as_ref()),
    },
    Setting {
        name: "replication_factor",
        compat: &["REPLICATION_FACTOR"],
        help: "Replicas per key. Defaults to 3, or the number of nodes if lower. After \
               bootstrap, use `kvorum keyspace alter`.",
        default: "",
        switch: false,
        apply: |config, text| {
            parse::number(text, 1, 9).map(|count| config.replication_factor = Some(count))
        },
        show: |config| optional(config.replication_factor.as_ref()),
    },
    Setting {
        name: "default_mode",
        compat: &[],
        help: "The consistency mode of the keyspace `default`: `strong` (linearizable) or \
               `eventual` (leaderless, last write wins). Fixed at bootstrap.",
        default: "strong",
        switch: false,
        apply: |config, text| {
            parse::choice(text, &MODES).map(|mode| config.default_mode = Some(mode))
        },
        show: |config| config.default_mode.unwrap_or(Mode::Strong).to_string(),
    },
    Setting {
        name: "default_partitions",
        compat: &[],
        help: "The number of partitions of a strong keyspace `default`: a power of two up to 256. \
               With 1 (unsharded), transactions may span any keys. Defaults to 1. After \
               bootstrap, use `kvorum keyspace split`.",
        default: "",
        switch: false,
        apply: |config, text| {
            parse::partitions(text).map(|count| config.default_partitions = Some(count))
        },
        show: |config| optional(config.default_partitions.as_ref()),
    },
    Setting {
        name: "showcase",
        compat: &[],
        help: "Also creates the keyspace `eventual` at bootstrap, as Redis database 1.",
        default: "false",
        switch: true,
        apply: |config, text| parse::flag(text).map(|on| config.showcase = on),
        show: |config| config.showcase.to_string(),
    },
    Setting {
        name: "compat_keyspace",
        compat: &[],
        help: "The keyspace of the compatibility APIs, whose requests cannot name one. It must \
               exist.",
        default: "default",
        switch: false,
        apply: |config, text| parse::word(text).map(|name| config.compat_keyspace = name),
        show: |config| config.compat_keyspace.clone(),
    },
    Setting {
        name: "max_value",
        compat: &[],
        help: "The longest value of an eventual keyspace, script or published message, up to 16MiB. \
               Must be the same on every node.",
        default: "1MiB",
        switch: false,
        apply: |config, text| {
            let most = limits::HARD_MAX_VALUE as u64;
            parse::bytes(text, 1, most).map(|size| config.max_value = size)
        },
        show: |config| parse::in_units(config.max_value),
    },
    Setting {
        name: "max_strong_value",
        compat: &[],
        help: "The longest string or element of a strong keyspace, up to 512MiB. `request_memory` should \
               be eight times as large, or less fits into one request. Unless it is set, it follows a \
               `max_value` below 1MiB. Must be the same on every node.",
        default: "64MiB",
        switch: false,
        apply: |config, text| {
            let most = limits::HARD_MAX_STRONG_VALUE as u64;
            parse::bytes(text, 1, most).map(|size| config.max_strong_value = Some(size))
        },
        show: |config| parse::in_units(config.max_strong_value()),
    },
    Setting {
        name: "io_threads",
        compat: &[],
        help: "The number of threads that serve Redis connections, up to 16. With 0 the thread that \
               owns the data does that too. `auto` is 0 on up to four cores, 2 on up to seven, and \
               otherwise 4. Only Linux has them.",
        default: "auto",
        switch: false,
        apply: |config, text| {
            let count = (!text.eq_ignore_ascii_case("auto")).then(|| parse::number(text, 0, 16));
            count.transpose().map(|count| config.io_threads = count)
        },
        show: |config| {
            config.io_threads.map_or_else(|| "auto".to_owned(), |count| count.to_string())
        },
    },
    Setting {
        name: "wal_sync",
        compat: &[],
        help: "Where the WAL fsync runs: `inline` (best on few cores), `thread` (best on many \
               cores or slow disks) or `auto`.",
        default: "auto",
        switch: false,
        apply: |config, text| parse::choice(text, &WAL_SYNCS).map(|sync| config.wal_sync = sync),
        show: |config| parse::name_of(&config.wal_sync, &WAL_SYNCS),
    },
    Setting {
        name: "sync_durable_lsn",
        compat: &[],
        help: "Whether a second fsync precedes an acknowledgement, so that a last write which the \
               disk damages in a power cut is told from a torn one. With `auto` it does unless all \
               replicas have the write, with `true` always, and with `false` never.",
        default: "auto",
        switch: false,
        apply: |config, text| parse::proof_sync(text).map(|when| config.sync_durable_lsn = when),
        show: |config| parse::name_of(&config.sync_durable_lsn, &parse::PROOF_SYNCS),
    },
    Setting {
        name: "segment_size",
        compat: &[],
        help: "The size of a log segment, from 256KiB to 1GiB. Small segments lower the \
               limit on what one request may write.",
        default: "64MiB",
        switch: false,
        apply: |config, text| {
            parse::bytes(text, 256 << 10, 1 << 30).map(|size| config.segment_size = size)
        },
        show: |config| parse::in_units(config.segment_size),
    },
    Setting {
        name: "engine",
        compat: &[],
        help: "The index engine: `log` (in memory, fastest), or on disk for more keys than fit in \
               memory: `redb` (a B-tree), `fjall` (an LSM tree) or `sqlite`. Values are always in \
               the log. Fixed when the data directory is created.",
        default: "log",
        switch: false,
        apply: |config, text| parse::choice(text, &ENGINES).map(|engine| config.engine = engine),
        show: |config| parse::name_of(&config.engine, &ENGINES),
    },
    Setting {
        name: "index_limit",
        compat: &[],
        help: "The memory limit of the index. With the `log` engine, new keys are refused at the \
               limit. Other engines use it for recent changes and their cache. \
               The default is at most a third of the memory of the container or machine. With `log` it \
               grows to that share of a container, and to a quarter of a machine.",
        default: "1GiB",
        switch: false,
        apply: |config, text| {
            parse::bytes(text, 1 << 20, 1 << 40).map(|size| config.index_limit = size)
        },
        show: |config| parse::in_units(config.index_limit),
    },
    Setting {
        name: "value_cache",
        compat: &[],
        help: "The memory limit of the cache of recently read values; 0 turns it off. \
               The default is at most a sixteenth of the container's memory.",
        default: "64MiB",
        switch: false,
        apply: |config, text| parse::bytes(text, 0, 1 << 40).map(|size| config.value_cache = size),
        show: |config| parse::in_units(config.value_cache),
    },
    Setting {
        name: "watch_history",
        compat: &[],
        help: "The disk space for recent changes of each strong keyspace. Watches, keyspace \
               notifications and backups read them. With 0 none are written, and those fail.",
        default: "64MiB",
        switch: false,
        apply: |config, text| {
            parse::bytes(text, 0, 1 << 34).map(|size| config.watch_history = size)
        },
        show: |config| parse::in_units(config.watch_history),
    },
    Setting {
        name: "script_time_limit",
        compat: &[],
        help: "Seconds of evaluation time after which a script, transaction or command is aborted. \
               It then has written nothing.",
        default: "20",
        switch: false,
        apply: |config, text| {
            parse::seconds_between(0.01, 600.0, text).map(|span| config.script_time_limit = span)
        },
        show: |config| config.script_time_limit.as_secs_f64().to_string(),
    },
    Setting {
        name: "max_disk",
        compat: &[],
        help: "The disk space limit of this node; 0 for none. Writes are refused at the limit.",
        default: "0",
        switch: false,
        apply: |config, text| parse::bytes(text, 0, 1 << 50).map(|size| config.max_disk = size),
        show: |config| parse::in_units(config.max_disk),
    },
    Setting {
        name: "anti_entropy_interval",
        compat: &["ANTI_ENTROPY_INTERVAL", "SYNC_INTERVAL"],
        help: "Seconds between anti-entropy rounds, which compare and repair replicas; 0 to run \
               them only on request.",
        default: "30",
        switch: false,
        apply: |config, text| {
            parse::seconds_or_never(text).map(|span| config.anti_entropy_interval = span)
        },
        show: |config| config.anti_entropy_interval.as_secs_f64().to_string(),
    },
    Setting {
        name: "hinted_handoff",
        compat: &[],
        help: "Records the keys of eventual keyspaces that an unreachable replica missed, and \
               sends their values when it returns. If off, this is left to anti-entropy.",
        default: "true",
        switch: false,
        apply: |config, text| parse::flag(text).map(|on| config.hinted_handoff = on),
        show: |config| config.hinted_handoff.to_string(),
    },
    Setting {
        name: "gc_lag",
        compat: &[],
        help: "The minimum time in seconds, from 31 to 2592000, that eventual keyspaces keep \
               tombstones and expired values. Lack of space, or mostly dead keys, overrides it.",
        default: "3600",
        switch: false,
        apply: |config, text| parse::gc_lag(text).map(|span| config.gc_lag = span),
        show: |config| config.gc_lag.as_secs_f64().to_string(),
    },
    Setting {
        name: "gc_interval",
        compat: &[],
        help: "Seconds between a partition's attempts to advance its tombstone GC horizon, from 1 \
               to 86400.",
        default: "600",
        switch: false,
        apply: |config, text| parse::gc_interval(text).map(|span| config.gc_interval = span),
        show: |config| config.gc_interval.as_secs_f64().to_string(),
    },
    Setting {
        name: "background_rate",
        compat: &[],
        help: "The most bytes per second that this node spends on moving and repairing replicas. \
               It slows down by itself under client load.",
        default: "64MiB",
        switch: false,
        apply: |config, text| {
            parse::bytes(text, 64 << 10, 16 << 30).map(|rate| config.background_rate = rate)
        },
        show: |config| parse::in_units(config.background_rate),
    },
    Setting {
        name: "scrub_rate",
        compat: &[],
        help: "Bytes of the log scrubbed per second, to find corruption while other replicas can \
               still repair it; 0 disables scrubbing.",
        default: "4MiB",
        switch: false,
        apply: |config, text| parse::bytes(text, 0, 1 << 40).map(|rate| config.scrub_rate = rate),
        show: |config| parse::in_units(config.scrub_rate),
    },
    Setting {
        name: "gossip_interval",
        compat: &["GOSSIP_INTERVAL"],
        help: "Seconds between failure detector probes, from 0.1 to 10; values above 0.5 count as \
               0.5. A silent node is suspect after two to six intervals, and down after at most \
               twenty.",
        default: "0.5",
        switch: false,
        apply: |config, text| {
            parse::interval(text).map(|interval| config.gossip_interval = interval)
        },
        show: |config| config.gossip_interval.as_secs_f64().to_string(),
    },
];
