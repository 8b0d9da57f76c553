//! Distances on the earth, and the cells that cover the area of a search.
//!
//! Every replica computes stored searches, so the results *must not* depend on the machine. This module uses only
//! operations that IEEE 754 defines exactly, and functions of `libm` that consist of them; Rust never fuses them.
//! `f64::sin` and related methods call the C library, whose results depend on its version and on the CPU.

use std::f64::consts::PI;
use std::ops::Range;

use libm::{asin, cos, sin};

use super::grid::{Cell, LEVEL_MAX};
use super::op::{DistanceUnit, GeoPosition, GeoShape};

/// The constants of Redis, so that distances and the order of results are equal.
const EARTH_RADIUS_METERS: f64 = 6_372_797.560_856;
const HALF_EQUATOR_METERS: f64 = 20_037_726.37;
const RADIANS_PER_DEGREE: f64 = PI / 180.0;

/// Offsets of cells to the east and to the north, in the order of the results of Redis.
const NEIGHBORS: [(i32, i32); 9] =
    [(0, 0), (0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)];

impl GeoPosition {
    /// The distance on a sphere, by the haversine formula.
    pub(super) fn meters_to(self, other: Self) -> f64 {
        let half_sine = |from: f64, to: f64| sin((radians(to) - radians(from)) / 2.0);
        let across = half_sine(self.longitude, other.longitude);
        if across == 0.0 {
            return self.meters_to_latitude(other.latitude);
        }
        let along = half_sine(self.latitude, other.latitude);
        let narrowing = cos(radians(self.latitude)) * cos(radians(other.latitude));
        let haversine = along * along + narrowing * across * across;
        // Rounding can exceed 1 for opposite points.
        2.0 * EARTH_RADIUS_METERS * asin(haversine.min(1.0).sqrt())
    }

    fn meters_to_latitude(self, latitude: f64) -> f64 {
        EARTH_RADIUS_METERS * (radians(latitude) - radians(self.latitude)).abs()
    }
}

fn radians(degrees: f64) -> f64 {
    degrees * RADIANS_PER_DEGREE
}

/// The area of a search.
#[derive(Clone, Copy)]
pub(super) struct Area {
    pub(super) center: GeoPosition,
    pub(super) shape: GeoShape,
    pub(super) unit: DistanceUnit,
}

impl Area {
    /// The distance of a position from the center, if it is inside of the area.
    pub(super) fn meters_if_inside(self, position: GeoPosition) -> Option<f64> {
        let (half_width, half_height) = self.half_sides_meters();
        let meters = || self.center.meters_to(position);
        match self.shape {
            GeoShape::Circle { .. } => Some(meters()).filter(|&meters| meters <= half_width),
            GeoShape::Rectangle { .. } => {
                let on_meridian = GeoPosition { longitude: self.center.longitude, ..position };
                let is_inside = position.meters_to_latitude(self.center.latitude) <= half_height
                    && position.meters_to(on_meridian) <= half_width;
                is_inside.then(meters)
            }
        }
    }

    /// At most nine different cells that cover the area: that of the center, and neighbors.
    pub(super) fn cells(self) -> Vec<Cell> {
        let (longitudes, latitudes) = self.bounding_box();
        let mut level = self.estimate_level();
        let neighbor = |offset| Cell::at(self.center, level).neighbor(offset);
        let is_too_fine = neighbor((0, 1)).latitudes().end < latitudes.end
            || neighbor((0, -1)).latitudes().start > latitudes.start
            || neighbor((1, 0)).longitudes().end < longitudes.end
            || neighbor((-1, 0)).longitudes().start > longitudes.start;
        level -= u32::from(is_too_fine && level > 1);
        let middle = Cell::at(self.center, level);
        let ends_inside = |offset: i32, cell: Range<f64>, area: &Range<f64>| {
            offset < 0 && cell.start < area.start || offset > 0 && cell.end > area.end
        };
        let mut cells = Vec::new();
        for (east, north) in NEIGHBORS {
            let is_outside = ends_inside(east, middle.longitudes(), &longitudes)
                || ends_inside(north, middle.latitudes(), &latitudes);
            let cell = middle.neighbor((east, north));
            if (level == 1 || !is_outside) && !cells.contains(&cell) {
                cells.push(cell);
            }
        }
        cells
    }

    fn half_sides_meters(self) -> (f64, f64) {
        let (width, height) = match self.shape {
            GeoShape::Circle { radius } => (radius, radius),
            GeoShape::Rectangle { width, height } => (width / 2.0, height / 2.0),
        };
        (width * self.unit.meters(), height * self.unit.meters())
    }

    /// The longitudes and the latitudes of the area. They may be beyond those of the earth, or NaN.
    fn bounding_box(self) -> (Range<f64>, Range<f64>) {
        let GeoPosition { longitude, latitude } = self.center;
        let (half_width, half_height) = self.half_sides_meters();
        let north = half_height / EARTH_RADIUS_METERS / RADIANS_PER_DEGREE;
        // The area spans the most longitudes at the edge that is nearest to a pole.
        let edge = if latitude < 0.0 { latitude - north } else { latitude + north };
        let east = half_width / EARTH_RADIUS_METERS / cos(radians(edge)) / RADIANS_PER_DEGREE;
        (longitude - east..longitude + east, latitude - north..latitude + north)
    }

    /// A level whose cells are a little larger than the distance from the center to the edge.
    fn estimate_level(self) -> u32 {
        let radius = match self.shape {
            GeoShape::Circle { radius } => radius,
            GeoShape::Rectangle { width, height } => (width * width + height * height).sqrt() / 2.0,
        };
        let doubled = std::iter::successors(Some(radius * self.unit.meters()), |it| Some(it * 2.0));
        let doublings_count =
            doubled.take(2 * LEVEL_MAX as usize).take_while(|&it| it < HALF_EQUATOR_METERS).count();
        // Cells are narrower near the poles.
        let latitude = self.center.latitude.abs();
        let margin = 1 + u32::from(latitude > 66.0) + u32::from(latitude > 80.0);
        (doublings_count as u32).saturating_sub(margin).clamp(1, LEVEL_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails on a machine, or with a version of `libm`, that would make a replica differ from the others.
    #[test]
    fn distances_have_the_same_bits_everywhere() {
        let position = |index: u64| {
            GeoPosition::from_score((index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 12) as f64)
        };
        let distances = (0..10_000).map(|index| position(index).meters_to(position(index * index)));
        let bytes: Vec<_> = distances.flat_map(f64::to_le_bytes).collect();
        assert_eq!(xxhash_rust::xxh3::xxh3_64(&bytes), 11_399_573_122_998_974_080);
    }
}
