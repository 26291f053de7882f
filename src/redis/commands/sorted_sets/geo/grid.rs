//! The geometry of geospatial indexes: positions as scores, distances, and the ranges of scores that cover an area.
//!
//! The map is a grid of 2^26 columns and 2^26 rows. A score interleaves the bits of a cell's column and row, so each
//! aligned square of cells is one range of scores. The eastern and northern edges form one more column and row.
//!
//! Scores and positions need only basic arithmetic, in an order that gives the bits of Redis. Distances need
//! trigonometry, whose last bit may differ between platforms. Replicas still agree, because only the leader stores them.

use std::f64::consts::FRAC_PI_2;
use std::ops::{Range, RangeInclusive};

const CELLS: u32 = 1 << 26;
const LONGITUDE: Axis = Axis { limit: 180.0 };
/// The latitudes of the Web Mercator projection.
const LATITUDE: Axis = Axis { limit: 85.051_128_78 };
/// The sphere that Redis assumes.
const EARTH_RADIUS_M: f64 = 6_372_797.560_856;
/// More squares cover an area more closely, but each costs two searches in the set.
const SQUARES_MAX: u64 = 9;

/// Degrees from `-limit` to `limit`.
#[derive(Clone, Copy)]
struct Axis {
    limit: f64,
}

impl Axis {
    fn cell(self, degrees: f64) -> u32 {
        (((degrees + self.limit) / (2.0 * self.limit) * f64::from(CELLS)) as u32).min(CELLS)
    }

    fn middle(self, cell: u32) -> f64 {
        let edge = |cell: f64| cell / f64::from(CELLS) * (2.0 * self.limit) - self.limit;
        edge(cell.into()).midpoint(edge(f64::from(cell) + 1.0)).min(self.limit)
    }

    fn cells(self, from: f64, to: f64) -> RangeInclusive<u32> {
        self.cell(from)..=self.cell(to)
    }
}

/// Mask `n` selects every other group of 2^n bits.
const MASKS: [u64; 6] = [
    0x5555_5555_5555_5555,
    0x3333_3333_3333_3333,
    0x0f0f_0f0f_0f0f_0f0f,
    0x00ff_00ff_00ff_00ff,
    0x0000_ffff_0000_ffff,
    0x0000_0000_ffff_ffff,
];

fn interleave(column: u32, row: u32) -> u64 {
    let spread = |bits: u32| (0..5).rev().fold(u64::from(bits), |bits, n| (bits | bits << (1 << n)) & MASKS[n]);
    spread(column) << 1 | spread(row)
}

fn column_and_row(score: f64) -> (u32, u32) {
    let gather = |bits: u64| (0..5).fold(bits & MASKS[0], |bits, n| (bits | bits >> (1 << n)) & MASKS[n + 1]) as u32;
    (gather(score as u64 >> 1), gather(score as u64))
}

/// A point on the map, in degrees.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Position {
    /// `None`: the point is outside the map.
    pub(super) fn new(longitude: f64, latitude: f64) -> Option<Position> {
        (longitude.abs() <= LONGITUDE.limit && latitude.abs() <= LATITUDE.limit)
            .then_some(Position { longitude, latitude })
    }

    /// The middle of the score's cell. Any score gives a point on the map, because ZADD can write any.
    pub(super) fn of_score(score: f64) -> Position {
        let (column, row) = column_and_row(score);
        Position { longitude: LONGITUDE.middle(column), latitude: LATITUDE.middle(row) }
    }

    pub(super) fn score(self) -> f64 {
        interleave(LONGITUDE.cell(self.longitude), LATITUDE.cell(self.latitude)) as f64
    }

    /// The standard geohash, whose grid reaches the poles. A score has too few bits for the last character.
    pub(super) fn geohash(self) -> [u8; 11] {
        const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
        let bits = interleave(LONGITUDE.cell(self.longitude), Axis { limit: 90.0 }.cell(self.latitude));
        std::array::from_fn(|at| if at < 10 { DIGITS[(bits >> (47 - 5 * at)) as usize % 32] } else { b'0' })
    }

    /// The great-circle distance, by the haversine formula.
    pub(super) fn distance_m(self, other: Position) -> f64 {
        let [from, to] = [self.latitude, other.latitude].map(f64::to_radians);
        if self.longitude == other.longitude {
            return EARTH_RADIUS_M * (to - from).abs();
        }
        let east = ((other.longitude.to_radians() - self.longitude.to_radians()) / 2.0).sin();
        let north = ((to - from) / 2.0).sin();
        let haversine = north * north + from.cos() * to.cos() * east * east;
        2.0 * EARTH_RADIUS_M * haversine.min(1.0).sqrt().asin()
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle {
        radius_m: f64,
    },
    /// The width is measured at the latitude of each point, so a box spans more degrees on the side of the pole.
    Box {
        width_m: f64,
        height_m: f64,
    },
}

