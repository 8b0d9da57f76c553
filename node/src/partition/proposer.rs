//! Write batching (group commit): combines the queued writes of a partition into log entries, and returns their results.
//! An entry has evictions, then the effects of jobs, then other writes. [`decision`] says when the next one starts.

mod decision;
mod evaluation;
mod held_back;
mod in_flight;
mod seal;
mod short_replies;
mod step_back;
mod submission;

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::{RarelyReady, prefault};
use scatterhoard_replication::copy::DiskPace;
use scatterhoard_replication::failpoints::Overlap;
use scatterhoard_replication::yield_to_ready_tasks;
use scatterhoard_store::{
    EntryVersion, Receipt, Reply, Step, UnixMillis, Write, encode_header_of, encode_receipt,
    encode_step,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use self::decision::{Facts, Start, State};
use self::evaluation::Jobs;
use self::held_back::HeldBack;
use self::in_flight::{InFlight, release_clock};
pub(crate) use self::step_back::propose_step_back;
use self::submission::submit;
use crate::partition::admission::AdmittedSteps;
use crate::partition::context::PartitionContext;
use crate::partition::draft::DraftedReplies;
use crate::partition::eviction::{
    self,
    decision::{KEYS_COUNT_MAX, Writes},
};
use crate::partition::job::{BackgroundGuard, Job};
use crate::partition::listener::TrackingId;
use crate::partition::{Partition, Payload, Source, WriteBatch, WriteError};

/// Maximum number of write batches taken from the queue at once.
const BATCHES_COUNT_MAX: usize = 256;

/// Turns of the event loop that an entry waits for more writes, if several sessions write concurrently. These
/// turns collect the writes whose bytes have already arrived. A turn without a write costs one poll of the
/// sockets; a saved consensus round is worth about 100 times that.
const TURNS_COUNT: usize = 2;

/// An entry is closed at this size, so that one large batch cannot delay heartbeats.
pub(super) const ENTRY_BYTES_MAX: usize = 256 * 1024;

/// No further entry is added to those in progress at this size, so that followers can report congested disks in time.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 20;

/// Writes of this size need no evictions of their own: a full slice of the smallest keys frees more.
const SLICE_WRITES_BYTES: usize = 8 << 10;

/// Pause between two entries that only evict, because other tasks share the thread.
const EVICT_PAUSE: Duration = Duration::from_millis(2);

/// Maximum time that writes wait for evictions in other partitions: far less than their timeout.
const EVICT_WAIT_MAX: Duration = Duration::from_millis(250);

/// An entry that is about to be proposed.
#[derive(Default)]
struct NewEntry {
    bytes: Vec<u8>,
    weight: usize,
    /// Number of steps at the beginning that evict keys.
    evictions_count: usize,
    /// Their length, with the header. It does not count for the size limit, or it would displace the writes for which they make room.
    evictions_bytes: usize,
    /// The sessions of the other steps, in order.
    waiters: Vec<Waiter>,
    /// The only term in which it may be appended. This leader was ready in it before the store was read, so it had
    /// applied all entries of earlier terms. In a later one, the entry could also follow a seal.
    term: u64,
    time: UnixMillis,
    drafted: DraftedReplies,
    background: Option<BackgroundGuard>,
    /// True if it ends with a record of `MOVE`. Other writes follow after it is applied, and a sync needs it in the log.
    is_closed: bool,
    /// True if its first write batches were jobs: see [`short_replies`].
    has_plain_jobs: bool,
}

/// A session that waits for the outcome of an entry.
struct Waiter {
    /// Number of its steps, including a receipt.
    steps_count: usize,
    /// True if its first step is a receipt, whose reply it does not get.
    begins_with_receipt: bool,
    writer: Option<TrackingId>,
    job: Option<Box<dyn Job>>,
    sender: oneshot::Sender<Result<Vec<Reply<'static>>, WriteError>>,
}

struct Proposer<'p> {
    core: &'p PartitionContext,
    partition: &'p Partition,
    /// The writes that were taken from the queue.
    batches: Vec<WriteBatch>,
    jobs: Jobs,
    held_back: HeldBack,
    pending: InFlight,
    /// The last [gap](decision::gap), and its end.
    gap: Duration,
    gap_end: Instant,
    /// True while memory exceeds its limit: then there are evictions to propose even without writes.
    is_over_limit: bool,
    /// Set while the writes wait for evictions.
    waiting_since: Option<Instant>,
}

