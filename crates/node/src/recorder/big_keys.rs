//! Big key detection: the keys whose requests or replies have been the largest lately.

use std::cmp::Reverse;

use bytes::Bytes;

use super::request::RequestSummary;
use crate::activity::BigKey;

/// The number of keys reported.
const KEPT: usize = 20;
/// How long a size counts.
const SECONDS: f64 = 600.0;

/// The keys, the biggest first, each with the seconds for which its size still counts.
#[derive(Default)]
pub(super) struct BigKeys(Vec<(BigKey, f64)>);

impl BigKeys {
    /// The smallest request or reply that makes a key big.
    pub(super) const BIG: usize = 64 << 10;

    /// A request or its reply had so many bytes.
    pub(super) fn moved(&mut self, asked: &RequestSummary, bytes: usize) {
        if bytes < BigKeys::BIG || !asked.has_one_key {
            return;
        }
        let keyspace = asked.keyspace;
        let is_same = |one: &BigKey| one.keyspace == keyspace && one.key == asked.key;
        if self.0.iter().any(|(one, _)| is_same(one) && one.bytes > bytes) {
            return;
        }
        self.0.retain(|(one, _)| !is_same(one));
        // A copy, because the key may share its buffer with the large value.
        let key = Bytes::copy_from_slice(&asked.key);
        self.0.push((BigKey { keyspace, key, bytes }, SECONDS));
        self.0.sort_by_key(|(one, _)| Reverse(one.bytes));
        self.0.truncate(KEPT);
    }

    /// So many seconds are over.
    pub(super) fn age(&mut self, seconds: f64) {
        self.0.retain_mut(|(_, left)| {
            *left -= seconds;
            *left > 0.0
        });
    }

    pub(super) fn list(&self) -> impl Iterator<Item = BigKey> {
        self.0.iter().map(|(one, _)| one.clone())
    }
}
