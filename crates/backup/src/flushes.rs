//! Finds the flushes among the archived changes of a backup.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use futures::{TryStreamExt, future};
use kvorum_core::{BatchOpKind, Slot};

use crate::reader::Reader;
use crate::{Error, Keys, Listing, Location, Observer};

/// Partitions that are emptied further apart than this belong to different flushes.
const MAX_GAP_MS: u64 = 10_000;

/// A `FLUSHDB` or `FLUSHALL` of one strong keyspace.
#[derive(Clone, Debug)]
pub struct Flush {
    /// The name of the keyspace.
    pub keyspace: String,
    /// When its first partition was emptied.
    pub time_ms: u64,
    /// The last time before it, if this backup can be restored to that time.
    pub restore_at_ms: Option<u64>,
}

/// When a partition was emptied, and its slots.
type Clear = (u64, RangeInclusive<Slot>);

/// Reads all changes of a backup. Returns its flushes, oldest first, and the error that ended the search early.
pub async fn find_flushes(
    location: &Location,
    listing: &Listing,
    keys: Option<&Keys>,
    observer: Observer<'_>,
) -> (Vec<Flush>, Option<Error>) {
    let reader = match Reader::open(location, listing, keys, observer).await {
        Ok(reader) => reader,
        Err(error) => return (Vec::new(), Some(error)),
    };
    let mut clears = BTreeMap::<u32, Vec<Clear>>::new();
    let search = reader.changes(None).try_for_each(|block| {
        if block.batch.ops().any(|op| matches!(op.kind, BatchOpKind::Clear { .. })) {
            clears.entry(block.keyspace).or_default().push((block.time_ms, block.slots));
        }
        future::ok(())
    });
    let error = search.await.err().or_else(|| listing.problem().cloned());
    let is_covered =
        |time_ms: &u64| listing.window().is_some_and(|window| window.contains(time_ms));
    let mut flushes = Vec::new();
    for keyspace in reader.keyspaces() {
        for time_ms in start_times(clears.remove(&keyspace.id).unwrap_or_default()) {
            let restore_at_ms = time_ms.checked_sub(1).filter(is_covered);
            flushes.push(Flush { keyspace: keyspace.name.clone(), time_ms, restore_at_ms });
        }
    }
    flushes.sort_by_key(|flush| flush.time_ms);
    (flushes, error)
}

/// Groups the clears of a keyspace into flushes, each of which empties a slot at most once.
fn start_times(mut clears: Vec<Clear>) -> Vec<u64> {
    clears.sort_by_key(|(time_ms, _)| *time_ms);
    let mut starts = Vec::new();
    let mut group: Vec<Clear> = Vec::new();
    for (time_ms, slots) in clears {
        let overlaps =
            |(_, other): &Clear| other.start() <= slots.end() && slots.start() <= other.end();
        let is_apart = group.last().is_none_or(|(last_ms, _)| time_ms - last_ms > MAX_GAP_MS);
        if is_apart || group.iter().any(overlaps) {
            starts.push(time_ms);
            group.clear();
        }
        group.push((time_ms, slots));
    }
    starts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::slots;

    #[test]
    fn partitions_of_one_flush_are_grouped() {
        let low = |time_ms| (time_ms, slots(0, 8191).unwrap());
        let high = |time_ms| (time_ms, slots(8192, 16383).unwrap());
        assert_eq!(start_times(vec![low(12), low(20), high(10), high(21)]), [10, 20]);
        assert_eq!(start_times(vec![(5, Slot::ALL), high(10), low(11)]), [5, 10]);
        assert_eq!(start_times(vec![low(10), high(60_000), low(60_001)]), [10, 60_000]);
    }
}
