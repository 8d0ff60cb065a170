//! State of the GC horizon model: three or four members and the messages in flight.

use std::hash::{Hash, Hasher};

/// The most members a partition has here.
pub(super) const MOST_MEMBERS: usize = 4;
/// The most writes a model can have: a version takes two bits.
pub(super) const MOST_WRITES: u8 = 3;

/// A reading of the hybrid clock, and the version of the write that was stamped with it. Writes are
/// numbered from 1 in the order of their stamps; 0 is before all of them, and "nothing stored".
pub(super) type Version = u8;

/// Some of the members, or some of the versions, one bit each.
pub(super) type Set = u8;

/// The set of one member.
pub(super) const fn only(member: usize) -> Set {
    1 << member
}

/// The set of one version, which is not 0.
pub(super) const fn just(version: Version) -> Set {
    1 << (version - 1)
}

/// All pairs of members; those of the first three members come first.
const PAIRS: [(usize, usize); 6] = [(0, 1), (0, 2), (1, 2), (0, 3), (1, 3), (2, 3)];

/// The place of two different members among the pairs.
pub(super) const fn pair(one: usize, other: usize) -> usize {
    let (low, high) = if one < other { (one, other) } else { (other, one) };
    high * (high - 1) / 2 + low
}

/// What a member is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Duty {
    /// Serving.
    Whole,
    /// Its disk is blank or old. It has asked these for GC horizon and write fence, and stores
    /// nothing.
    Asking(Set),
    /// It knows the GC horizon of the cover, and has copied what these hold.
    Copying(Set),
}

/// One replica of the one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Member {
    /// The record it holds.
    pub(super) stored: Version,
    /// The record that is durable.
    pub(super) synced: Version,
    /// Nothing at or below it that would change something is taken. Durable.
    pub(super) horizon: Version,
    /// No client's write at or below it that would change something is taken. Durable.
    pub(super) fence: Version,
    /// The highest promise that a round counts on: the others are those that a rebuilding member has learned.
    pub(super) told: Version,
    pub(super) duty: Duty,
}

impl Member {
    /// What it holds in one number, whatever the members are called.
    fn held(&self) -> u128 {
        let mut key = Key(0);
        for version in [self.stored, self.synced, self.horizon, self.fence, self.told] {
            key.push(version, 2);
        }
        let tag = match self.duty {
            Duty::Whole => 0,
            Duty::Asking(_) => 1,
            Duty::Copying(_) => 2,
        };
        key.push(tag, 2);
        key.0
    }
}

/// What a member showed at one moment, and holds no longer. It may yet be compared with what another
/// member holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) of: usize,
    pub(super) stored: Version,
    pub(super) fence: Version,
}

/// A fault that only a step can show, not what it leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// A member that is whole stored something at or below its GC horizon.
    StoredBelowHorizon,
    /// The GC horizon or the write fence of a member that lost nothing went down.
    WentBack,
}

/// Everything there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    /// How many members the partition has.
    pub(super) count: usize,
    pub(super) members: [Member; MOST_MEMBERS],
    /// Which writes are deletes.
    pub(super) deletes: Set,
    /// Which versions some member has ever stored: any of them may come as a repair, for ever.
    pub(super) existed: Set,
    /// Which members acknowledged each write; all of them once a majority has.
    pub(super) acks: [Set; MOST_WRITES as usize],
    /// Up to which write fence each pair is known to be clean.
    pub(super) clean: [Version; PAIRS.len()],
    /// Which GC horizons a round has decided: their commits may arrive, for ever.
    pub(super) decided: Set,
    pub(super) snapshot: Option<Snapshot>,
    /// How often a disk was lost.
    pub(super) losses: u8,
    /// How often what was not durable was lost, or is about to be.
    pub(super) crashes: u8,
    pub(super) fault: Fault,
}

impl State {
    /// So many empty members.
    pub(super) const fn new(count: usize, deletes: Set) -> State {
        let stored = 0;
        let synced = 0;
        let horizon = 0;
        let fence = 0;
        let told = 0;
        let empty = Member { stored, synced, horizon, fence, told, duty: Duty::Whole };
        State {
            count,
            members: [empty; MOST_MEMBERS],
            deletes,
            existed: 0,
            acks: [0; MOST_WRITES as usize],
            clean: [0; PAIRS.len()],
            decided: 0,
            snapshot: None,
            losses: 0,
            crashes: 0,
            fault: Fault::None,
        }
    }

    /// The set of all members.
    pub(super) const fn all(&self) -> Set {
        (1 << self.count) - 1
    }

