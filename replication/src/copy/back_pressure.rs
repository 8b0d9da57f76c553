//! Back pressure: a leader delays writes while the disks of a majority are behind, and rejects them if those fail or hang.
//!
//! In the mode `everysec`, no write is acknowledged while a majority of the disks lacks an entry that is two seconds old. So any
//! folders that meet every quorum lack at most the last two seconds of acknowledged writes. The permission is a deadline, like a
//! lease: it also ends while the process stands still.

mod backlog;
mod decision;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use scatterhoard_ring::{GroupId, LogPosition, PersistenceMode, ReplicaId};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::backlog::{AGE_MAX, Backlog, Mark};
use self::decision::{Decision, PROPOSAL_LAG_MAX, Voter, decide};
use super::durability::{CHECK_INTERVAL, DiskProblem, DiskReport, REPORT_AGE_MAX, State};
use super::states::Source;
use crate::Standstills;
use crate::replica::{RaftReplica, position};

/// No write is acknowledged at this lag. Only a slow commit reaches it. The rest of the promised time is for the reply.
const REPLY_LAG_MAX: Duration = Duration::from_millis(1900);
/// Time for which a former leader asks the voters to sync its last entries.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between two warnings about delays. A slow disk causes one with each sync.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// The ability of a group's disks to take further writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPace {
    /// Writes may be proposed.
    Ready,
    /// They must wait.
    Behind,
    /// They must be rejected.
    Failed,
}

impl DiskPace {
    /// Interval between two checks while writes wait.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(10);
}

/// The results of [`RaftReplica::check_disks`].
#[derive(Default)]
pub(super) struct BackPressure {
    backlog: Backlog,
    standstills: Standstills,
    /// Both as of the last check.
    was_leader: bool,
    source: Source,
    /// Writes need no further check until these times.
    proposes_until: Option<Instant>,
    replies_until: Option<Instant>,
    behind_since: Option<Instant>,
    waited_at: Option<Instant>,
    logged_at: Option<Instant>,
    /// The oldest change that is not synced on this node.
    unsynced: Option<Mark>,
    pub(super) problem: Option<DiskProblem>,
    /// Set in the mode `everysec` when the disks of a majority fail or fall behind, until they have written the whole log. Meanwhile
    /// no write is proposed or acknowledged, but commits go on: reads need the first entry of a new leader, and the replacement of a
    /// replica needs a change of the voters.
    pub(super) commits_in_memory: bool,
}

impl BackPressure {
    /// Requires a check before the next proposal.
    pub(super) fn suspend(&mut self) {
        self.proposes_until = None;
    }

    pub(super) fn own_lag(&self) -> Duration {
        let age = |it: Mark| self.standstills.running_time(it.since, Instant::now());
        self.unsynced.map(age).unwrap_or_default()
    }

    fn record_own_file(&mut self, synced: Option<LogPosition>, unlogged: Option<Mark>) {
        let earlier = self.unsynced.filter(|it| unlogged.is_some() || it.end > synced);
        self.unsynced = earlier.or_else(|| self.backlog.first_after(synced)).or(unlogged);
    }

    fn adopt(&mut self, decision: Decision, now: Instant) {
        let until =
            |lag_max: Duration| Some(now + lag_max.checked_sub(decision.lag.unwrap_or_default())?);
        let is_stuck = decision.is_behind || decision.problem == Some(DiskProblem::Behind);
        // The recent reports of a quorum show a leader, also before it has committed its first entry.
        self.commits_in_memory =
            decision.lacks_writes && (self.commits_in_memory || is_stuck && decision.has_quorum);
        let is_ready = !is_stuck && !self.commits_in_memory;
        self.proposes_until = until(PROPOSAL_LAG_MAX).filter(|_| self.was_leader && is_ready);
        self.replies_until = until(REPLY_LAG_MAX).filter(|_| !self.commits_in_memory);
        let waits = self.was_leader && decision.waits_for_disks;
        self.behind_since =
            (waits && decision.is_behind).then_some(self.behind_since.unwrap_or(now));
        self.waited_at = waits.then_some(now).or(self.waited_at);
        self.problem = decision.problem.filter(|_| self.was_leader);
    }

