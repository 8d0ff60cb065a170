//! Counters of what evaluation does to keys.

use std::ops::AddAssign;

/// The totals of one node, or of one operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyStats {
    /// Reads by scripts that found their key. The front end counts all other reads.
    pub script_hits: u64,
    /// Those that did not.
    pub script_misses: u64,
    /// Keys that were deleted because they had expired.
    pub expired_keys: u64,
    /// The same for hash fields.
    pub expired_fields: u64,
    /// Keys that were deleted to make room.
    pub evicted_keys: u64,
}

impl KeyStats {
    /// Counts a read by a script.
    pub fn count_lookup(&mut self, is_hit: bool) {
        self.script_hits += u64::from(is_hit);
        self.script_misses += u64::from(!is_hit);
    }
}

impl AddAssign for KeyStats {
    fn add_assign(&mut self, other: KeyStats) {
        self.script_hits += other.script_hits;
        self.script_misses += other.script_misses;
        self.expired_keys += other.expired_keys;
        self.expired_fields += other.expired_fields;
        self.evicted_keys += other.evicted_keys;
    }
}
