//! Replica responses to a quorum read.

use bytes::Bytes;
use kvorum_core::{Header, Hlc, Mono, NodeId, Version, mutated};

use super::Options;
use crate::Found;
use crate::leaderless::Mutation;
use crate::quorum::MemberSet;

/// The responses to one read, per member.
#[derive(Debug)]
pub(super) struct Answers {
    seats: Vec<(NodeId, MemberState)>,
}

/// The state of one member in a read.
#[derive(Debug)]
pub(super) enum MemberState {
    /// Not asked yet.
    Free,
    /// Asked at this time; no answer yet.
    Asked(Mono),
    /// Answered, and perhaps asked a second time for the value.
    Told { held: Held, fetching: bool },
    /// Asked, and of no use.
    Out,
}

/// A member's version of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Held {
    /// Nothing; and whatever there was up to this GC horizon is deleted for good.
    Nothing(Hlc),
    Header(Header),
    Record(Header, Bytes),
    Corrupted(Header),
}

impl Held {
    fn of(found: Found) -> Option<Held> {
        match found {
            Found::Absent { horizon } => Some(Held::Nothing(horizon)),
            Found::Record(header, value) => Some(Held::Record(header, value)),
            // The header of a tombstone is all there is to it.
            Found::Header(header) if header.tombstone => Some(Held::Record(header, Bytes::new())),
            Found::Header(header) => Some(Held::Header(header)),
            Found::Corrupt(header) => Some(Held::Corrupted(header)),
            Found::Rebuilding | Found::NotReplica => None,
        }
    }

    fn header(&self) -> Option<&Header> {
        match self {
            Held::Nothing(_) => None,
            Held::Header(header) | Held::Record(header, _) | Held::Corrupted(header) => {
                Some(header)
            }
        }
    }

    /// Whether the member can show this record or a newer one, or shows nothing because it has
    /// seen the record and removed it.
    pub(super) fn shows(&self, header: &Header) -> bool {
        match self {
            Held::Nothing(horizon) => header.may_be_purged(*horizon),
            Held::Corrupted(_) => false,
            Held::Header(held) | Held::Record(held, _) => held.version >= header.version,
        }
    }
}

impl Answers {
    /// The members with their seats, in the order in which they are asked.
    pub(super) const fn new(seats: Vec<(NodeId, MemberState)>) -> Answers {
        Answers { seats }
    }

    /// The members not asked yet, in order.
    pub(super) fn free(&self) -> impl Iterator<Item = NodeId> {
        self.seats
            .iter()
            .filter(|(_, seat)| matches!(seat, MemberState::Free))
            .map(|&(node, _)| node)
    }

    /// How many members have been asked and not answered.
    pub(super) fn outstanding(&self) -> usize {
        self.awaited().count()
    }

    /// The members that have been asked and not answered, and when they were asked.
    pub(super) fn awaited(&self) -> impl Iterator<Item = (NodeId, Mono)> {
        self.seats.iter().filter_map(|(node, seat)| match seat {
            MemberState::Asked(at) => Some((*node, *at)),
            _ => None,
        })
    }

    /// What every member that has answered holds.
    pub(super) fn told(&self) -> impl Iterator<Item = (NodeId, &Held)> {
        self.seats.iter().filter_map(|(node, seat)| match seat {
            MemberState::Told { held, .. } => Some((*node, held)),
            _ => None,
        })
    }

    /// The members that have answered.
    pub(super) fn answered(&self, options: &Options) -> MemberSet {
        options.set(self.told().map(|(node, _)| node))
    }

    /// The members that have been asked and not answered.
    pub(super) fn expected(&self, options: &Options) -> MemberSet {
        options.set(self.awaited().map(|(node, _)| node))
    }

    /// The newest header anybody holds.
    pub(super) fn newest(&self) -> Option<Header> {
        self.told().filter_map(|(_, held)| held.header()).max_by_key(|h| h.version).copied()
    }

    /// Whether a member has nothing, and whatever there was for the key up to `version` is deleted
    /// there for good.
    pub(super) fn settled(&self, version: Version) -> bool {
        let settled =
            |held: &Held| matches!(held, Held::Nothing(horizon) if *horizon >= version.hlc);
        self.told().any(|(_, held)| settled(held))
    }

    /// The record of a version with its value, if somebody has sent it.
    pub(super) fn record(&self, version: Version) -> Option<(Header, Bytes)> {
        self.told().find_map(|(_, held)| match held {
            Held::Record(header, value) if header.version == version => {
                Some((*header, value.clone()))
            }
            // Nothing is missing of a corrupted tombstone.
            Held::Corrupted(header) if header.version == version && header.tombstone => {
                Some((*header, Bytes::new()))
            }
            _ => None,
        })
    }

    /// Where the value of a version can be had from those that have told of it.
    pub(super) fn fetch_from(&self, version: Version) -> Fetch {
        let mut fetch = Fetch::Nowhere;
        for (node, seat) in &self.seats {
            match seat {
                MemberState::Told { held: Held::Header(header), fetching }
                    if header.version == version =>
                {
                    if *fetching {
                        return Fetch::InFlight;
                    }
                    if fetch == Fetch::Nowhere {
                        fetch = Fetch::From(*node);
                    }
                }
                _ => {}
            }
        }
        fetch
    }

    /// Notes that a member has been asked.
    pub(super) fn ask(&mut self, node: NodeId, now: Mono) {
        if let Some(seat) = self.seat(node) {
            match seat {
                MemberState::Told { fetching, .. } => *fetching = true,
                seat => *seat = MemberState::Asked(now),
            }
        }
    }

    /// Takes an answer, and tells when it was asked for if it is a member's first. A repeated one
    /// changes nothing, and neither does the answer to the question for the header once the value
    /// has been asked for.
    pub(super) fn take(&mut self, node: NodeId, found: Found) -> Option<Mono> {
        let seat = self.seat(node)?;
        let asked = match seat {
            MemberState::Asked(at) => Some(*at),
            MemberState::Told { fetching, .. }
                if *fetching && !matches!(found, Found::Header(_)) =>
            {
                None
            }
            MemberState::Told { .. } | MemberState::Free | MemberState::Out => return None,
        };
        *seat = Held::of(found)
            .map_or(MemberState::Out, |held| MemberState::Told { held, fetching: false });
        asked
    }

    /// Notes that a member is lost. What it has told counts no more: it may come back with an
    /// empty disk, and rebuild that from members that do not hold it yet. (A mutation keeps it.)
    pub(super) fn lose(&mut self, options: &Options, node: NodeId) {
        let Some(seat) = self.seat(node) else { return };
        match seat {
            MemberState::Free => {}
            MemberState::Told { .. } if mutated!(options, Mutation::CountLostMembers) => {}
            MemberState::Asked(_) | MemberState::Told { .. } | MemberState::Out => {
                *seat = MemberState::Out;
            }
        }
    }

    /// Forgets what a member told: its value is needed and cannot be had.
    pub(super) fn discard(&mut self, node: NodeId) {
        if let Some(seat) = self.seat(node) {
            *seat = MemberState::Out;
        }
    }

    fn seat(&mut self, node: NodeId) -> Option<&mut MemberState> {
        self.seats.iter_mut().find(|(member, _)| *member == node).map(|(_, seat)| seat)
    }
}

/// The source of a version's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fetch {
    From(NodeId),
    InFlight,
    Nowhere,
}
