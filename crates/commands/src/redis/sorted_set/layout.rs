//! The storage of a sorted set: the map for scores, the tree for order and ranks.
//!
//! ```text
//! map:  member -> score
//! tree: score | member -> nothing
//! ```
//!
//! **Invariant:** the map has every member of the tree with the same score. Its other entries are stale:
//! see [`Collection::remove_lazily`].

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};

use crate::collection::{Collection, Element, SCORE_BYTES};
use crate::db::Db;
use crate::error::Result;

const SIGN: u64 = 1 << 63;
/// The members that a bulk change handles at a time.
const STEP: u64 = 4096;
/// About what the change of a member logs, besides the member's own bytes.
const MEMBER_OVERHEAD: u64 = 200;

/// An open sorted set.
pub(in crate::redis) struct SortedSet(Collection);

/// A member with its score, which is never NaN.
pub(in crate::redis) struct Member {
    pub(in crate::redis) name: Bytes,
    pub(in crate::redis) score: f64,
}

impl SortedSet {
    pub(in crate::redis) fn open(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<SortedSet>> {
        Ok(db.open(key, ValueType::ZSET)?.map(SortedSet))
    }

    pub(super) fn open_awaited(db: &mut Db<'_, '_>, key: &Bytes) -> Result<Option<SortedSet>> {
        Ok(db.open_awaited(key, ValueType::ZSET)?.map(SortedSet))
    }

    pub(super) fn open_or_create(db: &mut Db<'_, '_>, key: &Bytes) -> Result<SortedSet> {
        db.open_or_create(key, ValueType::ZSET).map(SortedSet)
    }

    /// Replaces a key with distinct members in ascending order. Replies with their number.
    pub(in crate::redis) fn store(
        db: &mut Db<'_, '_>,
        key: &Bytes,
        members: &[Member],
    ) -> Result<Frame> {
        let mut set = SortedSet(db.create(key, ValueType::ZSET)?);
        set.fill(db, members)?;
        set.save(db)?;
        Ok(Frame::count(members.len()))
    }

    /// Appends distinct members in ascending order.
    fn fill(&mut self, db: &mut Db<'_, '_>, members: &[Member]) -> Result<()> {
        for members in members.chunks(STEP as usize) {
            let len = self.len();
            let mut elements = Vec::with_capacity(members.len());
            for Member { name, score } in members {
                let element = tree_element(name, *score);
                self.0.map(db).insert(name, &element.key.slice(..SCORE_BYTES))?;
                elements.push(element);
            }
            self.0.tree(db).splice(len..len, &elements)?;
        }
        Ok(())
    }

    pub(super) fn save(mut self, db: &mut Db<'_, '_>) -> Result<()> {
        self.0.prune(db)?;
        db.save(self.0)
    }

    pub(in crate::redis) const fn len(&self) -> u64 {
        self.0.len()
    }

    /// Whether one step of a scan covers it.
    pub(super) const fn is_small(&self) -> bool {
        self.0.is_packed()
    }

    pub(in crate::redis) fn score(
        &mut self,
        db: &mut Db<'_, '_>,
        name: &[u8],
    ) -> Result<Option<f64>> {
        Ok(self.0.get(db, name)?.map(|value| decode_score(&value)))
    }

    pub(super) fn rank(&mut self, db: &mut Db<'_, '_>, name: &[u8]) -> Result<Option<u64>> {
        let score = self.score(db, name)?;
        score.map(|score| self.position(db, &tree_element(name, score))).transpose()
    }

    /// The number of leading members whose score and name satisfy `is_before`.
    pub(super) fn partition_point(
        &mut self,
        db: &mut Db<'_, '_>,
        is_before: impl Fn(f64, &[u8]) -> bool,
    ) -> Result<u64> {
        self.0.tree(db).partition_point(on_keys(is_before))
    }

    /// The ranks between two [partition points](SortedSet::partition_point).
    pub(in crate::redis) fn between(
        &mut self,
        db: &mut Db<'_, '_>,
        is_before_start: impl Fn(f64, &[u8]) -> bool,
        is_before_end: impl Fn(f64, &[u8]) -> bool,
    ) -> Result<Range<u64>> {
        self.0.tree(db).between(on_keys(is_before_start), on_keys(is_before_end))
    }

    /// The members with these ranks, in ascending order.
    pub(in crate::redis) fn range(
        &mut self,
        db: &mut Db<'_, '_>,
        ranks: Range<u64>,
    ) -> Result<Vec<Member>> {
        Ok(self.0.tree(db).range(ranks)?.into_iter().map(tree_member).collect())
    }

    /// See [`Map::sample`](crate::collection::Map::sample).
    pub(super) fn sample(&mut self, db: &mut Db<'_, '_>, count: i64) -> Result<Vec<Member>> {
        if !self.0.has_stale() {
            return Ok(self.0.map(db).sample(count)?.into_iter().map(Member::from).collect());
        }
        // Most of the map may be stale, so the members are picked by rank.
        let len = self.len();
        let wanted = count.unsigned_abs();
        if count >= 0 && wanted >= len {
            return self.range(db, 0..len);
        }
        let mut members = Vec::new();
        let mut taken = BTreeSet::new();
        while (members.len() as u64) < wanted {
            let rank = if count < 0 {
                db.random(len)
            } else {
                // Floyd's algorithm picks distinct ranks without retries.
                let highest = len - wanted + members.len() as u64;
                let rank = Some(db.random(highest + 1)).filter(|rank| !taken.contains(rank));
                let rank = rank.unwrap_or(highest);
                taken.insert(rank);
                rank
            };
            let Some(member) = self.range(db, rank..rank + 1)?.pop() else { break };
            db.reserve(member.name.len())?;
            members.push(member);
        }
        Ok(members)
    }

    /// Gives a member a score. `old` is the one that it has.
    pub(super) fn put(
        &mut self,
        db: &mut Db<'_, '_>,
        name: &Bytes,
        old: Option<f64>,
        score: f64,
    ) -> Result<()> {
        let element = tree_element(name, score);
        self.0.map(db).insert(name, &element.key.slice(..SCORE_BYTES))?;
        if let Some(old) = old {
            self.0.tree(db).remove_sorted(&tree_element(name, old).key)?;
        }
        self.0.tree(db).insert_sorted(&element)
    }

    /// Returns whether the member was there.
    pub(super) fn remove(&mut self, db: &mut Db<'_, '_>, name: &[u8]) -> Result<bool> {
        let Some(score) = self.score(db, name)? else { return Ok(false) };
        self.0.tree(db).remove_sorted(&tree_element(name, score).key)?;
        self.0.map(db).remove(name)
    }

    /// Removes the members with these ranks, if there are any, and saves the rest.
    pub(super) fn remove_range(mut self, db: &mut Db<'_, '_>, ranks: Range<u64>) -> Result<()> {
        if ranks.is_empty() {
            return Ok(());
        }
        if ranks == (0..self.len()) {
            return SortedSet::store(db, self.0.key(), &[]).map(drop);
        }
        let removed = ranks.end - ranks.start;
        let budget = eager_budget(db);
        // Each removed member costs a change of the map, so a few survivors are cheaper to store anew.
        if removed > STEP.min(budget / MEMBER_OVERHEAD)
            && removed > self.len() / 3 * 2
            && let Some(survivors) =
                self.read_within(db, &[0..ranks.start, ranks.end..self.len()], budget)?
        {
            self.0.clear(db.evaluation);
            self.fill(db, &survivors)?;
        } else if let Some(members) = self.read_within(db, std::slice::from_ref(&ranks), budget)? {
            for member in members {
                self.0.map(db).remove(&member.name)?;
            }
            self.0.tree(db).splice(ranks, &[])?;
        } else {
            self.0.remove_lazily(db, ranks)?;
        }
        self.save(db)
    }

    /// The members with these ranks, unless a change of each would log more than `budget` bytes.
    fn read_within(
        &mut self,
        db: &mut Db<'_, '_>,
        ranges: &[Range<u64>],
        budget: u64,
    ) -> Result<Option<Vec<Member>>> {
        let count: u64 = ranges.iter().map(|ranks| ranks.end - ranks.start).sum();
        let mut cost = count * MEMBER_OVERHEAD;
        for ranks in ranges {
            if cost <= budget {
                cost += 2 * self.0.tree(db).key_bytes(ranks.clone())?;
            }
        }
        if cost > budget {
            return Ok(None);
        }
        let mut members = Vec::new();
        for ranks in ranges {
            members.append(&mut self.range(db, ranks.clone())?);
        }
        Ok(Some(members))
    }

    fn position(&mut self, db: &mut Db<'_, '_>, element: &Element) -> Result<u64> {
        let key: &[u8] = &element.key;
        self.0.tree(db).partition_point(|stored| stored < key)
    }
}

impl Member {
    /// The order of a sorted set.
    pub(in crate::redis) fn order(&self, other: &Member) -> Ordering {
        // Adding zero makes -0 equal to 0.
        (self.score + 0.0).total_cmp(&(other.score + 0.0)).then_with(|| self.name.cmp(&other.name))
    }

