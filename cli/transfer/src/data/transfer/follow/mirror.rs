//! Makes the target equal to the source: copies the present value of each changed key, or deletes it.
//!
//! A key leaves the changes before it is read. If it is written during the read, its copy may be wrong, and it is copied
//! again. So the target is consistent only after a round during which the source did not change.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::time::Instant;

use super::changes::Place;
use super::losses::Losses;
use super::marker::Marker;
use super::upstream::Upstream;
use crate::data::transfer::failure::KeyFailure;
use crate::data::transfer::key_scan::{KeyScan, MARKER_KEY};
use crate::data::transfer::key_writer::Route;
use crate::data::transfer::record::Library;
use crate::data::transfer::report::{Omission, Report, quoted, warn};
use crate::data::transfer::scope::Scope;
use crate::data::transfer::sink::Sink;
use crate::data::transfer::source::{PAGE_KEYS_COUNT, Slots};

/// After its copy, a large key rests for this multiple of the time that it took, and at least for this time.
const REST_FACTOR: u32 = 20;
const REST_MIN: Duration = Duration::from_secs(1);

/// A database of the source, and the name of a key.
type KeyId = (u32, Vec<u8>);

/// A key that was recently copied in parts.
struct LargeKey {
    copy_time: Duration,
    rests_until: Instant,
    has_changed: bool,
}

pub(super) struct Mirror {
    pub(super) upstream: Upstream,
    pub(super) sink: Sink,
    pub(super) marker: Marker,
    pub(super) scope: Scope,
    pub(super) losses: Losses,
    unscanned: BTreeMap<u32, Slots>,
    scan: Option<KeyScan>,
    /// The keys that scans have copied since the last time without one.
    pub(super) scanned_count: u64,
    large: HashMap<KeyId, LargeKey>,
    /// Only with tracking.
    streams: HashSet<KeyId>,
    omitted_keys: BTreeMap<KeyId, (Omission, String)>,
    /// The libraries of the source at their last copy.
    pub(super) libraries: Option<Vec<Library>>,
    omitted_libraries: Vec<(Vec<u8>, String)>,
}

impl Mirror {
    pub(super) fn new(upstream: Upstream, sink: Sink, marker: Marker, scope: Scope) -> Self {
        Self {
            upstream,
            sink,
            marker,
            scope,
            losses: Losses::default(),
            unscanned: BTreeMap::new(),
            scan: None,
            scanned_count: 0,
            large: HashMap::new(),
            streams: HashSet::new(),
            omitted_keys: BTreeMap::new(),
            libraries: None,
            omitted_libraries: Vec::new(),
        }
    }

    pub(super) fn routes(&self, place: Place) -> Vec<Route> {
        let all = self.upstream.databases.iter().filter(|&&it| place.is_none_or(|one| one == it));
        all.filter_map(|&database| self.scope.route(database)).collect()
    }

    /// Copies the keys that have changed before this call, unless they rest. Returns their number.
    pub(super) fn copy_changes(&mut self) -> anyhow::Result<usize> {
        if self.losses.poll(&mut self.sink)? {
            warn("the target has restarted or lost a majority; all keys will be copied again");
            self.upstream.changes.add_slots(None, &Slots::all());
        }
        self.upstream.poll()?;
        let now = Instant::now();
        self.wake_large_keys(|key| key.rests_until <= now);
        let changes = std::mem::take(&mut self.upstream.changes);
        let count = changes.keys_count();
        self.upstream.databases.extend(changes.keys.keys().flatten());
        for route in self.routes(None) {
            self.losses.poll_evictions(&mut self.sink, route.to)?;
        }
        for (place, slots) in changes.slots {
            for route in self.routes(place) {
                self.unscanned.entry(route.from).or_insert_with(Slots::none).unite(&slots);
                if let Some(scan) = self.scan.as_mut().filter(|scan| scan.route == route) {
                    scan.slots.subtract(&slots);
                }
            }
        }
        let none = HashSet::new();
        let keys_of = |place| changes.keys.get(&place).unwrap_or(&none);
        for route in self.routes(None) {
            let mut keys = keys_of(Some(route.from)).union(keys_of(None)).cloned().peekable();
            while keys.peek().is_some() {
                let page: Vec<_> = keys.by_ref().take(PAGE_KEYS_COUNT).collect();
                if let Some(scan) = self.scan.as_mut().filter(|scan| scan.route == route) {
                    self.scanned_count += page.iter().filter(|key| scan.skip(key)).count() as u64;
                }
                self.copy(route, page)?;
            }
        }
        Ok(count)
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some() || !self.unscanned.is_empty()
    }