    /// `delays_at`: the time, if delays are worth a warning.
    fn log_change(
        &mut self,
        group: GroupId,
        before: Option<DiskProblem>,
        is_ignored: bool,
        delays_at: Option<Instant>,
    ) {
        let is_due = |now| self.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL);
        match (before, self.problem) {
            (None, Some(problem)) if is_ignored => {
                warn!(%group, ?problem, "too few disks take the writes; accepting them, as configured")
            }
            (None, Some(problem)) => {
                warn!(%group, ?problem, "too few disks take the writes; rejecting them")
            }
            (Some(_), None) => info!(%group, "writes are no longer rejected because of disks"),
            (None, None) if self.behind_since.is_some() && delays_at.is_some_and(is_due) => {
                self.logged_at = delays_at;
                warn!(%group, "the disks are behind; delaying writes");
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
    }
}

impl RaftReplica {
    /// Measures the lag of the files, and decides whether this replica would accept writes as the leader.
    pub(super) fn check_disks(&self, now: Instant) {
        let membership = Arc::clone(&self.raft().metrics().borrow_watched().membership_config);
        let (membership, durability) = (membership.membership(), &self.durability);
        let own =
            DiskReport { is_congested: self.transport.taps.is_congested(), ..durability.report() };
        let has_unlogged = durability.unlogged_count.load(Ordering::Relaxed) > 0;
        let is_recorded = durability.is_start_recorded();
        let awaits_record = !is_recorded && !durability.has_start_failed();
        let is_ignored = durability.ignores_problems();
        let mut state = durability.state.lock();
        let stage = state.required_stage();
        let State { persistence, followers, pressure, .. } = &mut *state;
        followers.retain(|id, _| membership.get_node(id).is_some());
        let end = self.record_log_end(pressure, now);
        pressure.record_own_file(own.synced, has_unlogged.then_some(Mark { since: now, end }));

        let mode = persistence.enforced;
        let time_since = |start| pressure.standstills.running_time(start, now);
        let voter = |id: &ReplicaId| {
            let last = if *id == self.spec().replica {
                Some((own, now))
            } else {
                followers.get(id).copied()
            };
            let report = last.map(|it| it.0).unwrap_or_default();
            let missing = pressure.backlog.first_after(report.synced).filter(|_| mode.has_log());
            Voter {
                report,
                lag: missing.map(|it| now.saturating_duration_since(it.since)),
                lacks_stage: stage
                    .is_some_and(|it| pressure.backlog.first_after(report.end(it)).is_some()),
                responds: last.is_some_and(|it| time_since(it.1) < REPORT_AGE_MAX),
            }
        };
        let voters = |half: &BTreeSet<ReplicaId>| Vec::from_iter(half.iter().map(voter));
        let halves = Vec::from_iter(membership.get_joint_config().iter().map(voters));
        let mut decision = match mode == PersistenceMode::Off {
            true => Decision::default(),
            false => {
                decide(&halves, mode, pressure.behind_since.map(time_since).unwrap_or_default())
            }
        };
        decision.is_behind |= !is_recorded;
        decision.waits_for_disks |= awaits_record;
        let before = pressure.problem;
        pressure.adopt(decision, now);
        durability.has_problem.store(pressure.problem.is_some() || !is_recorded, Ordering::SeqCst);
        if self.spec().group != GroupId::Controller {
            let may_warn = is_recorded && !is_ignored;
            pressure.log_change(self.spec().group, before, is_ignored, may_warn.then_some(now));
        }
        self.adopt_commit_stage(&state);
    }

    /// A follower may get entries long after their acknowledgement, and then become the leader.
    fn record_log_end(&self, pressure: &mut BackPressure, now: Instant) -> Option<LogPosition> {
        pressure.standstills.tick(now, now + CHECK_INTERVAL);
        let was_leader = std::mem::replace(&mut pressure.was_leader, self.is_leader());
        let source = self.durability.source();
        let has_received = std::mem::replace(&mut pressure.source, source) != source;
        let age = self.state_machine().take_applied_age().max(has_received.then_some(AGE_MAX));
        let end = self.log().last_log_id().map(position);
        pressure.backlog.record(now, end, age.filter(|_| !was_leader));
        end
    }

    /// A leader must ask this before it proposes writes of clients.
    #[must_use]
    pub fn disk_pace(&self) -> DiskPace {
        let is_ready =
            || self.durability.state.lock().pressure.proposes_until > Some(Instant::now());
        if !self.durability.is_on() || is_ready() && !self.transport.taps.is_congested() {
            return DiskPace::Ready;
        }
        self.check_disks(Instant::now());
        if is_ready() || self.durability.ignores_problems() {
            DiskPace::Ready
        } else if self.disk_problem() == Some(DiskProblem::Behind) {
            DiskPace::Failed
        } else {
            DiskPace::Behind
        }
    }

    /// Returns true if writes have waited for working disks within this time, and can still succeed.
    #[must_use]
    pub fn has_waited_for_disks(&self, within: Duration) -> bool {
        if !self.durability.is_on() || self.has_lost_quorum() {
            return false;
        }
        let now = Instant::now();
        self.check_disks(now);
        let BackPressure { waited_at, problem, standstills, .. } =
            &self.durability.state.lock().pressure;
        *problem != Some(DiskProblem::Behind)
            && waited_at.is_some_and(|at| standstills.running_time(at, now) <= within)
    }

    /// Waits until committed writes may be acknowledged. Returns false if they must remain in doubt.
    pub async fn confirm_disks(&self) -> bool {
        !self.durability.is_on() || self.may_reply() || Box::pin(self.wait_for_disks()).await
    }

    /// Returns true if the disks permit acknowledging the committed writes now.
    #[must_use]
    pub fn may_acknowledge(&self) -> bool {
        if self.durability.is_on() {
            self.check_disks(Instant::now());
        }
        self.may_reply()
    }

    fn may_reply(&self) -> bool {
        let state = self.durability.state.lock();
        state.persistence.enforced != PersistenceMode::EverySecond
            || state.pressure.replies_until > Some(Instant::now())
    }

    async fn wait_for_disks(&self) -> bool {
        loop {
            if self.may_acknowledge() {
                return true;
            } else if self.has_stopped() || self.disk_problem() == Some(DiskProblem::Behind) {
                return false;
            } else if !self.is_leader() {
                // It gets no more reports.
                return timeout(FORMER_LEADER_TIMEOUT, self.sync_majority()).await.is_ok();
            }
            sleep(DiskPace::POLL_INTERVAL).await;
        }
    }
}
