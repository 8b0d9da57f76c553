//! `hoard import --verify`: compares the keys and functions of source and target. It writes to neither.

mod digest;

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context as _, bail, ensure};

use self::digest::{Digest, Digests};
use super::failure::KeyFailure;
use super::import::CLOCK_SKEW_MS_MAX;
use super::key_scan::KeyScan;
use super::key_writer::Route;
use super::primaries::{Primaries, Primary, Reading};
use super::record::Library;
use super::report::{counted, quoted};
use super::scope::Scope;
use super::sink::Sink;
use super::source::{Dialect, Inventory, OTHER_PORT, Slots, Source};
use crate::output::progress;
use crate::print_text;

/// Exit code after a complete comparison that has found differences.
const EXIT_DIFFERENT: u8 = 3;
/// Further differences are only counted, unless the target lacks the data.
const LISTED_COUNT_MAX: u64 = 100;
/// Redis 6 has no absolute deadlines; they are computed from two commands.
const COMPUTED_DEADLINE_ERROR_MS: u64 = 100;
const TARGET_DIALECT: Dialect =
    Dialect { has_expire_time: true, has_soft_deadlines: true, checks_tags: false };

pub(super) struct Comparison {
    skips_unsupported: bool,
    pub(super) keys_count: u64,
    differences_count: u64,
    /// The differences that count towards [`LISTED_COUNT_MAX`].
    limited_count: u64,
}

enum Difference {
    /// The target lacks it. Each is listed, because an operator rescues keys by this list.
    Missing,
    Other(String),
}

/// Compares a source that does not change.
pub(super) fn run(
    source: &mut Source,
    sink: &mut Sink,
    scope: Scope,
    mut comparison: Comparison,
) -> anyhow::Result<ExitCode> {
    let inventory = source.inventory().context("--from")?;
    if let Some(error) = &inventory.libraries_error {
        bail!("cannot list the functions of the source: {error}");
    }
    comparison.add_unreadable(&inventory);
    let shards = source.shards()?;
    let nodes = shards.iter().map(|(addr, _)| Primary::open(&source.seed.at(addr)));
    let mut primaries =
        Primaries { nodes: nodes.collect::<Result<_, _>>()?, dialect: source.dialect };
    check_stable(&mut primaries, source)?;
    let mut databases = scope.used_in_target(sink)?;
    databases.extend(inventory.keys_counts.keys());
    // No count is trusted to prove that both sides are empty.
    databases.extend(scope.route(0).map(|route| route.from));
    let bar = progress::bar("comparing {wide_bar} {human_pos} of {human_len} keys, {elapsed}");
    bar.set_length(inventory.keys_counts.values().sum());
    for database in databases {
        if scope.lacks_route(database) && !comparison.skips_unsupported {
            comparison.add(&format!("database {database}"), Difference::Missing);
        }
        let Some(route) = scope.route(database) else { continue };
        if !inventory.keys_counts.contains_key(&database) && database != 0 {
            // A cluster of Redis cannot even select it.
            comparison.add(
                &format!("database {database}"),
                Difference::Other("has keys only in the target".into()),
            );
            continue;
        }
        let mut scan = KeyScan::new(route, Slots::all(), &primaries);
        while let Some(keys) = scan.next_page(&mut primaries, sink)? {
            comparison.keys_count += keys.len() as u64;
            let suspects = comparison.suspects(&mut primaries, sink, route, keys)?;
            check_stable(&mut primaries, source)?;
            bar.suspend(|| comparison.confirm(&mut primaries, sink, route, suspects))?;
            bar.set_position(comparison.keys_count);
        }
    }
    bar.finish_and_clear();
    check_stable(&mut primaries, source)?;
    comparison.compare_libraries(&inventory.libraries, sink, scope)?;
    Ok(comparison.finish())
}

fn check_stable(primaries: &mut Primaries, source: &Source) -> anyhow::Result<()> {
    const INCOMPLETE: &str = "the comparison is incomplete, repeat it";
    for node in primaries.nodes.iter_mut().filter(|node| node.info.is_cluster()) {
        ensure!(
            node.refresh()?.is_empty(),
            "the slots of {} have changed; {INCOMPLETE}",
            node.addr
        );
    }
    for node in &mut primaries.nodes {
        node.attempt(None, |connection| source.check_link(connection)).context(INCOMPLETE)?;
    }
    primaries.instability().map_or(Ok(()), |reason| bail!("{reason}; {INCOMPLETE}"))
}

impl Comparison {
    pub(super) fn new(skips_unsupported: bool) -> Self {
        Self { skips_unsupported, keys_count: 0, differences_count: 0, limited_count: 0 }
    }

    /// Reports the data that an import leaves in the source, although it is in no database that is compared.
    fn add_unreadable(&mut self, inventory: &Inventory) {
        if self.skips_unsupported {
            return;
        }
        if let Some(reason) = &inventory.other_port {
            self.add(OTHER_PORT, Difference::Other(reason.clone()));
        }
        for queue in &inventory.queues {
            self.add(&format!("queue {}", quoted(queue)), Difference::Missing);
        }
    }

    /// Returns the keys that differ now. They may have changed or expired between the two reads.
    pub(super) fn suspects(
        &self,
        primaries: &mut Primaries,
        sink: &mut Sink,
        route: Route,
        keys: Vec<Vec<u8>>,
    ) -> anyhow::Result<Vec<Vec<u8>>> {
        Ok(self.compare(primaries, sink, route, keys)?.into_iter().map(|(key, _)| key).collect())
    }

    /// Reports the keys that differ.
    pub(super) fn confirm(
        &mut self,
        primaries: &mut Primaries,
        sink: &mut Sink,
        route: Route,
        keys: Vec<Vec<u8>>,
    ) -> anyhow::Result<()> {
        for (key, difference) in self.compare(primaries, sink, route, keys)? {
            self.add(&format!("key {} of database {}", quoted(&key), route.from), difference);
        }
        Ok(())
    }

