//! Intervals of ranks, scores and names, and the ranks that they select.

use std::ops::Range;

use super::layout::SortedSet;
use crate::args::{index_range, integer, parse_double};
use crate::db::Db;
use crate::error::{ErrorReply, Result};

/// What the ends of an interval are compared with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    /// Names. As in Redis, the result is unspecified unless they ascend with the scores.
    Lex,
}

/// A contiguous part of a sorted set.
pub(super) enum Interval<'a> {
    /// Inclusive indexes; negative ones count from the end.
    Ranks(i64, i64),
    Between(Cut<'a>, Cut<'a>),
}

/// A place between two members. With `after` it follows those equal to its value.
#[derive(Clone, Copy)]
pub(super) enum Cut<'a> {
    Start,
    End,
    Score { score: f64, after: bool },
    Name { name: &'a [u8], after: bool },
}

impl<'a> Interval<'a> {
    /// Parses the two ends, which with `reverse` are given from the highest member down.
    pub(super) fn parse(by: By, from: &'a [u8], to: &'a [u8], reverse: bool) -> Result<Self> {
        let (min, max) = if reverse { (to, from) } else { (from, to) };
        let (cuts, error) = match by {
            By::Rank => {
                let index = |word| integer(word).map(|index| if reverse { !index } else { index });
                return Ok(Interval::Ranks(index(min)?, index(max)?));
            }
            By::Score => {
                (Cut::score(min, false).zip(Cut::score(max, true)), "min or max is not a float")
            }
            By::Lex => (
                Cut::name(min, false).zip(Cut::name(max, true)),
                "min or max not valid string range item",
            ),
        };
        let (min, max) = cuts.ok_or_else(|| ErrorReply::err(error))?;
        Ok(Interval::Between(min, max))
    }

    pub(super) fn ranks(&self, db: &mut Db<'_, '_>, set: &mut SortedSet) -> Result<Range<u64>> {
        match *self {
            Interval::Ranks(start, end) => Ok(index_range(start, end, set.len())),
            Interval::Between(min, max) => {
                let is_before_min = |score, name: &[u8]| min.follows(score, name);
                let is_before_max = |score, name: &[u8]| max.follows(score, name);
                match (min.is_start(), max.is_end()) {
                    (true, true) => Ok(0..set.len()),
                    (true, false) => Ok(0..set.partition_point(db, is_before_max)?),
                    (false, true) => Ok(set.partition_point(db, is_before_min)?..set.len()),
                    (false, false) => set.between(db, is_before_min, is_before_max),
                }
            }
        }
    }
}

impl<'a> Cut<'a> {
    /// Bounds are laxer than scores: they may be empty, start with spaces or overflow.
    fn score(word: &[u8], is_max: bool) -> Option<Cut<'a>> {
        let (text, after) = word.strip_prefix(b"(").map_or((word, is_max), |text| (text, !is_max));
        let score = match parse_double(text.trim_ascii_start()) {
            Some(score) => score,
            None if text.is_empty() => 0.0,
            None => std::str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok()?,
        };
        (!score.is_nan()).then_some(Cut::Score { score, after })
    }

    const fn name(word: &'a [u8], is_max: bool) -> Option<Cut<'a>> {
        match word {
            b"-" => Some(Cut::Start),
            b"+" => Some(Cut::End),
            [b'[', name @ ..] => Some(Cut::Name { name, after: is_max }),
            [b'(', name @ ..] => Some(Cut::Name { name, after: !is_max }),
            _ => None,
        }
    }

    fn is_start(self) -> bool {
        matches!(self, Cut::Start | Cut::Score { score: f64::NEG_INFINITY, after: false })
    }

    fn is_end(self) -> bool {
        matches!(self, Cut::End | Cut::Score { score: f64::INFINITY, after: true })
    }

    /// Whether a member lies before it.
    fn follows(self, own_score: f64, own_name: &[u8]) -> bool {
        match self {
            Cut::Start => false,
            Cut::End => true,
            Cut::Score { score, after } => own_score < score || after && own_score == score,
            Cut::Name { name, after } => own_name < name || after && own_name == name,
        }
    }
}
