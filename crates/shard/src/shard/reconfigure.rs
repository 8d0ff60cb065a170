//! Switches the groups and the router to a new layout.

use std::sync::Arc;

use kvorum_core::{Layout, PartitionId};

use super::Shard;
use crate::groups::is_splitting;
use crate::turn::Turn;

impl Shard {
    /// Drops and reconfigures groups. New ones are opened separately, after the teardown.
    pub(super) fn switch_layout(&mut self, layout: &Arc<Layout>, turn: &mut Turn<'_>) {
        let old = std::mem::replace(&mut self.layout, Arc::clone(layout));
        self.links.set_layout(layout.version(), turn.out);
        self.rounds.forget();
        self.route(turn, |router, ctx| router.switch_layout(ctx));
        let dropped = self.groups.retain(self.options.me, layout);
        for partition in
            layout.partitions_on(self.options.me).filter(|one| has_changed(*one, &old, layout))
        {
            let Some(group) = self.groups.index(partition) else { continue };
            self.groups.gather(group);
            self.drive(group, 0, turn, |group, context| group.reconfigure(context, layout));
        }
        self.route(turn, |router, ctx| router.reroute_orphans(&dropped, ctx));
    }
}

fn has_changed(partition: PartitionId, old: &Layout, new: &Layout) -> bool {
    let placement = partition.placement;
    old.assignment(partition) != new.assignment(partition)
        || old.keyspaces_on(placement).ne(new.keyspaces_on(placement))
        || old.regions() != new.regions()
        || old.placement(placement).map(|one| &one.regions)
            != new.placement(placement).map(|one| &one.regions)
        || is_splitting(old, placement) != is_splitting(new, placement)
}