    fn compare(
        &self,
        primaries: &mut Primaries,
        sink: &mut Sink,
        route: Route,
        keys: Vec<Vec<u8>>,
    ) -> anyhow::Result<Vec<(Vec<u8>, Difference)>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let horizon_ms = sink.time_ms()? + CLOCK_SKEW_MS_MAX;
        let storable: Vec<_> = keys.iter().filter(|key| sink.accepts_name(key)).cloned().collect();
        sink.select(route.to)?;
        let (target, mut unreadable) = sink.read(|connection| {
            let (mut digests, mut reading) = (Digests::new(horizon_ms), Reading::default());
            reading.add(connection, TARGET_DIALECT, &storable, &mut digests)?;
            Ok((digests, reading.outcomes))
        })?;
        unreadable.retain(|(_, outcome)| read_error(outcome).is_some());
        let mut source = Digests::new(horizon_ms);
        let error_ms =
            if primaries.dialect.has_expire_time { 0 } else { COMPUTED_DEADLINE_ERROR_MS };
        let mut differences = Vec::new();
        for (key, outcome) in primaries.read(route.from, keys, &mut source)?.outcomes {
            if self.skips_unsupported && matches!(outcome, Err(KeyFailure::Unsupported(_))) {
                continue;
            }
            let in_target =
                unreadable.iter().find(|it| it.0 == key).and_then(|it| read_error(&it.1));
            let reason = match (read_error(&outcome), in_target) {
                (Some(error), _) => {
                    Some(Difference::Other(format!("cannot be read from the source: {error}")))
                }
                (_, Some(error)) => {
                    Some(Difference::Other(format!("cannot be read from the target: {error}")))
                }
                _ => difference(source.by_key.get(&key), target.by_key.get(&key), error_ms),
            };
            differences.extend(reason.map(|reason| (key, reason)));
        }
        Ok(differences)
    }

    /// If one database is compared, the users of the others may have their own libraries.
    pub(super) fn compare_libraries(
        &mut self,
        source: &[Library],
        sink: &mut Sink,
        scope: Scope,
    ) -> anyhow::Result<()> {
        let target = sink.libraries()?;
        let all = source.iter().chain(target.iter().filter(|_| scope.only.is_none()));
        for name in all.map(|library| &library.name).collect::<BTreeSet<_>>() {
            let [in_source, in_target] = [source, &target]
                .map(|side| side.iter().filter(|it| it.name == *name).collect::<Vec<_>>());
            let reason = match (&in_source[..], &in_target[..]) {
                ([], _) => Difference::Other("only in the target".into()),
                (_, []) => Difference::Missing,
                _ if in_source != in_target => Difference::Other("the code differs".into()),
                _ => continue,
            };
            self.add(&format!("function library {}", quoted(name)), reason);
        }
        Ok(())
    }

    fn add(&mut self, what: &str, difference: Difference) {
        self.differences_count += 1;
        match difference {
            Difference::Missing => print_text(&format!("differs: {what}: only in the source\n")),
            Difference::Other(reason) => {
                self.limited_count += 1;
                if self.limited_count <= LISTED_COUNT_MAX {
                    print_text(&format!("differs: {what}: {reason}\n"));
                }
            }
        }
    }

    pub(super) fn has_differences(&self) -> bool {
        self.differences_count > 0
    }

    /// Prints the counts.
    pub(super) fn finish(&self) -> ExitCode {
        let keys = counted(self.keys_count, "key", "keys");
        if !self.has_differences() {
            print_text(&format!("compared {keys}: source and target are equal\n"));
            return ExitCode::SUCCESS;
        }
        if let count @ 1.. = self.limited_count.saturating_sub(LISTED_COUNT_MAX) {
            let unlisted = counted(count, "difference", "differences");
            print_text(&format!(
                "not listed: {unlisted}. Each key that is only in the source is listed\n"
            ));
        }
        let differences = counted(self.differences_count, "difference", "differences");
        print_text(&format!("compared {keys}: {differences}\n"));
        EXIT_DIFFERENT.into()
    }
}

fn read_error(outcome: &Result<(), KeyFailure>) -> Option<&str> {
    match outcome.as_ref().err()? {
        KeyFailure::Gone => None,
        KeyFailure::Unsupported(reason) | KeyFailure::Rejected(reason) => Some(reason),
        KeyFailure::Moved | KeyFailure::Source(_) | KeyFailure::Target(_) => {
            Some("its slot has moved, or its server has failed")
        }
    }
}

fn difference(
    source: Option<&Digest>,
    target: Option<&Digest>,
    error_ms: u64,
) -> Option<Difference> {
    let (source, target) = match (source, target) {
        (None, None) => return None,
        (Some(_), None) => return Some(Difference::Missing),
        (None, Some(_)) => return Some(Difference::Other("only in the target".into())),
        (Some(source), Some(target)) => (source, target),
    };
    if source.kind != target.kind {
        return Some(Difference::Other(format!(
            "a {} in the source, a {} in the target",
            source.kind, target.kind
        )));
    }
    if source.value != target.value {
        return Some(Difference::Other("the values differ".to_owned()));
    }
    let deadlines = [source.deadline_ms, target.deadline_ms];
    let [first, second] = deadlines.map(|it| it.unwrap_or(u64::MAX));
    (first.abs_diff(second) > error_ms).then(|| {
        let [source, target] =
            deadlines.map(|it| it.map_or("none".to_owned(), |ms| ms.to_string()));
        Difference::Other(format!("the deadline is {source} in the source, {target} in the target"))
    })
}
