//! The state record: applied index, compaction point and membership.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvorum_core::codec::{get_flag, get_size, get_varint, put_flag, put_size, put_varint};
use kvorum_core::{Hlc, NodeId};
use raft::eraftpb::ConfState;

use super::lineage::Lineage;
use crate::raft::id::ReplicaId;
use crate::wire::WireError;

const FORMAT: u8 = kvorum_core::format::RAFT_STATE.current;
/// The format without [`State::applying_until`], which releases without large requests read.
const BASE_FORMAT: u8 = 2;

/// A replica's persistent state besides entries, term and vote.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct State {
    /// All entries up to this index are applied.
    pub(crate) applied: u64,
    /// And so are this many commands of the next entry, if that has a legacy format.
    pub(crate) ordinal: u32,
    /// The timestamp of the last applied entry. It never goes back.
    pub(crate) clock: Hlc,
    /// The entries up to this index have been dropped.
    pub(crate) compacted: u64,
    /// The term of the last entry that has been dropped.
    pub(crate) compacted_term: u64,
    /// Voters and learners.
    pub(crate) conf: ConfState,
    /// The data is unusable until a snapshot is installed.
    pub(crate) incomplete: bool,
    /// Which of this node's replicas of the group this is.
    pub(crate) generation: u32,
    pub(crate) lineage: Lineage,
    /// Configuration entries up to this index precede a forced recovery and are void.
    pub(crate) forced_index: u64,
    /// Term and applied index of the replica that this one replaces, whose data is still stored.
    /// `(1, 0)` if that one has left entries, and none is known to be applied.
    pub(crate) replaced: (u64, u64),
    /// While the parts of a write are applied, the index of the last, which is committed; else zero.
    pub(crate) applying_until: u64,
}

impl State {
    /// The time of the log, in milliseconds since 1970.
    pub(crate) const fn time_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// Whether the store holds a part of one write or entry, so that it must not be read.
    pub(crate) const fn is_partly_applied(&self) -> bool {
        self.applying_until > 0 || self.ordinal > 0
    }

    pub(crate) const fn is_sealed(&self) -> bool {
        self.lineage.sealed.is_some()
    }

    /// Whether the stored entries are not this replica's, but [retained](super::retained) from the one
    /// that it replaces.
    pub(crate) const fn retains_entries(&self) -> bool {
        self.incomplete && self.applied == 0 && (self.replaced.0 > 0 || self.replaced.1 > 0)
    }

    /// The Raft ids of the voters; in a joint configuration, some appear twice.
    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> {
        self.conf.voters.iter().chain(&self.conf.voters_outgoing).copied()
    }

    /// The highest value that a majority of the voters reaches, given each one's Raft id. In a joint
    /// configuration both majorities must reach it.
    pub(crate) fn quorum_value<T: Ord + Default>(&self, value_of: impl Fn(u64) -> T) -> T {
        let of_majority = |voters: &Vec<u64>| {
            let mut values: Vec<T> = voters.iter().map(|voter| value_of(*voter)).collect();
            values.sort_unstable();
            values.into_iter().nth_back(voters.len() / 2)
        };
        let sets = [&self.conf.voters, &self.conf.voters_outgoing];
        sets.into_iter().filter_map(of_majority).min().unwrap_or_default()
    }

    pub(crate) fn has_voter_on(&self, node: NodeId) -> bool {
        self.voter_on(node).is_some()
    }

    pub(crate) fn voter_on(&self, node: NodeId) -> Option<u64> {
        self.voters().find(|id| ReplicaId::node_of(*id) == Some(node))
    }

    pub(crate) fn learner_on(&self, node: NodeId) -> Option<u64> {
        self.conf.learners.iter().copied().find(|id| ReplicaId::node_of(*id) == Some(node))
    }

    /// The node of a voter, unless a newer replica on that node replaces it: a learner, or an
    /// incoming voter of a joint configuration.
    pub(crate) fn host_of(&self, voter: u64) -> Option<NodeId> {
        let node = ReplicaId::node_of(voter)?;
        let newest = self.learner_on(node).or_else(|| self.voter_on(node));
        (newest == Some(voter)).then_some(node)
    }

    /// Advances the clock for the next entry: by at least one, and to at least `stamp`.
    pub(crate) fn begin_entry(&mut self, stamp: Hlc) {
        self.clock = self.clock.next().max(stamp);
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(96);
        out.put_u8(if self.applying_until > 0 { FORMAT } else { BASE_FORMAT });
        put_varint(&mut out, self.applied);
        put_varint(&mut out, self.ordinal.into());
        put_varint(&mut out, self.clock.0);
        put_varint(&mut out, self.compacted);
        put_varint(&mut out, self.compacted_term);
        put_flag(&mut out, self.incomplete);
        put_varint(&mut out, self.generation.into());
        put_members(&mut out, &self.conf);
        self.lineage.encode(&mut out);
        for number in [self.forced_index, self.replaced.0, self.replaced.1] {
            put_varint(&mut out, number);
        }
        if self.applying_until > 0 {
            put_varint(&mut out, self.applying_until);
        }
        out.freeze()
    }

