//! Restores the bootstrap state from a store that has just been opened.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use kvorum_cluster::bootstrap::{
    Bootstrap, Candidate, MEMBERSHIP_KEY, Membership, Persisted, Refusal, WATERMARKS_KEY,
};
use kvorum_control::Metadata;
use kvorum_core::{Mono, NodeId};
use kvorum_storage::{Fatal, Recovery, Store};

use crate::bootstrap::BootstrapState;
use crate::local;
use crate::records::{Occasion, Records};

/// Why a node cannot start on its store.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data belongs to another node or cluster, or cannot be decoded.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The log cannot be synced.
    #[error(transparent)]
    Disk(#[from] Fatal),
}

/// The bootstrap records of a data directory.
#[derive(Debug)]
pub struct Stored {
    /// The membership, if it can be decoded.
    pub membership: Option<Membership>,
    /// The local copy of the metadata.
    pub metadata: Option<Arc<Metadata>>,
    /// What is wrong with the records that could not be read.
    pub errors: Vec<String>,
    persisted: Persisted,
    recovery: Recovery,
}

impl Stored {
    /// Reads the records. An unreadable one counts as absent, and the log as corrupt.
    pub fn read(recovery: &Recovery, store: &mut Store) -> Stored {
        let mut errors = Vec::new();
        let persisted = Persisted {
            membership: readable(local::get(store, MEMBERSHIP_KEY), &mut errors),
            watermarks: readable(local::get(store, WATERMARKS_KEY), &mut errors),
        };
        let metadata = readable(local::metadata(store), &mut errors);
        let membership = local::membership(store);
        Stored { membership, metadata, errors, persisted, recovery: *recovery }
    }

    /// Whether the directory has a membership record, decodable or not.
    #[must_use]
    pub const fn is_member(&self) -> bool {
        self.persisted.membership.is_some()
    }

    /// The identity of the process `nonce` on this directory.
    #[must_use]
    pub fn candidate(&self, cluster: String, node: NodeId, nonce: u64) -> Candidate {
        Candidate {
            cluster,
            node,
            nonce,
            log_id: self.recovery.log_id,
            start: self.recovery.start,
            recovered: self.recovery.recovered,
            highest: self.recovery.highest,
            corrupted: self.recovery.corruption.is_some() || !self.errors.is_empty(),
        }
    }

    /// The bootstrap state of a data node that starts at `now`. The only member of a cluster
    /// first waits for `wait`.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn bootstrap(
        &self,
        candidate: Candidate,
        store: &mut Store,
        now: Mono,
        wait: Duration,
    ) -> Result<BootstrapState, StartError> {
        let mut state = BootstrapState::blank(candidate.clone());
        let Some(record) = &self.persisted.membership else { return Ok(state) };
        let founded =
            Membership::decode(record.clone()).map_err(Refusal::unreadable)?.bootstrapped.layout;
        let mut bootstrap = Bootstrap::new(candidate, founded, self.persisted.clone(), now)?;
        if let Some(metadata) = &self.metadata {
            bootstrap.adopt(metadata);
        }
        // The record of this start is durable before any Hello. Every watermark of this process then
        // lies beyond the end of every older image, and a crash cannot erase what the start recovered.
        if bootstrap.next_watermarks().is_some() {
            Records::default().write_watermarks(&mut bootstrap, store, Occasion::Tick, now);
            if let Some(job) = store.seal() {
                store.complete(job.run())?;
            }
        }
        state.restart(bootstrap, now, wait);
        Ok(state)
    }
}

fn readable<T: Default>(read: Result<T, impl Display>, errors: &mut Vec<String>) -> T {
    read.unwrap_or_else(|error| {
        errors.push(error.to_string());
        T::default()
    })
}
