//! Administrative commands.

mod functions;
mod keyspaces;
mod nodes;
mod recover;
mod regions;
mod restore;
mod settings;

use crate::metadata::Pause;
use kvorum_core::KeyspaceId;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::{Error, NodeId, Outcome};

pub use self::functions::FunctionChange;
pub use self::keyspaces::KeyspaceSpec;
pub use self::restore::{Restore, RestoredKeyspace, staged};
use crate::draft::{Draft, refuse};
use crate::lifecycle;
use crate::metadata::{Metadata, NodeInfo};
use crate::placement::{self, Spread};
use crate::plan::{Plan, planned_moves, split_advice};
use crate::policy::Policy;
use crate::unconfirmed;
use crate::view::ClusterView;

/// A change of the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Changes nothing, and returns only the committed metadata.
    Read,
    /// Adds a node under the given or the next free id. A repeat with the same log id changes nothing.
    Join(Option<NodeId>, NodeInfo),
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Lets a drained node take replicas again.
    Undrain(NodeId),
    /// Drains a node, running or not, and removes it for good.
    Remove(NodeId),
    /// Removes the first node and gives its replicas to the second, or else to the emptiest.
    Replace(NodeId, Option<NodeId>),
    /// Plans the placement again.
    Rebalance,
    /// Creates a keyspace with a name.
    CreateKeyspace(String, KeyspaceSpec),
    /// Creates an unsharded strong keyspace for a Redis database, unless the number is assigned.
    CreateDatabase(u16),
    /// Changes the given settings of a keyspace.
    AlterKeyspace(String, KeyspaceSpec),
    /// Exchanges the data of two Redis databases, and creates them if need be. The last field is the
    /// present cluster time.
    SwapDatabases(u16, u16, u64),
    /// Prolongs the pause of clients, or ends it.
    Pause(Option<Pause>),
    /// Changes the function libraries.
    Functions(FunctionChange),
    /// Splits a keyspace into this many partitions.
    SplitKeyspace(String, u16),
    /// Deletes a keyspace and its data.
    DropKeyspace(String),
    /// Raises the feature level to the highest that all nodes support.
    Upgrade,
    /// Changes an entry of [`Metadata::settings`].
    Set {
        /// Its name.
        name: String,
        /// Its value; empty to remove it.
        value: String,
    },
    /// Moves [`Metadata::last_backup_ms`] forward.
    RecordBackup {
        /// The time of its oldest keyspace; zero unless it has them all.
        whole_ms: u64,
        /// The time up to which it holds every write of each of its keyspaces.
        keyspaces: Vec<(KeyspaceId, u64)>,
    },
    /// Creates the staging keyspace for a restore under this name, with its settings reduced to what
    /// the cluster can do. [`staged`] finds it.
    Stage(String, KeyspaceSpec),
    /// Gives staging keyspaces their final names. A repeat changes nothing.
    Publish(Restore),
    /// Replaces [`Metadata::access`] if it is unchanged; [`Plan::metadata`] shows the outcome.
    SetAccess {
        /// The value that was edited.
        expected: Bytes,
        /// Its replacement.
        new: Bytes,
    },
    /// Continues with the reachable nodes after the loss of a majority. It needs no quorum.
    Recover {
        /// It is refused unless all these are reachable: the members of the plan that was agreed to.
        keep: Vec<NodeId>,
    },
    /// Drops or replaces keyspaces even if their [`Barrier`](crate::Barrier) cannot be passed.
    AcceptDataLoss(Box<Command>),
}

