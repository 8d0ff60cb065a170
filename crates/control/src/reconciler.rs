//! The control loop of the metadata leader.

use kvorum_core::Mono;

use crate::metadata::Metadata;
use crate::policy::Policy;
use crate::view::ClusterView;

/// The timers of one term of leadership.
#[derive(Debug)]
pub struct Reconciler {}

impl Reconciler {
    /// Starts a term. `seed` is random.
    #[must_use]
    pub fn new(seed: u64, now: Mono) -> Reconciler {
        todo!()
    }

    /// The next version, if anything is to be done. Called when a report or the metadata changes, and
    /// about every second. The result may fail to commit.
    pub fn step(
        &mut self,
        metadata: &Metadata,
        view: &ClusterView,
        policy: &Policy,
        now: Mono,
    ) -> Option<Metadata> {
        todo!()
    }

    /// Restarts a metadata group whose only voter has lost its disk, from the newest copy. Called on that
    /// voter; nothing until all members report this version.
    #[must_use]
    pub fn restore_sole_voter(metadata: &Metadata, view: &ClusterView) -> Option<Metadata> {
        todo!()
    }
}