    pub(super) fn into_frames(self) -> (Frame, Frame) {
        (Frame::Bulk(self.name), Frame::double(self.score))
    }

    /// An array of members, or of members and scores.
    pub(super) fn reply(
        db: &mut Db<'_, '_>,
        members: Vec<Member>,
        with_scores: bool,
    ) -> Result<Frame> {
        /// Formatting a score takes longer than reading it.
        const FORMAT_WORK: usize = 300;
        if !with_scores {
            return Ok(Frame::bulks(members.into_iter().map(|member| member.name)));
        }
        let pair = |member: Member| db.work(FORMAT_WORK).map(|()| member.into_frames());
        members.into_iter().map(pair).collect::<Result<_>>().map(Frame::Pairs)
    }
}

/// From an element of the map of a sorted set or a set.
impl From<Element> for Member {
    fn from(Element { key, value }: Element) -> Member {
        Member { name: key, score: decode_score(&value) }
    }
}

/// The most that a removal logs for members that it handles one by one, well within a request's limit.
fn eager_budget(db: &Db<'_, '_>) -> u64 {
    let runtime = &db.evaluation.environment.runtime;
    runtime.page_sizes.eager_removal.min(runtime.memory.limits().written as u64 / 4)
}

/// About `count` members of a set or sorted set that does not change meanwhile, and the next cursor. Zero
/// is the start and the end.
pub(super) fn members_of(
    db: &mut Db<'_, '_>,
    set: &mut Collection,
    cursor: u64,
    count: u64,
) -> Result<(Vec<Member>, u64)> {
    if !set.has_stale() {
        let (elements, next) = set.map(db).scan(cursor, count)?;
        return Ok((elements.into_iter().map(Member::from).collect(), next));
    }
    let end = cursor.saturating_add(count);
    let members = set.tree(db).range(cursor..end)?.into_iter().map(tree_member).collect();
    Ok((members, if end < set.len() { end } else { 0 }))
}

/// All members of a set or sorted set.
pub(super) fn all_members(db: &mut Db<'_, '_>, set: &mut Collection) -> Result<Vec<Member>> {
    if set.has_stale() {
        let ranks = 0..set.len();
        return Ok(set.tree(db).range(ranks)?.into_iter().map(tree_member).collect());
    }
    Ok(set.map(db).all()?.into_iter().map(Member::from).collect())
}

/// The score at the start of these bytes. The empty value of a plain set's member counts as 1.
pub(super) fn decode_score(bytes: &[u8]) -> f64 {
    bytes.first_chunk().map_or(1.0, |bytes| {
        let bits = u64::from_be_bytes(*bytes);
        f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN })
    })
}

/// Bytes that sort as the scores do. Adding zero turns -0 into 0, as Redis's listpacks do.
fn encode_score(score: f64) -> [u8; SCORE_BYTES] {
    let bits = (score + 0.0).to_bits();
    (if bits & SIGN == 0 { bits ^ SIGN } else { !bits }).to_be_bytes()
}

/// Makes a test of a score and a name one of the keys of the tree.
fn on_keys(test: impl Fn(f64, &[u8]) -> bool) -> impl Fn(&[u8]) -> bool {
    move |key| test(decode_score(key), key.get(SCORE_BYTES..).unwrap_or_default())
}

fn tree_element(name: &[u8], score: f64) -> Element {
    Element { key: [&encode_score(score), name].concat().into(), value: Bytes::new() }
}

fn tree_member(Element { mut key, .. }: Element) -> Member {
    let score = decode_score(&key.split_to(SCORE_BYTES.min(key.len())));
    Member { name: key, score }
}
