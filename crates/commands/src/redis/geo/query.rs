//! The arguments of GEOSEARCH, GEORADIUS and their variants.

use bytes::Bytes;

use super::point::Point;
use super::shape::{Shape, centroid};
use crate::args::{Args, integer, is, parse_double, parse_integer};
use crate::db::Db;
use crate::error::{Result, fail, syntax};
use crate::redis::sorted_set::SortedSet;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Radius,
    RadiusByMember,
    Search,
    SearchStore,
}

#[derive(Default)]
pub(super) struct Query<'w> {
    pub(super) center: Point,
    pub(super) shape: Option<Shape>,
    /// The meters in one unit of the reply's distances.
    pub(super) unit: f64,
    pub(super) is_descending: Option<bool>,
    pub(super) count: Option<usize>,
    /// The first members that are found will do.
    pub(super) any: bool,
    pub(super) with_distance: bool,
    pub(super) with_hash: bool,
    pub(super) with_position: bool,
    pub(super) destination: Option<&'w Bytes>,
    pub(super) stores_distance: bool,
    /// The options that gave the center and the shape. They may be repeated, but not mixed.
    from: Option<&'static str>,
    by: Option<&'static str>,
}

impl<'w> Query<'w> {
    /// Parses a command on a set, in which a member may be the center.
    pub(super) fn parse(
        db: &mut Db<'_, '_>,
        mut set: Option<&mut SortedSet>,
        args: Args<'w>,
        form: Syntax,
    ) -> Result<Query<'w>> {
        let is_search = matches!(form, Syntax::Search | Syntax::SearchStore);
        let may_store = db.command.writes;
        let exists = set.is_some();
        let mut position_of =
            |member: &[u8]| match set.as_mut().map(|set| set.score(db, member)).transpose()? {
                Some(Some(score)) => Ok(Point::from_score(score)),
                Some(None) => fail("could not decode requested zset member"),
                None => Ok(Point::default()),
            };
        let mut query = Query { unit: 1.0, ..Query::default() };
        let mut words = match form {
            Syntax::Radius => {
                query.center = Point::parse(args.at(2), args.at(3))?;
                query.set_circle(args.at(4), args.at(5))?;
                args.rest(6)
            }
            Syntax::RadiusByMember if exists => {
                query.center = position_of(args.at(2))?;
                query.set_circle(args.at(3), args.at(4))?;
                args.rest(5)
            }
            Syntax::RadiusByMember => args.rest(5),
            Syntax::Search => args.rest(2),
            Syntax::SearchStore => {
                query.destination = Some(args.at(1));
                args.rest(3)
            }
        };
        while let Some((word, rest)) = words.split_first() {
            words = match rest {
                _ if query.set_flag(word, form) => rest,
                [count, rest @ ..] if is(word, "COUNT") => {
                    let Ok(count @ 1..) = usize::try_from(integer(count)?) else {
                        return fail("COUNT must be > 0");
                    };
                    query.count = Some(count);
                    rest
                }
                _ if is_search => query.parse_area(word, rest, &mut position_of)?,
                [key, rest @ ..] if may_store && (is(word, "STORE") || is(word, "STOREDIST")) => {
                    query.destination = Some(key);
                    query.stores_distance = is(word, "STOREDIST");
                    rest
                }
                _ => return syntax(),
            };
        }
        query.check(&String::from_utf8_lossy(args.at(0)).to_uppercase(), is_search)?;
        Ok(query)
    }

    pub(super) const fn has_details(&self) -> bool {
        self.with_distance || self.with_hash || self.with_position
    }

    /// Returns whether the word is an option without operands.
    fn set_flag(&mut self, word: &[u8], form: Syntax) -> bool {
        match word {
            _ if is(word, "WITHDIST") => self.with_distance = true,
            _ if is(word, "WITHHASH") => self.with_hash = true,
            _ if is(word, "WITHCOORD") => self.with_position = true,
            _ if is(word, "ANY") => self.any = true,
            _ if is(word, "ASC") => self.is_descending = Some(false),
            _ if is(word, "DESC") => self.is_descending = Some(true),
            _ if is(word, "STOREDIST") && form == Syntax::SearchStore => {
                self.stores_distance = true;
            }
            _ => return false,
        }
        true
    }

    /// Parses a center or a shape of GEOSEARCH, and returns the words after it.
    fn parse_area(
        &mut self,
        word: &[u8],
        operands: &'w [Bytes],
        position_of: &mut impl FnMut(&[u8]) -> Result<Point>,
    ) -> Result<&'w [Bytes]> {
        let chooses = |choice: &mut Option<&'static str>, name| {
            is(word, name) && *choice.get_or_insert(name) == name
        };
        match operands {
            [member, rest @ ..] if chooses(&mut self.from, "FROMMEMBER") => {
                self.center = position_of(member)?;
                Ok(rest)
            }
            [longitude, latitude, rest @ ..] if chooses(&mut self.from, "FROMLONLAT") => {
                self.center = Point::parse(longitude, latitude)?;
                Ok(rest)
            }
            [radius, unit, rest @ ..] if chooses(&mut self.by, "BYRADIUS") => {
                self.set_circle(radius, unit).map(|()| rest)
            }
            [width, height, unit, rest @ ..] if chooses(&mut self.by, "BYBOX") => {
                let Some(width) = parse_double(width) else { return fail("need numeric width") };
                let Some(height) = parse_double(height) else { return fail("need numeric height") };
                if width < 0.0 || height < 0.0 {
                    return fail("height or width cannot be negative");
                }
                self.unit = unit_meters(unit)?;
                self.shape =
                    Some(Shape::Box { width: width * self.unit, height: height * self.unit });
                Ok(rest)
            }
            [count, rest @ ..]
                if chooses(&mut self.by, "BYPOLYGON") && chooses(&mut self.from, "BYPOLYGON") =>
            {
                let Some(count) = parse_integer(count) else {
                    return fail("invalid number of vertices");
                };
                let count = usize::try_from(count).unwrap_or(0);
                let Some((coordinates, rest)) =
                    rest.split_at_checked(2 * count).filter(|_| count >= 3)
                else {
                    return fail("GEOSEARCH BYPOLYGON must have at least 3 vertices");
                };
                let vertices = coordinates
                    .as_chunks()
                    .0
                    .iter()
                    .map(|[longitude, latitude]| Point::parse(longitude, latitude));
                let vertices: Vec<_> = vertices.collect::<Result<_>>()?;
                self.center = centroid(&vertices);
                self.shape = Some(Shape::Polygon(vertices));
                Ok(rest)
            }
            _ => syntax(),
        }
    }

    fn set_circle(&mut self, radius: &[u8], unit: &[u8]) -> Result<()> {
        let Some(radius) = parse_double(radius) else { return fail("need numeric radius") };
        if radius < 0.0 {
            return fail("radius cannot be negative");
        }
        self.unit = unit_meters(unit)?;
        self.shape = Some(Shape::Circle { radius: radius * self.unit });
        Ok(())
    }

    fn check(&self, command: &str, is_search: bool) -> Result<()> {
        if self.destination.is_some() && self.has_details() {
            let what = if is_search { "GEOSEARCHSTORE" } else { "STORE option in GEORADIUS" };
            return fail(format!(
                "{what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            ));
        }
        if is_search && self.from.is_none() {
            return fail(format!(
                "exactly one of FROMMEMBER or FROMLONLAT can be specified for {command}"
            ));
        }
        if is_search && self.by.is_none() {
            return fail(format!(
                "exactly one of BYRADIUS and BYBOX can be specified for {command}"
            ));
        }
        if self.any && self.count.is_none() {
            return fail("the ANY argument requires COUNT argument");
        }
        Ok(())
    }
}

/// The index of the key that GEORADIUS stores to, if its options begin at `FIRST`. The last one counts.
pub(super) fn destination_index<const FIRST: usize>(words: &[&[u8]]) -> Option<usize> {
    let mut words = words.iter().enumerate().skip(FIRST);
    let mut found = None;
    while let Some((_, word)) = words.next() {
        if is(word, "STORE") || is(word, "STOREDIST") {
            found = Some(words.next()?.0);
        }
    }
    found
}

pub(super) fn unit_meters(name: &[u8]) -> Result<f64> {
    let units = [("M", 1.0), ("KM", 1000.0), ("FT", 0.3048), ("MI", 1609.34)];
    match units.into_iter().find(|(unit, _)| is(name, unit)) {
        Some((_, meters)) => Ok(meters),
        None => fail("unsupported unit provided. please use M, KM, FT, MI"),
    }
}