/// Serves a partition's queue until its Raft group is closed.
pub(crate) async fn serve(
    core: Arc<PartitionContext>,
    partition: Arc<Partition>,
    mut queue: mpsc::Receiver<WriteBatch>,
) {
    let mut proposer = Proposer {
        core: &core,
        partition: &partition,
        batches: Vec::with_capacity(BATCHES_COUNT_MAX),
        jobs: Jobs::default(),
        held_back: HeldBack::default(),
        pending: InFlight::default(),
        gap: Duration::ZERO,
        gap_end: Instant::now(),
        is_over_limit: false,
        waiting_since: None,
    };
    proposer.run(&mut queue).await;
    queue.close();
    while let Some(batch) = queue.recv().await {
        reject_all(std::iter::once(batch));
    }
    while !proposer.pending.is_empty() {
        proposer.pending.progress(&partition).await;
    }
}

impl Proposer<'_> {
    async fn run(&mut self, queue: &mut mpsc::Receiver<WriteBatch>) {
        let partition = self.partition;
        // Created once for the whole loop: a new future in each round would register and deregister each time.
        let mut closed = RarelyReady::new(Box::pin(partition.group.wait_stopped()));
        let mut batches_count_before = 0;
        loop {
            let is_idle = self.pending.is_empty();
            if is_idle {
                release_clock(partition);
            }
            let waiting_count = self.batches.len() + self.jobs.queue.len();
            let start =
                (waiting_count > 0 && self.waiting_since.is_none()).then(|| self.next_start());
            // Timers are coarse, so each arrival checks the gap, too.
            let is_open = matches!(self.pending.state(), State::Open { .. });
            let receives = is_idle || is_open && waiting_count < BATCHES_COUNT_MAX;
            tokio::select! {
                biased;
                () = &mut closed => break,
                () = self.pending.progress(partition), if !is_idle => continue,
                count = queue.recv_many(&mut self.batches, BATCHES_COUNT_MAX),
                    if receives => if count == 0 { break },
                () = wait_for(start) => {}
                () = partition.over_limit.notified(), if is_idle && !self.is_over_limit => {}
                () = pause(EVICT_PAUSE), if is_idle && self.is_over_limit => {}
                () = pause(DiskPace::POLL_INTERVAL), if is_idle && !self.held_back.is_empty() => {}
            }
            if self.next_start() != Start::Now {
                continue;
            }
            let slow_links = partition.group.slow_links().map(|links| (links, Instant::now()));
            if batches_count_before.max(self.batches.len()) > 1 || !self.jobs.queue.is_empty() {
                collect_ready(queue, &mut self.batches).await;
            }
            batches_count_before = self.batches.len();
            self.held_back.exchange(partition, &mut self.batches, &mut self.jobs);
            // The writes that were just collected may have to run alone.
            if self.next_start() != Start::Now {
                continue;
            }
            if let Some((links, began)) = slow_links {
                self.gap = decision::gap(links, began.elapsed());
                self.gap_end = decision::gap_start(self.gap_end, began) + self.gap;
            }
            self.start().await;
        }
    }

    /// Decides when the waiting work may start. If it must run alone, no other work starts before it.
    fn next_start(&mut self) -> Start {
        let start = decision::decide(self.pending.state(), || self.facts());
        if start == Start::AfterAll {
            self.pending.drain();
        }
        start
    }

    fn facts(&self) -> Facts {
        let Self { core, partition, pending, batches, .. } = self;
        let waiting_bytes: usize = batches.iter().chain(&self.jobs.queue).map(share_bytes).sum();
        let has_seal = batches.iter().any(|batch| batch.is_whole_entry);
        if has_seal {
            partition.trace_overlap(Overlap::Seal);
        }
        let now = Instant::now();
        Facts {
            now,
            gap_end: self.gap_end,
            term: partition.term(now).filter(|_| partition.leads()),
            entries_count: pending.count(),
            bytes: pending.bytes() + waiting_bytes,
            has_seal,
            must_evict: partition.demands.must_wait(&partition.memory)
                || partition.must_evict(core),
            has_long_write: partition.long_writes().delay_others(),
            are_disks_ready: self.held_back.is_empty()
                && partition.group.disk_pace() == DiskPace::Ready,
        }
    }

    /// Starts the next entry, or several for a bulk write.
    async fn start(&mut self) {
        let Self { core, partition, .. } = *self;
        if let State::Open { term } = self.pending.state() {
            eviction::run_due_round(core);
            return self.propose(term).await;
        }
        // Rejected before submission: the only error after which the writes certainly have no effect.
        let Some(term) = partition.group.leader_term() else {
            reject_all(self.batches.drain(..).chain(self.jobs.queue.drain(..)));
            self.is_over_limit = false;
            return;
        };
        if let Some(at) = self.batches.iter().position(|batch| batch.is_whole_entry) {
            let batch = self.batches.remove(at);
            let outcome = match batch.claim() {
                Some(Payload::Seal(attempt)) => Box::pin(seal::log_seal(partition, attempt)).await,
                Some(Payload::StepBack) => Box::pin(step_back::log(core, partition, term)).await,
                Some(Payload::Steps(_) | Payload::Job(_) | Payload::DeferredJob(_)) | None => {
                    return;
                }
            };
            let _ignored = batch.result_sender.send(outcome.map(|()| Vec::new()));
            return;
        }
        eviction::run_due_round(core);
        if partition.demands.must_wait(&partition.memory)
            && self.waiting_since.get_or_insert_with(Instant::now).elapsed() < EVICT_WAIT_MAX
        {
            let mut entry = new_entry(term, self.pending.begin_entry(partition));
            append_evictions(core, partition, &mut entry, 0);
            self.is_over_limit = true;
            return submit(partition, entry, &mut self.pending).await;
        }
        self.waiting_since = None;
        self.propose(term).await;
    }

    /// Proposes entries for the next evictions, for the first jobs, and for the write batches with steps.
    async fn propose(&mut self, term: u64) {
        let Self { core, partition, ref mut batches, ref mut jobs, .. } = *self;
        jobs.queue.extend(batches.extract_if(.., |batch| batch.is_job));
        let time = self.pending.begin_entry(partition);
        let is_turn_of_jobs = !jobs.queue.is_empty() && !jobs.must_yield;
        let has_plain_jobs = is_turn_of_jobs
            && self.pending.is_empty()
            && short_replies::skip_evaluations(partition, &mut jobs.queue, batches);
        let evaluates = is_turn_of_jobs && !has_plain_jobs;
        // An entry evicts for the last jobs, and for the batches that it is sure to have. New jobs may leave no room for any.
        let own_count = if evaluates { 0 } else { count_in_one_entry(batches) };
        let added_bytes = jobs.added_bytes + steps_bytes(&batches[..own_count]) as u64;
        let mut entry = new_entry(term, time);
        let victims_count = match self.pending.is_empty() {
            true => append_evictions(core, partition, &mut entry, added_bytes),
            false => 0,
        };
        self.is_over_limit = victims_count > 0;
        jobs.added_bytes = if self.is_over_limit {
            jobs.added_bytes.saturating_sub(ENTRY_BYTES_MAX as u64)
        } else {
            0
        };
        if evaluates && jobs.added_bytes == 0 {
            let Some(evaluated) = evaluation::add_jobs(self, entry).await else { return };
            entry = evaluated;
        }
        // After a full slice, more may remain to evict. Writes that have already waited for other partitions do not wait again.
        let lacks_room = victims_count >= KEYS_COUNT_MAX
            && needs_own_evictions(&self.batches, own_count)
            && !partition.demands.must_wait(&partition.memory);
        // The time of an entry with a long job is too old for other writes. They get the next entry, too.
        let others_wait = lacks_room || entry.background.is_some() || entry.is_closed;
        let count = if others_wait { own_count } else { self.batches.len() };
        self.jobs.must_yield = is_turn_of_jobs && count < self.batches.len();
        self.propose_batches(NewEntry { has_plain_jobs, ..entry }, count).await;
    }

    /// Proposes this entry with the first write batches, and further ones for those that do not fit.
    async fn propose_batches(&mut self, mut entry: NewEntry, count: usize) {
        let Self { partition, batches, jobs, pending, .. } = self;
        let overlaps = !pending.is_empty();
        entry.bytes.reserve(steps_bytes(&batches[..count]).min(ENTRY_BYTES_MAX));
        let mut remaining = batches.drain(..count).peekable();
        loop {
            prefault(remaining.peek().map_or(0, |batch| batch.steps_bytes)).await;
            add_batches(partition, &mut entry, &mut remaining);
            let has_jobs =
                entry.has_plain_jobs || entry.waiters.first().is_some_and(|it| it.job.is_some());
            let NewEntry { term, time, weight, .. } = entry;
            prefault(entry.bytes.len()).await;
            if overlaps && entry.waiters.iter().any(|it| it.steps_count > 0) {
                let earlier_count = pending.count();
                partition.trace_overlap(Overlap::Entry { bytes: &entry.bytes, earlier_count });
            }
            submit(partition, entry, pending).await;
            if remaining.peek().is_none() {
                return;
            }
            if overlaps
                || weight > ENTRY_BYTES_MAX
                || pending.bytes() >= IN_FLIGHT_BYTES_MAX
                || partition.group.disk_pace() != DiskPace::Ready
            {
                // The time stands still until a long entry is applied, so the TTLs of the others would start too early.
                let remaining = Vec::from_iter(remaining);
                batches.splice(..0, remaining);
                jobs.must_yield = has_jobs;
                return;
            }
            tokio::task::yield_now().await;
            entry = new_entry(term, time);
        }
    }
}