/// Plans a command.
///
/// # Errors
/// Why it is impossible.
pub fn apply(
    metadata: &Arc<Metadata>,
    view: &ClusterView,
    policy: &Policy,
    command: &Command,
) -> Outcome<Plan> {
    let (command, accepts_data_loss) = match command {
        Command::AcceptDataLoss(command) => (&**command, true),
        command => (command, false),
    };
    if *command == Command::Read {
        let metadata = Arc::clone(metadata);
        return Ok(Plan::bare(metadata));
    }
    let mut draft = Draft::new(metadata);
    let size_before = draft.peak_bytes();
    let is_waived = unconfirmed::check(&mut draft, view, command, accepts_data_loss)?;
    let mut node = None;
    let mut losses = Vec::new();
    let places = !matches!(
        command,
        Command::Join(..)
            | Command::Upgrade
            | Command::Set { .. }
            | Command::RecordBackup { .. }
            | Command::Pause(_)
            | Command::SetAccess { .. }
            | Command::Functions(_)
    );
    let recovers = matches!(command, Command::Recover { .. });
    if places && !recovers {
        // A script may run this right after a join, before the reconciler has reacted.
        lifecycle::raise_replication(&mut draft, policy);
        lifecycle::adopt_reports(&mut draft, view);
    }
    match command {
        Command::Read | Command::Rebalance | Command::AcceptDataLoss(_) => {}
        Command::Join(id, info) => node = Some(nodes::join(&mut draft, view, *id, info)?),
        Command::Drain(id) => nodes::drain(&mut draft, view, *id)?,
        Command::Undrain(id) => nodes::undrain(&mut draft, *id)?,
        Command::Remove(id) => nodes::remove(&mut draft, view, *id)?,
        Command::Replace(old, new) => nodes::replace(&mut draft, view, *old, *new)?,
        Command::CreateKeyspace(name, spec) => keyspaces::create(&mut draft, name, spec)?,
        Command::CreateDatabase(number) => keyspaces::create_database(&mut draft, *number)?,
        Command::AlterKeyspace(name, spec) => keyspaces::alter(&mut draft, name, spec)?,
        Command::SplitKeyspace(name, count) => keyspaces::split(&mut draft, view, name, *count)?,
        // An earlier drop is committed, and this one only ends the wait for its replicas.
        Command::DropKeyspace(name)
            if is_waived && metadata.layout.keyspace_named(name).is_none() => {}
        Command::DropKeyspace(name) => keyspaces::remove(&mut draft, name)?,
        Command::SwapDatabases(one, other, time_ms) => {
            keyspaces::swap(&mut draft, [*one, *other], *time_ms)?;
        }
        Command::Pause(pause) => settings::pause(&mut draft, *pause)?,
        Command::Functions(change) => functions::change(&mut draft, change)?,
        Command::Upgrade => nodes::upgrade(&mut draft, view)?,
        Command::Set { name, value } => settings::set(&mut draft, name, value)?,
        Command::RecordBackup { whole_ms, keyspaces } => {
            settings::record_backup(&mut draft, *whole_ms, keyspaces);
        }
        Command::Stage(name, spec) => restore::stage(&mut draft, name, spec)?,
        Command::Publish(restore) => {
            restore::publish(&mut draft, restore)?;
            functions::restore(&mut draft, view, &restore.functions, restore.drop_replaced);
        }
        Command::SetAccess { expected, new } => {
            if metadata.access == *expected {
                draft.metadata.access = new.clone();
            }
        }
        Command::Recover { keep } => losses = recover::recover(&mut draft, view, keep)?,
    }
    if !recovers && draft.peak_bytes() > size_before {
        draft.check_size(view)?;
    }
    functions::fence_replaced(&mut draft, metadata);
    if *command == Command::Rebalance {
        placement::plan(&mut draft, view, &BTreeSet::new(), Spread::Even);
    } else if places && draft.is_changed(metadata) {
        placement::plan(&mut draft, view, &BTreeSet::new(), Spread::Rough);
        check_targets(&draft, view, command)?;
    }
    let before = &metadata.layout;
    let mut notes = draft.take_notes();
    let metadata = draft.finish(metadata)?.map_or_else(|| Arc::clone(metadata), Arc::new);
    if matches!(command, Command::Join(..) | Command::Rebalance) {
        notes.extend(split_advice(&metadata));
    }
    let moves = planned_moves(&metadata, before, view);
    Ok(Plan { metadata, node, moves, losses, notes })
}

/// Refuses a command for whose replicas the planner found no place.
fn check_targets(draft: &Draft, view: &ClusterView, command: &Command) -> Outcome<()> {
    let active = draft.active_nodes();
    for (keyspace, placement) in draft.keyspaces() {
        for (partition, assignment) in draft.assignments(keyspace.placement) {
            let target = draft.target(partition, assignment);
            let unplaced = match command {
                Command::Drain(node) | Command::Remove(node) | Command::Replace(node, _) => {
                    target.contains(node)
                }
                Command::AlterKeyspace(name, spec)
                    if spec.replication.is_some() || spec.regions.is_some() =>
                {
                    let is_short = |(region, &wanted): (&String, &u8)| {
                        let placed = target.iter().filter(|&&node| draft.region(node) == region);
                        placed.count() < wanted.into()
                    };
                    *name == keyspace.name
                        && (target.len() < active.min(placement.replication.into())
                            || placement.regions.replicas.iter().any(is_short))
                }
                _ => false,
            };
            if !unplaced {
                continue;
            }
            let replica = format!("partition {} of keyspace {}", partition.number, keyspace.name);
            let regions = &placement.regions.replicas;
            let unreachable = draft.metadata.members().map(|(node, _)| node).find(|&node| {
                draft.is_active(node)
                    && !view.reaches(node)
                    && !target.contains(&node)
                    && (regions.is_empty() || regions.contains_key(draft.region(node)))
            });
            // It may only be reconnecting, so clients retry this error.
            if let Some(node) = unreachable {
                let reason = format!(
                    "node {node} is unreachable, and no other node can take a replica of \
                     {replica}; start it, or add a node"
                );
                return Err(Error::NotServing(reason.into()));
            }
            refuse!(
                "no node has the disk space for another replica of {replica}; free space, raise \
                 max_disk, or add a node"
            );
        }
    }
    Ok(())
}
