//! The areas that can be searched, and the ranges of scores that cover them.

use std::ops::{Range, RangeInclusive};

use super::point::{BITS, EARTH_RADIUS, MAX_LATITUDE, MAX_LONGITUDE, Point, cell, interleave};

/// Half of the equator in the Mercator projection, in meters.
const HALF_EQUATOR: f64 = 20_037_726.37;
/// The cells around the center, in the order in which Redis returns unsorted members.
const NEIGHBORS: [(i64, i64); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

/// An area around a center. Lengths are in meters.
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    Box {
        width: f64,
        height: f64,
    },
    /// Its edges are straight in longitude and latitude.
    Polygon(Vec<Point>),
}

impl Shape {
    /// The distance of a point from the center, if the area contains it.
    pub(super) fn distance_within(&self, center: Point, point: Point) -> Option<f64> {
        let is_inside = match self {
            Shape::Circle { radius } => {
                return Some(center.distance(point)).filter(|distance| distance <= radius);
            }
            Shape::Box { width, height } => {
                let foot = Point { longitude: center.longitude, latitude: point.latitude };
                foot.distance(center) <= height / 2.0 && point.distance(foot) <= width / 2.0
            }
            Shape::Polygon(vertices) => {
                // A ray to the east leaves the polygon if it crosses an odd number of edges.
                let crosses = |(from, to): &(&Point, &Point)| {
                    let share = (point.latitude - from.latitude) / (to.latitude - from.latitude);
                    (from.latitude > point.latitude) != (to.latitude > point.latitude)
                        && point.longitude
                            < from.longitude + share * (to.longitude - from.longitude)
                };
                vertices.iter().zip(vertices.iter().cycle().skip(1)).filter(crosses).count() % 2
                    == 1
            }
        };
        is_inside.then(|| center.distance(point))
    }

    /// The work of [`Shape::distance_within`].
    pub(super) fn cost(&self) -> usize {
        if let Shape::Polygon(vertices) = self { 300 + 5 * vertices.len() } else { 300 }
    }

    /// Disjoint ranges that hold the scores of all its points.
    pub(super) fn cover(&self, center: Point) -> Vec<Range<u64>> {
        let reach = self.reach(center);
        let axes = |bits| {
            [
                Axis::new(center.longitude, reach.longitude, MAX_LONGITUDE, bits),
                Axis::new(center.latitude, reach.latitude, MAX_LATITUDE, bits),
            ]
        };
        // With one bit, the neighbors are the whole world.
        let bits = (2..=self.finest_bits(center))
            .rfind(|bits| axes(*bits).iter().all(Axis::fits))
            .unwrap_or(1);
        let [columns, rows] = axes(bits);
        let cell_scores = 1 << (2 * (BITS - bits));
        let mut ranges = Vec::new();
        for (east, north) in NEIGHBORS {
            let column = columns.center + east;
            let row = rows.center + north;
            let start =
                interleave(column.rem_euclid(1 << bits), row.rem_euclid(1 << bits)) * cell_scores;
            let range = start..start + cell_scores;
            if columns.covered.contains(&column)
                && rows.covered.contains(&row)
                && !ranges.contains(&range)
            {
                ranges.push(range);
            }
        }
        // The scores of points exactly on the eastern or northern limit lie past the grid.
        if center.longitude.abs() + reach.longitude >= MAX_LONGITUDE
            || center.latitude + reach.latitude >= MAX_LATITUDE
        {
            ranges.push(1 << (2 * BITS)..4 << (2 * BITS));
        }
        ranges
    }

