//! Estimates how many more bytes of records an in-memory index has room for.

use kvorum_storage::Stats;

/// Extrapolates from the records stored, once they fill a quarter of the index.
#[derive(Default)]
pub(super) struct IndexRoom {
    /// Live bytes and their index memory. It outlasts an aborted move, which would else start again.
    sample: Option<(u64, u64)>,
}

impl IndexRoom {
    pub(super) fn estimate(&mut self, store: &Stats) -> u64 {
        let outgrown = self.sample.is_some_and(|(live, _)| store.live_bytes > live);
        if outgrown || store.index_bytes >= store.index_limit_bytes / 4 {
            self.sample = Some((store.live_bytes, store.index_bytes));
        }
        let Some((live, index)) = self.sample else { return u64::MAX };
        let room = u128::from(headroom(store)) * u128::from(live) / u128::from(index.max(1));
        u64::try_from(room).unwrap_or(u64::MAX)
    }
}

/// The index memory left. Raft entries come and go, so a full index hovers just below its limit.
pub(super) const fn headroom(store: &Stats) -> u64 {
    (store.index_limit_bytes - store.index_limit_bytes / 32).saturating_sub(store.index_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_index_has_no_room_and_its_limit_outlasts_an_aborted_move() {
        let mut room = IndexRoom::default();
        let mut estimate = |live_bytes, index_bytes| {
            room.estimate(&Stats {
                live_bytes,
                index_bytes,
                index_limit_bytes: 3200,
                ..Stats::default()
            })
        };
        assert_eq!(estimate(10, 100), u64::MAX);
        assert_eq!(estimate(2000, 1000), 4200);
        assert_eq!(estimate(6200, 3100), 0);
        assert_eq!(estimate(10, 100), 6000);
        assert_eq!(estimate(100_000, 100), 3_000_000, "values have become larger");
    }
}
