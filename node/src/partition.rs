//! One replica of a partition on this node: its Raft group, its store, and the queue of writes for its log.

pub(crate) mod admission;
mod barrier;
pub(crate) mod capacity;
pub(crate) mod compression;
pub(crate) mod context;
pub(crate) mod copies;
pub(crate) mod defrag;
mod delays;
pub(crate) mod draft;
pub(crate) mod eviction;
pub(crate) mod hit_ratio;
pub(crate) mod job;
pub(crate) mod key_move;
mod linked_slots;
pub(crate) mod listener;
pub(crate) mod long_work;
pub(crate) mod memory;
pub(crate) mod persistence;
pub(crate) mod proposer;
pub(crate) mod queues;
mod reads;
mod received_snapshot;
pub(crate) mod replicas;
mod reshape;
pub(crate) mod routing_table;
pub(crate) mod slot_stats;
pub(crate) mod start_time;
pub(crate) mod state_machine;
pub(crate) mod sweeper;
pub(crate) mod unlogged;
pub(crate) mod uses;
pub(crate) mod wait_queue;
pub(crate) mod work_timer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use scatterhoard_replication::failpoints::{self, Overlap, TraceEvent};
use scatterhoard_replication::{LeaderLease, RaftReplica, ReadError};
use scatterhoard_ring::{Epoch, PartitionId, ReplicaId, Slot, SlotRange};
use scatterhoard_store::{MeasuredReply, Read, Reply, RequestId, Store, UnixMillis, Write};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;

use crate::clock::PartitionClock;
use crate::partition::admission::AdmittedSteps;
use crate::partition::delays::Delays;
use crate::partition::eviction::demand::Demands;
use crate::partition::job::{BackgroundJob, Job, Writes};
use crate::partition::listener::{ReplicaListener, TrackingId};
use crate::partition::long_work::LongWrites;
use crate::partition::memory::ReplicaMemory;
use crate::partition::state_machine::PartitionStateMachine;
use crate::partition::work_timer::WorkTimer;
use crate::peer::forward::{Fence, LeaderTerm};
use crate::rng::Rng;
use crate::shared::Shared;

/// Maximum number of queued write batches of one partition. A session has at most one in progress per
/// partition, so this limits sessions, not commands. Further sessions wait until there is room.
const QUEUE_COUNT_MAX: usize = 16_384;

/// One byte of small writes takes about as long as filling this many bytes of memory.
pub(crate) const WORK_PER_BYTE: usize = 64;

/// Interval between checks whether a late write still gets more time.
const LATE_WRITE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The content of a write batch.
pub(crate) enum Payload {
    /// Encoded steps of an entry.
    Steps(Vec<u8>),
    Job(Box<dyn Job>),
    /// A job that waits for the end of a snapshot, outside of the queue.
    DeferredJob(Box<dyn Job>),
    /// The seal for this attempt to reshape the partition.
    Seal(Epoch),
    /// The time goes back to that of the cluster.
    StepBack,
}

/// The content of a queued write batch. It is taken exactly once: by the proposer, which claims it for an entry, or
/// by the session, which cancels it.
type PendingPayload = Arc<Mutex<Option<Payload>>>;

/// The sender of a write batch.
#[derive(Default)]
pub(crate) struct Source {
    /// The writing client, if it gets no invalidations for its own writes (NOLOOP).
    pub(crate) writer: Option<TrackingId>,
    pub(crate) forwarded: Option<ForwardedWrites>,
}

/// Commands that another node has forwarded. They are logged with a receipt, and only in the term that it expects.
pub(crate) struct ForwardedWrites {
    pub(crate) request: RequestId,
    /// `None`: the sender expects another partition or generation.
    term: Option<u64>,
    /// Positions of the commands in the request.
    pub(crate) positions: Vec<u32>,
}

impl ForwardedWrites {
    /// Returns true if the commands may be logged in this term.
    fn expects(&self, term: Option<u64>) -> bool {
        term.is_some() && term == self.term
    }
}

/// Writes of one session to one partition.
pub(crate) struct WriteBatch {
    payload: PendingPayload,
    /// True for [`Payload::Job`], whose steps are not known yet.
    pub(crate) is_job: bool,
    /// True for [`Payload::Seal`] and [`Payload::StepBack`], which are whole entries, and overlap with no other.
    pub(crate) is_whole_entry: bool,
    writes: Writes,
    /// Length of the steps.
    pub(crate) steps_bytes: usize,
    /// Additional size for the entry limit, in bytes: see [`weight`].
    pub(crate) weight: usize,
    /// Number of steps.
    pub(crate) steps_count: usize,
    pub(crate) source: Source,
    /// Receives the result.
    pub(crate) result_sender: oneshot::Sender<Result<Vec<Reply<'static>>, WriteError>>,
}

