//! Geospatial commands. An index is a sorted set whose scores are geohashes.

mod point;
mod query;
mod search;
mod shape;

use bytes::Bytes;
use kvorum_core::Frame;

use self::point::Point;
use self::query::{Syntax, destination_index, unit_meters};
use self::search::search;
use super::sorted_set::{SortedSet, zadd};
use crate::args::{Args, is};
use crate::db::Db;
use crate::error::{Result, syntax};
use crate::key_spec::{BeginSearch, KeySpec};
use crate::spec::{Kind, Spec, first, row};

const READ: Kind = ("geo", &["readonly"]);
const WRITE: Kind = ("geo", &["write", "denyoom"]);

pub(super) const SPECS: &[Spec] = &[
    row(("geoadd", -5), WRITE, first::UPDATE, geoadd, "Adds members with their positions."),
    row(("geopos", -2), READ, first::READ, geopos, "Returns the positions of members."),
    row(("geohash", -2), READ, first::READ, geohash, "Returns the geohashes of members."),
    row(("geodist", -4), READ, first::READ, geodist, "Returns the distance between two members."),
    row(
        ("geosearch", -7),
        READ,
        first::READ,
        |db, args| search(db, args, Syntax::Search),
        "Returns the members in a circle, box or polygon.",
    ),
    row(
        ("geosearchstore", -8),
        WRITE,
        &[KeySpec::at(1, KeySpec::OVERWRITE), KeySpec::at(2, KeySpec::READ)],
        |db, args| search(db, args, Syntax::SearchStore),
        "Stores the members in a circle, box or polygon.",
    ),
    row(
        ("georadius", -6),
        WRITE,
        &radius_keys(destination_index::<6>),
        |db, args| search(db, args, Syntax::Radius),
        "Returns or stores the members around a position.",
    ),
    row(
        ("georadius_ro", -6),
        READ,
        first::READ,
        |db, args| search(db, args, Syntax::Radius),
        "Returns the members around a position.",
    ),
    row(
        ("georadiusbymember", -5),
        WRITE,
        &radius_keys(destination_index::<5>),
        |db, args| search(db, args, Syntax::RadiusByMember),
        "Returns or stores the members around a member.",
    ),
    row(
        ("georadiusbymember_ro", -5),
        READ,
        first::READ,
        |db, args| search(db, args, Syntax::RadiusByMember),
        "Returns the members around a member.",
    ),
];

const fn radius_keys(destination: fn(&[&[u8]]) -> Option<usize>) -> [KeySpec; 2] {
    let stored =
        KeySpec { begin: BeginSearch::Parsed(destination), ..KeySpec::at(0, KeySpec::OVERWRITE) };
    [KeySpec::at(1, KeySpec::READ), stored]
}

/// `GEOADD key [NX | XX] [CH] longitude latitude member…`
fn geoadd(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let is_option = |word: &&Bytes| ["NX", "XX", "CH"].iter().any(|option| is(word, option));
    let (head, rest) = args.0.split_at(2 + args.rest(2).iter().take_while(is_option).count());
    let has = |option| head.iter().skip(2).any(|word| is(word, option));
    let (triples, []) = rest.as_chunks() else { return syntax() };
    if has("NX") && has("XX") {
        return syntax();
    }
    let mut words = head.to_vec();
    for [longitude, latitude, member] in triples {
        db.work(500)?;
        words.extend([
            Point::parse(longitude, latitude)?.score().to_string().into(),
            member.clone(),
        ]);
    }
    zadd(db, Args(&words))
}

fn geopos(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let points = positions(db, args.at(1), args.rest(2))?.into_iter();
    Ok(Frame::Array(points.map(|point| point.map_or(Frame::NullArray, Frame::from)).collect()))
}

fn geohash(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let points = positions(db, args.at(1), args.rest(2))?.into_iter();
    Ok(Frame::Array(points.map(|point| Frame::optional(point.map(Point::geohash))).collect()))
}

/// `GEODIST key member member [unit]`
fn geodist(db: &mut Db<'_, '_>, args: Args<'_>) -> Result<Frame> {
    let (members, options) = args.rest(2).split_at(2);
    let unit = match options {
        [] => 1.0,
        [unit] => unit_meters(unit)?,
        _ => return syntax(),
    };
    Ok(match *positions(db, args.at(1), members)? {
        [Some(from), Some(to)] => distance_reply(from.distance(to) / unit),
        _ => Frame::Null,
    })
}

fn positions(db: &mut Db<'_, '_>, key: &Bytes, members: &[Bytes]) -> Result<Vec<Option<Point>>> {
    let Some(mut set) = SortedSet::open(db, key)? else { return Ok(vec![None; members.len()]) };
    members.iter().map(|member| Ok(set.score(db, member)?.map(Point::from_score))).collect()
}

fn distance_reply(distance: f64) -> Frame {
    Frame::Bulk(format!("{distance:.4}").into())
}
