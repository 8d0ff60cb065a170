//! Lazy deletion from the map of a sorted set, for ranges that are too large for one write.
//!
//! The tree decides which members exist. A map entry is *stale* if the tree lacks its score and member.
//! Lookups skip stale entries, and later writes prune them. While there are any, `extra` is:
//!
//! ```text
//! cursor of the pruning scan u64 | lowest score u64 | highest score u64, big endian
//! ```
//!
//! **Invariant:** the score of every stale entry lies within these bounds, so other entries need no search
//! of the tree.

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, Bytes};
use kvorum_core::ValueType;

use super::entry::MALFORMED;
use super::{Collection, Element};
use crate::db::Db;
use crate::error::Result;

/// The length of the score with which a key of the tree begins.
pub(crate) const SCORE_BYTES: usize = 8;
/// The map entries that pruning reads at a time.
const PRUNE_STEP: u64 = 4096;

struct Pruning {
    cursor: u64,
    scores: RangeInclusive<u64>,
}

impl Collection {
    /// Whether its map has stale entries.
    pub(crate) fn has_stale(&self) -> bool {
        self.value_type == ValueType::ZSET && self.map.len() > self.len()
    }

    /// Removes the members with these ranks from the tree only, in O(log n).
    pub(crate) fn remove_lazily(&mut self, db: &mut Db<'_, '_>, ranks: Range<u64>) -> Result<()> {
        let mut cursor = 0;
        let mut lowest = self.score_at(db, ranks.start)?;
        let mut highest = self.score_at(db, ranks.end - 1)?;
        if self.has_stale() {
            let earlier = self.pruning()?;
            cursor = earlier.cursor;
            lowest = lowest.min(*earlier.scores.start());
            highest = highest.max(*earlier.scores.end());
        }
        self.set_pruning(Some(Pruning { cursor, scores: lowest..=highest }));
        self.tree(db).splice(ranks, &[])
    }

    /// The value of a key in the map, unless it is stale.
    pub(crate) fn get(&mut self, db: &mut Db<'_, '_>, key: &[u8]) -> Result<Option<Bytes>> {
        let Some(value) = self.map(db).get(key)? else { return Ok(None) };
        Ok((!self.is_stale(db, key, &value)?).then_some(value))
    }

    /// As [`Map::scan`](super::Map::scan), without the stale entries.
    pub(crate) fn scan(
        &mut self,
        db: &mut Db<'_, '_>,
        cursor: u64,
        count: u64,
    ) -> Result<(Vec<Element>, u64)> {
        let (elements, next) = self.map(db).scan(cursor, count)?;
        let mut live = Vec::with_capacity(elements.len());
        for element in elements {
            if !self.is_stale(db, &element.key, &element.value)? {
                live.push(element);
            }
        }
        Ok((live, next))
    }

    /// Removes the stale entries from the next buckets, before a change is saved. It examines at least two
    /// entries for each added member, which keeps a set that is refilled and trimmed from growing forever.
    pub(crate) fn prune(&mut self, db: &mut Db<'_, '_>) -> Result<()> {
        let mut left = 1 + 2 * self.len().saturating_sub(self.stored_len);
        while left > 0 && self.len() > 0 && self.has_stale() {
            let Pruning { cursor, scores } = self.pruning()?;
            let (elements, cursor) = self.map(db).scan(cursor, left.min(PRUNE_STEP))?;
            left = left.saturating_sub(elements.len().max(1) as u64);
            for Element { key, value } in elements {
                if self.is_stale(db, &key, &value)? {
                    self.map(db).remove(&key)?;
                }
            }
            self.set_pruning(Some(Pruning { cursor, scores }));
        }
        if !self.has_stale() {
            self.set_pruning(None);
        }
        Ok(())
    }

    /// Whether a map entry with this score needs the tree's confirmation.
    pub(super) fn may_be_stale(&self, score: &[u8]) -> Result<bool> {
        Ok(self.has_stale() && self.pruning()?.scores.contains(&leading_score(score)?))
    }

    fn is_stale(&mut self, db: &mut Db<'_, '_>, member: &[u8], score: &[u8]) -> Result<bool> {
        if !self.may_be_stale(score)? {
            return Ok(false);
        }
        let (_, found) = self.tree(db).find(&[score, member].concat())?;
        Ok(found.is_none())
    }

    fn score_at(&mut self, db: &mut Db<'_, '_>, rank: u64) -> Result<u64> {
        leading_score(&self.tree(db).at(rank)?.ok_or(MALFORMED)?.key)
    }

    fn pruning(&self) -> Result<Pruning> {
        let mut input = &self.extra[..];
        let mut next = || input.try_get_u64().map_err(|_| MALFORMED);
        Ok(Pruning { cursor: next()?, scores: next()?..=next()? })
    }

    fn set_pruning(&mut self, pruning: Option<Pruning>) {
        self.pages.mark_stale(pruning.is_some());
        self.extra = pruning.map_or_else(Bytes::new, |Pruning { cursor, scores }| {
            [cursor, *scores.start(), *scores.end()].map(u64::to_be_bytes).concat().into()
        });
    }
}

/// A number that sorts like the encoded score at the start of these bytes.
fn leading_score(bytes: &[u8]) -> Result<u64> {
    Ok(u64::from_be_bytes(*bytes.first_chunk::<SCORE_BYTES>().ok_or(MALFORMED)?))
}