impl Shape {
    /// How many degrees of longitude and latitude the shape reaches from a centre at this latitude.
    fn reach(self, latitude: f64) -> [f64; 2] {
        /// Degrees that absorb rounding errors: about a metre.
        const MARGIN: f64 = 1e-5;

        let latitude = latitude.abs().to_radians();
        let widened = |angle: f64, latitude: f64| {
            let sine = angle.min(FRAC_PI_2).sin() / latitude.cos();
            if sine < 1.0 { sine.asin() } else { f64::INFINITY } // it contains a pole, or goes around it
        };

        let radians = match self {
            Shape::Circle { radius_m } => [widened(radius_m / EARTH_RADIUS_M, latitude), radius_m / EARTH_RADIUS_M],
            Shape::Box { width_m, height_m } => {
                let north = height_m / 2.0 / EARTH_RADIUS_M;
                let nearest_to_pole = (latitude + north).min(LATITUDE.limit.to_radians());
                [2.0 * widened(width_m / 4.0 / EARTH_RADIUS_M, nearest_to_pole), north]
            }
        };
        radians.map(|angle| angle.to_degrees() + MARGIN)
    }
}

/// A shape around a centre, with the cells that it may touch.
#[derive(Debug)]
pub(super) struct Area {
    centre: Position,
    shape: Shape,
    /// An area that crosses the date line has two ranges.
    columns: Vec<RangeInclusive<u32>>,
    rows: RangeInclusive<u32>,
}

impl Area {
    pub(super) fn new(centre: Position, shape: Shape) -> Area {
        let [east, north] = shape.reach(centre.latitude);
        let mut columns = Vec::new();
        for longitude in [-360.0, 0.0, 360.0].map(|turn| centre.longitude + turn) {
            if longitude.abs() - east.min(LONGITUDE.limit) <= LONGITUDE.limit {
                columns.push(LONGITUDE.cells(longitude - east, longitude + east));
            }
        }
        Area { centre, shape, columns, rows: LATITUDE.cells(centre.latitude - north, centre.latitude + north) }
    }

    /// Ascending, disjoint ranges that include the score of every point in the area.
    pub(super) fn scores(&self) -> Vec<Range<f64>> {
        let coarse = |cells: &RangeInclusive<u32>, level: u32| cells.start() >> level..(cells.end() >> level) + 1;
        let count = |level| {
            let columns: usize = self.columns.iter().map(|cells| coarse(cells, level).len()).sum();
            columns as u64 * coarse(&self.rows, level).len() as u64
        };

        // A square has 2^level cells on each side. From level 1 on, a double holds its bounds exactly.
        let mut level = 1;
        while count(level) > SQUARES_MAX {
            level += 1;
        }

        let mut squares = Vec::with_capacity(SQUARES_MAX as usize);
        for column in self.columns.iter().flat_map(|cells| coarse(cells, level)) {
            squares.extend(coarse(&self.rows, level).map(|row| interleave(column, row)));
        }
        squares.sort_unstable();

        // Squares with consecutive numbers form one range of scores.
        let first_score = |square: u64| (square << (2 * level)) as f64;
        let runs = squares.chunk_by(|one, next| next - one <= 1);
        runs.map(|run| first_score(run[0])..first_score(run[run.len() - 1] + 1)).collect()
    }

    /// A test without trigonometry, which every point in the area passes.
    pub(super) fn may_contain(&self, score: f64) -> bool {
        let (column, row) = column_and_row(score);
        self.rows.contains(&row) && self.columns.iter().any(|cells| cells.contains(&column))
    }

    /// The distance of a point from the centre; `None`: it is outside the area.
    pub(super) fn distance_m(&self, point: Position) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius_m } => Some(self.centre.distance_m(point)).filter(|distance| *distance <= radius_m),
            Shape::Box { width_m, height_m } => {
                let corner = Position { longitude: self.centre.longitude, latitude: point.latitude };
                let is_inside =
                    corner.distance_m(self.centre) <= height_m / 2.0 && point.distance_m(corner) <= width_m / 2.0;
                is_inside.then(|| self.centre.distance_m(point))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use fastrand::Rng;

    /// Degrees at any scale of distance from `near`, often exactly on an edge of the map.
    fn scattered(rng: &mut Rng, axis: Axis, near: f64) -> f64 {
        let side = if rng.u8(..4) == 0 { -1.0 } else { 1.0 };
        (side * near + (rng.f64() - 0.5) * 720.0 / 4_f64.powi(rng.i32(0..14))).clamp(-axis.limit, axis.limit)
    }

    #[test]
    fn cover_includes_points_on_the_border() {
        for seed in 0..20_000 {
            let rng = &mut Rng::with_seed(seed);
            let near = [180.0 * f64::from(rng.u8(..3)) / 2.0, LATITUDE.limit * f64::from(rng.u8(..3)) / 2.0];
            let mut draw =
                || Position::new(scattered(rng, LONGITUDE, near[0]), scattered(rng, LATITUDE, near[1])).unwrap();
            let centre = draw();
            let score = draw().score();
            let point = Position::of_score(score);
            let corner = Position { latitude: point.latitude, ..centre };
            for shape in [
                Shape::Circle { radius_m: centre.distance_m(point) },
                Shape::Circle { radius_m: f64::INFINITY },
                Shape::Box { width_m: 2.0 * point.distance_m(corner), height_m: 2.0 * corner.distance_m(centre) },
            ] {
                let area = Area::new(centre, shape);
                assert!(area.distance_m(point).is_some() && area.may_contain(score), "seed {seed}: {point:?} {area:?}");
                assert_eq!(area.scores().iter().filter(|range| range.contains(&score)).count(), 1, "seed {seed}");
            }
        }
    }
}
