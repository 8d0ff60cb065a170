//! Safety and reachability properties of the GC horizon model.

use super::state::{Duty, Fault, MOST_WRITES, Member, State, Version, just};

pub(super) const DELETED_STAYS_DELETED: &str =
    "no quorum read shows a value older than an acknowledged delete";
pub(super) const ACKNOWLEDGED_IS_KEPT: &str = "no acknowledged write is lost";
pub(super) const NOTHING_BELOW_THE_HORIZON: &str =
    "a whole member takes nothing at or below its floor";
pub(super) const SETTLED_IS_THE_SAME: &str =
    "whole members hold the same at or below a floor that both have";
pub(super) const HORIZON_BELOW_FENCE: &str = "no floor is above a promise";
pub(super) const NEVER_BACK: &str = "floor and promise never go down while the disk is kept";

/// What a quorum read of any two whole members shows, and what each of the two has purged up to.
fn reads(state: &State) -> impl Iterator<Item = (Version, Version)> + '_ {
    let whole = |&(one, other): &(usize, usize)| state.is_whole(one) && state.is_whole(other);
    state.pairs().filter(whole).map(|(one, other)| {
        let one = &state.members[one];
        let other = &state.members[other];
        // Nothing is revealed before it is durable.
        (one.synced.max(other.synced), one.horizon.max(other.horizon))
    })
}

/// The newest write that a majority acknowledged.
fn newest_acked(state: &State) -> Version {
    (1..=MOST_WRITES).rev().find(|&version| state.acked(version)).unwrap_or(0)
}

pub(super) fn deleted_stays_deleted(state: &State) -> bool {
    let newest = newest_acked(state);
    !state.is_delete(newest)
        || reads(state).all(|(shown, _)| shown >= newest || shown == 0 || state.is_delete(shown))
}

pub(super) fn acknowledged_is_kept(state: &State) -> bool {
    let newest = newest_acked(state);
    if newest == 0 || state.is_delete(newest) {
        return true;
    }
    // Nothing is right if a later delete was here and is purged.
    let deleted = |horizon| {
        (newest + 1..=horizon).any(|later| state.is_delete(later) && existed(state, later))
    };
    reads(state).all(|(shown, horizon)| shown >= newest || shown == 0 && deleted(horizon))
}

/// But for what may be purged, and as long as there is nothing newer: that may have overwritten with one member
/// what another one lacks. True only if messages keep their order.
pub(super) fn settled_is_the_same(state: &State) -> bool {
    let left = |stored| if state.is_delete(stored) { 0 } else { stored };
    state.pairs().all(|(one, other)| {
        let settled = state.is_settled(one) && state.is_settled(other);
        let one = &state.members[one];
        let other = &state.members[other];
        let horizon = one.horizon.min(other.horizon);
        let newer = one.stored.max(other.stored) > horizon || state.existed >> horizon != 0;
        !settled || newer || left(one.stored) == left(other.stored)
    })
}

fn existed(state: &State, version: Version) -> bool {
    state.existed & just(version) != 0
}

pub(super) fn nothing_below_the_horizon(state: &State) -> bool {
    state.fault != Fault::StoredBelowHorizon
}

pub(super) fn never_back(state: &State) -> bool {
    state.fault != Fault::WentBack
}

/// Its own, and with it that of any other member that is whole: a write fence below the GC horizon
/// of another is how a member finds out that it has lost one.
pub(super) fn horizon_below_fence(state: &State) -> bool {
    let members = &state.members;
    members.iter().all(|member| member.horizon <= member.fence)
        && state.pairs().all(|(one, other)| {
            let whole = state.is_whole(one) && state.is_whole(other);
            let one = &members[one];
            let other = &members[other];
            !whole || one.horizon <= other.fence && other.horizon <= one.fence
        })
}

/// A delete is gone from all members, tombstone and all.
pub(super) fn delete_is_purged(state: &State) -> bool {
    let gone = |member: &Member, delete| {
        member.duty == Duty::Whole && member.stored == 0 && member.horizon >= delete
    };
    let mut deletes = (1..=MOST_WRITES).filter(|&version| state.is_delete(version));
    deletes.any(|delete| {
        let mut members = state.members.iter().take(state.count);
        existed(state, delete) && members.all(|member| gone(member, delete))
    })
}

/// A client's write that has not arrived yet will be refused as late.
pub(super) fn write_is_late(state: &State) -> bool {
    state.members.iter().any(|member| {
        let Member { stored, horizon, fence, .. } = *member;
        member.duty == Duty::Whole && stored < fence && horizon < fence
    })
}

/// A repair that is still in flight will be refused.
pub(super) fn repair_is_below_the_horizon(state: &State) -> bool {
    state.members.iter().any(|member| {
        let late = |version| existed(state, version) && version > member.stored;
        member.duty == Duty::Whole && (1..=member.horizon).any(late)
    })
}

/// A member that lost its disk counts again.
pub(super) fn member_is_rebuilt(state: &State) -> bool {
    state.losses > 0 && (0..state.count).all(|member| state.is_whole(member))
}

/// What a member came back with is not to be kept.
pub(super) fn leftover_is_found(state: &State) -> bool {
    state.members.iter().any(|member| {
        let gone = |source: &Member| {
            source.duty == Duty::Whole && source.stored == 0 && source.horizon >= member.stored
        };
        matches!(member.duty, Duty::Copying(_))
            && member.stored > 0
            && state.members.iter().any(gone)
    })
}
