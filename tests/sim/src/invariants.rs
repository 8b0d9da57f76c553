//! Invariant checks and event counts: observes every process of a simulation, and checks cluster-wide
//! invariants at each event.
//!
//! Each invariant has its own file, which names its source. A simulation detects errors by these invariants
//! and by the client histories, which [`scatterhoard_check::linear`] checks.

mod committed;
mod coverage;
mod epochs;
mod generations;
mod handovers;
mod leaders;
mod lease;
mod memberships;
mod no_premature_drop;
mod recoverable;
mod replica_ids;
mod replicas;
mod reshapes;
mod slices;
mod versions;
mod voter_changes;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use scatterhoard_check::failure::Failure;
use scatterhoard_replication::failpoints::{
    self, Failpoint, GroupIncarnation, Observer, Payload, TraceEvent,
};
use scatterhoard_ring::{ClusterVersion, GroupId, ReplicaId};

use super::clock::elapsed;
use super::process;
pub use coverage::Coverage;
pub(super) use recoverable::Hosts;

/// Longer than a round trip without faults. If nodes ignore this time, they treat the links as they treat loopback.
const HEALTHY_ROUND_TRIP: Duration = Duration::from_millis(20);

/// Identifies the process of an event. A host runs several processes, one after the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ProcessId {
    /// Number of the host.
    pub(super) host: usize,
    /// Number of the process on this host, from 1.
    pub(super) process_number: u64,
}

/// Identifies a leader. A term can have several leaders, one after the other, in the order of their ids
/// (openraft, `leader_id_adv`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct LeaderId {
    term: u64,
    replica: ReplicaId,
}

/// A property that must always hold.
trait Invariant {
    /// Processes an event.
    ///
    /// # Errors
    /// If this event violates the invariant, with the reason.
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String>;
}

/// The observed state of a simulation.
#[derive(Clone)]
pub(super) struct Invariants(Rc<RefCell<State>>);

struct State {
    invariants: Vec<Box<dyn Invariant>>,
    process_numbers: BTreeMap<usize, u64>,
    counts: Coverage,
    evictions: BTreeMap<Vec<u8>, Vec<Duration>>,
    /// The host that last acknowledged a write. The next field: the host that last began a handover.
    acknowledged_by: Option<usize>,
    handed_over_by: Option<usize>,
    /// The host with the last step of a change of voters or members.
    changed_by: Option<usize>,
    /// A host, and the group whose next entry fails there.
    failing_core: Option<(usize, GroupId)>,
    has_slow_links: bool,
    handovers: handovers::Handovers,
    memberships: memberships::Memberships,
    recoverable: recoverable::Recoverable,
    replicas: replicas::Replicas,
    versions: versions::Versions,
    violations: Vec<String>,
}

fn invariants() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(committed::Committed::default()),
        Box::new(epochs::Epochs::default()),
        Box::new(generations::Generations::default()),
        Box::new(leaders::Leaders::default()),
        Box::new(lease::Leases::default()),
        Box::new(replica_ids::ReplicaIds::default()),
        Box::new(no_premature_drop::PrematureDrops::default()),
        Box::new(reshapes::Reshapes::default()),
        Box::new(slices::Slices::default()),
        Box::new(versions::ActiveVersions::default()),
        Box::new(voter_changes::VoterChanges::default()),
    ]
}

impl Invariants {
    /// Starts to observe the processes on this thread.
    pub(super) fn begin(has_slow_links: bool) -> Self {
        let state = State {
            invariants: invariants(),
            process_numbers: BTreeMap::new(),
            counts: Coverage::default(),
            evictions: BTreeMap::new(),
            acknowledged_by: None,
            handed_over_by: None,
            changed_by: None,
            failing_core: None,
            has_slow_links,
            handovers: handovers::Handovers::default(),
            memberships: memberships::Memberships::default(),
            recoverable: recoverable::Recoverable::default(),
            replicas: replicas::Replicas::default(),
            versions: versions::Versions::default(),
            violations: Vec::new(),
        };
        let audit = Self(Rc::new(RefCell::new(state)));
        failpoints::set_observer(Rc::new(audit.clone()));
        audit
    }

