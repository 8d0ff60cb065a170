//! The metadata versions at which SWAPDB gave keyspaces other names.
//!
//! Requests name a keyspace by its id, so a node that has missed a swap would use the wrong data.

use std::time::Duration;

use kvorum_core::KeyspaceId;

use crate::metadata::Metadata;

/// How long a node that has adopted a swap still serves those that have not. SWAPDB replies afterwards.
pub const SWAP_GRACE: Duration = Duration::from_millis(200);

const PREFIX: &str = "swapped.";

/// The swapped keyspaces, each with the version of its last swap.
pub fn swaps(metadata: &Metadata) -> impl Iterator<Item = (KeyspaceId, u64)> {
    metadata.settings.iter().filter_map(|(name, version)| {
        Some((KeyspaceId(name.strip_prefix(PREFIX)?.parse().ok()?), version.parse().ok()?))
    })
}

pub(crate) fn setting(keyspace: KeyspaceId) -> String {
    format!("{PREFIX}{}", keyspace.0)
}
