//! Response bodies of the administrative routes. Their doc comments become the descriptions in the OpenAPI document.
//!
//! Fields are in alphabetical order, so a body has the same text whether it is serialized directly or
//! through a `serde_json::Value`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

use super::schema;

pub use kvorum_api::http::body::Written;

/// The state of a key on each replica.
#[derive(Serialize, JsonSchema)]
pub struct Replicas {
    pub replicas: Vec<Replica>,
}

/// The state of a key on one replica.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub enum Replica {
    Found {
        found: bool,
        node: u32,
        #[schemars(with = "schema::ValueType")]
        r#type: &'static str,
        value_length: u32,
        version: String,
    },
    /// No value; `version` is that of the deletion, if any.
    Missing {
        found: bool,
        node: u32,
        version: Option<String>,
    },
    Failed {
        error: String,
        node: u32,
    },
}

/// The diagnosis of the cluster.
#[derive(Serialize, JsonSchema)]
pub struct Problems {
    pub build: &'static str,
    /// The time of the last backup in milliseconds since 1970; null if none is recorded.
    pub last_backup_ms: Option<u64>,
    /// The answering node.
    pub node: u32,
    /// Null until the node has joined the cluster.
    pub partitions: Option<PartitionHealth>,
    pub problems: Vec<Finding>,
    pub replication_factor: usize,
    pub verdict: Verdict,
}

/// The health of the cluster, as `kvorum status` judges it.
#[derive(Serialize, JsonSchema)]
pub struct Verdict {
    /// `good`, `warning` or `bad`.
    pub health: &'static str,
    pub sentence: String,
}

/// A problem and its remedy.
#[derive(Serialize, JsonSchema)]
pub struct Finding {
    /// The remedy.
    pub advice: &'static str,
    /// A command that applies the remedy or shows details. May be empty.
    pub command: String,
    pub node: u32,
    /// The problem.
    pub sentence: String,
}

/// Partition counts of the whole cluster.
#[derive(Serialize, JsonSchema)]
pub struct PartitionHealth {
    /// Too few replicas survive to rebuild the others.
    pub quorum_lost: u32,
    pub total: u32,
    /// Too few voting replicas are reachable.
    pub unavailable: u32,
    /// A replica is unreachable or rebuilding.
    pub under_replicated: u32,
}

/// Recent load samples.
#[derive(Serialize, JsonSchema)]
pub struct History {
    pub samples: Vec<Sample>,
}

/// The load of the cluster at one time.
#[derive(Serialize, JsonSchema)]
pub struct Sample {
    pub at_ms: u64,
    /// The live nodes, by id.
    pub nodes: BTreeMap<String, Load>,
}

/// Requests per second and latencies of one node.
#[derive(Serialize, JsonSchema)]
pub struct Load {
    pub failures: u64,
    pub median_us: u64,
    pub p99_us: u64,
    pub reads: u64,
    pub writes: u64,
}

/// Hot keys and slow requests.
#[derive(Serialize, JsonSchema)]
pub struct Activity {
    /// The keys of which one request has moved 64 KiB or more in the last ten minutes, biggest first.
    pub big_keys: Vec<BigKey>,
    /// Hottest first, estimated from a sample.
    pub hot_keys: Vec<HotKey>,
    /// Each second's slowest requests of 10 ms or more, newest first.
    pub slow: Vec<SlowRequest>,
    /// The 128 newest commands in the `SLOWLOG` of the Redis ports, newest first.
    pub slow_commands: Vec<SlowCommand>,
}

/// A Redis command in the slow log.
#[derive(Serialize, JsonSchema)]
pub struct SlowCommand {
    pub at_ms: u64,
    /// The client's address and port.
    pub client: String,
    /// From `CLIENT SETNAME`; may be empty.
    pub client_name: String,
    /// The name and the arguments, as `SLOWLOG GET` shows them to the caller.
    #[schemars(with = "Vec<schema::Base64>")]
    pub command_base64: Vec<String>,
    pub keyspace: String,
    pub took_us: u64,
}

/// A key with large requests or replies.
#[derive(Serialize, JsonSchema)]
pub struct BigKey {
    /// The size of the largest one.
    pub bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub key_base64: Option<String>,
    pub keyspace: Option<String>,
}

/// A frequently requested key.
#[derive(Serialize, JsonSchema)]
pub struct HotKey {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub key_base64: Option<String>,
    pub keyspace: Option<String>,
    /// A lower bound on its request rate.
    pub per_second: u64,
}

