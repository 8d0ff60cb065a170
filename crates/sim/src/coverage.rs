//! Counts changes of the cluster and what watchers went through, to show that seeds exercise them.

use std::collections::BTreeMap;
use std::fmt;

use kvorum_control::{Metadata, NodeState};
use kvorum_core::layout::Assignment;
use kvorum_core::{Layout, Mode, PartitionId};

/// How often each kind of change happened.
#[derive(Clone, Debug, Default)]
pub struct Coverage(BTreeMap<&'static str, usize>);

impl Coverage {
    /// The changes between two versions. It lists every kind, also those that did not happen.
    pub(crate) fn between(old: &Metadata, new: &Metadata) -> Coverage {
        use NodeState::{Active, Draining, Evicted, Joining, Removed, Removing};
        let nodes = |from, to| {
            let was = |id| old.nodes.get(id).map_or(Joining, |node| node.state);
            new.nodes.iter().filter(|(id, node)| was(id) == from && node.state == to).count()
        };
        let before = &*old.layout;
        let after = &*new.layout;
        let kept =
            || after.keyspaces().iter().filter_map(|now| Some((before.keyspace(now.id)?, now)));
        let of = |mode| kept().filter(move |(_, now)| now.mode == mode);
        let moved = |partition: &PartitionId| {
            before.assignment(*partition).zip(after.assignment(*partition)).is_some_and(has_moved)
        };
        let moves =
            |mode| of(mode).flat_map(|(_, now)| after.partitions(now.id)).filter(moved).count();
        let splits = |mode| of(mode).filter(|(was, now)| was.placement != now.placement).count();
        let factor =
            |layout: &Layout, id| layout.placement(id).map(|placement| placement.replication);
        let altered = kept()
            .filter(|(was, now)| factor(before, was.placement) != factor(after, now.placement));
        let policy = |layout: &Layout, id| layout.placement(id).map(|one| one.regions.clone());
        let relocated = kept()
            .filter(|(was, now)| policy(before, was.placement) != policy(after, now.placement));
        Coverage(BTreeMap::from([
            ("joins", nodes(Joining, Active)),
            ("drains", nodes(Active, Draining)),
            ("removals", nodes(Removing, Removed)),
            ("evictions", nodes(Active, Evicted)),
            ("returns", nodes(Evicted, Active)),
            ("eventual moves", moves(Mode::Eventual)),
            ("strong moves", moves(Mode::Strong)),
            ("metadata moves", moved(&PartitionId::METADATA).into()),
            ("eventual splits", splits(Mode::Eventual)),
            ("strong splits", splits(Mode::Strong)),
            ("RF changes", altered.count()),
            ("region changes", relocated.count()),
            ("keyspaces created", after.keyspaces().len() - kept().count()),
            ("keyspaces dropped", before.keyspaces().len() - kept().count()),
            ("restores", kept().filter(|(was, now)| was.is_staging() && !now.is_staging()).count()),
            ("recoveries", (new.epoch() > old.epoch()).into()),
        ]))
    }

    /// Adds other counts to these.
    pub fn add(&mut self, other: &Coverage) {
        for (kind, count) in &other.0 {
            *self.0.entry(kind).or_default() += count;
        }
    }

    /// Whether every kind of change happened.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.0.values().min().is_some_and(|least| *least > 0)
    }
}

impl<const N: usize> From<[(&'static str, usize); N]> for Coverage {
    fn from(counts: [(&'static str, usize); N]) -> Coverage {
        Coverage(counts.into())
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<_> = self.0.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        f.write_str(&counts.join(", "))
    }
}

fn has_moved((old, new): (&Assignment, &Assignment)) -> bool {
    old.forced == new.forced && new.current.iter().any(|node| !old.current.contains(node))
}
