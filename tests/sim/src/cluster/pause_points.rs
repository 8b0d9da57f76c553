//! Armed pauses: any process that reaches a failpoint is suspended there for a while.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_replication::failpoints::Failpoint;

use super::Cluster;
use crate::process::{self, Process};

/// Duration of a suspension in milliseconds: either shorter than a lease, or up to several leases.
const PAUSE_SHORT_MS: std::ops::Range<u64> = 20..300;
const PAUSE_MS: std::ops::Range<u64> = 300..3000;

/// Time in milliseconds for which the process is not suspended again.
const PAUSE_GAP_MS: std::ops::Range<u64> = 500..6000;

/// Time for which suspensions disturb a cluster that is to become stable.
const PAUSED_WAIT_MAX: Duration = Duration::from_secs(8);

/// A failpoint at which processes are suspended.
pub(super) struct ArmedPause {
    point: Failpoint,
    rng: StdRng,
    /// Time of the next change for each host: its suspended process resumes, or may be suspended again.
    next_changes: BTreeMap<usize, Duration>,
}

impl Cluster {
    /// Suspends any process that reaches this failpoint for a while, until [`Self::disarm_pauses`].
    pub fn arm_pauses(&mut self, point: Failpoint, seed: u64) {
        self.record_event(format!("processes are held at {point:?}"));
        let rng = StdRng::seed_from_u64(seed);
        self.armed_pause = Some(ArmedPause { point, rng, next_changes: BTreeMap::new() });
    }

    /// Returns true between [`Self::arm_pauses`] and [`Self::disarm_pauses`].
    #[must_use]
    pub fn has_pauses(&self) -> bool {
        self.armed_pause.is_some()
    }

    /// Resumes all processes that are suspended this way.
    pub fn disarm_pauses(&mut self) {
        if self.armed_pause.take().is_some() {
            self.record_event("processes are no longer held".to_owned());
            for host in &self.hosts {
                host.with_process(Process::resume);
            }
        }
    }

    /// As [`Self::wait_until`]. Suspensions end after a while, because no progress is promised while they go on, and begin
    /// again afterwards.
    #[track_caller]
    pub fn wait_through_pauses(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) {
        let (end, mut disarmed) = (self.elapsed() + PAUSED_WAIT_MAX, None);
        self.wait_until(what, |cluster| {
            if cluster.elapsed() >= end
                && let Some(ArmedPause { point, rng, .. }) = &mut cluster.armed_pause
            {
                disarmed = Some((*point, rng.random()));
                cluster.disarm_pauses();
            }
            condition(cluster)
        });
        disarmed.into_iter().for_each(|(point, seed)| self.arm_pauses(point, seed));
    }

    pub(super) fn step_pauses(&mut self) {
        let (now, Some(armed_pause)) = (self.sim.elapsed(), &mut self.armed_pause) else { return };
        for (at, host) in self.hosts.iter().enumerate() {
            let node = at + 1;
            let Some(reached) = host.with_process(|_| process::is_failpoint_reached(node)) else {
                armed_pause.next_changes.remove(&node);
                continue;
            };
            let next_change = armed_pause.next_changes.get(&node).copied();
            match (reached, next_change) {
                // Armed, but not reached yet.
                (Some(false), _) => {
                    armed_pause.next_changes.remove(&node);
                }
                (Some(true), None) => {
                    let is_short = armed_pause.rng.random();
                    let range = if is_short { PAUSE_SHORT_MS } else { PAUSE_MS };
                    let duration = Duration::from_millis(armed_pause.rng.random_range(range));
                    armed_pause.next_changes.insert(node, now + duration);
                }
                (Some(true), Some(next_change)) if now >= next_change => {
                    host.with_process(Process::resume);
                    let gap = Duration::from_millis(armed_pause.rng.random_range(PAUSE_GAP_MS));
                    armed_pause.next_changes.insert(node, now + gap);
                }
                (None, None) => process::arm_failpoint(node, armed_pause.point, false),
                (None, Some(next_change)) if now >= next_change => {
                    process::arm_failpoint(node, armed_pause.point, false);
                    armed_pause.next_changes.remove(&node);
                }
                (Some(true) | None, Some(_)) => {}
            }
        }
    }
}
