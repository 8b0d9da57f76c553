//! The cutover: pauses the source, copies its last changes, and fences it.
//!
//! The pause is not trusted: it may expire, somebody may end it, or a replica may take over. So success needs a proof from
//! after the fence: all servers have the same roles, and no primary has had another change.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::time::Instant;

use super::Follower;
use super::mirror::Mirror;
use super::write_block::{Undo, WriteBlock};
use crate::data::transfer::key_scan::KeyScan;
use crate::data::transfer::key_writer::Route;
use crate::data::transfer::report::{Omission, counted};
use crate::data::transfer::source::{PAGE_KEYS_COUNT, Slots};
use crate::data::transfer::target::{CopyPlan, check_omissions};
use crate::data::transfer::verify::Comparison;
use crate::options::ImportOptions;
use crate::print_text;

/// A comparison during writes. Only the keys that have differed twice are compared in the pause.
struct LiveComparison {
    comparison: Comparison,
    suspects: Vec<(Route, Vec<Vec<u8>>)>,
}

pub(super) fn run(
    follower: &mut Follower,
    args: &ImportOptions,
    undo: Undo,
) -> anyhow::Result<ExitCode> {
    let mut live = args.verify.then(|| LiveComparison::run(follower, args)).transpose()?;
    let mut block = prepare(follower, &undo)?;
    let (mirror, timeout) = (&mut follower.mirror, args.cutover_timeout.0);
    // A rejection may come from a write during the read, so it counts only in the pause.
    if !args.skip_unsupported && mirror.omissions().any(|it| matches!(it.1, Omission::Unsupported))
    {
        accept_omissions(mirror, args)?;
    }

    let started = Instant::now();
    if !args.no_pause {
        block.pause(timeout)?;
    }
    drain(mirror, started, timeout)?;
    accept_omissions(mirror, args)?;
    if let Some(live) = &mut live {
        live.confirm(mirror)?;
        check_stable(mirror)?;
        check_time(started, timeout)?;
        let code = live.comparison.finish();
        if live.comparison.has_differences() {
            eprintln!("hoard: source and target differ; {}", super::NO_CUTOVER);
            return Ok(code);
        }
    }
    let keys_count = mirror.count_keys();
    check_time(started, timeout)?;
    let keys = counted(keys_count?, "key", "keys");
    if !args.no_pause {
        block.fence()?;
        check_time(started, timeout)?;
        check_unchanged(mirror)?;
    }
    block.check_roles()?;
    ensure!(
        !mirror.losses.poll(&mut mirror.sink)?,
        "the target has restarted or lost a majority during the pause"
    );
    mirror.marker.remove(&mut mirror.sink)?;
    let fences = block.commit();
    let pause = match args.no_pause {
        true => "the source was not paused, and still accepts writes".to_owned(),
        false => format!("writes were paused for {} ms", started.elapsed().as_millis()),
    };
    print_text(&format!("cutover complete: the target has {keys}; {pause}\n{fences}"));
    Ok(ExitCode::SUCCESS)
}

/// Does all that can be done before the pause.
fn prepare(follower: &mut Follower, undo: &Undo) -> anyhow::Result<WriteBlock> {
    follower.mirror.end_rests();
    follower.catch_up()?;
    loop {
        let primaries = follower.mirror.upstream.run_ids();
        // This takes seconds if a replica cannot be reached.
        let block = WriteBlock::prepare(&follower.mirror.upstream, undo.clone());
        follower.catch_up()?;
        if follower.mirror.upstream.run_ids() == primaries {
            return block;
        }
    }
}

/// Copies until the source has no further change.
fn drain(mirror: &mut Mirror, started: Instant, timeout: Duration) -> anyhow::Result<()> {
    mirror.distrust_streams();
    loop {
        mirror.end_rests();
        let count = mirror.copy_changes()?;
        let is_drained = count == 0 && !mirror.is_scanning();
        check_stable(mirror)?;
        check_time(started, timeout)?;
        if is_drained {
            mirror.copy_libraries()?;
            return check_stable(mirror);
        }
        mirror.scan_until(started + timeout)?;
    }
}

fn check_stable(mirror: &Mirror) -> anyhow::Result<()> {
    mirror.upstream.primaries.instability().map_or(Ok(()), |reason| bail!("{reason}"))
}

fn check_time(started: Instant, timeout: Duration) -> anyhow::Result<()> {
    ensure!(
        started.elapsed() < timeout,
        "the last changes were not copied within --cutover-timeout {timeout:?}"
    );
    Ok(())
}

fn check_unchanged(mirror: &mut Mirror) -> anyhow::Result<()> {
    let libraries = mirror.upstream.libraries()?;
    mirror.upstream.poll()?;
    check_stable(mirror)?;
    ensure!(
        mirror.upstream.changes.is_empty() && libraries == mirror.libraries,
        "the source has changed during the pause: did another client send CLIENT UNPAUSE?"
    );
    Ok(())
}

fn accept_omissions(mirror: &Mirror, args: &ImportOptions) -> anyhow::Result<()> {
    let plan =
        CopyPlan { operation: "import", keys_count: 0, skip_unsupported: args.skip_unsupported };
    check_omissions(&mirror.list_omissions(), plan)
}

impl LiveComparison {
    /// Starts again after a failover, a resharding or a flush, which can hide keys from its scans.
    fn run(follower: &mut Follower, args: &ImportOptions) -> anyhow::Result<Self> {
        follower.status.announce("comparing source and target");
        loop {
            follower.catch_up()?;
            let (scans_count, comparison) =
                (follower.scans_count, Comparison::new(args.skip_unsupported));
            let mut live = Self { comparison, suspects: Vec::new() };
            let mirror = &mut follower.mirror;
            mirror.upstream.databases.extend(mirror.scope.used_in_target(&mut mirror.sink)?);
            for route in mirror.routes(None) {
                live.scan(follower, route)?;
            }
            follower.catch_up()?;
            if follower.scans_count == scans_count {
                return Ok(live);
            }
        }
    }

    fn scan(&mut self, follower: &mut Follower, route: Route) -> anyhow::Result<()> {
        let mut scan = KeyScan::new(route, Slots::all(), &follower.mirror.upstream.primaries);
        let mut suspects = Vec::new();
        while let Some(mut keys) =
            scan.next_page(&mut follower.mirror.upstream.primaries, &mut follower.mirror.sink)?
        {
            self.comparison.keys_count += keys.len() as u64;
            for _ in 0..2 {
                if !keys.is_empty() {
                    follower.step()?;
                    let Mirror { upstream, sink, .. } = &mut follower.mirror;
                    keys = self.comparison.suspects(&mut upstream.primaries, sink, route, keys)?;
                }
            }
            suspects.extend(keys);
        }
        self.suspects.extend(suspects.chunks(PAGE_KEYS_COUNT).map(|keys| (route, keys.to_vec())));
        Ok(())
    }

    fn confirm(&mut self, mirror: &mut Mirror) -> anyhow::Result<()> {
        let Mirror { upstream, sink, libraries, scope, .. } = mirror;
        for (route, keys) in self.suspects.drain(..) {
            self.comparison.confirm(&mut upstream.primaries, sink, route, keys)?;
        }
        self.comparison.compare_libraries(libraries.as_deref().unwrap_or_default(), sink, *scope)
    }
}