    /// Upper bounds on how far its points are from the center, in degrees.
    fn reach(&self, center: Point) -> Point {
        let (across, along) = match self {
            Shape::Circle { radius } => (*radius, *radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
            Shape::Polygon(vertices) => {
                return vertices.iter().fold(Point::default(), |reach, vertex| Point {
                    longitude: reach.longitude.max((vertex.longitude - center.longitude).abs()),
                    latitude: reach.latitude.max((vertex.latitude - center.latitude).abs()),
                });
            }
        };
        let latitude = (along / EARTH_RADIUS).to_degrees().min(180.0);
        // A distance spans the most degrees of longitude nearest to a pole.
        let narrowest = (center.latitude.abs() + latitude).min(MAX_LATITUDE).to_radians().cos();
        let sine = across / (2.0 * EARTH_RADIUS) / narrowest;
        Point { longitude: 2.0 * sine.min(1.0).asin().to_degrees(), latitude }
    }

    /// The grid that Redis tries first.
    fn finest_bits(&self, center: Point) -> u32 {
        let radius = match self {
            Shape::Circle { radius } => *radius,
            Shape::Box { width, height } => width.hypot(*height) / 2.0,
            Shape::Polygon(_) => 0.0,
        };
        let doublings = (HALF_EQUATOR / radius).log2().ceil() as u32;
        let polar =
            u32::from(center.latitude.abs() > 66.0) + u32::from(center.latitude.abs() > 80.0);
        let bits = doublings.saturating_sub(1 + polar).min(BITS);
        // Redis takes a coarser grid if a neighbor wraps around, which changes the order of the cells.
        let is_inner = |degrees, limit| (1..(1 << bits) - 1).contains(&cell(degrees, limit, bits));
        let wraps =
            !is_inner(center.longitude, MAX_LONGITUDE) || !is_inner(center.latitude, MAX_LATITUDE);
        bits.saturating_sub(u32::from(wraps))
    }
}

/// The cells of a shape in one dimension, before they wrap around.
struct Axis {
    center: i64,
    covered: RangeInclusive<i64>,
}

impl Axis {
    fn new(center: f64, reach: f64, limit: f64, bits: u32) -> Axis {
        Axis {
            center: cell(center, limit, bits),
            covered: cell(center - reach, limit, bits)..=cell(center + reach, limit, bits),
        }
    }

    fn fits(&self) -> bool {
        self.center - self.covered.start() <= 1 && self.covered.end() - self.center <= 1
    }
}

/// The mean direction of some points, from which the distances in a polygon are measured.
pub(super) fn centroid(vertices: &[Point]) -> Point {
    let [x, y, z] = vertices.iter().fold([0.0; 3], |[x, y, z], vertex| {
        let longitude = vertex.longitude.to_radians();
        let latitude = vertex.latitude.to_radians();
        [
            x + latitude.cos() * longitude.cos(),
            y + latitude.cos() * longitude.sin(),
            z + latitude.sin(),
        ]
    });
    Point { longitude: y.atan2(x).to_degrees(), latitude: z.atan2(x.hypot(y)).to_degrees() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn point() -> impl Strategy<Value = Point> {
        let coordinate =
            |limit: f64| prop_oneof![8 => -limit..=limit, 1 => Just(limit), 1 => Just(-limit)];
        (coordinate(MAX_LONGITUDE), coordinate(MAX_LATITUDE))
            .prop_map(|(longitude, latitude)| Point { longitude, latitude })
    }

    #[test]
    fn cells_at_the_edge_of_the_grid_have_the_order_of_redis() {
        let scores = [1_488_982_585_199_470, 1_517_599_311_451_216, 1_432_470_984_865_704_u64];
        let cover = Shape::Circle { radius: 712_000.0 }.cover(Point::from_score(scores[0] as f64));
        let found =
            cover.iter().flat_map(|range| scores.into_iter().filter(|score| range.contains(score)));
        assert_eq!(found.collect::<Vec<_>>(), scores);
    }

    proptest! {
        #[test]
        fn the_cover_holds_every_point_of_a_shape_once(center in point(), far in point(), zoom in 0..24) {
            let nearer = |from: f64, to: f64| to + (from - to) * (1.0 - 0.5_f64.powi(zoom));
            let longitude = nearer(center.longitude, far.longitude);
            let score = Point { longitude, latitude: nearer(center.latitude, far.latitude) }.score();
            let point = Point::from_score(score as f64);
            let radius = center.distance(point) * 1.0001;
            let circle = Shape::Circle { radius };
            prop_assert!(circle.distance_within(center, point).is_some());
            for shape in [circle, Shape::Box { width: 2.0 * radius, height: 2.0 * radius }] {
                let ranges = shape.cover(center).into_iter().filter(|range| range.contains(&score));
                prop_assert!(ranges.count() == 1 || shape.distance_within(center, point).is_none());
            }
        }
    }
}
