//! Fault injection hooks for the simulation in `tests/sim`: trace events, and failpoints at which it can
//! pause a process between a check and the action that depends on it.
//!
//! Compiled to nothing without the feature `simulated`, which only the tests enable. With it, the observer
//! set on the current thread receives every [`TraceEvent`] and can pause the process at every [`Failpoint`].

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::{ClusterMap, Generation, GroupId, Origin, ReplicaId};

/// A failpoint between a check and the action that depends on it. A process can be paused there until the
/// result of the check is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Failpoint {
    /// Keys were read under a lease; the next step checks whether the lease is still valid.
    AfterRead,
    /// A quorum has confirmed that this replica leads; the next step reads the keys.
    AfterReadIndex,
    /// This replica leads; the next step proposes the clients' writes.
    BeforePropose,
    /// An entry is committed and applied; the next step responds to the clients.
    BeforeReply,
    /// The recovery of a partition is decided; the next step bootstraps it again.
    BeforeBootstrap,
    /// A replica is proven to be unneeded; the next step drops it.
    BeforeDrop,
    /// The controller leader has decided on a change; the next step proposes it.
    BeforeMapChange,
    /// The next step updates a replica's leader state and lease from its Raft core. With several threads, the
    /// thread that does this may be suspended while the others continue.
    BeforeLeaseRenewal,
    /// A long command has copied its keys; the next step computes its result on another thread.
    DuringLongWork,
    /// A slice of a command or an entry with many keys is done; the next step executes another one.
    BetweenSlices,
    /// A leader has tried to seal its partition; the next step reports the result to the controller.
    BeforeSealReport,
    /// A reshape is finished; the next step replaces the local replicas of its parents.
    BeforeChildren,
}

/// A Raft group and its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupIncarnation {
    /// The Raft group.
    pub group: GroupId,
    /// The generation: it increases each time the group is re-created.
    pub generation: Generation,
}

/// Log position of an entry, and its author.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    /// The term of the leader that appended it.
    pub term: u64,
    /// The leader that appended it.
    pub leader: ReplicaId,
    /// Its index.
    pub index: u64,
}

/// An event in a process.
#[derive(Clone)]
pub enum TraceEvent<'a> {
    /// A replica was opened, either empty or with the initial state of a bootstrap.
    Opened {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
    },
    /// The replica that was just opened is a first voter of a reshaped partition, with the data of its parents.
    OpenedChild {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
        /// The initial state of the group.
        origin: &'a Origin,
    },
    /// This process holds the state of a replica until the replica is closed.
    HoldsState {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
        /// The state. The observer knows its type.
        state: &'a Arc<dyn Any + Send + Sync>,
    },
    /// A replica became the leader and has applied the first entry of its term.
    BecameLeader {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
        /// The term.
        term: u64,
    },
    /// A replica applied an entry. Entries are applied in log order.
    Applied {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
        /// The entry.
        entry: Entry,
        /// The content of the entry.
        payload: Payload<'a>,
    },
    /// A replica installed a snapshot from another replica, up to an entry.
    Installed {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
        /// The last entry in the snapshot.
        entry: Entry,
    },
    /// An entry was applied between two pieces of a snapshot that is being sent.
    Interleaved {
        /// The Raft group.
        group: GroupIncarnation,
    },
    /// A replica's log is too large, and its oldest entries are about to be purged.
    Purged {
        /// The Raft group.
        group: GroupIncarnation,
    },
    /// A leader is about to append an entry.
    Proposes {
        /// The Raft group.
        group: GroupIncarnation,
    },
    /// A leader does something while entries or appends are in flight.
    Overlaps {
        /// The Raft group.
        group: GroupIncarnation,
        /// The kind of work.
        what: Overlap<'a>,
    },
    /// A client's write was acknowledged.
    Acknowledged {
        /// The Raft group.
        group: GroupIncarnation,
    },
    /// A leader transfers the leadership: the next step requests an election by another replica.
    TransfersLeadership {
        /// The Raft group.
        group: GroupIncarnation,
        /// The next leader.
        to: ReplicaId,
    },
    /// This node has detected that it is too slow to lead.
    Slow,
    /// This node has closed its replicas, and tells the others not to wait for it.
    Ends,
    /// A leader answered reads from its state, permitted by its lease or confirmed by a quorum.
    ServedRead {
        /// The Raft group.
        group: GroupIncarnation,
        /// True for a lease read, false for a quorum read.
        by_lease: bool,
    },
    /// A lease that was taken before a read was invalid after it.
    LeaseLost {
        /// The Raft group.
        group: GroupIncarnation,
    },
    /// A leader has selected a key for eviction.
    Evicted {
        /// The key.
        key: &'a [u8],
    },
    /// A write was answered with `INDOUBT`.
    InDoubt {
        /// The Raft group.
        group: GroupIncarnation,
    },
    /// A controller replica has applied a change to the cluster map.
    MapChanged {
        /// The new cluster map.
        cluster_map: &'a ClusterMap,
    },
    /// This node adopted a cluster map.
    MapAdopted {
        /// The cluster map.
        cluster_map: &'a ClusterMap,
    },
    /// A partition or the controller was bootstrapped.
    Bootstrapped {
        /// The Raft group and its generation.
        group: GroupIncarnation,
    },
    /// A replica's Raft core stopped without a request.
    CoreFailed {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
    },
    /// A running process dropped a replica and its state.
    Dropped {
        /// Raft group of the replica.
        group: GroupIncarnation,
        /// The replica.
        replica: ReplicaId,
    },
}