    /// How many members are a majority.
    pub(super) const fn majority(&self) -> u32 {
        self.count as u32 / 2 + 1
    }

    /// How many members that are whole a rebuilding one asks and copies: any so many include one of every
    /// majority.
    pub(super) const fn cover(&self) -> u32 {
        self.count as u32 - self.majority() + 1
    }

    /// All pairs of members.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        PAIRS.into_iter().take(self.count * (self.count - 1) / 2)
    }

    pub(super) const fn is_delete(&self, version: Version) -> bool {
        version > 0 && self.deletes & just(version) != 0
    }

    pub(super) const fn acked(&self, version: Version) -> bool {
        self.acks[version as usize - 1] == self.all()
    }

    /// Whether a member is whole, and all it stores durable.
    pub(super) fn is_settled(&self, member: usize) -> bool {
        let Member { stored, synced, .. } = self.members[member];
        self.is_whole(member) && stored == synced
    }

    pub(super) fn is_whole(&self, member: usize) -> bool {
        self.members[member].duty == Duty::Whole
    }

    /// Repairs of what only a lost disk held have arrived, or never will.
    pub(super) fn forget_what_is_lost(&mut self, lost: usize) {
        let others = (0..self.count).filter(|&other| other != lost);
        let newest =
            others.map(|other| self.members[other].stored.max(self.members[other].horizon));
        self.existed &= (1 << newest.max().unwrap_or(0)) - 1;
    }

    /// The same state when member `order[n]` is called `n`.
    fn renamed(&self, order: &[usize; MOST_MEMBERS]) -> State {
        let name = |old: usize| order.iter().position(|named| *named == old).unwrap_or(old);
        let set = |old: Set| (0..MOST_MEMBERS).fold(0, |new, n| new | ((old >> order[n] & 1) << n));
        let mut new = *self;
        new.members = order.map(|old| {
            let member = self.members[old];
            let duty = match member.duty {
                Duty::Whole => Duty::Whole,
                Duty::Asking(asked) => Duty::Asking(set(asked)),
                Duty::Copying(copied) => Duty::Copying(set(copied)),
            };
            Member { duty, ..member }
        });
        new.acks = self.acks.map(set);
        for (one, other) in self.pairs() {
            new.clean[pair(one, other)] = self.clean[pair(order[one], order[other])];
        }
        new.snapshot = self.snapshot.map(|snapshot| Snapshot { of: name(snapshot.of), ..snapshot });
        new
    }

    /// The state as a number, another for every state.
    fn key(&self) -> u128 {
        let mut key = Key(0);
        for member in self.members.iter().take(self.count) {
            key.0 = key.0 << 12 | member.held();
            let (Duty::Asking(set) | Duty::Copying(set)) = member.duty else {
                key.push(0, 4);
                continue;
            };
            key.push(set, 4);
        }
        for set in self.acks {
            key.push(set, 4);
        }
        for set in [self.deletes, self.existed, self.decided] {
            key.push(set, 3);
        }
        for clean in self.clean {
            key.push(clean, 2);
        }
        if let Some(Snapshot { of, stored, fence }) = self.snapshot {
            key.push(of as u8 + 1, 3);
            key.push(stored, 2);
            key.push(fence, 2);
        } else {
            key.push(0, 7);
        }
        key.push(self.losses, 2);
        key.push(self.crashes, 2);
        key.push(self.fault as u8, 2);
        key.0
    }
}

/// States that differ only in how the members are called count as one: the checker knows states by
/// their hash, which is that of the smallest of their keys.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        const OF_THREE: [[usize; MOST_MEMBERS]; 6] =
            [[0, 1, 2, 3], [0, 2, 1, 3], [1, 0, 2, 3], [1, 2, 0, 3], [2, 0, 1, 3], [2, 1, 0, 3]];
        // The fourth member, if there is one, changes places with each of the others.
        let places = if self.count == MOST_MEMBERS { 0..MOST_MEMBERS } else { 3..MOST_MEMBERS };
        // Only names in the order of what the members hold are tried: that is one order, mostly.
        let held = self.members.map(|member| member.held());
        let mut least = u128::MAX;
        for order in OF_THREE {
            for place in places.clone() {
                let mut order = order;
                order.swap(place, 3);
                if order[..self.count].is_sorted_by_key(|&member| held[member]) {
                    least = least.min(self.renamed(&order).key());
                }
            }
        }
        least.hash(hasher);
    }
}

/// Small numbers, one behind the other.
struct Key(u128);

impl Key {
    fn push(&mut self, number: u8, bits: u32) {
        self.0 = self.0 << bits | u128::from(number);
    }
}
