//! `Shape`: the area of a search, and the ranges of scores that hold its points.
//!
//! A master replicates a search and not its result. So the size of the searched cells and the
//! centre of a polygon follow the formulas in Valkey's `geohash_helper.c` (BSD licence). The test
//! for a point in a polygon is W. Randolph Franklin's PNPOLY, as in Valkey.

use std::ops::Range;

use super::{BITS, EARTH, MAX_LATITUDE, Point, cell, interleave, metres};
use crate::redis::collections::at_least;
use crate::redis::number::parse_double;
use crate::redis::{Options, Result};

/// Degrees that bounds are wider than their shape, because a point is in the middle of its cell.
const MARGIN: f64 = 1e-5;

/// In metres, as in Redis.
const HALF_EQUATOR: f64 = 20_037_726.37;

/// The work of comparing a point with one edge of a polygon.
const VERTEX_WORK: usize = 16;

/// A circle or a box around the centre, or a polygon.
#[derive(Default)]
pub(super) struct Shape {
    /// In metres from the centre.
    east: f64,
    north: f64,
    is_box: bool,
    /// The metres in the unit of the reply.
    pub(super) unit: f64,
    /// The vertices of a polygon. The other shapes have none.
    vertices: Vec<Point>,
}

impl Shape {
    /// Reads `radius unit`, or `width height unit`.
    pub(super) fn parse(words: &[&[u8]], is_box: bool) -> Result<Shape> {
        let number = |index: usize, name: &str| {
            parse_double(words[index]).ok_or_else(|| format!("ERR need numeric {name}"))
        };
        let (east, north) = if is_box {
            (number(0, "width")? / 2.0, number(1, "height")? / 2.0)
        } else {
            (number(0, "radius")?, number(0, "radius")?)
        };
        if east.min(north) < 0.0 {
            return Err(if is_box {
                "ERR height or width cannot be negative"
            } else {
                "ERR radius cannot be negative"
            }
            .into());
        }
        let unit = metres(words[1 + usize::from(is_box)])?;
        Ok(Shape { east: east * unit, north: north * unit, is_box, unit, vertices: Vec::new() })
    }