/// Work of a leader that has entries or appends in flight.
#[derive(Clone, Copy, Debug)]
pub enum Overlap<'a> {
    /// It sends another append to the same follower.
    Append,
    /// It proposes another entry.
    Entry {
        /// The content of the entry.
        bytes: &'a [u8],
        /// Number of the entries in flight before it.
        earlier_count: usize,
    },
    /// It evaluates a script.
    Script,
    /// It evaluates a transaction with watched keys.
    Watch,
    /// Jobs without effects wait for the entries that they have read.
    Read,
    /// A seal waits.
    Seal,
    /// An earlier entry has failed.
    Failure,
}

/// The content of a log entry.
#[derive(Clone, Debug)]
pub enum Payload<'a> {
    /// Empty: a leader's first entry.
    Blank,
    /// Input for the state machine.
    Normal(&'a [u8]),
    /// A new membership; in a joint configuration, the voters are those of both halves.
    Membership {
        /// Voters.
        voters: Vec<ReplicaId>,
        /// The voters of each half.
        halves: Vec<Vec<ReplicaId>>,
        /// Learners.
        learners: Vec<ReplicaId>,
    },
}

#[cfg(feature = "simulated")]
mod hooked {
    use std::cell::RefCell;
    use std::future::Future;
    use std::pin::Pin;
    use std::rc::Rc;

    use super::{Duration, Failpoint, GroupId, TraceEvent};

    /// Observer that a simulation installs.
    pub trait Observer {
        /// Called for each event.
        fn on_event(&self, event: &TraceEvent<'_>);

        /// Called when a process reaches a failpoint. The process continues when the returned future
        /// completes, or at once for `None`.
        fn on_failpoint(&self, at: Failpoint) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>>;

        /// Called before an entry of this group is applied. With true, that fails, and so does the Raft core.
        fn fails_apply(&self, group: GroupId) -> bool;

        /// The part of each round trip that leaders ignore. No simulated link is fast without that, because a tick is too long.
        fn ignored_round_trip(&self) -> Duration;
    }

    thread_local! {
        static PROBE: RefCell<Option<Rc<dyn Observer>>> = const { RefCell::new(None) };
    }

    /// Sets the observer of the current thread.
    pub fn set_observer(probe: Rc<dyn Observer>) {
        PROBE.set(Some(probe));
    }

    pub(super) fn observer() -> Option<Rc<dyn Observer>> {
        PROBE.with_borrow(Clone::clone)
    }
}

#[cfg(feature = "simulated")]
pub use hooked::{Observer, set_observer};

/// Reports an event. It is only created if there is an observer.
#[inline]
pub fn emit<'a>(event: impl FnOnce() -> TraceEvent<'a>) {
    #[cfg(feature = "simulated")]
    if let Some(probe) = hooked::observer() {
        probe.on_event(&event());
    }
    #[cfg(not(feature = "simulated"))]
    drop(event);
}

/// Returns at once, unless a simulation pauses the process here.
#[inline]
pub async fn failpoint(point: Failpoint) {
    #[cfg(feature = "simulated")]
    if let Some(stop) = hooked::observer().and_then(|probe| probe.on_failpoint(point)) {
        stop.await;
    }
    #[cfg(not(feature = "simulated"))]
    let _unused = point;
}

/// Returns true on the thread of a simulation, whose seed does not determine when work on other threads ends.
#[inline]
#[must_use]
pub fn is_simulated() -> bool {
    #[cfg(feature = "simulated")]
    return hooked::observer().is_some();
    #[cfg(not(feature = "simulated"))]
    false
}

/// The part of each round trip that leaders ignore: zero, except in a simulation.
#[inline]
pub(crate) fn ignored_round_trip() -> Duration {
    #[cfg(feature = "simulated")]
    return hooked::observer().map_or(Duration::ZERO, |probe| probe.ignored_round_trip());
    #[cfg(not(feature = "simulated"))]
    Duration::ZERO
}

/// Returns true if the simulation lets the next entry of a group fail.
#[inline]
pub(crate) fn fails_apply(group: GroupId) -> bool {
    #[cfg(feature = "simulated")]
    return hooked::observer().is_some_and(|probe| probe.fails_apply(group));
    #[cfg(not(feature = "simulated"))]
    {
        let _unused = group;
        false
    }
}
