//! Finds the members in an area, and returns or stores them.

use std::ops::Range;

use kvorum_core::{Frame, NotifyEvent};

use super::distance_reply;
use super::point::Point;
use super::query::{Query, Syntax};
use super::shape::Shape;
use crate::args::Args;
use crate::db::Db;
use crate::error::Result;
use crate::redis::sorted_set::{Member, SortedSet};

/// The members that are read at a time.
const STEP: u64 = 256;

/// A member in the area, with its distance from the center in meters.
struct Match {
    member: Member,
    distance: f64,
}

pub(super) fn search(db: &mut Db<'_, '_>, args: Args<'_>, form: Syntax) -> Result<Frame> {
    let mut set = SortedSet::open(db, args.at(if form == Syntax::SearchStore { 2 } else { 1 }))?;
    let query = Query::parse(db, set.as_mut(), args, form)?;
    let mut matches = match (&mut set, &query.shape) {
        (Some(set), Some(shape)) => find(db, set, shape, &query)?,
        _ => Vec::new(),
    };
    keep_best(&mut matches, &query);
    let Some(destination) = query.destination else {
        let rows = matches.into_iter().map(|found| db.work(1000).map(|()| row(found, &query)));
        return rows.collect::<Result<_>>().map(Frame::Array);
    };
    let stored = |Match { member, distance }| match query.stores_distance {
        true => Member { score: distance / query.unit, ..member },
        false => member,
    };
    let mut members: Vec<_> = matches.into_iter().map(stored).collect();
    members.sort_unstable_by(Member::order);
    db.announce(if form == Syntax::SearchStore {
        NotifyEvent::GeoSearchStore
    } else {
        NotifyEvent::GeoRadiusStore
    });
    SortedSet::store(db, destination, &members)
}

fn find(
    db: &mut Db<'_, '_>,
    set: &mut SortedSet,
    shape: &Shape,
    query: &Query<'_>,
) -> Result<Vec<Match>> {
    let mut matches = Vec::new();
    for scores in shape.cover(query.center) {
        let below = |bound: u64| move |score: f64, _: &[u8]| score < bound as f64;
        let Range { start, end } = set.between(db, below(scores.start), below(scores.end))?;
        for first in (start..end).step_by(STEP as usize) {
            for member in set.range(db, first..end.min(first + STEP))? {
                db.work(shape.cost())?;
                let point = Point::from_score(member.score);
                if let Some(distance) = shape.distance_within(query.center, point) {
                    matches.push(Match { member, distance });
                }
                if query.any && query.count == Some(matches.len()) {
                    return Ok(matches);
                }
            }
            // A search for the nearest few must not sort a whole city at once.
            if query.count.is_some_and(|count| matches.len() / 2 > count) {
                keep_best(&mut matches, query);
            }
        }
    }
    Ok(matches)
}

fn keep_best(matches: &mut Vec<Match>, query: &Query<'_>) {
    let wants_nearest = query.count.is_some() && !query.any;
    match query.is_descending.or(wants_nearest.then_some(false)) {
        Some(false) => matches.sort_by(|a, b| a.distance.total_cmp(&b.distance)),
        Some(true) => matches.sort_by(|a, b| b.distance.total_cmp(&a.distance)),
        None => {}
    }
    matches.truncate(query.count.unwrap_or(usize::MAX));
}

fn row(Match { member, distance }: Match, query: &Query<'_>) -> Frame {
    if !query.has_details() {
        return Frame::Bulk(member.name);
    }
    let mut row = vec![Frame::Bulk(member.name)];
    row.extend(query.with_distance.then(|| distance_reply(distance / query.unit)));
    row.extend(query.with_hash.then_some(Frame::Integer(member.score as i64)));
    row.extend(query.with_position.then(|| Point::from_score(member.score).into()));
    Frame::Array(row)
}
