//! Write batching (group commit): combines the queued writes of a partition into one log entry at a time, and
//! returns their results. An entry has evictions, then the effects of jobs, then other writes.

mod evaluation;
mod held_back;
mod in_flight;
mod seal;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::StreamExt;
use scatterhoard_cluster::{RarelyReady, prefault};
use scatterhoard_replication::copy::DiskPace;
use scatterhoard_replication::failpoints::{self, Failpoint, GroupIncarnation, TraceEvent};
use scatterhoard_replication::{ApplyResult, ProposeError, yield_to_ready_tasks};
use scatterhoard_ring::Feature;
use scatterhoard_store::{
    EntryVersion, Receipt, Reply, Step, UnixMillis, Write, encode_header_of, encode_receipt,
    encode_step,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use self::evaluation::Jobs;
use self::held_back::HeldBack;
use self::in_flight::{InFlight, release_clock_late};
use crate::partition::admission::AdmittedSteps;
use crate::partition::context::PartitionContext;
use crate::partition::eviction::{
    self,
    decision::{KEYS_COUNT_MAX, Writes},
};
use crate::partition::job::{BackgroundGuard, Job};
use crate::partition::listener::{ProposedEntry, TrackingId};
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
    /// The only term in which it may be appended. Set by jobs and forwarded writes, or else before the proposal.
    term: Option<u64>,
    background: Option<BackgroundGuard>,
    /// True if it ends with a record of `MOVE`. Other writes follow after it is applied, and a sync needs it in the log.
    is_closed: bool,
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

/// Serves a partition's queue until its Raft group is closed. Writes that arrive while entries are in progress go
/// into the next entry: a consensus round costs the same CPU for any number of writes.
pub(crate) async fn serve(
    core: Arc<PartitionContext>,
    partition: Arc<Partition>,
    mut queue: mpsc::Receiver<WriteBatch>,
) {
    let mut pending = InFlight::default();
    let mut batches = Vec::with_capacity(BATCHES_COUNT_MAX);
    let mut jobs = Jobs::default();
    let mut held_back = HeldBack::default();
    // Created once for the whole loop: a new future in each round would register and deregister each time.
    let group = Arc::clone(&partition.group);
    let mut closed = RarelyReady::new(Box::pin(group.wait_stopped()));
    let mut batches_count_before = 0;
    // True while memory exceeds its limit: then there are evictions to propose even without writes.
    let mut is_over_limit = false;
    // Set while the writes wait for evictions.
    let mut waiting_since: Option<Instant> = None;
    loop {
        if pending.is_empty() {
            pending.finish(&partition);
        }
        let has_leftovers =
            waiting_since.is_none() && (!jobs.queue.is_empty() || !batches.is_empty());
        let is_idle = pending.is_empty();
        tokio::select! {
            biased;
            () = &mut closed => break,
            Some(()) = pending.completions.next() => continue,
            () = release_clock_late(&partition, &pending.entries),
                if !is_idle && partition.clock.is_held() => continue,
            count = queue.recv_many(&mut batches, BATCHES_COUNT_MAX),
                if is_idle => if count == 0 { break },
            () = std::future::ready(()), if is_idle && has_leftovers => {}
            () = partition.over_limit.notified(), if is_idle && !is_over_limit => {}
            () = tokio::time::sleep(EVICT_PAUSE), if is_idle && is_over_limit => {}
            () = tokio::time::sleep(DiskPace::POLL_INTERVAL), if is_idle && !held_back.is_empty() => {}
        }
        if batches_count_before.max(batches.len()) > 1 || !jobs.queue.is_empty() {
            collect_ready(&mut queue, &mut batches).await;
        }
        batches_count_before = batches.len();
        held_back.exchange(&partition, &mut batches, &mut jobs);
        // Rejected before submission: the only error after which the writes certainly have no effect.
        let Some(term) = partition.group.leader_term() else {
            reject_all(batches.drain(..).chain(jobs.queue.drain(..)));
            is_over_limit = false;
            continue;
        };
        if let Some(at) = batches.iter().position(|batch| batch.is_seal) {
            Box::pin(seal::log_seal(&partition, batches.remove(at))).await;
            continue;
        }
        eviction::run_due_round(&core);
        if partition.demands.must_wait(&partition.memory)
            && waiting_since.get_or_insert_with(Instant::now).elapsed() < EVICT_WAIT_MAX
        {
            let no_writes = (&mut Vec::new(), &mut Jobs::default());
            propose(&core, (&partition, term), no_writes, &mut pending).await;
            is_over_limit = true;
            continue;
        }
        waiting_since = None;
        is_over_limit =
            propose(&core, (&partition, term), (&mut batches, &mut jobs), &mut pending).await;
    }
    close(queue, pending).await;
}

/// Rejects the queued writes, and completes the entries in flight.
async fn close(mut queue: mpsc::Receiver<WriteBatch>, mut pending: InFlight) {
    queue.close();
    while let Some(batch) = queue.recv().await {
        reject_all(std::iter::once(batch));
    }
    while pending.completions.next().await.is_some() {}
}

/// Proposes entries for the write batches with steps, for the first jobs, and for the next evictions. No entry may
/// be in progress. Returns true if something was evicted.
///
/// They are appended only in a term in which this leader was ready. In a later one, they could follow a seal.
async fn propose(
    core: &PartitionContext,
    (partition, term): (&Partition, u64),
    (batches, jobs): (&mut Vec<WriteBatch>, &mut Jobs),
    pending: &mut InFlight,
) -> bool {
    assert!(pending.is_empty(), "jobs and evictions read the state after all earlier entries");
    jobs.queue.extend(batches.extract_if(.., |batch| batch.is_job));
    // An entry evicts for the last jobs, and for the batches that it is sure to have. New jobs may leave no room for any.
    let is_turn_of_jobs = !jobs.queue.is_empty() && !jobs.must_yield;
    let own_count = if is_turn_of_jobs { 0 } else { count_in_one_entry(batches) };
    let added_bytes = jobs.added_bytes + steps_bytes(&batches[..own_count]) as u64;
    // Only the first entry evicts. Keys are chosen from the current store, and an entry in progress might give
    // such a key a new value first.
    let (mut entry, now) = begin_entry(core, partition);
    let victims_count = append_evictions(core, partition, &mut entry, (now, added_bytes));
    let has_evicted = victims_count > 0;
    jobs.added_bytes =
        if has_evicted { jobs.added_bytes.saturating_sub(ENTRY_BYTES_MAX as u64) } else { 0 };
    if is_turn_of_jobs && jobs.added_bytes == 0 {
        let Some(evaluated) = evaluation::add_jobs(core, partition, entry, jobs).await else {
            return false;
        };
        entry = evaluated;
    }
    // After a full slice, more may remain to evict. Writes that have already waited for other partitions do not wait again.
    let lacks_room = victims_count >= KEYS_COUNT_MAX
        && needs_own_evictions(batches, own_count)
        && !partition.demands.must_wait(&partition.memory);
    // The time of an entry with a long job is too old for other writes. They get the next entry, too.
    let others_wait = lacks_room || entry.background.is_some() || entry.is_closed;
    let count = if others_wait { own_count } else { batches.len() };
    jobs.must_yield = is_turn_of_jobs && count < batches.len();
    entry.bytes.reserve(steps_bytes(&batches[..count]).min(ENTRY_BYTES_MAX));
    let mut remaining = batches.drain(..count).peekable();
    loop {
        prefault(remaining.peek().map_or(0, |batch| batch.steps_bytes)).await;
        add_batches(partition, &mut entry, &mut remaining);
        let has_jobs = entry.waiters.first().is_some_and(|it| it.job.is_some());
        entry.term = entry.term.or(Some(term));
        let may_be_long = entry.weight > ENTRY_BYTES_MAX;
        prefault(entry.bytes.len()).await;
        if pending.is_empty()
            && !entry.is_closed
            && partition.group.leader_term() == entry.term
            && let Some(replies) = partition.apply_unlogged(&entry.bytes)
        {
            send_replies(replies, entry.waiters, entry.evictions_count);
        } else {
            submit(partition, entry, pending).await;
        }
        if remaining.peek().is_none() {
            return has_evicted;
        }
        if may_be_long
            || pending.bytes() >= IN_FLIGHT_BYTES_MAX
            || partition.group.disk_pace() != DiskPace::Ready
        {
            // The time stands still until a long entry is applied, so the TTLs of the others would start too early.
            let remaining = Vec::from_iter(remaining);
            batches.splice(..0, remaining);
            jobs.must_yield = has_jobs;
            return has_evicted;
        }
        tokio::task::yield_now().await;
        (entry, _) = begin_entry(core, partition);
    }
}

/// Proposes an entry, if it is needed.
async fn submit(partition: &Partition, entry: NewEntry, pending: &mut InFlight) {
    let NewEntry { bytes, evictions_count: skipped, waiters, term, background, .. } = entry;
    let incarnation = partition.group.spec().incarnation();
    let written = waiters.iter().any(|it| it.steps_count > 0).then(|| Arc::clone(&partition.group));
    // Jobs without effects are reads: they need no entry if the lease is valid after their evaluation. There are no
    // waiters at all if they have cancelled their writes.
    if skipped == 0 && waiters.iter().all(|it| it.job.is_some() && it.steps_count == 0) {
        if waiters.is_empty() {
            return;
        }
        if partition.term(Instant::now()) == term {
            failpoints::emit(|| TraceEvent::ServedRead { group: incarnation, by_lease: true });
            return send_replies(Ok(Vec::new()), waiters, 0);
        }
    }
    let entry = Bytes::from(bytes);
    if waiters.iter().any(|waiter| waiter.writer.is_some()) {
        let writers = waiters.iter().map(|waiter| (waiter.steps_count, waiter.writer)).collect();
        partition.listener.entry_proposed(ProposedEntry { entry: entry.clone(), skipped, writers });
    }
    pending.entries.push(entry.clone());
    failpoints::failpoint(Failpoint::BeforePropose).await;
    match partition.group.propose_in(entry, term).await {
        Ok(outcome) => {
            let evicted_from = (skipped > 0).then(|| Arc::clone(&partition.group));
            let completion = async move {
                let outcome = outcome.await;
                if let Some(group) = evicted_from {
                    group.record_eviction();
                }
                failpoints::failpoint(Failpoint::BeforeReply).await;
                let outcome = match written.filter(|_| outcome.is_ok()) {
                    Some(group) if !group.confirm_disks().await => Err(ProposeError::InDoubt),
                    Some(_) | None => outcome,
                };
                send_results(incarnation, outcome, waiters, skipped);
                drop(background);
            };
            pending.completions.push_back(completion.boxed());
        }
        Err(error) => send_results(incarnation, Err(error), waiters, skipped),
    }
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

/// An entry without steps, and its time. Reads use that time, too, until no entry is in progress.
fn begin_entry(core: &PartitionContext, partition: &Partition) -> (NewEntry, UnixMillis) {
    let (mut bytes, now) = (Vec::with_capacity(256), partition.clock.hold(Instant::now()));
    let version =
        if core.shared.allows(Feature::LongCommands) { EntryVersion::V2 } else { EntryVersion::V1 };
    encode_header_of(version, &mut bytes, now);
    (NewEntry { bytes, ..NewEntry::default() }, now)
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
            let term = entry.term.or_else(|| partition.group.leader_term());
            if !forwarded.expects(term) {
                reject_all(std::iter::once(batch));
                continue;
            }
            assert_eq!(forwarded.positions.len(), batch.steps_count, "each step gets a receipt");
            entry.term = term;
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
    (now, added_bytes): (UnixMillis, u64),
) -> usize {
    let writes = Writes::Entry { bytes: added_bytes };
    let victims = partition.select_victims(core, &partition.store.lock(), writes, now);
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

fn send_results(
    incarnation: GroupIncarnation,
    outcome: Result<ApplyResult, ProposeError>,
    waiters: Vec<Waiter>,
    skipped: usize,
) {
    match &outcome {
        Ok(_) => failpoints::emit(|| TraceEvent::Acknowledged { group: incarnation }),
        Err(ProposeError::InDoubt) => {
            failpoints::emit(|| TraceEvent::InDoubt { group: incarnation })
        }
        Err(ProposeError::NotLeader) => {}
    }
    let replies = match outcome {
        Ok(result) => result.downcast::<Vec<Reply<'static>>>().ok_or(WriteError::InDoubt),
        Err(ProposeError::NotLeader) => Err(WriteError::NotDone),
        Err(ProposeError::InDoubt) => Err(WriteError::InDoubt),
    };
    send_replies(replies, waiters, skipped);
}

/// Distributes the replies to the steps of an entry, without the first `skipped`.
fn send_replies(
    replies: Result<Vec<Reply<'static>>, WriteError>,
    waiters: Vec<Waiter>,
    skipped: usize,
) {
    let mut replies = replies.map(|replies| replies.into_iter().skip(skipped));
    for Waiter { steps_count, begins_with_receipt, job, sender, .. } in waiters {
        let own = match &mut replies {
            Ok(replies) => {
                assert!(replies.len() >= steps_count, "each step must have one reply");
                // A job has its own results.
                let unused_count =
                    if job.is_some() { steps_count } else { begins_with_receipt.into() };
                job.into_iter().for_each(Job::complete);
                replies.take(unused_count).for_each(drop);
                Ok(replies.take(steps_count - unused_count).collect())
            }
            Err(error) => Err(*error),
        };
        // A session that has ended does not need its result.
        let _ignored = sender.send(own);
    }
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