    /// Copies the keys of changed slots, until about this time.
    pub(super) fn scan_until(&mut self, deadline: Instant) -> anyhow::Result<()> {
        while Instant::now() < deadline {
            let primaries = &mut self.upstream.primaries;
            let next = || {
                let (database, slots) = self.unscanned.pop_first()?;
                Some(KeyScan::new(self.scope.route(database)?, slots, primaries))
            };
            let Some(mut scan) = self.scan.take().or_else(next) else {
                self.scanned_count = 0;
                break;
            };
            let route = scan.route;
            if let Some(keys) = scan.next_page(primaries, &mut self.sink)? {
                self.scanned_count += keys.len() as u64;
                self.scan = Some(scan);
                self.copy(route, keys)?;
            } else {
                // After a flush, they are on neither side.
                for (_, key) in self.omitted_keys.keys().filter(|id| id.0 == route.from) {
                    self.upstream.changes.add_key(Some(route.from), key.clone());
                }
            }
        }
        Ok(())
    }

    fn copy(&mut self, route: Route, keys: Vec<Vec<u8>>) -> anyhow::Result<()> {
        let (database, mut due) = (route.from, Vec::new());
        for key in keys.into_iter().filter(|key| key != MARKER_KEY.as_bytes()) {
            let id = (database, key);
            match self.large.get_mut(&id) {
                Some(resting) => resting.has_changed = true,
                None => due.push(id.1),
            }
        }
        if due.is_empty() {
            return Ok(());
        }
        self.marker.check(&mut self.sink)?;
        self.sink.select(route.to)?;
        let reading = self.upstream.primaries.read(database, due, &mut self.sink)?;
        let mut obsolete = Vec::new();
        for (key, outcome) in reading.outcomes {
            let id = (database, key);
            self.omitted_keys.remove(&id);
            self.streams.remove(&id);
            let omission = match outcome {
                Ok(()) => continue,
                Err(KeyFailure::Moved | KeyFailure::Source(_) | KeyFailure::Target(_)) => {
                    self.upstream.changes.add_key(Some(database), id.1);
                    continue;
                }
                Err(KeyFailure::Gone) => None,
                Err(KeyFailure::Unsupported(reason)) => Some((Omission::Unsupported, reason)),
                Err(KeyFailure::Rejected(reason)) => Some((Omission::Rejected, reason)),
            };
            self.omitted_keys.extend(omission.map(|omission| (id.clone(), omission)));
            obsolete.push(id.1);
        }
        for (key, copy_time) in reading.observations.large_keys {
            let rests_until = Instant::now() + REST_MIN.max(copy_time * REST_FACTOR);
            let large = LargeKey { copy_time, rests_until, has_changed: false };
            self.large.insert((database, key), large);
        }
        if self.upstream.uses_tracking() {
            self.streams.extend(reading.observations.streams.into_iter().map(|it| (database, it)));
        }
        self.sink.delete(&obsolete)
    }

    fn wake_large_keys(&mut self, is_due: impl Fn(&LargeKey) -> bool) {
        for ((database, name), key) in self.large.extract_if(|_, key| is_due(key)) {
            if key.has_changed {
                self.upstream.changes.add_key(Some(database), name);
            }
        }
    }

    /// Lets the next round copy all large keys that have changed.
    pub(super) fn end_rests(&mut self) {
        self.wake_large_keys(|_| true);
    }

