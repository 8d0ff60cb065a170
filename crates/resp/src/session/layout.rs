//! Follows the layout, and binds the requests that a [`Fence`] has refused to the new metadata.

use std::ops::RangeInclusive;

use kvorum_control::Fence;
use kvorum_core::{Condition, KeyspaceId, Op, Request};
use kvorum_node::NodeView;

use super::Session;

/// A change of the selected database's keyspace.
pub(super) struct Swap {
    old: KeyspaceId,
    /// The layout versions in which `old` is known to have been that database.
    old_versions: RangeInclusive<u64>,
    /// The new keyspace and its layout version.
    after: (KeyspaceId, u64),
}

impl Session {
    pub(super) fn follow_layout(&mut self, node: &dyn NodeView) {
        let old_version = self.client.layout_version;
        let Some(layout) = node.layout().filter(|layout| layout.version() != old_version) else {
            return;
        };
        let old = self.client.keyspace;
        let was_assigned = !self.client.is_unassigned();
        self.client.layout_version = layout.version();
        self.client.follow(Some(&layout));
        self.queue.scheduler.follow(&layout);
        self.principal.forget_keyspace();
        let old_versions = self.last_swap_version..=old_version;
        if let Some(cluster) = node.cluster() {
            let swaps =
                Fence::all(&cluster.metadata).filter(|(fence, _)| *fence != Fence::Functions);
            self.last_swap_version = swaps.map(|(_, version)| version).max().unwrap_or(0);
            for watched in &mut self.client.watched {
                watched.is_swapped |=
                    Fence::Swap(watched.keyspace).version(&cluster.metadata) > old_version;
            }
        }
        if !was_assigned || old == self.client.keyspace {
            return;
        }
        // A swap or restore has replaced all keys of its database.
        if let Some(tracking) = &mut self.client.tracking {
            tracking.invalidate_all();
        }
        if layout.keyspace(old).is_some_and(|old| !old.is_staging()) {
            self.is_displaced = self.queue.blocked.is_running();
            let after = (self.client.keyspace, layout.version());
            self.queue.blocked.swapped_to = self.is_displaced.then_some(after);
            self.swap = Some(Swap { old, old_versions, after });
        }
    }

    /// Lets a pipeline go on with the new data and the new functions, as it does in Redis.
    pub(super) fn rebind(&mut self, node: &dyn NodeView) {
        let cluster = node.cluster();
        let registry = self.server.functions.get(node).ok();
        // A command of several steps may already have used the old keyspace.
        let barrier = self.queue.has_barrier().then(|| self.queue.next() - 1);
        let swap = self.swap.as_ref();
        self.queue.scheduler.rebind(|owner, request| {
            let (Some(cluster), Some(registry)) = (&cluster, &registry) else { return false };
            let metadata = &cluster.metadata;
            if request.layout_version >= metadata.version() {
                // It is this node that is behind.
                return false;
            }
            if let Some(swap) = swap
                && swap.old == request.keyspace
                && swap.old_versions.contains(&request.layout_version)
                && barrier != Some(owner.command)
                && !has_watches(request)
            {
                (request.keyspace, request.layout_version) = swap.after;
            }
            if Fence::Swap(request.keyspace).version(metadata) > request.layout_version {
                return false;
            }
            request.layout_version = metadata.version();
            match &mut request.op {
                Op::Txn(txn) => registry.rebind(txn),
                _ => true,
            }
        });
    }
}

fn has_watches(request: &Request) -> bool {
    let Op::Txn(txn) = &request.op else { return false };
    txn.compare
        .iter()
        .any(|one| matches!(one.condition, Condition::Version(_) | Condition::AbsentSince(_)))
}