/// Waits for a start that depends only on the time.
async fn wait_for(start: Option<Start>) {
    match start {
        Some(Start::Now) => {}
        Some(Start::At(time)) => tokio::time::sleep_until(time).await,
        Some(Start::AfterProgress | Start::AfterAll) | None => std::future::pending().await,
    }
}

/// Unlike a timer, it costs nothing in a disabled branch.
async fn pause(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Collects the write batches of the sessions that are ready now. Not used for a single writer, which would
/// only wait longer.
async fn collect_ready(queue: &mut mpsc::Receiver<WriteBatch>, batches: &mut Vec<WriteBatch>) {
    for _ in 0..TURNS_COUNT {
        tokio::task::yield_now().await;
        // The sessions run after the task that receives for them.
        yield_to_ready_tasks().await;
        while batches.len() < BATCHES_COUNT_MAX
            && let Ok(batch) = queue.try_recv()
        {
            batches.push(batch);
        }
    }
}

/// Requests an entry, even if it contains only the time, so that replicas may remove expired keys.
pub(crate) async fn propose_time(partition: &Partition, deadline: Instant) {
    let _ignored =
        partition.submit(AdmittedSteps::default(), Source::default()).outcome_by(deadline).await;
}

/// An entry without steps.
fn new_entry(term: u64, time: UnixMillis) -> NewEntry {
    let mut bytes = Vec::with_capacity(256);
    encode_header_of(EntryVersion::V2, &mut bytes, time);
    NewEntry { bytes, term, time, ..NewEntry::default() }
}

/// The length of the steps, without those of sessions that have given up.
fn steps_bytes(batches: &[WriteBatch]) -> usize {
    batches.iter().filter(|it| !it.result_sender.is_closed()).map(|it| it.steps_bytes).sum()
}

/// The share of a write batch in the size limit of an entry.
fn share_bytes(batch: &WriteBatch) -> usize {
    if batch.result_sender.is_closed() { 0 } else { batch.steps_bytes + batch.weight }
}

/// Number of the first write batches that fit into an empty entry. The very first one always does.
fn count_in_one_entry(batches: &[WriteBatch]) -> usize {
    let mut bytes = 0;
    let excess = batches.iter().position(|batch| {
        bytes += share_bytes(batch);
        bytes > ENTRY_BYTES_MAX
    });
    excess.map_or(batches.len(), |at| at.max(1))
}

/// Returns true if the batches after the first ones should wait for an entry that evicts for them. Not after an entry that
/// is half full: no entry evicts much more, and bulk writes would lose their overlap.
fn needs_own_evictions(batches: &[WriteBatch], first_count: usize) -> bool {
    let (first, others) = batches.split_at(first_count);
    first.iter().map(share_bytes).sum::<usize>() < ENTRY_BYTES_MAX / 2
        && steps_bytes(others) > SLICE_WRITES_BYTES
}

/// Adds as many write batches as fit. Cancelled batches are left out.
fn add_batches(
    partition: &Partition,
    entry: &mut NewEntry,
    batches: &mut std::iter::Peekable<impl Iterator<Item = WriteBatch>>,
) {
    let has_move_locks = partition.store.lock().has_move_locks();
    while let Some(batch) = batches.next_if(|batch| {
        let batch_bytes = batch.steps_bytes + batch.weight;
        entry.waiters.is_empty()
            || entry.bytes.len() - entry.evictions_bytes + entry.weight + batch_bytes
                <= ENTRY_BYTES_MAX
    }) {
        let Some(Payload::Steps(steps)) = batch.claim() else { continue };
        if has_move_locks && partition.writes_moving_key(&steps) {
            reject_all(std::iter::once(batch));
            continue;
        }
        let Source { writer, forwarded } = &batch.source;
        if let Some(forwarded) = forwarded {
            if !forwarded.expects(Some(entry.term)) {
                reject_all(std::iter::once(batch));
                continue;
            }
            assert_eq!(forwarded.positions.len(), batch.steps_count, "each step gets a receipt");
            let receipt = Receipt::for_next_steps(forwarded.request, &forwarded.positions);
            encode_receipt(&mut entry.bytes, &receipt);
        }
        entry.weight += batch.weight;
        entry.bytes.extend_from_slice(&steps);
        entry.waiters.push(Waiter {
            steps_count: batch.steps_count + usize::from(forwarded.is_some()),
            begins_with_receipt: forwarded.is_some(),
            writer: *writer,
            job: None,
            sender: batch.result_sender,
        });
    }
}

/// Appends the next evictions, if this node or a follower's node lacks memory. Returns the number of keys.
fn append_evictions(
    core: &PartitionContext,
    partition: &Partition,
    entry: &mut NewEntry,
    added_bytes: u64,
) -> usize {
    let writes = Writes::Entry { bytes: added_bytes };
    let victims = partition.select_victims(core, &partition.store.lock(), writes, entry.time);
    for victims in victims.chunk_by(|one, next| one.slot == next.slot) {
        let keys = victims.iter().map(|victim| &*victim.key).collect();
        encode_step(
            &mut entry.bytes,
            &Step { slot: victims[0].slot, write: Write::Evict { keys } },
        );
        entry.evictions_count += 1;
    }
    entry.evictions_bytes = entry.bytes.len();
    victims.len()
}

fn reject_all(batches: impl Iterator<Item = WriteBatch>) {
    for batch in batches {
        let _ignored = batch.result_sender.send(Err(WriteError::NotDone));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_entry_includes_write_batches_that_arrive_one_turn_later() {
        let (sender, mut queue) = mpsc::channel(2);
        let second_writer = tokio::spawn(async move {
            tokio::task::yield_now().await;
            sender.try_send(WriteBatch::from_steps(Vec::new())).expect("the queue has capacity");
        });
        let mut batches =
            vec![WriteBatch::from_steps(Vec::new()), WriteBatch::from_steps(Vec::new())];
        collect_ready(&mut queue, &mut batches).await;
        assert_eq!(batches.len(), 3);
        second_writer.await.expect("the task completes");
    }
}
