//! The decisions of the control plane, as pure functions of [`Metadata`] and a [`ClusterView`].
//!
//! The shard stores the metadata in a Raft group and changes it by compare-and-set: with the result
//! of [`apply`] for an operator's command, and of [`Reconciler::step`] on the group's leader.
#![allow(clippy::todo, unused_variables)]

mod command;
mod eventual;
mod metadata;
mod policy;
mod reconciler;
mod summary;
mod view;

pub use command::{Command, KeyspaceSpec, Loss, Plan, PlannedMove, apply};
pub use metadata::{METADATA_KEY, Metadata, NodeInfo, NodeRecord, NodeState};
pub use policy::Policy;
pub use reconciler::Reconciler;
pub use summary::{ClusterState, MoveStatus, Summary};
pub use view::{ClusterView, NodeReport, ReplicaReport};
