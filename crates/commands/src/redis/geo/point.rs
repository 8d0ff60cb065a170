//! Positions on a sphere, and their geohashes as Redis computes them.

use bytes::Bytes;
use kvorum_core::Frame;

use crate::args::parse_double;
use crate::error::{Result, fail};

pub(super) const MAX_LONGITUDE: f64 = 180.0;
/// The limit of the Web Mercator projection.
pub(super) const MAX_LATITUDE: f64 = 85.051_128_78;
/// In meters.
pub(super) const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// The bits of each coordinate in a score.
pub(super) const BITS: u32 = 26;

/// In degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Point {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Point {
    pub(super) fn parse(longitude: &[u8], latitude: &[u8]) -> Result<Point> {
        let Some((longitude, latitude)) = parse_double(longitude).zip(parse_double(latitude))
        else {
            return fail("value is not a valid float");
        };
        if longitude.abs() > MAX_LONGITUDE || latitude.abs() > MAX_LATITUDE {
            return fail(format!("invalid longitude,latitude pair {longitude:.6},{latitude:.6}"));
        }
        Ok(Point { longitude, latitude })
    }

    /// The center of the cell that a score stands for.
    pub(super) fn from_score(score: f64) -> Point {
        let center = |bits: u64, limit: f64| {
            let index = even_bits(bits);
            let edge = |index: u64| -limit + index as f64 / f64::from(1 << BITS) * (2.0 * limit);
            ((edge(index) + edge(index + 1)) / 2.0).clamp(-limit, limit)
        };
        let bits = score as u64;
        Point { longitude: center(bits >> 1, MAX_LONGITUDE), latitude: center(bits, MAX_LATITUDE) }
    }

    pub(super) fn score(self) -> u64 {
        self.hash(MAX_LATITUDE)
    }

    /// The standard geohash, whose latitudes reach the poles. A score has too few bits for its last digit.
    pub(super) fn geohash(self) -> Bytes {
        const DIGITS: &[u8] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = self.hash(90.0);
        let digits =
            (1..=10).filter_map(|at| DIGITS.get((bits >> (2 * BITS - 5 * at)) as usize % 32));
        digits.chain(b"0").copied().collect()
    }

    /// The great-circle distance in meters, by the haversine formula.
    pub(super) fn distance(self, other: Point) -> f64 {
        let from = self.latitude.to_radians();
        let to = other.latitude.to_radians();
        let across = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        if across == 0.0 {
            return EARTH_RADIUS * (to - from).abs();
        }
        let along = ((to - from) / 2.0).sin();
        let haversine = along * along + from.cos() * to.cos() * across * across;
        2.0 * EARTH_RADIUS * haversine.sqrt().min(1.0).asin()
    }

    fn hash(self, max_latitude: f64) -> u64 {
        interleave(
            cell(self.longitude, MAX_LONGITUDE, BITS),
            cell(self.latitude, max_latitude, BITS),
        )
    }
}

impl From<Point> for Frame {
    fn from(point: Point) -> Frame {
        let coordinate = |degrees: f64| {
            let text = format!("{degrees:.17}");
            Frame::Double(text.trim_end_matches('0').trim_end_matches('.').to_owned().into())
        };
        Frame::Array(vec![coordinate(point.longitude), coordinate(point.latitude)])
    }
}

/// The index of a coordinate among 2^`bits` cells from `-limit` on. The limit itself is past the last.
pub(super) fn cell(degrees: f64, limit: f64, bits: u32) -> i64 {
    ((degrees + limit) / (2.0 * limit) * f64::from(1 << bits)).floor() as i64
}

/// The position of a cell on the Z-order curve.
pub(super) fn interleave(column: i64, row: i64) -> u64 {
    spread(column) << 1 | spread(row)
}

/// Runs of 1, 2, 4, 8, 16 and 32 ones, with as many zeros between them.
const RUNS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

/// Moves the bits of an index to the even positions, by halving their runs.
fn spread(index: i64) -> u64 {
    let [masks @ .., _] = RUNS;
    let steps = masks.into_iter().zip([1, 2, 4, 8, 16]).rev();
    steps.fold(index as u64 % (2 << BITS), |bits, (mask, shift)| (bits | bits << shift) & mask)
}

/// The inverse of [`spread`].
fn even_bits(bits: u64) -> u64 {
    let [even, masks @ ..] = RUNS;
    let steps = masks.into_iter().zip([1, 2, 4, 8, 16]);
    steps.fold(bits & even, |bits, (mask, shift)| (bits | bits >> shift) & mask)
}
