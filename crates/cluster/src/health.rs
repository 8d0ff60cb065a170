//! Partition health, which the control plane defines. Its tests are here, with the initial layouts.

pub use kvorum_control::PartitionHealth;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kvorum_core::layout::Regions;
    use kvorum_core::{Consistency, Layout, Mode, NodeId, PartitionId};

    use super::*;
    use crate::placement::{BootstrapOptions, initial_layout};

    fn layout(nodes: usize, replication: usize) -> Layout {
        let nodes: Vec<NodeId> = (1..).filter_map(NodeId::new).take(nodes).collect();
        let bootstrap_options = BootstrapOptions {
            replication: Some(replication),
            showcase: true,
            default_mode: None,
            default_partitions: Some(if nodes.len() < 5 { 16 } else { 32 }),
        };
        initial_layout(&nodes, &bootstrap_options).unwrap()
    }

    /// One letter per node: up, down, wiped or awaiting a snapshot.
    fn assess(layout: &Layout, states: &str, led: bool) -> PartitionHealth {
        let state = |node: NodeId| states.as_bytes()[node.get() as usize - 1];
        PartitionHealth::assess(
            layout,
            |node| state(node) != b'd',
            |_, node| state(node) == b'w',
            |_, node| state(node) == b's',
            |_| led,
        )
    }

    #[test]
    fn local_level_needs_quorum_in_each_reachable_region() {
        let mut parts = layout(6, 6).to_parts();
        parts.keyspaces.retain(|keyspace| keyspace.mode == Mode::Eventual);
        (parts.keyspaces[0].read, parts.keyspaces[0].write) =
            (Consistency::LocalOne, Consistency::LocalQuorum);
        let names = parts.nodes.iter().map(|node| (*node, ((node.get() - 1) / 3).to_string()));
        let regions = Regions { names: names.collect(), ..Regions::default() };
        let layout = Layout::from_parts(parts).unwrap().with_regions(regions);
        let states = ["uudddd", "uuduud", "uuuudd", "uuuuww", "dddddd"];
        let unavailable = states.map(|states| assess(&layout, states, false).unavailable > 0);
        assert_eq!(unavailable, [false, false, true, true, true]);
    }

    #[test]
    fn partition_counts_use_quorum_of_their_mode() {
        // There are 256 eventual partitions, and 16 strong ones (32 with five nodes).
        for (states, led, partitions, nodes) in [
            ("uuu", true, (0, 0, 0), (0, 0)),
            ("uud", true, (272, 0, 0), (0, 0)),
            ("uuw", true, (272, 0, 0), (0, 0)),
            ("udd", false, (272, 272, 0), (0, 0)),
            ("udw", false, (272, 272, 0), (1, 0)),
            ("uww", true, (272, 272, 272), (0, 2)),
            ("dww", false, (272, 272, 272), (0, 2)),
            ("w", false, (272, 272, 272), (0, 1)),
            ("ud", false, (272, 272, 0), (0, 0)),
            ("uw", false, (272, 272, 16), (0, 1)),
            ("uuuww", true, (288, 0, 0), (0, 0)),
            ("uuuww", false, (288, 32, 0), (0, 0)),
            ("uuu", false, (0, 16, 0), (0, 0)),
            ("uud", false, (272, 16, 0), (0, 0)),
            ("uus", true, (0, 0, 0), (0, 0)),
            ("usd", true, (272, 16, 0), (0, 0)),
            ("us", true, (0, 16, 0), (0, 0)),
            ("uuusd", true, (288, 0, 0), (0, 0)),
            ("uussd", true, (288, 32, 0), (0, 0)),
            ("uuwww", false, (288, 288, 288), (0, 3)),
            ("uuwww", true, (288, 256, 256), (0, 3)),
        ] {
            let found = assess(&layout(states.len(), states.len()), states, led);
            assert_eq!(
                (found.under_replicated, found.unavailable, found.quorum_lost),
                partitions,
                "{states}"
            );
            assert_eq!(
                (found.stalled_nodes.len(), found.unrecoverable_nodes.len()),
                nodes,
                "{states}"
            );
        }
    }

    #[test]
    fn quorum_lost_only_where_two_losses_overlap() {
        let three = layout(3, 3);
        let lost = |partition: PartitionId, node: NodeId| {
            partition.placement == 0
                && [0..10, 8..12, 0..0][node.get() as usize - 1].contains(&partition.number)
        };
        let found = PartitionHealth::assess(&three, |_| true, lost, |_, _| false, |_| false);
        assert_eq!((found.total, found.under_replicated, found.quorum_lost), (272, 12, 2));

        let five = layout(5, 3);
        let on = |at: usize| five.partitions_on(five.nodes()[at]).collect::<BTreeSet<_>>();
        let found = assess(&five, "wuuwu", false);
        assert_eq!(found.quorum_lost as usize, on(0).intersection(&on(3)).count());
        assert_eq!(found.under_replicated as usize, on(0).union(&on(3)).count());
    }
}
