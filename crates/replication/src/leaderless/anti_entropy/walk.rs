//! Iteration over unequal buckets in bounded key ranges.

use kvorum_core::{Cursor, KeyspaceId, Slot, Store, digest};

use super::diff::{self, Listed, View};
use super::message::{Bucket, Listing, Unmatched};

/// A position in a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) keyspace: KeyspaceId,
    pub(super) at: Cursor,
}

/// A cursor over some buckets of a keyspace.
#[derive(Debug)]
pub(super) struct Walk {
    /// Where it goes on.
    pub(super) place: Position,
    /// What is not behind it, in order.
    buckets: Vec<Bucket>,
}

impl Walk {
    /// Begins where the first of these buckets does, or at `resume` if that lies in the same slot.
    /// Without buckets there is no way.
    pub(super) fn new(
        keyspace: KeyspaceId,
        buckets: Vec<Bucket>,
        resume: Option<Position>,
    ) -> Option<Walk> {
        let slot = buckets.first()?.slot;
        let is_here = |resume: &Position| (resume.keyspace, resume.at.slot) == (keyspace, slot);
        let place = resume.filter(is_here);
        let place = place.unwrap_or_else(|| Position { keyspace, at: Cursor::start_of(slot) });
        Some(Walk { place, buckets })
    }

    /// Looks at the next records, `most` of them at most, and says what the other replica is asked.
    pub(super) fn list(&self, store: &mut dyn Store, view: View, most: usize) -> (Listing, Listed) {
        let Walk { place: Position { keyspace, at: from }, buckets } = self;
        let listed = diff::list(store, view, buckets, (from, None), most);
        let to = listed.next.clone();
        let is_listed = |bucket: &&Bucket| to.as_ref().is_none_or(|to| bucket.slot <= to.slot);
        let buckets = buckets.iter().take_while(is_listed).copied().collect();
        let keyspace = *keyspace;
        let from = from.clone();
        let prints = listed.prints(view);
        (Listing { keyspace, upper: view.upper, buckets, from, to, prints }, listed)
    }

    /// Whether an answer brings it further.
    pub(super) fn gets_on(&self, answer: &Unmatched) -> bool {
        answer.until.as_ref().is_none_or(|until| *until > self.place.at)
    }

    /// Goes on at a position; nothing if there is no more.
    pub(super) fn go_on(mut self, next: Option<Cursor>) -> Option<Walk> {
        self.place.at = next?;
        self.buckets.retain(|bucket| bucket.slot >= self.place.at.slot);
        Some(self)
    }
}

/// Which buckets of a slot are unequal; nothing if these sums cannot be those of a slot.
pub(super) fn unequal_buckets(
    store: &dyn Store,
    keyspace: KeyspaceId,
    slot: Slot,
    theirs: &[u64],
) -> Option<Vec<Bucket>> {
    if !theirs.len().is_power_of_two() || theirs.len() > 1 << digest::MAX_BITS {
        return None;
    }
    let bits = store.bucket_bits(keyspace, slot).min(u8::try_from(theirs.len().ilog2()).ok()?);
    let ours = store.bucket_sums(keyspace, slot, bits);
    let theirs = digest::fold(theirs, bits);
    let unequal = (0..).zip(ours.iter().zip(&theirs)).filter(|(_, (a, b))| a != b);
    Some(unequal.map(|(number, _)| Bucket { slot, bits, number }).collect())
}
