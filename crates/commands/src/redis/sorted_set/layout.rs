//! The storage of a sorted set: the map for scores, the tree for order and ranks.
//!
//! ```text
//! map:  member -> score
//! tree: score | member -> nothing
//! ```
//!
//! **Invariant:** the map and the tree hold the same members with the same scores.

use std::ops::Range;

use bytes::Bytes;
use kvorum_core::{Frame, ValueType};

use crate::collection::{Collection, Element};
use crate::db::Db;
use crate::error::Result;

const SCORE_BYTES: usize = 8;
const SIGN: u64 = 1 << 63;
/// The members that a bulk change handles at a time.
const STEP: u64 = 4096;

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
    pub(super) fn store(db: &mut Db<'_, '_>, key: &Bytes, members: &[Member]) -> Result<Frame> {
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

    pub(super) fn save(self, db: &mut Db<'_, '_>) -> Result<()> {
        db.save(self.0)
    }

    pub(in crate::redis) const fn len(&self) -> u64 {
        self.0.len()
    }

    /// Whether one step of a scan covers it.
    pub(super) const fn is_small(&self) -> bool {
        self.0.is_packed()
    }

    pub(super) fn score(&mut self, db: &mut Db<'_, '_>, name: &[u8]) -> Result<Option<f64>> {
        Ok(self.0.map(db).get(name)?.map(|value| decode_score(&value)))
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
        self.0.tree(db).partition_point(|key| {
            is_before(decode_score(key), key.get(SCORE_BYTES..).unwrap_or_default())
        })
    }

    /// The members with these ranks, in ascending order.
    pub(in crate::redis) fn range(
        &mut self,
        db: &mut Db<'_, '_>,
        ranks: Range<u64>,
    ) -> Result<Vec<Member>> {
        let member = |Element { mut key, .. }| {
            let score = decode_score(&key.split_to(SCORE_BYTES.min(key.len())));
            Member { name: key, score }
        };
        Ok(self.0.tree(db).range(ranks)?.into_iter().map(member).collect())
    }

    /// See [`Map::sample`](crate::collection::Map::sample).
    pub(super) fn sample(&mut self, db: &mut Db<'_, '_>, count: i64) -> Result<Vec<Member>> {
        Ok(self.0.map(db).sample(count)?.into_iter().map(Member::from).collect())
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
        // Each removed member costs a change of the map, so a few survivors are cheaper to store anew.
        let removed = ranks.end - ranks.start;
        if removed > STEP && removed > self.len() / 3 * 2 {
            let mut survivors = self.range(db, 0..ranks.start)?;
            survivors.append(&mut self.range(db, ranks.end..self.len())?);
            self.0.clear(db.evaluation);
            self.fill(db, &survivors)?;
            return self.save(db);
        }
        for start in ranks.clone().step_by(STEP as usize) {
            for member in self.range(db, start..ranks.end.min(start + STEP))? {
                self.0.map(db).remove(&member.name)?;
            }
        }
        self.0.tree(db).splice(ranks, &[])?;
        self.save(db)
    }

    fn position(&mut self, db: &mut Db<'_, '_>, element: &Element) -> Result<u64> {
        let key: &[u8] = &element.key;
        self.0.tree(db).partition_point(|stored| stored < key)
    }
}

impl Member {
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

fn tree_element(name: &[u8], score: f64) -> Element {
    Element { key: [&encode_score(score), name].concat().into(), value: Bytes::new() }
}
