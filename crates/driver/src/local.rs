//! Node-local metadata, stored as mirrored records of [`KeyspaceId::LOCAL`] in the node's log.
//!
//! | key | value |
//! |---|---|
//! | `membership` | the cluster this node belongs to (`kvorum_cluster::bootstrap`) |
//! | `metadata`, `replicas` | the local copy of the metadata, and the replicas with state here (`kvorum_shard`) |
//! | `watermarks` | how far the other nodes' logs were durable (the same) |
//! | `address/{id}` | what another node said last of its name and addresses (`bootstrap::addresses`) |

use std::sync::Arc;

use kvorum_cluster::bootstrap::{MEMBERSHIP_KEY, Membership, WATERMARKS_KEY};
use kvorum_control::{METADATA_KEY, Metadata};
use kvorum_core::KeyspaceId;
use kvorum_core::format::{self, UnknownFormat};
pub use kvorum_core::mirror::{get_local as get, put_local as put};
use kvorum_replication::raft;
use kvorum_storage::Store;

/// The membership record, if it is readable. Bootstrap reports one that is not.
pub fn membership(store: &mut Store) -> Option<Membership> {
    Membership::decode(get(store, MEMBERSHIP_KEY).ok()??).ok()
}

/// The stored copy of the metadata.
///
/// # Errors
/// Why it is unreadable.
pub fn metadata(store: &mut Store) -> Result<Option<Arc<Metadata>>, String> {
    let record = get(store, METADATA_KEY).map_err(|error| error.to_string())?;
    record
        .map(|record| Metadata::decode(record).map(Arc::new))
        .transpose()
        .map_err(|error| error.to_string())
}

/// Checks the format version of a record in one of the node's own keyspaces.
///
/// # Errors
/// It is of a later release.
pub fn check_format(keyspace: KeyspaceId, key: &[u8], value: &[u8]) -> Result<(), UnknownFormat> {
    let format = match (keyspace, key) {
        (KeyspaceId::RAFT, _) => return raft::format::check_record(key, value),
        (KeyspaceId::QUARANTINE, _) => format::QUARANTINE,
        (_, MEMBERSHIP_KEY) => format::MEMBERSHIP,
        (KeyspaceId::LOCAL, METADATA_KEY) => format::METADATA,
        _ if key == b"replicas" => format::REPLICA_LIST,
        (_, WATERMARKS_KEY) => format::WATERMARKS,
        _ if key.starts_with(b"floor/") => format::GC_HORIZON,
        _ if key.starts_with(b"dirty/") => format::DIRTY_SLOTS,
        _ => return Ok(()),
    };
    format.check_record(value)
}