/// Reason why a write batch was not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WriteError {
    /// Nothing was logged, and nothing will be. The writes may be retried, here or on another node.
    #[error("not executed")]
    NotDone,
    /// Cancelled at its deadline, before it was proposed. Nothing was logged, and nothing will be.
    #[error("cancelled")]
    Cancelled,
    /// Cancelled at its deadline, while it waited for a long script.
    #[error("busy")]
    Busy,
    /// Cancelled at its deadline, because the disks fail or hang.
    #[error("disks have failed")]
    DisksFailed,
    /// Unknown outcome: the writes may be applied already, later or never.
    #[error("outcome unknown")]
    InDoubt,
}

/// Additional size of a write for the entry limit, in bytes. An entry is applied without interruption, which
/// delays heartbeats: adding floating-point numbers with thousands of digits takes as long as a write of this
/// length.
pub(crate) fn weight(write: &Write<'_>) -> usize {
    const LONG_NUMBER: usize = 16 * 1024;
    if write.adds_long_numbers() { LONG_NUMBER } else { write.work_bytes() / WORK_PER_BYTE }
}

impl WriteBatch {
    #[cfg(test)]
    pub(crate) fn from_steps(steps: Vec<u8>) -> Self {
        let (steps_bytes, result_sender) = (steps.len(), oneshot::channel().0);
        let payload = Arc::new(Mutex::new(Some(Payload::Steps(steps))));
        Self {
            payload,
            is_job: false,
            is_whole_entry: false,
            writes: Writes::Admitted,
            steps_bytes,
            weight: 0,
            steps_count: 1,
            source: Source::default(),
            result_sender,
        }
    }

    /// Takes the payload for an entry. It cannot be cancelled after this. `None` if it was cancelled before.
    pub(crate) fn claim(&self) -> Option<Payload> {
        self.payload.lock().take()
    }
}

/// Submitted writes. Dropping this cancels them if they are still queued.
pub(crate) struct PendingWrite {
    payload: PendingPayload,
    delays: Arc<Delays>,
    /// False for seals and entries with only the time, whose senders repeat them.
    is_for_client: bool,
    /// A write batch that did not fit into the queue.
    overflow: Option<(mpsc::Sender<WriteBatch>, WriteBatch)>,
    result_receiver: oneshot::Receiver<Result<Vec<Reply<'static>>, WriteError>>,
}

