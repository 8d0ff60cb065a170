//! Runs the [control plane](crate::control), and switches the shard to the metadata that it adopts.

use std::sync::Arc;

use kvorum_control::{ClusterState, Command, Fence, Metadata};
use kvorum_core::{CachePolicy, Error, KeyspaceId, Mono, Op, PartitionId, mutated};
use kvorum_replication::{Input, Message, Ticket};

use super::Shard;
use crate::control::{CONTROL_TICKET, Control, NewReplicas, timekeepers};
use crate::router::Origin;
use crate::turn::Turn;
use crate::{Mutation, Out};

impl Shard {
    /// Whether the cluster's feature level allows the formats of this release.
    #[must_use]
    pub fn has_new_formats(&self) -> bool {
        self.control.as_ref().is_some_and(|control| control.has_new_formats())
    }

    /// The metadata in force and the reports of the nodes; nothing with a fixed layout.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterState> {
        self.control.as_deref().map(Control::cluster)
    }

    /// Returns true once after [`In::Stale`](crate::In::Stale), when every eventual replica has logged that
    /// it is stale.
    pub fn take_marked_stale(&mut self) -> bool {
        self.control.as_deref_mut().is_some_and(Control::take_marked_stale)
    }

    /// A fault for the simulator: newer metadata is not adopted while this is set.
    #[cfg(feature = "mutations")]
    pub fn delay_metadata(&mut self, delayed: bool) {
        self.notify_control(|control| control.delay_metadata(delayed));
    }

    /// Passes an event to the control plane, which runs at the end of the turn.
    pub(super) fn notify_control(&mut self, event: impl FnOnce(&mut Control)) {
        if let Some(control) = &mut self.control {
            event(control);
            control.wake();
        }
    }

    pub(super) fn administer(
        &mut self,
        ticket: Ticket,
        command: Command,
        dry_run: bool,
        turn: &mut Turn<'_>,
    ) {
        if let Some(control) = &mut self.control {
            control.administer(ticket, command, dry_run, self.layout.version(), turn);
        } else {
            let outcome = Err(Error::invalid("the layout of this node is fixed"));
            turn.out.push(Out::Admin { ticket, outcome });
        }
    }

    /// Whether the replicas of a keyspace take no request.
    pub(super) fn is_sealed(&self, keyspace: KeyspaceId) -> bool {
        self.control.as_ref().is_some_and(|control| control.is_sealed(keyspace))
            && !mutated!(self.options, Mutation::IgnoreSeals)
    }

    /// Whether a seal keeps a peer's message from its replica.
    pub(super) fn is_fenced(&self, partition: PartitionId, message: &Message, now: Mono) -> bool {
        self.control
            .as_ref()
            .is_some_and(|control| control.is_fenced(&self.layout, partition, message, now))
            && !mutated!(self.options, Mutation::IgnoreSeals)
    }

    /// Switches to the newest metadata, as far as the log has room. Returns whether anything changed.
    pub(super) fn adopt_metadata(&mut self, turn: &mut Turn<'_>) -> bool {
        let next =
            self.control.as_mut().and_then(|control| control.begin_adoption(&self.options, turn));
        if let Some(metadata) = &next {
            self.time.set_nodes(&self.options, &timekeepers(metadata));
            turn.out.push(Out::Metadata(Arc::clone(metadata)));
            self.router.fences.adopt(metadata, turn.now.mono + Fence::GRACE);
            self.switch_layout(&metadata.layout, turn);
            self.adopt_runtime_settings(metadata);
        }
        let Some(control) = &mut self.control else { return false };
        let Some(trust) = control.finish_adoption(self.options.me, turn.store) else {
            return next.is_some();
        };
        let opened = self.groups.open(&self.options, &self.layout);
        match trust {
            NewReplicas::Lost => self.rebuild(&opened, turn),
            NewReplicas::Stale => self.mark_stale(&opened, turn),
            NewReplicas::Trusted => {}
        }
        // A replica must have read its state before it is reported.
        for partition in opened {
            if let Some(group) = self.groups.index(partition) {
                self.local.push_back((group, Input::Deadline));
            }
        }
        true
    }

    pub(super) fn adopt_runtime_settings(&mut self, metadata: &Metadata) {
        self.pace.runtime.configure(&metadata.settings);
        self.pace.runtime.reads.retain(|id, _| metadata.layout.keyspace(*id).is_some());
        let caches = &mut self.pace.runtime.caches;
        let mut old = std::mem::take(caches);
        for keyspace in metadata.layout.keyspaces() {
            let policy = CachePolicy::of(&metadata.settings, keyspace.id);
            if policy != CachePolicy::default() {
                caches
                    .entry(keyspace.id)
                    .or_insert(old.remove(&keyspace.id).unwrap_or_default())
                    .policy = policy;
            }
        }
    }

    /// Does the control plane's work of this turn, if there is any.
    pub(super) fn run_control(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        let Some(control) = self.control.as_mut().filter(|control| control.deadline() <= now)
        else {
            return;
        };
        control.follow_replica(turn.store);
        let has_adopted = self.adopt_metadata(turn);
        let Shard { control: Some(control), options, layout, groups, links, held, .. } = self
        else {
            return;
        };
        // Replicas finish their turn under a new layout before they are reported.
        if !has_adopted {
            control.observe_replicas(options.me, layout, groups, links, held, turn);
        }
        let Some(mut request) = control.advance(options, groups, links, held, turn) else { return };
        if let Op::Txn(txn) = &mut request.op
            && mutated!(options, Mutation::BlindMetadataWrite)
        {
            txn.compare.clear();
        }
        self.route(turn, |router, ctx| {
            router.submit(Origin::Client(CONTROL_TICKET), request, None, ctx);
        });
    }
}