/// An entry of the slow log.
#[derive(Serialize, JsonSchema)]
pub struct SlowRequest {
    pub at_ms: u64,
    /// The IP address of its gRPC or HTTP client; null for Redis clients and the node's own requests.
    pub client: Option<String>,
    /// The error code, if it failed.
    pub error: Option<&'static str>,
    pub key_length: usize,
    /// The first 32 bytes of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_start: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub key_start_base64: Option<String>,
    pub keyspace: Option<String>,
    #[schemars(with = "schema::RequestKind")]
    pub kind: &'static str,
    pub number: u64,
    #[schemars(with = "u64")]
    pub took_us: u128,
    /// The part of `took_us` spent in queues.
    #[schemars(with = "u64")]
    pub waited_us: u128,
}

/// The tail of the node's log.
#[derive(Serialize, JsonSchema)]
pub struct Log {
    /// Lines between `after` and the first one here were overwritten, or cut by `limit`.
    pub gap: bool,
    pub lines: Vec<LogLine>,
    /// Newer lines did not fit into the cluster's report. Ask again with `after`.
    pub more: bool,
    /// The number of the newest line that was examined, to pass as `after`.
    pub newest: u64,
    /// When the process wrote its line 1, in milliseconds since 1970. A restart changes it.
    pub started_ms: u64,
}

/// A log line.
#[derive(Serialize, JsonSchema)]
pub struct LogLine {
    pub at_ms: u64,
    #[schemars(with = "schema::LogLevel")]
    pub level: String,
    pub number: u64,
    pub text: String,
}

/// The state of encryption at rest.
#[derive(Serialize, JsonSchema)]
pub struct Encryption {
    /// Null if the node's data is not encrypted.
    pub keys: Option<EncryptionKeys>,
    pub node: u32,
}

/// The keys in use, and the progress of a rotation.
#[derive(Serialize, JsonSchema)]
pub struct EncryptionKeys {
    /// Id of the data key for new writes.
    pub data_key: String,
    /// Log bytes still under a previous data key, or unencrypted.
    pub former_bytes: u64,
    /// Whether a previous data key is still needed.
    pub has_former: bool,
    pub log_bytes: u64,
    /// Id of the master key, which wraps the data keys.
    pub master_key: String,
    /// Whether a requested key is not in use yet.
    pub pending: bool,
}

/// The authenticated user.
#[derive(Serialize, JsonSchema)]
pub struct Caller {
    /// The grants on pub/sub channels.
    pub channels: Vec<KeyGrant>,
    /// The grants by keyspace, for those that have any. Null until the node knows the keyspaces.
    pub keyspaces: Option<BTreeMap<String, Vec<KeyGrant>>>,
    /// `password`, `token`, `certificate`, or `none` if authentication is off.
    pub login: &'static str,
    /// Whether they may change nodes and keyspaces.
    pub may_administer: bool,
    pub may_change_users: bool,
    pub may_see_metrics: bool,
    /// Requests that send it in the header `Kvorum-Session` are refused after the next logout.
    pub session: u64,
    /// Null if authentication is off.
    pub user: Option<String>,
}

/// What the caller may do with the keys that have a prefix.
#[derive(Serialize, JsonSchema)]
pub struct KeyGrant {
    pub prefix: String,
    pub verbs: Vec<String>,
}

/// The users in force on the answering node.
#[derive(Serialize, JsonSchema)]
pub struct Users {
    /// Equal on nodes with the same users.
    pub digest: String,
    /// The node's users file; empty if it has none.
    pub file: String,
    pub issues_tokens: bool,
    pub node: u32,
    pub roles: Vec<Role>,
    pub users: Vec<User>,
}

/// A user.
#[derive(Serialize, JsonSchema)]
pub struct User {
    pub disabled: bool,
    #[schemars(with = "Vec<schema::LoginMethod>")]
    pub logins: Vec<&'static str>,
    pub name: String,
    pub roles: Vec<String>,
}

/// A role.
#[derive(Serialize, JsonSchema)]
pub struct Role {
    pub grants: Vec<Grant>,
    pub name: String,
}

/// Permissions on a key prefix.
#[derive(Serialize, JsonSchema)]
pub struct Grant {
    /// A pattern in which `*` matches any characters.
    pub keyspaces: String,
    pub prefix: String,
    pub verbs: Vec<String>,
}