    /// Resets the checks for another cluster with its own ids. All processes of the old one have ended.
    pub(super) fn reset(&self) {
        let mut state = self.0.borrow_mut();
        state.invariants = invariants();
        state.memberships = memberships::Memberships::default();
        state.recoverable = recoverable::Recoverable::default();
        state.replicas = replicas::Replicas::default();
        state.versions = versions::Versions::default();
    }

    /// Ends the checks that assume one history.
    pub(super) fn end(&self) {
        self.0.borrow_mut().invariants.clear();
    }

    pub(super) fn have_ended(&self) -> bool {
        self.0.borrow().invariants.is_empty()
    }

    /// Records that a host has a new process.
    pub(super) fn process_started(&self, host: usize, version_max: ClusterVersion) {
        let mut state = self.0.borrow_mut();
        state.versions.set_supported(host, version_max);
        *state.process_numbers.entry(host).or_default() += 1;
        state.handovers.set_starved(host, false);
    }

    /// Returns true if a cluster version was active that the last process of this host does not support.
    pub(super) fn is_outdated(&self, host: usize) -> bool {
        self.0.borrow().versions.is_outdated(host)
    }

    /// Records that a new node has started in the process of a removed one. It counts as a new process of the same release.
    pub(super) fn node_rejoined(&self, host: usize) {
        *self.0.borrow_mut().process_numbers.entry(host).or_default() += 1;
    }

    /// Records that a host's process gets less than its share of CPU time, or no longer.
    pub(super) fn set_starved(&self, host: usize, starves: bool) {
        self.0.borrow_mut().handovers.set_starved(host, starves);
    }

    /// Checks that no invariant has been violated so far.
    ///
    /// # Panics
    /// If one has.
    #[track_caller]
    pub(super) fn assert_no_violation(&self, hosts: &dyn Hosts) {
        let mut state = self.0.borrow_mut();
        let mut broken = std::mem::take(&mut state.violations);
        if !state.invariants.is_empty() {
            match state.recoverable.check(hosts) {
                Ok(0) => {}
                Ok(count) => state.counts.add_many("recoveries tried", count),
                Err(reason) => broken.push(format!("at {:.3}: {reason}", elapsed().as_secs_f64())),
            }
        }
        assert!(
            broken.is_empty(),
            "{} an invariant is broken: {}",
            Failure::Invariant,
            broken.join("; ")
        );
    }

    /// Checks that all replicas of each partition have the same data, and account its size correctly. Only
    /// valid when the cluster is idle.
    ///
    /// # Errors
    /// The difference.
    pub(super) fn compare_replicas(
        &self,
        is_live: impl Fn(ProcessId) -> bool,
    ) -> Result<(), String> {
        self.0.borrow().replicas.compare(is_live)
    }

    /// Checks that all replicas have freed their expired keys. Only valid when the cluster is idle.
    ///
    /// # Errors
    /// The replica that has not.
    pub(super) fn check_reclaimed(
        &self,
        is_live: impl Fn(ProcessId) -> bool,
    ) -> Result<(), String> {
        self.0.borrow().replicas.check_reclaimed(is_live)
    }

    /// Checks that the controller has the planned number of voters. For when all `members_count` members
    /// report ready.
    ///
    /// # Errors
    /// The deviation.
    pub(super) fn check_readiness(&self, members_count: usize) -> Result<(), String> {
        let State { invariants, memberships, .. } = &*self.0.borrow();
        if invariants.is_empty() { Ok(()) } else { memberships.check_readiness(members_count) }
    }

    /// Returns true if the loss of any one process cannot lose acknowledged writes.
    pub(super) fn tolerates_one_loss(&self, is_live: impl Fn(ProcessId) -> bool) -> bool {
        self.0.borrow().memberships.tolerates_one_loss(is_live)
    }

    /// Returns true if such a process is the only voter of a group.
    pub(super) fn has_sole_voter(&self, is_such: impl Fn(ProcessId) -> bool) -> bool {
        self.0.borrow().memberships.has_sole_voter(is_such)
    }