    /// # Errors
    /// [`WireError`] if the input is no state.
    pub(crate) fn decode(input: &mut Bytes) -> Result<State, WireError> {
        let format = input.try_get_u8()?;
        if !(1..=FORMAT).contains(&format) {
            return Err(WireError("unknown format of a replica's state"));
        }
        let mut state = State {
            applied: get_varint(input)?,
            ordinal: get_ordinal(input)?,
            clock: Hlc(get_varint(input)?),
            compacted: get_varint(input)?,
            compacted_term: get_varint(input)?,
            incomplete: get_flag(input)?,
            generation: u32::try_from(get_varint(input)?)
                .map_err(|_| WireError("no such generation"))?,
            conf: get_members(input)?,
            ..State::default()
        };
        if format > 1 {
            state.lineage = Lineage::decode(input)?;
            state.forced_index = get_varint(input)?;
            state.replaced = (get_varint(input)?, get_varint(input)?);
        }
        if format > BASE_FORMAT {
            state.applying_until = get_varint(input)?;
        }
        Ok(state)
    }
}

/// Takes the number of a command in its entry.
///
/// # Errors
/// [`WireError`] if there is none, or no entry has so many.
pub(crate) fn get_ordinal(input: &mut Bytes) -> Result<u32, WireError> {
    u32::try_from(get_varint(input)?).map_err(|_| WireError("too many commands"))
}

/// Encodes a configuration: four lists of Raft ids and the auto-leave flag.
pub(crate) fn put_members(out: &mut BytesMut, conf: &ConfState) {
    let lists = [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next];
    for members in lists {
        put_size(out, members.len());
        for member in members {
            put_varint(out, *member);
        }
    }
    put_flag(out, conf.auto_leave);
}

/// Decodes a configuration.
///
/// # Errors
/// [`WireError`] if the input does not say.
pub(crate) fn get_members(input: &mut Bytes) -> Result<ConfState, WireError> {
    let mut conf = ConfState::default();
    let ConfState { voters, learners, voters_outgoing, learners_next, .. } = &mut conf;
    for members in [voters, learners, voters_outgoing, learners_next] {
        for _ in 0..get_size(input)? {
            members.push(get_varint(input)?);
        }
    }
    conf.auto_leave = get_flag(input)?;
    Ok(conf)
}

/// Whether raft-rs accepts this configuration: it has a voter, no duplicates, no voter that is also
/// a learner, and joint-consensus fields only during a change.
pub(crate) fn is_valid_conf(conf: &ConfState) -> bool {
    let ConfState { voters, learners, voters_outgoing, learners_next, .. } = conf;
    let lists = [voters, learners, voters_outgoing, learners_next];
    let distinct = |list: &&Vec<u64>| list.iter().collect::<BTreeSet<_>>().len() == list.len();
    let named = |list: &&Vec<u64>| list.iter().all(|id| ReplicaId::from_raft(*id).is_some());
    let joint = !voters_outgoing.is_empty();
    let votes = |id: &u64| voters.contains(id) || voters_outgoing.contains(id);
    let becomes = |id: &u64| voters_outgoing.contains(id) && !voters.contains(id);
    !voters.is_empty()
        && lists.iter().all(distinct)
        && lists.iter().all(named)
        && !learners.iter().any(votes)
        && !learners_next.iter().any(|id| learners.contains(id))
        && learners_next.iter().all(becomes)
        && (joint || !conf.auto_leave)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_value_needs_a_majority_of_each_voter_set() {
        let quorum_of = |voters: &[u64], outgoing: &[u64]| {
            let mut state = State::default();
            state.conf.voters = voters.to_vec();
            state.conf.voters_outgoing = outgoing.to_vec();
            state.quorum_value(|voter| voter * 10)
        };
        assert_eq!(quorum_of(&[7], &[]), 70);
        assert_eq!(quorum_of(&[2, 1], &[]), 10);
        assert_eq!(quorum_of(&[3, 1, 2], &[]), 20);
        assert_eq!(quorum_of(&[4, 3, 1, 2], &[]), 20);
        assert_eq!(quorum_of(&[1, 4, 5], &[1, 2, 5]), 20);
        assert_eq!(quorum_of(&[1, 2, 5], &[1, 4, 5]), 20);
    }

    #[test]
    fn replaced_voter_has_no_host() {
        let node = NodeId::new(3).unwrap();
        let successor = ReplicaId::new(node, 1).raft();
        let mut state = State::default();
        state.conf.voters = vec![1, 2, 3];
        assert_eq!(state.host_of(3), Some(node));
        state.conf.learners = vec![successor];
        assert_eq!(state.host_of(3), None);
        state.conf.learners.clear();
        state.conf.voters = vec![1, 2, successor];
        state.conf.voters_outgoing = vec![1, 2, 3];
        assert_eq!(state.host_of(3), None);
        assert_eq!(state.host_of(successor), Some(node));
    }

    #[test]
    fn entry_timestamps_increase_despite_clock_regression() {
        const TIME_MS: u64 = 1_700_000_000_000;
        let mut state = State::default();
        let mut stamp = |time_ms| {
            state.begin_entry(Hlc::from_wall_ms(time_ms));
            state.clock
        };
        let stamps = [TIME_MS, TIME_MS, TIME_MS - 5000, 0, TIME_MS + 1].map(&mut stamp);
        assert!(stamps.is_sorted_by(|a, b| a < b), "{stamps:?}");
        assert_eq!(stamps.map(Hlc::wall_ms), [TIME_MS, TIME_MS, TIME_MS, TIME_MS, TIME_MS + 1]);
    }
}