/// A newly issued token.
#[derive(Serialize, JsonSchema)]
pub struct Token {
    /// The id to revoke it by.
    pub id: Option<String>,
    pub token: String,
    pub until_s: u64,
}

/// A repair has been started.
#[derive(Serialize, JsonSchema)]
pub struct RepairBegun {
    /// Pass it as `since` to the same node to follow the progress.
    pub clock: u64,
    /// Pass it too, so that a restart of the node is noticed.
    pub started_ms: u64,
}

/// The anti-entropy status of a node.
#[derive(Serialize, JsonSchema)]
pub struct Repair {
    /// The node's monotonic clock in microseconds, to pass as `since`.
    pub clock: u64,
    /// The last 50 of the last 15 minutes, newest first.
    pub events: Vec<RepairEvent>,
    /// No event after this time is missing.
    pub events_since_ms: u64,
    pub keyspaces: Vec<RepairKeyspace>,
    /// Seconds since the last complete scrub.
    pub last_scrub_s: Option<f64>,
    pub node: u32,
    pub peers: Vec<RepairPeer>,
    /// Quarantined records on the node.
    pub quarantined: u64,
    pub scrub_bytes_per_second: u64,
    /// When the node started.
    pub started_ms: u64,
    pub verdict: RepairVerdict,
}

/// The result of the comparisons since `since`.
#[derive(Serialize, JsonSchema)]
pub struct RepairVerdict {
    pub compared: usize,
    pub sentence: String,
    /// `in_sync`, `comparing`, `differing`, `incomplete` (a peer is down), `restarted` or `nothing`.
    pub state: &'static str,
    /// The replicas on other nodes that there are to compare.
    pub total: usize,
}

/// Anti-entropy statistics for one peer.
#[derive(Serialize, JsonSchema)]
pub struct RepairPeer {
    pub bytes: u64,
    /// Partitions compared since `since`.
    pub compared: usize,
    /// Partitions that differed when last compared.
    pub differing: usize,
    pub failures: u64,
    /// Seconds since all partitions were known to match.
    pub last_clean_s: Option<f64>,
    /// Seconds ago.
    pub last_compared_s: Option<f64>,
    pub last_failure: &'static str,
    pub node: u32,
    /// Partitions that both nodes hold.
    pub partitions: usize,
    /// Records accepted from the peer.
    pub received: u64,
    /// Records that the peer accepted.
    pub sent: u64,
    pub sessions: u64,
    pub up: bool,
}

/// Tombstone collection in an eventual keyspace.
#[derive(Serialize, JsonSchema)]
pub struct RepairKeyspace {
    /// Hexadecimal digest of the node's records, comparable between nodes with the same partitions.
    pub digest: String,
    /// Age of the GC horizon: older tombstones may be purged.
    pub floor_age_s: Option<f64>,
    /// Unreachable nodes that hold the GC horizon back.
    pub held_up_by: Vec<u32>,
    pub name: String,
    pub tombstones: u64,
}

/// A step of anti-entropy.
#[derive(Serialize, JsonSchema)]
pub struct RepairEvent {
    pub at_ms: u64,
    pub chunk: Option<u8>,
    #[schemars(with = "schema::RepairStep")]
    pub event: &'static str,
    pub keys: u64,
    pub peer: Option<u32>,
}

/// One page of quarantined records.
#[derive(Serialize, JsonSchema)]
pub struct Quarantine<'a> {
    /// Pass it as `from` for the next page.
    pub next: Option<String>,
    pub records: Vec<Quarantined<'a>>,
}

/// A quarantined record. Bytes that are not UTF-8 are in the `_base64` field instead.
#[derive(Serialize, JsonSchema)]
pub struct Quarantined<'a> {
    #[schemars(with = "schema::QuarantineCause")]
    pub cause: &'static str,
    pub deletion: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub key_base64: Option<String>,
    pub keyspace: String,
    /// Unix time at which it was quarantined.
    pub since_ms: u64,
    /// Only when a single record is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<schema::Base64>")]
    pub value_base64: Option<String>,
    /// Null for a deletion, or a value that was corrupt or too long to keep.
    pub value_length: Option<usize>,
    /// Its original version, which identifies it.
    pub version: String,
}

/// The number of records dropped from quarantine.
#[derive(Serialize, JsonSchema)]
pub struct Dropped {
    pub dropped: u64,
}
