//! The decisions of the control plane, as pure functions of [`Metadata`] and a [`ClusterView`].
//!
//! The shard stores the metadata in a Raft group and changes it by compare-and-set: with the result
//! of [`apply`] for an operator's command, and of [`Reconciler::step`] on the group's leader.
//!
//! **Invariant:** all progress is in the metadata. A new leader loses only timers.
//!
//! **Invariant:** a replica set shrinks only by a command, never because nodes are down.

mod availability;
mod codec;
mod command;
mod draft;
mod eventual;
mod fence;
mod health;
mod leaders;
mod lifecycle;
mod local_lease;
mod metadata;
mod moves;
mod placement;
mod plan;
mod policy;
mod reconciler;
mod regions;
mod seal;
mod split;
mod summary;
mod unconfirmed;
mod view;

pub use availability::PartitionHealth;
pub use command::{
    Command, FunctionChange, KeyspaceSpec, Restore, RestoredKeyspace, apply, staged,
};
pub use fence::Fence;
pub use local_lease::LOCAL_LEASE;
pub use metadata::{METADATA_KEY, Metadata, NodeInfo, NodeRecord, NodeState, Pause, Times};
pub use plan::{Loss, Plan, PlannedMove};
pub use policy::Policy;
pub use reconciler::Reconciler;
pub use seal::{Barrier, Confirmation, seals};
pub use summary::{ClusterState, MoveStatus, Summary};
pub use view::{ClusterView, NodeReport, ReplicaReport};
