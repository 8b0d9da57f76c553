//! Record of the periods in which nodes cannot serve, derived from the injected faults.

use std::collections::BTreeSet;
use std::time::Instant;

use crate::availability::{Disturbance, Impaired};
use crate::fault::Action;

/// Impaired nodes and network disturbances of a run.
#[derive(Debug, Default)]
pub(super) struct Impairment {
    /// Periods with different causes may overlap, and end independently of each other.
    impaired: Vec<(Cause, Impaired)>,
    disturbances: Vec<Disturbance>,
    /// Time of the last node start.
    recovering_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Paused,
    Throttled,
    NoSockets,
    /// Ends when the cluster is fully replicated.
    MemoryLost,
}

impl Impairment {
    /// Records an action.
    pub(super) fn record(&mut self, action: &Action, now: Instant, now_ms: u64) {
        match action {
            Action::Pause(node) => self.begin(Cause::Paused, *node, now_ms),
            Action::Resume(node) => self.end(Cause::Paused, *node, now_ms),
            Action::Throttle(node, _) => self.begin(Cause::Throttled, *node, now_ms),
            Action::Unthrottle(node) => self.end(Cause::Throttled, *node, now_ms),
            Action::LimitFiles(node) => self.begin(Cause::NoSockets, *node, now_ms),
            Action::UnlimitFiles(node) => self.end(Cause::NoSockets, *node, now_ms),
            Action::Kill(node)
            | Action::Terminate(node)
            | Action::LimitAddressSpace(node)
            | Action::FillDisk(node)
            | Action::Disconnect(node) => {
                self.record_memory_loss(*node, now_ms);
            }
            Action::Start(_) | Action::FreeDisk(_) => self.recovering_since = Some(now),
            Action::SetConditions(conditions) => {
                let conditions = conditions.clone();
                self.disturbances.push(Disturbance { from: now_ms, until: None, conditions });
            }
            Action::ResetConditions => {
                let open = self.disturbances.iter_mut().filter(|it| it.until.is_none());
                open.for_each(|it| it.until = Some(now_ms));
            }
            Action::AwaitReplication
            | Action::Wait(_)
            | Action::AwaitExit(_)
            | Action::Reboot(_)
            | Action::SetClock(..)
            | Action::UnlimitAddressSpace(_)
            | Action::LimitMemory(_)
            | Action::SetPartitions(_)
            | Action::WriteExpiringKeys(_) => {}
        }
    }

    /// Records that a node has lost its memory, or is about to.
    pub(super) fn record_memory_loss(&mut self, node: usize, now_ms: u64) {
        self.begin(Cause::MemoryLost, node, now_ms);
    }

    /// Time of the last node start, if the cluster has not been fully replicated since.
    pub(super) fn recovering_since(&self) -> Option<Instant> {
        self.recovering_since
    }

    /// Records that the cluster is fully replicated: all running nodes serve again, except the slow ones, whose
    /// replicas may still be missing.
    pub(super) fn end_recovery(&mut self, running: &[usize], slow: &BTreeSet<usize>, now_ms: u64) {
        let (waiting, serving): (Vec<usize>, Vec<usize>) =
            running.iter().partition(|node| slow.contains(node));
        for node in serving {
            self.end(Cause::MemoryLost, node, now_ms);
        }
        if waiting.iter().all(|&node| self.open_period(Cause::MemoryLost, node).is_none()) {
            self.recovering_since = None;
        }
    }

    /// Returns all recorded periods: impaired nodes, nodes without sockets, and network disturbances.
    pub(super) fn into_parts(self) -> (Vec<Impaired>, Vec<Impaired>, Vec<Disturbance>) {
        let no_sockets = self.impaired.iter().filter(|(cause, _)| *cause == Cause::NoSockets);
        let period = |&(_, period): &(Cause, Impaired)| period;
        (
            self.impaired.iter().map(period).collect(),
            no_sockets.map(period).collect(),
            self.disturbances,
        )
    }

    fn open_period(&mut self, cause: Cause, node: usize) -> Option<&mut Impaired> {
        let periods = self.impaired.iter_mut().filter(|(it, _)| *it == cause);
        periods.map(|(_, period)| period).find(|it| it.node == node && it.until.is_none())
    }

    fn begin(&mut self, cause: Cause, node: usize, now_ms: u64) {
        if self.open_period(cause, node).is_none() {
            self.impaired.push((cause, Impaired { node, from: now_ms, until: None }));
        }
    }

    fn end(&mut self, cause: Cause, node: usize, now_ms: u64) {
        if let Some(period) = self.open_period(cause, node) {
            period.until = Some(now_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn until(impairment: Impairment, node: usize) -> Option<u64> {
        let (impaired, ..) = impairment.into_parts();
        impaired.iter().find(|it| it.node == node).expect("impaired above").until
    }

    #[test]
    fn a_paused_node_is_impaired_until_it_resumes_and_a_killed_node_until_full_replication() {
        let (mut impairment, now) = (Impairment::default(), Instant::now());
        impairment.record(&Action::Pause(1), now, 10);
        impairment.record(&Action::Kill(2), now, 20);
        impairment.record(&Action::Resume(1), now, 30);
        impairment.record(&Action::Resume(2), now, 40);
        impairment.record(&Action::Start(2), now, 50);
        assert!(impairment.recovering_since().is_some());
        impairment.end_recovery(&[1, 2], &BTreeSet::new(), 60);
        let (impaired, ..) = impairment.into_parts();
        assert_eq!(impaired[0], Impaired { node: 1, from: 10, until: Some(30) });
        assert_eq!(impaired[1], Impaired { node: 2, from: 20, until: Some(60) });
    }

    #[test]
    fn a_slow_node_stays_impaired_when_another_of_its_faults_ends() {
        let (mut impairment, now) = (Impairment::default(), Instant::now());
        impairment.record(&Action::Throttle(1, 4), now, 10);
        impairment.record(&Action::Pause(1), now, 20);
        impairment.record(&Action::Resume(1), now, 30);
        impairment.record(&Action::Unthrottle(1), now, 40);
        assert_eq!(until(impairment, 1), Some(40));
    }

    #[test]
    fn only_a_file_limit_leaves_a_node_without_sockets() {
        let (mut impairment, now) = (Impairment::default(), Instant::now());
        impairment.record(&Action::Pause(1), now, 10);
        impairment.record(&Action::LimitFiles(2), now, 20);
        impairment.record(&Action::UnlimitFiles(2), now, 30);
        let (impaired, no_sockets, _) = impairment.into_parts();
        assert_eq!(no_sockets, [Impaired { node: 2, from: 20, until: Some(30) }]);
        assert_eq!(impaired.len(), 2);
    }

    #[test]
    fn a_stopped_node_stays_impaired_after_full_replication() {
        let mut impairment = Impairment::default();
        impairment.record(&Action::Kill(2), Instant::now(), 20);
        impairment.end_recovery(&[1, 3], &BTreeSet::new(), 60);
        assert_eq!(until(impairment, 2), None);
    }

    #[test]
    fn a_killed_slow_node_stays_impaired_until_its_replicas_are_checked() {
        let mut impairment = Impairment::default();
        impairment.record(&Action::Kill(2), Instant::now(), 20);
        impairment.record(&Action::Start(2), Instant::now(), 30);
        impairment.end_recovery(&[1, 2], &BTreeSet::from([2]), 40);
        assert!(impairment.recovering_since().is_some());
        impairment.end_recovery(&[1, 2], &BTreeSet::new(), 60);
        assert_eq!(until(impairment, 2), Some(60));
    }
}