    pub(super) fn evictions(&self) -> BTreeMap<Vec<u8>, Vec<Duration>> {
        self.0.borrow().evictions.clone()
    }

    /// The host whose process has acknowledged a write since [`Self::reset_last_events`].
    pub(super) fn acknowledged_by(&self) -> Option<usize> {
        self.0.borrow().acknowledged_by
    }

    /// The host that has begun a leadership handover since [`Self::reset_last_events`].
    pub(super) fn handed_over_by(&self) -> Option<usize> {
        self.0.borrow().handed_over_by
    }

    /// The host with a step of a change of voters or members since [`Self::reset_last_events`].
    pub(super) fn changed_by(&self) -> Option<usize> {
        self.0.borrow().changed_by
    }

    pub(super) fn reset_last_events(&self) {
        let mut state = self.0.borrow_mut();
        state.acknowledged_by = None;
        state.handed_over_by = None;
        state.changed_by = None;
    }

    /// Lets the next entry of a group fail on a host, or none. Returns true if an earlier request is still open.
    pub(super) fn set_failing_core(&self, core: Option<(usize, GroupId)>) -> bool {
        std::mem::replace(&mut self.0.borrow_mut().failing_core, core).is_some()
    }

    pub(super) fn has_slow_links(&self) -> bool {
        self.0.borrow().has_slow_links
    }

    /// Event counts so far.
    pub(super) fn counts(&self) -> Coverage {
        self.0.borrow().counts.clone()
    }

    /// Counts an event that no process reports.
    pub(super) fn count(&self, what: &str) {
        self.0.borrow_mut().counts.add(what);
    }
}

impl Observer for Invariants {
    fn on_event(&self, event: &TraceEvent<'_>) {
        // Ignores events from the simulation itself, outside any process.
        let Some(host) = process::running_host() else { return };
        let mut state = self.0.borrow_mut();
        match event {
            TraceEvent::Acknowledged { .. } => state.acknowledged_by = Some(host),
            TraceEvent::TransfersLeadership { .. } => state.handed_over_by = Some(host),
            TraceEvent::Applied { payload: Payload::Membership { .. }, .. }
            | TraceEvent::MapChanged { .. }
            | TraceEvent::Bootstrapped { .. }
            | TraceEvent::Installed { .. }
            | TraceEvent::Dropped { .. } => state.changed_by = Some(host),
            TraceEvent::Evicted { key } => {
                state.evictions.entry(key.to_vec()).or_default().push(elapsed())
            }
            _ => {}
        }
        let State {
            invariants,
            process_numbers,
            counts,
            handovers,
            memberships,
            recoverable,
            replicas,
            versions,
            violations: broken,
            ..
        } = &mut *state;
        let process =
            ProcessId { host, process_number: process_numbers.get(&host).copied().unwrap_or(0) };
        counts.on_event(event);
        memberships.on_event(process, event);
        recoverable.on_event(process, event);
        replicas.on_event(process, event);
        let invariants = invariants.iter_mut().map(|invariant| &mut **invariant);
        for invariant in invariants.chain([handovers as &mut dyn Invariant, versions]) {
            if let Err(reason) = invariant.on_event(process, event) {
                broken.push(format!("at {:.3} on {process}: {reason}", elapsed().as_secs_f64()));
            }
        }
    }

    fn on_failpoint(&self, at: Failpoint) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        let stopped = process::suspend_at(at)?;
        self.count(&format!("held at {at:?}"));
        Some(stopped)
    }

    fn fails_apply(&self, group: GroupId) -> bool {
        let core = process::running_host().map(|host| (host, group));
        self.0.borrow_mut().failing_core.take_if(|it| Some(*it) == core).is_some()
    }

    fn ignored_round_trip(&self) -> Duration {
        if self.has_slow_links() { Duration::ZERO } else { HEALTHY_ROUND_TRIP }
    }
}

impl std::fmt::Display for ProcessId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "n{} (process {})", self.host, self.process_number)
    }
}

/// Formats a group and its generation for messages.
fn group_name(of: GroupIncarnation) -> String {
    format!("{} generation {}", of.group, of.generation)
}
