//! Geospatial indexes: sorted sets whose scores are positions.
//!
//! A search reads the score ranges of at most nine cells, and checks the distance of each member in them.

mod area;
mod grid;
pub(crate) mod op;

use self::area::Area;
use self::op::{GeoCenter, GeoDetails, GeoPosition, GeoRead, GeoSearch, GeoStorage};
use crate::collection::Collection;
use crate::collection::map::Entry;
use crate::collection::replies::bulk;
use crate::operation::limits::Limits;
use crate::{Bounds, End, ListShape, OpError, Reply, ScoreBound, Selection};

/// A result of a search.
struct Hit<'s> {
    member: Entry<'s>,
    /// In the unit of the search.
    distance: f64,
}

pub(crate) fn read<'s>(
    set: Collection<'s>,
    op: &GeoRead<'_>,
    limits: Limits,
) -> Result<Reply<'s>, OpError> {
    Ok(match op {
        GeoRead::Positions { members } => {
            let reply = |name: &&[u8]| set.position(name).map_or(Reply::NilArray, position_reply);
            Reply::Tuple(members.iter().map(reply).collect())
        }
        GeoRead::Hashes { members } => {
            let hashes = members.iter().map(|name| set.position(name).map(GeoPosition::geohash));
            Reply::Tuple(
                hashes.map(|it| it.map_or(Reply::Nil, |it| Reply::Bulk(it.into()))).collect(),
            )
        }
        GeoRead::Distance { members, unit } => match members.map(|name| set.position(name)) {
            [Some(from), Some(to)] => distance_reply(from.meters_to(to) / unit.meters()),
            _ => Reply::Nil,
        },
        GeoRead::Search { search, details } => ListShape::Tuple
            .limited(set.search(search, limits)?.iter().map(|hit| hit.reply(*details)))?,
    })
}

/// The members of the sorted set that a search stores.
pub(crate) fn derive<'s>(
    set: Collection<'s>,
    search: &GeoSearch<'_>,
    storage: GeoStorage,
    limits: Limits,
) -> Result<Vec<Entry<'s>>, OpError> {
    let entry = |Hit { member, distance }| match storage.has_distances {
        true => Entry::scored(member.name, distance),
        false => member,
    };
    Ok(set.search(search, limits)?.into_iter().map(entry).collect())
}

impl<'s> Collection<'s> {
    fn position(self, name: &[u8]) -> Option<GeoPosition> {
        self.get(name).map(|member| GeoPosition::from_score(member.score()))
    }

    /// `None`: the member at the center does not exist.
    fn area_of(self, search: &GeoSearch<'_>) -> Option<Area> {
        let center = match search.center {
            GeoCenter::Member { member } => self.position(member)?,
            GeoCenter::Position { position } => position,
        };
        Some(Area { center, shape: search.shape, unit: search.unit })
    }

    /// The number of members whose distance a search may compute.
    pub(crate) fn count_candidates(self, search: &GeoSearch<'_>) -> usize {
        let cells = self.area_of(search).into_iter().flat_map(|area| area.cells());
        cells.map(|cell| self.members_of(cell).len()).sum()
    }

    fn members_of(self, cell: grid::Cell) -> impl ExactSizeIterator<Item = Entry<'s>> {
        let min = ScoreBound::Included { score: cell.scores().start };
        let max = ScoreBound::Excluded { score: cell.scores().end };
        let bounds = Bounds::Score { min, max };
        self.ranking().select(Selection { bounds, from: End::Front, offset: 0, limit: -1 })
    }

    fn search(self, search: &GeoSearch<'_>, limits: Limits) -> Result<Vec<Hit<'s>>, OpError> {
        let GeoSearch { unit, order, count, stops_early, .. } = *search;
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let area = self.area_of(search).ok_or(OpError::NoGeoMember)?;
        let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
        let mut found = self.members_in(area, stops_early.then_some(count), limits)?;
        // Stable, so that equal distances stay in the order of the search.
        match order {
            Some(End::Front) => found.sort_by(|one, other| one.1.total_cmp(&other.1)),
            Some(End::Back) => found.sort_by(|one, other| other.1.total_cmp(&one.1)),
            None => {}
        }
        let hit = |(member, meters)| Hit { member, distance: meters / unit.meters() };
        Ok(found.into_iter().take(count).map(hit).collect())
    }

    /// The first members in an area, with their distances from its center in meters.
    fn members_in(
        self,
        area: Area,
        count_max: Option<usize>,
        limits: Limits,
    ) -> Result<Vec<(Entry<'s>, f64)>, OpError> {
        let cells: Vec<_> = area.cells().into_iter().map(|cell| self.members_of(cell)).collect();
        if count_max.is_none() {
            limits.check_changed(cells.iter().map(ExactSizeIterator::len).sum())?;
        }
        let mut found = Vec::new();
        for (index, member) in cells.into_iter().flatten().enumerate() {
            if Some(found.len()) == count_max {
                break;
            }
            limits.check_changed(index + 1)?;
            let meters = area.meters_if_inside(GeoPosition::from_score(member.score()));
            found.extend(meters.map(|meters| (member, meters)));
        }
        Ok(found)
    }
}

impl<'s> Hit<'s> {
    fn reply(&self, details: GeoDetails) -> Reply<'s> {
        let (name, score) = (bulk(self.member.name), self.member.score());
        if details == GeoDetails::default() {
            return name;
        }
        let mut parts = vec![name];
        parts.extend(details.distance.then(|| distance_reply(self.distance)));
        parts.extend(details.score.then_some(Reply::Int(score as i64)));
        parts.extend(details.position.then(|| position_reply(GeoPosition::from_score(score))));
        Reply::Tuple(parts)
    }
}

fn position_reply(position: GeoPosition) -> Reply<'static> {
    Reply::Tuple(vec![Reply::Degrees(position.longitude), Reply::Degrees(position.latitude)])
}

/// A text with four decimal places.
fn distance_reply(distance: f64) -> Reply<'static> {
    let units = (distance * 10_000.0).round_ties_even() as u64;
    Reply::Bulk(format!("{}.{:04}", units / 10_000, units % 10_000).into_bytes().into())
}