    /// Reads `count (longitude latitude)...`. Also returns the centre: the mean of the vertices on
    /// the sphere.
    pub(super) fn parse_polygon(options: &mut Options<'_>) -> Result<(Shape, Point)> {
        let count = at_least(options.words.get(options.value()?), 0, "ERR invalid number of vertices")?;
        let words = options.values(count.saturating_mul(2)).filter(|_| count >= 3);
        let (pairs, _) = words.ok_or("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")?.as_chunks();
        let vertices = pairs.iter().map(|[longitude, latitude]| Point::parse(longitude, latitude));
        let vertices = vertices.collect::<Result<Vec<Point>>>()?;
        let [x, y, z] = vertices.iter().fold([0.0; 3], |[x, y, z], vertex| {
            let [longitude, latitude] = [vertex.longitude, vertex.latitude].map(f64::to_radians);
            [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
        });
        let centre =
            Point { longitude: degrees(y.atan2(x)), latitude: degrees(z.atan2((x * x + y * y).sqrt())) };
        Ok((Shape { unit: 1.0, vertices, ..Shape::default() }, centre))
    }

    /// The work of [`Shape::distance`], beside that for any element.
    pub(super) fn work(&self) -> usize {
        VERTEX_WORK * self.vertices.len()
    }

    /// Whether a line from a point to the east crosses an odd number of the polygon's edges.
    fn encloses(&self, point: Point) -> bool {
        let before = self.vertices.last().into_iter().chain(&self.vertices);
        let crossed = self.vertices.iter().zip(before).filter(|(from, to)| {
            let east = (to.longitude - from.longitude) * (point.latitude - from.latitude)
                / (to.latitude - from.latitude);
            (from.latitude > point.latitude) != (to.latitude > point.latitude)
                && point.longitude < east + from.longitude
        });
        crossed.count() % 2 == 1
    }

    /// The least and the greatest value of a coordinate of the vertices.
    fn span(&self, coordinate: fn(&Point) -> f64) -> [f64; 2] {
        let all = self.vertices.iter().map(coordinate);
        all.fold([f64::MAX, f64::MIN], |[least, most], own| [least.min(own), most.max(own)])
    }

    /// Returns the metres from the centre to a point that is within it.
    pub(super) fn distance(&self, centre: Point, point: Point) -> Option<f64> {
        if !self.vertices.is_empty() {
            return self.encloses(point).then(|| centre.distance(point));
        } else if !self.is_box {
            return Some(centre.distance(point)).filter(|distance| *distance <= self.east);
        }
        let corner = Point { longitude: centre.longitude, latitude: point.latitude };
        let is_within = EARTH * (point.latitude - centre.latitude).to_radians().abs() <= self.north
            && point.distance(corner) <= self.east;
        is_within.then(|| centre.distance(point))
    }

    /// Returns longitudes and latitudes between which all its points are.
    fn bounds(&self, centre: Point) -> [[f64; 2]; 2] {
        if !self.vertices.is_empty() {
            let spans = [self.span(|it| it.longitude), self.span(|it| it.latitude)];
            return spans.map(|[least, most]| [least - MARGIN, most + MARGIN]);
        }
        let north = (self.north / EARTH).to_degrees() + MARGIN;
        let narrowest = (centre.latitude.abs() + north).min(90.0).to_radians().cos();
        let sine = (self.east / EARTH / 2.0).min(std::f64::consts::FRAC_PI_2).sin() / narrowest;
        let east = if sine < 1.0 { 2.0 * sine.asin().to_degrees() + MARGIN } else { 180.0 };
        [(centre.longitude, east), (centre.latitude, north.min(180.0))]
            .map(|(middle, reach)| [middle - reach, middle + reach])
    }

    /// Returns ranges of scores that have all its points, in ascending order.
    pub(super) fn cover(&self, centre: Point) -> Vec<Range<u64>> {
        let cells = |span: [f64; 2], limit: f64| {
            span.map(|degrees| ((degrees + limit) / (2.0 * limit) * f64::from(1 << BITS)).floor() as i64)
        };
        let [longitudes, latitudes] = self.bounds(centre);
        let [west, east] = cells(longitudes, 180.0);
        let [south, north] = cells(latitudes, MAX_LATITUDE);
        let shift = (((east - west).max(north - south) / 4).max(1).ilog2() + 1).min(BITS);
        let last = 1 << (BITS - shift);
        let mut cells = Vec::new();
        for column in (west >> shift..=east >> shift).map(|column| column.rem_euclid(last)) {
            // The longitude 180 and the highest latitude are beyond the last cell.
            for column in [column].into_iter().chain((column == 0).then_some(last)) {
                cells.extend(
                    ((south >> shift).max(0)..=(north >> shift).min(last))
                        .map(|row| interleave(column as u64, row as u64)),
                );
            }
        }
        cells.sort_unstable();
        cells.dedup();
        let runs = cells.chunk_by(|one, next| one + 1 == *next);
        runs.map(|run| run[0] << (2 * shift)..(run[0] + run.len() as u64) << (2 * shift)).collect()
    }

    /// Returns the ranges of scores that Redis searches, in its order: a cell with the centre, and
    /// its eight neighbours. That order decides which points `COUNT` takes.
    pub(super) fn cells_of_redis(&self, centre: Point) -> Vec<Range<u64>> {
        const NEIGHBOURS: [[i64; 2]; 9] =
            [[0, 0], [0, 1], [0, -1], [1, 0], [-1, 0], [1, 1], [-1, 1], [1, -1], [-1, -1]];
        let bits = self.bits_of_redis(centre);
        let shift = 2 * (BITS - bits);
        let mut cells = Vec::new();
        for [east, north] in NEIGHBOURS {
            let column = neighbour(centre.longitude, 180.0, bits, east);
            let row = neighbour(centre.latitude, MAX_LATITUDE, bits, north);
            let hash = interleave(column, row);
            let cell = hash << shift..(hash + 1) << shift;
            if !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }

    /// The bits of each coordinate that the points of one such cell share.
    fn bits_of_redis(&self, centre: Point) -> u32 {
        let ([longitudes, latitudes], radius) = self.extent_in_redis(centre);
        let doublings = (0..BITS + 4)
            .take_while(|count| radius * f64::from(1_u32 << count) < HALF_EQUATOR)
            .count() as u32;
        let polar = u32::from(centre.latitude.abs() > 66.0) + u32::from(centre.latitude.abs() > 80.0);
        let bits = doublings.saturating_sub(1 + polar).clamp(1, BITS);
        let is_covered = |middle: f64, [least, most]: [f64; 2], limit: f64| {
            let edge = |cell: u64| -limit + cell as f64 / f64::from(1 << bits) * (2.0 * limit);
            edge(neighbour(middle, limit, bits, -1)) <= least
                && edge(neighbour(middle, limit, bits, 1) + 1) >= most
        };
        let fits = is_covered(centre.longitude, longitudes, 180.0)
            && is_covered(centre.latitude, latitudes, MAX_LATITUDE);
        if fits { bits } else { (bits - 1).max(1) }
    }

    /// The longitudes and latitudes that Redis takes for its bounds, and the metres from the centre
    /// to its farthest point.
    fn extent_in_redis(&self, centre: Point) -> ([[f64; 2]; 2], f64) {
        if !self.vertices.is_empty() {
            let [longitudes, latitudes] = [self.span(|it| it.longitude), self.span(|it| it.latitude)];
            let corners = longitudes
                .into_iter()
                .flat_map(|longitude| latitudes.map(|latitude| Point { longitude, latitude }));
            return (
                [longitudes, latitudes],
                corners.map(|corner| centre.distance(corner)).fold(0.0, f64::max),
            );
        }
        let north = degrees(self.north / EARTH);
        let east = degrees(self.east / EARTH / (centre.latitude.abs() + north).to_radians().cos());
        let bounds = [(centre.longitude, east), (centre.latitude, north)]
            .map(|(middle, reach)| [middle - reach, middle + reach]);
        // `hypot` would need glibc 2.35.
        let diagonal = (self.east * self.east + self.north * self.north).sqrt();
        (bounds, if self.is_box { diagonal } else { self.east })
    }
}

/// Returns the cell among `1 << bits` that is `offset` cells from that of a coordinate.
fn neighbour(degrees: f64, limit: f64, bits: u32, offset: i64) -> u64 {
    (cell(degrees, limit) >> (BITS - bits)).wrapping_add_signed(offset) % (1 << bits)
}

/// `to_degrees` rounds in another way than Redis.
fn degrees(radians: f64) -> f64 {
    radians / 1.0_f64.to_radians()
}
