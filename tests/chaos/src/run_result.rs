//! Result of a chaos run: configuration, faults, measurements and verdict. Contains exactly the data of the
//! report.
//!
//! Times are milliseconds since the first request of the run.

use serde::{Deserialize, Serialize};

use crate::job_order::JobOrder;
use crate::transactions::TransactionReport;

/// Result of one chaos run against one cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunResult {
    /// Display name of the tested system: `scatterhoard 0.1.0`, `Redis Cluster 7.0.15`.
    pub target: String,
    /// Seed of all random numbers.
    pub seed: u64,
    /// Command that repeats the run.
    pub replay: String,
    /// Start time, in RFC 3339.
    pub began: String,
    /// Description of the machine: cores, memory, kernel, and whether nodes had their own network namespaces.
    pub machine: String,
    /// Time at which all faults had been repaired. All faults are before it.
    pub faults_ended: u64,
    /// Total duration.
    pub ended: u64,
    /// Names of the nodes in the order of their numbers, from 1. Without nodes that never ran.
    pub nodes: Vec<String>,
    /// Injected faults, ordered by start time.
    pub faults: Vec<FaultRecord>,
    /// Planned kinds of faults, with the number of occurrences of each.
    pub planned: Vec<FaultCoverage>,
    /// Ports that clients used while faults were injected.
    #[serde(rename = "doors")]
    pub port_stats: Vec<PortStats>,
    /// Client operations in equal time steps.
    pub throughput: Vec<TimeBucket>,
    /// Length of one step of `throughput`.
    pub step: u64,
    /// Leaders of the partitions over time.
    pub leaderships: Vec<Leadership>,
    /// Periods in which a partition did not accept writes.
    pub outages: Vec<Outage>,
    /// Number of events that the faults caused in the cluster: leader changes, installed snapshots, lost
    /// leases, writes in doubt …
    #[serde(rename = "came")]
    pub fault_effects: Vec<(String, u64)>,
    /// Other counters: operations, packets.
    #[serde(rename = "counted")]
    pub other_counters: Vec<(String, u64)>,
    /// The verdict.
    pub verdict: Verdict,
}

impl RunResult {
    /// Adds the result of the transaction workload to the verdict and the counters.
    pub(crate) fn add_transactions(&mut self, report: &TransactionReport) {
        let violations = self.verdict.violation.take().into_iter().chain(report.violation.clone());
        self.verdict.violation = violations.reduce(|one, other| format!("{one}\n{other}"));
        self.verdict.undone_writes += report.undone_count;
        self.verdict.complaints.extend_from_slice(&report.complaints);
        self.other_counters.extend_from_slice(&report.counters);
    }

    /// Adds the result of the pipelined jobs to the verdict and the counters.
    pub(crate) fn add_jobs(&mut self, jobs: &JobOrder) {
        let untested = (jobs.checked_count == 0).then(|| "not tested: no pipelined job".to_owned());
        self.verdict.complaints.extend(jobs.violation().or(untested));
        self.other_counters.push(("pipelined jobs".to_owned(), jobs.checked_count));
    }
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// The kind, as `--faults` names it.
    pub kind: String,
    /// Start of the fault.
    pub from: u64,
    /// End or repair of the fault; `None` if the fault has no duration.
    pub until: Option<u64>,
    /// Numbers of the affected nodes.
    pub nodes: Vec<usize>,
    /// Description for the report: `60 % of datagrams from n1 to n3 lost`.
    pub detail: String,
}

/// A planned kind of fault and its number of occurrences.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FaultCoverage {
    /// The kind, as `--faults` names it.
    pub kind: String,
    /// Number of occurrences. 0 means that the fault was not tested, which fails the run.
    pub happened: u64,
    /// Reason why this machine cannot inject the fault, if it was skipped.
    pub unable: Option<String>,
}

/// A group of ports through which clients access the cluster, with its operation counters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortStats {
    /// Display name: `cluster ports`.
    pub name: String,
    /// Number of requested operations. 0 means that the ports were not tested, which fails the run.
    #[serde(rename = "asked")]
    pub requested: u64,
    /// Number of successful operations.
    pub done: u64,
}

/// Client operations in one time step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TimeBucket {
    /// Number of successful operations.
    pub done: u64,
    /// Number of operations refused.
    pub refused: u64,
    /// Number of operations in doubt.
    pub in_doubt: u64,
    /// Median latency in microseconds; 0 without a reply.
    pub median_us: u64,
    /// 99th percentile of the latency in microseconds; 0 without a reply.
    pub p99_us: u64,
}

/// A period in which a node led a partition, according to the node's own status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Leadership {
    /// The partition's number.
    pub partition: u16,
    /// The node's number.
    pub node: usize,
    /// The term.
    pub term: u64,
    /// Time of the first observation.
    pub from: u64,
    /// Time of the last observation.
    pub until: u64,
}

/// A period in which a partition did not accept writes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Outage {
    /// The partition's number.
    pub partition: u16,
    /// Time at which the last write before the outage was acknowledged.
    pub from: u64,
    /// Time at which the first write after the outage was acknowledged; the end of the run if there was none.
    pub until: u64,
}

/// The verdict on a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// Number of operations in the history.
    pub operations: u64,
    /// Number of objects that were checked, each independently.
    pub objects: u64,
    /// Acknowledged writes that no later read returns although nothing overwrote them.
    pub lost_writes: Vec<String>,
    /// Number of acknowledged writes that crashes have undone, as the mode of persistence permits. They are not in
    /// `lost_writes`. Approximate: a history does not show the fate of every write.
    #[serde(default)]
    pub undone_writes: u64,
    /// Explanation of a linearizability violation, if there is one. Includes transactions: strict
    /// serializability is the linearizability of a whole database.
    pub violation: Option<String>,
    /// Objects whose history was too complex to check.
    pub too_hard: Vec<String>,
    /// Other problems: a node that exited unexpectedly, a cluster that did not recover, a planned fault that
    /// never happened.
    pub complaints: Vec<String>,
}

impl Verdict {
    /// Returns true if no problem was found.
    #[must_use]
    pub const fn is_good(&self) -> bool {
        self.lost_writes.is_empty()
            && self.violation.is_none()
            && self.too_hard.is_empty()
            && self.complaints.is_empty()
    }
}