    /// Lets the next round copy the streams whose groups may have changed without notice.
    pub(super) fn distrust_streams(&mut self) {
        for (database, key) in self.streams.drain() {
            self.upstream.changes.add_key(Some(database), key);
        }
    }

    /// The number of resting keys that have changed, and the time that their copies will take.
    pub(super) fn deferred(&self) -> (u64, Duration) {
        let changed = || self.large.values().filter(|key| key.has_changed);
        (changed().count() as u64, changed().map(|key| key.copy_time).sum())
    }

    pub(super) fn copy_libraries(&mut self) -> anyhow::Result<()> {
        let Self { sink, marker, .. } = self;
        marker.check(sink)?;
        let changed = self.upstream.libraries()?.filter(|it| self.libraries.as_ref() != Some(it));
        let Some(wanted) = changed else { return Ok(()) };
        let (copied, present) = (marker.libraries(sink)?, sink.libraries()?);
        // First, because a function may have moved to another library.
        for old in present.iter().filter(|it| copied.contains(&it.name) && !wanted.contains(it)) {
            // It fails if it is repeated.
            sink.call(&[b"FUNCTION", b"DELETE", &old.name])?;
            let is_deleted = !sink.libraries()?.contains(old);
            ensure!(is_deleted, "the target refuses FUNCTION DELETE {}", quoted(&old.name));
        }
        self.omitted_libraries.clear();
        let mut names = BTreeSet::new();
        for library in &wanted {
            marker.add_library(sink, &library.name)?;
            let outcome = match names.insert(&library.name) {
                true if present.contains(library) => Ok(()),
                true => sink.load(library)?,
                false => Err("another shard has other code with this name".to_owned()),
            };
            self.omitted_libraries.extend(outcome.err().map(|it| (library.name.clone(), it)));
        }
        self.libraries = Some(wanted);
        Ok(())
    }

    /// The name, kind and reason of everything that could not be copied.
    pub(super) fn omissions(&self) -> impl Iterator<Item = (String, Omission, &str)> {
        let used = self.upstream.primaries.nodes.iter().flat_map(|node| node.info.keyspace());
        let unrouted: BTreeSet<_> =
            used.map(|(it, _)| it).filter(|&it| self.scope.lacks_route(it)).collect();
        let databases = unrouted.into_iter().map(|it| {
            (format!("database {it}"), Omission::Unsupported, "--to has no database for it")
        });
        let libraries = self.omitted_libraries.iter().map(|(name, reason)| {
            (format!("function library {}", quoted(name)), Omission::Rejected, &reason[..])
        });
        let keys = self.omitted_keys.iter().map(|((database, key), (kind, reason))| {
            (format!("key {} of database {database}", quoted(key)), *kind, &reason[..])
        });
        databases.chain(libraries).chain(keys)
    }

    pub(super) fn list_omissions(&self) -> Report {
        let mut report = Report::hidden();
        self.omissions().for_each(|(what, kind, reason)| report.leave_out(&what, kind, reason));
        report
    }

    /// Returns the number of copied keys. Fails if the target has lost some. Those with deadlines count only after an
    /// eviction, because the source includes keys that have expired.
    pub(super) fn count_keys(&mut self) -> anyhow::Result<u64> {
        let mut sum = 0;
        for Route { from, to } in self.routes(None) {
            let count = self.sink.keys_count(to).context("--to")?;
            self.losses.query_evictions(&mut self.sink, to)?;
            let count = count.saturating_sub((to == self.marker.database).into());
            let nodes = self.upstream.primaries.nodes.iter();
            let required_counts = nodes.map(|node| match self.losses.has_evicted {
                true => node.info.keyspace().find(|it| it.0 == from).map_or(0, |it| it.1),
                false => node.info.lasting_keys_count(from),
            });
            let required: u64 = required_counts.sum();
            let omitted = self.omitted_keys.keys().filter(|id| id.0 == from).count() as u64;
            ensure!(
                count + omitted >= required,
                "database {to} of the target has only {count} of at least {required} keys: the others \
                 were evicted (--maxmemory), deleted by a client, or lost in a restart"
            );
            sum += count;
        }
        Ok(sum)
    }
}
