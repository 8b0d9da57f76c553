//! Operations on sorted sets whose scores are positions.

use crate::End;
use crate::log::write_codec::logged;
use crate::offload::work::ReadCost;

/// A read of the positions in a sorted set.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum GeoRead<'a> {
    /// `GEOPOS`.
    Positions { members: Vec<&'a [u8]> },
    /// `GEOHASH`.
    Hashes { members: Vec<&'a [u8]> },
    /// `GEODIST`.
    Distance { members: [&'a [u8]; 2], unit: DistanceUnit },
    /// `GEOSEARCH` and its older forms.
    Search { search: Box<GeoSearch<'a>>, details: GeoDetails },
}

impl GeoRead<'_> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::Positions { members } | Self::Hashes { members } => {
                ReadCost::Named(members.len())
            }
            Self::Distance { .. } => ReadCost::Elements,
            Self::Search { .. } => ReadCost::Searched,
        }
    }
}

/// The parts of a result that a search returns after the member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GeoDetails {
    /// `WITHDIST`.
    pub distance: bool,
    /// `WITHHASH`.
    pub score: bool,
    /// `WITHCOORD`.
    pub position: bool,
}

logged! {
    /// A search for the members in an area.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct GeoSearch<'a> {
        /// The center of the area, and the origin of distances.
        pub center: GeoCenter<'a>,
        /// The area around the center.
        pub shape: GeoShape,
        /// The unit of the shape, and of the distances in the result.
        pub unit: DistanceUnit,
        /// [`End::Front`]: the nearest member first. `None`: in the order of the search.
        pub order: Option<End>,
        /// Maximum number of results.
        pub count: Option<u64>,
        /// `ANY`: the search stops when it has `count` results.
        pub stops_early: bool,
    }
}

logged! {
    /// The center of a search.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub enum GeoCenter<'a> {
        Member { member: &'a [u8] } = 0,
        Position { position: GeoPosition } = 1,
    }
}

logged! {
    /// A point on the earth, in degrees.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct GeoPosition {
        /// Positive in the east.
        pub longitude: f64,
        /// Positive in the north.
        pub latitude: f64,
    }
}

logged! {
    /// An area around a center. No length is negative.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub enum GeoShape {
        Circle { radius: f64 } = 0,
        Rectangle { width: f64, height: f64 } = 1,
    }
}

logged! {
    /// A unit of length.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum DistanceUnit {
        Meters = 0,
        Kilometers = 1,
        Feet = 2,
        Miles = 3,
    }
}

impl DistanceUnit {
    /// The length in meters. The mile is rounded as in Redis.
    pub(super) const fn meters(self) -> f64 {
        match self {
            Self::Meters => 1.0,
            Self::Kilometers => 1000.0,
            Self::Feet => 0.3048,
            Self::Miles => 1609.34,
        }
    }
}

logged! {
    /// The options of a search that is stored.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct GeoStorage {
        /// `STOREDIST`: the new scores are distances instead of positions.
        pub has_distances: bool,
        /// True for the forms of `GEORADIUS`, which have another keyspace event.
        pub is_radius_command: bool,
    }
}
