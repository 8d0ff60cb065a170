//! The state of the move model.

pub(crate) const NODES: usize = 4;

/// The versions of the assignment, which are the epochs of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Stage {
    #[default]
    Stable,
    Joint,
    CatchUp,
    Swap,
    Fenced,
    Cleanup,
    Moved,
    RolledBack,
}

impl Stage {
    pub(crate) const ALL: [Stage; 8] = [
        Stage::Stable,
        Stage::Joint,
        Stage::CatchUp,
        Stage::Swap,
        Stage::Fenced,
        Stage::Cleanup,
        Stage::Moved,
        Stage::RolledBack,
    ];
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    /// The last stage that the metadata has reached, before any rollback.
    pub(crate) stage: Stage,
    pub(crate) rolled_back: bool,
    /// The stage in each node's durable copy.
    pub(crate) adopted: [Stage; NODES],
    /// Who has reported adopting `stage`, and who its work. Reports outlive a lost disk.
    pub(crate) reported: Set,
    pub(crate) done: Set,
    pub(crate) complete: Set,
    /// Who holds the write.
    pub(crate) holds: Set,
    /// The epoch of the write's attempt, and who has acknowledged it.
    pub(crate) attempt: Option<(Stage, Set)>,
    pub(crate) acknowledged: bool,
    /// The one node that is catching up, and the sources that it has read.
    pub(crate) catching_up: Option<(usize, Set)>,
    pub(crate) disk_lost: bool,
}

impl State {
    /// The versions so far.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = Stage> {
        Stage::ALL[..=self.stage as usize]
            .iter()
            .copied()
            .chain(self.rolled_back.then_some(Stage::RolledBack))
    }
}

/// A set of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Set(pub(crate) u8);

impl Set {
    pub(crate) const fn of(node: usize) -> Set {
        Set(1 << node)
    }

    pub(crate) const fn has(self, node: usize) -> bool {
        self.0 >> node & 1 == 1
    }

    pub(crate) const fn and(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }

    pub(crate) const fn or(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }

    pub(crate) const fn without(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }

    pub(crate) const fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub(crate) const fn is_majority_of(self, set: Set) -> bool {
        2 * self.and(set).len() > set.len()
    }

    /// Whether it intersects every majority of `set`.
    pub(crate) const fn covers(self, set: Set) -> bool {
        2 * self.and(set).len() >= set.len()
    }

    pub(crate) fn nodes(self) -> impl Iterator<Item = usize> {
        (0..NODES).filter(move |node| self.has(*node))
    }
}
