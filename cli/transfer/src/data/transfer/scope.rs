//! The databases of a live import or a comparison. Unlike a list of routes, it includes those that are still empty.

use std::collections::BTreeSet;
use std::fmt;

use super::key_writer::Route;
use super::sink::Sink;
use super::target::DATABASES_COUNT;

#[derive(Clone, Copy)]
pub(super) struct Scope {
    /// `None`: all databases, with unchanged numbers.
    pub(super) only: Option<Route>,
    /// True if the user has excluded the other databases of the source.
    is_selected: bool,
}

impl Scope {
    /// `routes` were planned for the databases in the two URLs.
    pub(super) fn new(routes: &[Route], from: Option<u32>, to: Option<u32>) -> Self {
        Self { only: from.or(to).and(routes.first().copied()), is_selected: from.is_some() }
    }

    pub(super) fn route(self, from: u32) -> Option<Route> {
        let route = self.only.unwrap_or(Route { from, to: from });
        (route.from == from && route.to < DATABASES_COUNT).then_some(route)
    }

    /// Returns true for a database of the source that is wanted, but has no place in the target.
    pub(super) fn lacks_route(self, from: u32) -> bool {
        let is_excluded = self.is_selected && self.only.is_some_and(|it| it.from != from);
        !is_excluded && self.route(from).is_none()
    }

    /// The databases that have keys in the target, by their numbers in the source.
    pub(super) fn used_in_target(self, sink: &mut Sink) -> anyhow::Result<BTreeSet<u32>> {
        let mut used = BTreeSet::new();
        let all = self.only.map_or(0..=DATABASES_COUNT - 1, |it| it.from..=it.from);
        for route in all.filter_map(|from| self.route(from)) {
            if sink.keys_count(route.to)? > 0 {
                used.insert(route.from);
            }
        }
        Ok(used)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.only {
            Some(Route { from, to }) => write!(f, "database {from} into {to}"),
            None => f.write_str("all databases"),
        }
    }
}
