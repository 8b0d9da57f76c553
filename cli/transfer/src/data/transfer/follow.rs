//! `hoard import --follow`: copies a Redis that is in use, keeps the copy current, and cuts over.
//!
//! [`upstream`] learns which keys change, [`mirror`] copies their present values in rounds, and [`cutover`] stops the writes
//! for the last round. Commands are never replayed: one in doubt would count twice, and many fail across slots.

mod changes;
mod command_keys;
mod cutover;
mod failure_counts;
mod feed;
mod lineage;
mod losses;
mod marker;
mod mirror;
mod replication;
mod status;
mod tracking;
mod triggers;
mod upstream;
mod write_block;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use tokio::time::Instant;

use self::lineage::Lineage;
use self::marker::Marker;
use self::mirror::Mirror;
use self::status::Status;
pub(super) use self::triggers::Triggers;
use self::upstream::Upstream;
use super::scope::Scope;
use super::source::{Inventory, Source};
use super::target::Target;
use crate::options::ImportOptions;
use crate::output::progress::pause;

/// The shortest time between the starts of two rounds. A busy key is copied once in it.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);
/// A scan gets as much time as the round before it took, within these limits. Without the upper one, rounds would grow
/// for ever if the changes take more than half of the time.
const SCAN_TIME_MIN: Duration = Duration::from_millis(100);
const SCAN_TIME_MAX: Duration = Duration::from_secs(1);
/// Time between two checks of the functions, the marker and the nodes of the target.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// After this many rounds that were no shorter than their predecessor, the pause begins anyway. One may be due to a large key.
const SETBACKS_COUNT_MAX: u32 = 3;

const NO_CUTOVER: &str =
    "there was no cutover: keep the clients at the source, and repeat the import with --replace";

struct Follower {
    mirror: Mirror,
    status: Status,
    round_started: Instant,
    checked_at: Option<Instant>,
    /// The number of steps that have scanned.
    scans_count: u64,
}

/// Fails if the source is a single replica whose primary cannot be followed.
pub(super) fn check_primary(source: &Source) -> anyhow::Result<()> {
    let Source { seed, info, .. } = source;
    if info.primary().is_none() || info.is_cluster() || info.is_scatterhoard() {
        return Ok(());
    }
    let Err(failure) = Lineage::new(seed, info).find_primary(seed) else { return Ok(()) };
    let flag = if info.is_stale_replica() { " and with --allow-stale-replica" } else { "" };
    bail!(
        "{failure}; --follow needs the primary: use its address, or promote the replica with REPLICAOF NO ONE, \
         or copy once, without --follow{flag}"
    )
}

pub(super) fn run(
    source: Source,
    inventory: &Inventory,
    mut target: Target,
    scope: Scope,
    triggers: &Triggers,
    args: &ImportOptions,
) -> anyhow::Result<ExitCode> {
    ensure!(
        !source.info.is_scatterhoard(),
        "--follow needs Redis or Valkey as the source; to move a cluster of Scatterhoard, add the new \
         nodes and let the old ones leave"
    );
    let marker = Marker::new(scope);
    ensure!(
        !marker.is_present(&mut target.sink)? || args.replace,
        "the target has the keys of an unfinished --follow; if no client writes to the target, \
         --replace makes it equal to the source again"
    );
    if !args.replace {
        target.check_empty(&inventory.libraries, scope.only.map(|route| route.to))?;
    }
    if !args.no_pause {
        write_block::check_support(&source.seed)?;
    }
    let (mut upstream, mut sink, mut status) =
        (Upstream::new(source), target.sink, Status::default());
    status.announce(&format!("following {} ({scope})", upstream.source.seed));
    upstream.repair()?;
    // An import that never reaches its source must leave the target empty.
    if upstream.primaries.unowned_slot().is_some() {
        status.announce("waiting: a primary of the source is not connected yet");
    }
    while upstream.primaries.unowned_slot().is_some() {
        upstream.repair()?;
    }
    // Again, because that took seconds, in which an earlier import may have cut over.
    marker.is_present(&mut sink)?;
    marker.claim(&mut sink)?;
    upstream.databases = scope.used_in_target(&mut sink)?;
    // `INFO` of the source may omit databases.
    upstream.databases.extend(inventory.keys_counts.keys().chain(&[0]));
    let mirror = Mirror::new(upstream, sink, marker, scope);
    let mut follower = Follower {
        mirror,
        status,
        round_started: Instant::now(),
        checked_at: None,
        scans_count: 0,
    };
    let result = follower.follow(triggers);
    let result = result.and_then(|()| cutover::run(&mut follower, args, triggers.undo.clone()));
    result.map_err(|error| anyhow!("{error:#}; {NO_CUTOVER}"))
}

impl Follower {
    /// Returns when the cutover is requested.
    fn follow(&mut self, triggers: &Triggers) -> anyhow::Result<()> {
        let (pid, mut was_in_sync) = (std::process::id(), false);
        while !triggers.is_cutover_requested() {
            let is_in_sync = self.step()?;
            if is_in_sync && !was_in_sync {
                let how = format!("type cutover and Enter, or run: kill -USR1 {pid}");
                self.status.announce(&format!("in sync; to cut over, {how}"));
            }
            was_in_sync = is_in_sync;
            self.wait_for_next_round();
        }
        self.status.announce("cutting over as soon as the target is in sync");
        Ok(())
    }

    /// Returns when the target is in sync, and rounds no longer get shorter.
    fn catch_up(&mut self) -> anyhow::Result<()> {
        let (mut previous, mut setbacks_count) = (Duration::MAX, 0);
        loop {
            let (is_in_sync, time) = (self.step()?, self.round_started.elapsed());
            if !is_in_sync {
                previous = Duration::MAX;
                self.wait_for_next_round();
                continue;
            }
            setbacks_count += u32::from(time >= std::mem::replace(&mut previous, time));
            if time < ROUND_INTERVAL || setbacks_count == SETBACKS_COUNT_MAX {
                return Ok(());
            }
        }
    }

    fn wait_for_next_round(&self) {
        pause(ROUND_INTERVAL.saturating_sub(self.round_started.elapsed()));
    }

    /// One round, and a part of a scan. Returns true if the target lacks only recent changes.
    fn step(&mut self) -> anyhow::Result<bool> {
        let mirror = &mut self.mirror;
        mirror.upstream.repair()?;
        if self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL) {
            mirror.copy_libraries()?;
            mirror.marker.discover_nodes(&mut mirror.sink)?;
            self.checked_at = Some(Instant::now());
        }
        let previous_started = std::mem::replace(&mut self.round_started, Instant::now());
        let changed_count = mirror.copy_changes()?;
        self.status.show(mirror, previous_started.elapsed(), changed_count);
        if mirror.is_scanning() {
            self.scans_count += 1;
            let time = self.round_started.elapsed().clamp(SCAN_TIME_MIN, SCAN_TIME_MAX);
            mirror.scan_until(Instant::now() + time)?;
            return Ok(false);
        }
        let upstream = &mut mirror.upstream;
        let is_in_sync = upstream.changes.is_empty() && upstream.primaries.instability().is_none();
        if is_in_sync {
            upstream.failure_counts.record_sync(Instant::now());
        }
        Ok(is_in_sync)
    }
}
