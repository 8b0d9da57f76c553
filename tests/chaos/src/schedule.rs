//! Schedule of the faults for one target: selects the next fault and tracks the progress of the active one.
//! It does not execute actions.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::fault::{self, Action, FaultKind, FaultTarget};
use crate::plan::FaultPlan;

/// The active fault.
#[derive(Debug)]
pub(crate) struct ActiveFault {
    /// The fault.
    pub(crate) fault: fault::Fault,
    /// Remaining actions. The first may be in progress (a wait).
    pub(crate) remaining: VecDeque<Action>,
    /// Time since which the first remaining action is in progress.
    pub(crate) since: Instant,
    /// Time of its first action, in milliseconds since the start of the run.
    pub(crate) began_ms: Option<u64>,
}

/// Schedule of the faults for one target, one at a time.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// The target.
    pub(crate) target: FaultTarget,
    plan: FaultPlan,
    next_at: Instant,
    /// The last fault that was started is the first of its kind, or a repetition.
    is_first_of_kind: bool,
    /// The active fault.
    pub(crate) active: Option<ActiveFault>,
}

impl Schedule {
    /// Creates a schedule for this plan that starts at `now`.
    pub(crate) fn new(target: FaultTarget, mut plan: FaultPlan, now: Instant) -> Self {
        let next_at = now + Duration::from_millis(plan.gap_ms());
        Self { target, plan, next_at, is_first_of_kind: false, active: None }
    }

    /// Starts the next fault if it is due.
    pub(crate) fn start_due_fault(&mut self, now: Instant) {
        if self.active.is_none() && now >= self.next_at {
            self.is_first_of_kind = self.plan.has_pending_kinds();
            self.active = self.plan.next_fault().map(|fault| ActiveFault {
                remaining: fault.actions.iter().cloned().collect(),
                fault,
                since: now,
                began_ms: None,
            });
        }
    }

    /// Removes and returns the completed fault.
    pub(crate) fn finish(&mut self, now: Instant) -> Option<ActiveFault> {
        self.next_at = now + Duration::from_millis(self.plan.gap_ms());
        self.active.take()
    }

    /// Schedules a fault of this kind next, because the last one had no effect.
    pub(crate) fn repeat(&mut self, kind: FaultKind) {
        self.plan.repeat(kind);
    }

    /// Returns true if a kind of fault has not been completed yet.
    pub(crate) fn has_untested_kinds(&self) -> bool {
        self.plan.has_pending_kinds() || self.is_first_of_kind && self.active.is_some()
    }

    /// Returns true if the schedule waits until the cluster is fully replicated.
    pub(crate) fn awaits_replication(&self) -> bool {
        let first = self.active.as_ref().and_then(|active| active.remaining.front());
        first == Some(&Action::AwaitReplication)
    }
}
