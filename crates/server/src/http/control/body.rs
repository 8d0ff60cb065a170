//! Request bodies of the control plane. Its responses are in [`kvorum_api::data::report`].

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};

use crate::http::schema;
use kvorum_api::data::KeyspaceSettings;

/// Settings of a keyspace. Absent ones take their default or stay unchanged.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceRequest {
    /// Required to create a keyspace. It cannot be changed.
    pub name: Option<String>,
    #[schemars(with = "Option<schema::Mode>")]
    mode: Option<String>,
    #[serde(alias = "rf", alias = "replicas")]
    replication_factor: Option<u32>,
    /// A power of two.
    partitions: Option<u32>,
    read_consistency: Option<String>,
    write_consistency: Option<String>,
    /// The Redis database number, or null for none.
    #[serde(default, alias = "db", deserialize_with = "nullable")]
    database: Option<Option<u32>>,
    /// The replication factor per region, or null to spread the replicas over all regions.
    #[serde(default, deserialize_with = "nullable")]
    regions: Option<Option<BTreeMap<String, u32>>>,
    /// The region that leads a strong keyspace while it can, or null for none.
    #[serde(default, deserialize_with = "nullable")]
    leader_region: Option<Option<String>>,
    /// The size limit of a strong keyspace in bytes; zero for none.
    max_size: Option<u64>,
    /// Its eviction policy, such as `allkeys-lru` or `noeviction`.
    eviction: Option<String>,
}

/// The target of a split.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SplitRequest {
    /// A power of two above the present number.
    pub partitions: u32,
}

/// The successor of a node.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRequest {
    /// A node that has joined; the emptiest when absent.
    pub replacement: Option<u32>,
}

/// The consent to a recovery.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RecoverRequest {
    /// Required, except in a dry run. It also confirms that all unreachable nodes are stopped.
    pub accept_data_loss: bool,
    /// The `members` of the dry run. The recovery is refused if one of them is unreachable by now.
    pub keep: Vec<u32>,
}

/// The body of a command without arguments. A misplaced `dry_run` must not be ignored.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

impl From<KeyspaceRequest> for KeyspaceSettings {
    fn from(request: KeyspaceRequest) -> KeyspaceSettings {
        KeyspaceSettings {
            mode: request.mode,
            replication_factor: request.replication_factor,
            partitions: request.partitions,
            read_consistency: request.read_consistency,
            write_consistency: request.write_consistency,
            database: request.database,
            regions: request.regions.map(Option::unwrap_or_default),
            leader_region: request.leader_region,
            max_size: request.max_size,
            eviction: request.eviction,
        }
    }
}

/// Distinguishes a null field from an absent one.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(field).map(Some)
}
