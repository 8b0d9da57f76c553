//! The result of a run.

use std::collections::{BTreeMap, BTreeSet};

/// A rule that each cluster of a run must keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Promised writes survive, and none arrives from another cluster or history.
    Writes,
    /// Soon after the last fault, the members are the running processes, and all replicas exist.
    Repair,
    /// No warning remains, except that of a set with unproven files. The use of disks is bounded.
    Warnings,
    /// Only a deliberate wait or a true fork needs the operator, and its advice ends it.
    Advice,
    /// Dead members disappear, also while elections continue.
    Removal,
    /// The cluster serves during a fault that it tolerates.
    Service,
    /// No node claims to serve all requests while it refuses them.
    Status,
}

/// The findings of a run, summed over its clusters.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The first violation of each check.
    pub violations: BTreeMap<Check, String>,
    /// Promised writes that are missing.
    pub lost_keys_count: usize,
    /// Nodes that accept no writes at the end.
    pub refusing_nodes_count: usize,
    /// Members without a process at the end.
    pub dead_members_count: usize,
    /// Sets of files that were set aside, and remain.
    pub sets_count: usize,
    /// The kinds of the problems that remain.
    pub warnings: BTreeSet<String>,
    /// The times that the operator had to follow advice.
    pub interventions_count: usize,
    /// The number of each event, such as a kind of act that was possible, or a checked write.
    pub counts: BTreeMap<String, u64>,
}

impl Report {
    pub(crate) fn count(&mut self, event: &str, count: usize) {
        *self.counts.entry(event.to_owned()).or_default() += count as u64;
    }
}