impl PendingWrite {
    /// Waits for the outcome. If this future is dropped, [`PendingWrite::stop_waiting`] still returns it.
    pub(crate) async fn outcome(&mut self) -> Result<Vec<Reply<'static>>, WriteError> {
        if let Some((queue, batch)) = self.overflow.take()
            && queue.send(batch).await.is_err()
        {
            return Err(WriteError::NotDone);
        }
        let result = (&mut self.result_receiver).await;
        match result {
            Ok(outcome) => outcome,
            // The proposer has stopped.
            Err(_) if self.cancel() => Err(WriteError::NotDone),
            Err(_) => Err(WriteError::InDoubt),
        }
    }

    /// Waits for the outcome until the deadline.
    pub(crate) async fn outcome_by(
        mut self,
        deadline: Instant,
    ) -> Result<Vec<Reply<'static>>, WriteError> {
        match tokio::time::timeout_at(deadline, self.outcome()).await {
            Ok(outcome) => outcome,
            Err(_late) => self.stop_waiting(deadline).await,
        }
    }

    /// Stops waiting. Writes that are still queued are cancelled at once. Otherwise their outcome is unknown, unless
    /// it has just arrived. Only an entry with a long script gets more time, and all writes during [`delays`].
    pub(crate) fn stop_waiting(
        mut self,
        deadline: Instant,
    ) -> BoxFuture<'static, Result<Vec<Reply<'static>>, WriteError>> {
        let mut result = self.give_up(deadline);
        Box::pin(async move {
            loop {
                if let Some(result) = result {
                    return result;
                }
                let outcome = tokio::time::timeout(LATE_WRITE_CHECK_INTERVAL, self.outcome()).await;
                result = outcome.ok().or_else(|| self.give_up(deadline));
            }
        })
    }

    /// The result after the deadline. `None`: the writes get more time.
    fn give_up(&mut self, deadline: Instant) -> Option<Result<Vec<Reply<'static>>, WriteError>> {
        let is_deferred = matches!(*self.payload.lock(), Some(Payload::DeferredJob(_)));
        if is_deferred
            || self.delays.background.long_writes.delay_others()
            || self.is_for_client && self.delays.extend(deadline)
        {
            None
        } else if !self.cancel() {
            (!self.delays.awaits_script())
                .then(|| self.result_receiver.try_recv().unwrap_or(Err(WriteError::InDoubt)))
        } else if self.delays.script_time().is_some() {
            Some(Err(WriteError::Busy))
        } else if self.delays.have_disks_failed() {
            Some(Err(WriteError::DisksFailed))
        } else {
            Some(Err(WriteError::Cancelled))
        }
    }

    /// Returns true if the writes were still queued. Then they have no effect.
    fn cancel(&self) -> bool {
        self.payload.lock().take().is_some()
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// One replica of a partition.
pub(crate) struct Partition {
    pub(crate) id: PartitionId,
    pub(crate) slots: SlotRange,
    pub(crate) group: Arc<RaftReplica>,
    pub(crate) store: Arc<Mutex<Store>>,
    pub(crate) clock: Arc<PartitionClock>,
    pub(crate) listener: Arc<dyn ReplicaListener>,
    pub(crate) memory: Arc<ReplicaMemory>,
    pub(crate) background: Arc<BackgroundJob>,
    delays: Arc<Delays>,
    /// Wakes the proposer of a leader that should evict keys although there are no writes.
    pub(crate) over_limit: Notify,
    pub(crate) demands: Demands,
    /// Minimum number of voters. With fewer, writes are rejected as not done. Follows the cluster map.
    replicas_min: AtomicU8,
    /// Source of the nonces of writes that make random choices.
    rng: Arc<Rng>,
    /// False if the wait queue is empty. Changes only while that is locked.
    may_have_waiters: AtomicBool,
    moves: key_move::MoveTasks,
    pub(crate) linked_slots: Arc<linked_slots::LinkedSlots>,
    queue: mpsc::Sender<WriteBatch>,
    state_machine: Arc<PartitionStateMachine>,
}

impl Partition {
    /// Creates a partition and the receiver of its queue, for [`crate::partition::proposer::serve`].
    pub(crate) fn new(
        shared: &Shared,
        slots: SlotRange,
        group: Arc<RaftReplica>,
        state_machine: Arc<PartitionStateMachine>,
        replicas_min: u8,
    ) -> (Arc<Self>, mpsc::Receiver<WriteBatch>) {
        let (queue, receiver) = mpsc::channel(QUEUE_COUNT_MAX);
        let over_limit = Notify::new();
        let background = Arc::new(BackgroundJob::new(Arc::clone(&state_machine.long_writes)));
        let delays = Arc::new(Delays {
            background: Arc::clone(&background),
            group: Arc::clone(&group),
            standstills: Arc::clone(&shared.standstills),
            write_timeout: shared.config.write_timeout,
        });
        let partition = Self {
            id: state_machine.partition,
            slots,
            group,
            store: Arc::clone(&state_machine.store),
            clock: Arc::clone(&state_machine.clock),
            listener: Arc::clone(&state_machine.listener),
            memory: Arc::clone(&state_machine.memory),
            background,
            delays,
            over_limit,
            demands: Demands::default(),
            replicas_min: replicas_min.into(),
            rng: Arc::clone(&shared.rng),
            may_have_waiters: AtomicBool::new(false),
            moves: key_move::MoveTasks::default(),
            linked_slots: Arc::default(),
            queue,
            state_machine,
        };
        (Arc::new(partition), receiver)
    }

    /// Id of this replica.
    pub(crate) fn replica(&self) -> ReplicaId {
        self.group.spec().replica
    }

    /// Returns true if this replica leads and can serve requests.
    pub(crate) fn leads(&self) -> bool {
        self.group.is_leader()
    }

    /// Returns true if this replica leads, but has had no contact with a quorum for a second.
    pub(crate) fn has_lost_quorum(&self, now: Instant) -> bool {
        // A valid lease proves contact with a quorum, and is cheaper to check.
        self.lease(now).is_none() && self.group.has_lost_quorum()
    }

    /// Returns true if the partition has fewer voters than the cluster requires for writes.
    pub(crate) fn has_too_few_replicas(&self) -> bool {
        // No node can join during the first import.
        self.group.voters_count() < self.replicas_min.load(Ordering::Relaxed).into()
            && !self.memory.settings().is_importing()
            || self.group.lacks_voters()
    }

    /// The term in which this replica leads, if its lease is valid at this moment.
    pub(crate) fn term(&self, now: Instant) -> Option<u64> {
        let lease = self.lease(now)?;
        let term = self.group.leadership().borrow().term;
        lease.is_in_term(term).then_some(term)
    }

    /// The commands at these positions of a forwarded request, for this partition.
    pub(crate) fn forwarded_writes(&self, fence: &Fence, positions: Vec<u32>) -> ForwardedWrites {
        let is_own = |it: &LeaderTerm| it.generation == self.group.spec().generation;
        let term = fence.term_of(self.id).filter(is_own).map(|it| it.term);
        ForwardedWrites { request: fence.request, term, positions }
    }

    /// Queues a write batch. Batches keep the order of the calls as long as there is room.
    pub(crate) fn submit(&self, steps: AdmittedSteps, source: Source) -> PendingWrite {
        let AdmittedSteps { bytes, count, weight } = steps;
        self.enqueue(bytes.len(), Payload::Steps(bytes), (count, weight), source)
    }

    /// Queues a job whose requests have this length. Jobs keep their order, but may overtake other write batches.
    pub(crate) fn submit_job(
        &self,
        bytes: usize,
        job: Box<dyn Job>,
        source: Source,
    ) -> PendingWrite {
        self.enqueue(bytes, Payload::Job(job), (0, 0), source)
    }

    fn enqueue(
        &self,
        steps_bytes: usize,
        payload: Payload,
        (steps_count, weight): (usize, usize),
        source: Source,
    ) -> PendingWrite {
        let (result_sender, result_receiver) = oneshot::channel();
        let is_job = matches!(payload, Payload::Job(_));
        let is_whole_entry = matches!(payload, Payload::Seal(_) | Payload::StepBack);
        let writes = match &payload {
            Payload::Job(job) | Payload::DeferredJob(job) => job.writes(),
            Payload::Steps(_) if steps_count > 0 => Writes::Admitted,
            // Frequent entries with only the time would keep slow disks behind for ever.
            Payload::Steps(_) => Writes::Possible,
            Payload::Seal(_) | Payload::StepBack => Writes::None,
        };
        let payload = Arc::new(Mutex::new(Some(payload)));
        let batch = WriteBatch {
            payload: Arc::clone(&payload),
            is_job,
            is_whole_entry,
            writes,
            steps_bytes,
            weight,
            steps_count,
            source,
            result_sender,
        };
        let overflow = match self.queue.try_send(batch) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(batch)) => Some((self.queue.clone(), batch)),
            Err(mpsc::error::TrySendError::Closed(batch)) => {
                let _ignored = batch.result_sender.send(Err(WriteError::NotDone));
                None
            }
        };
        PendingWrite {
            payload,
            delays: Arc::clone(&self.delays),
            is_for_client: is_job || steps_count > 0,
            overflow,
            result_receiver,
        }
    }

    pub(crate) fn lease(&self, now: Instant) -> Option<LeaderLease> {
        self.group.lease(now)
    }

    /// Waits until a read of the store is linearizable.
    pub(crate) async fn read_index(&self, deadline: Instant) -> Result<(), ReadError> {
        self.group.read_index(deadline).await
    }

    /// Executes a read of the locked store. Its keys are in `slot`, if given, unless the database is unsharded. `None`: it is too
    /// long for the event loop.
    #[inline]
    pub(crate) fn try_read<'s>(
        &self,
        store: &'s Store,
        (slot, read): (Option<Slot>, &Read<'_>),
        time: UnixMillis,
    ) -> Option<MeasuredReply<'s>> {
        store.try_read(slot.filter(|_| self.id.database().is_sharded()), read, time)
    }

    pub(crate) fn long_writes(&self) -> &Arc<LongWrites> {
        &self.background.long_writes
    }

    /// Reports work beside entries in flight to a simulation.
    pub(crate) fn trace_overlap(&self, what: Overlap<'_>) {
        failpoints::emit(|| TraceEvent::Overlaps { group: self.group.spec().incarnation(), what });
    }

    /// The time of reads, while this replica leads.
    pub(crate) fn time(&self, now: Instant) -> UnixMillis {
        self.clock.at(now)
    }

    /// The time of a read that may cover any key of the locked store.
    pub(crate) fn time_of_scan(&self, store: &Store, now: Instant) -> UnixMillis {
        store.undecided_time().unwrap_or_else(|| self.time(now))
    }

    /// Returns true if writes that need more memory have to be rejected, because this node or a follower's
    /// node is full.
    pub(crate) fn is_full(&self) -> bool {
        self.memory.pressure().is_full || self.group.is_any_follower_full()
    }

    /// The [`weight`] of a write with the current size of its collections, and the size of their elements in its
    /// reply.
    pub(crate) fn cost(&self, write: &Write<'_>) -> (usize, usize) {
        if !write.depends_on_size() {
            return (weight(write), 0);
        }
        let cost = self.store.lock().write_cost(write);
        (weight(write) + cost.work_bytes / WORK_PER_BYTE, cost.reply_bytes)
    }

    /// See [`WorkTimer::start`].
    pub(crate) fn start_work_timer(&self) -> WorkTimer {
        self.state_machine.work_timer.start()
    }

    /// Bytes to evict, so that this node and the followers' nodes have enough memory.
    pub(crate) fn excess_bytes(&self) -> u64 {
        self.memory.pressure().excess_bytes.max(self.group.follower_excess_bytes())
    }
}
