//! Evaluation by the leader: adds the effects of jobs to an entry.
//!
//! The effects are valid only if the entry directly follows the state that the jobs have read. So their draft replays the
//! entries in flight, all entries come from the proposer, and the entry is appended only in the term of the evaluation.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_store::Receipt;
use tokio::time::Instant;

use super::decision::replay_budget;
use super::{ENTRY_BYTES_MAX, NewEntry, Proposer, Waiter, reject_all};
use crate::partition::draft::{Draft, DraftSize};
use crate::partition::job::{INLINE_TIME, Job, Place, Progress};
use crate::partition::long_work::off_loop;
use crate::partition::{ForwardedWrites, Partition, Payload, WriteBatch, WriteError};

/// Copies of this size are freed in a few milliseconds.
const FREED_BYTES_MAX: usize = 4 << 20;

/// A deferred job is cancelled after this time.
const DEFERRED_TIME_MAX: Duration = Duration::from_mins(5);

/// Pause between two checks whether a deferred job can start.
const DEFERRED_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The jobs that wait for their evaluation.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) queue: VecDeque<WriteBatch>,
    /// Memory that the last jobs may have added. A short script can write more than one entry evicts, so while
    /// memory is over its limit, the next jobs wait until as much was evicted.
    pub(super) added_bytes: u64,
    /// True if other writes have waited for a long job. The next entry is theirs.
    pub(super) must_yield: bool,
}

impl Jobs {
    /// Makes a claimed job that has done nothing the next one.
    fn put_back(&mut self, batch: WriteBatch, job: Box<dyn Job>) {
        if !batch.result_sender.is_closed() {
            *batch.payload.lock() = Some(Payload::Job(job));
            self.queue.push_front(batch);
        }
    }
}

/// Evaluates the first jobs, as many as fit into the entry and into a few milliseconds. `None`: the entry is
/// dropped, because the jobs must wait for those in flight, or the runtime has stopped.
pub(super) async fn add_jobs(proposer: &mut Proposer<'_>, mut entry: NewEntry) -> Option<NewEntry> {
    let Proposer { core, partition, jobs, pending, gap, .. } = proposer;
    let store = Arc::clone(&partition.store);
    let bytes = take(&mut entry.bytes);
    let term = entry.term;
    let Some(mut draft) = Draft::new(store, pending.logged(), bytes, replay_budget(*gap)) else {
        pending.drain();
        return None;
    };
    draft.is_sending_snapshot = partition.group.is_sending_snapshot();
    let earlier_keys_bytes = draft.size().copied_bytes;
    let mut now = Instant::now();
    let close_at = now + INLINE_TIME;
    while let Some(batch) = jobs.queue.pop_front() {
        let Some(Payload::Job(mut job)) = batch.claim() else { continue };
        if batch.source.forwarded.as_ref().is_some_and(|it| !it.expects(Some(term))) {
            reject_all(std::iter::once(batch));
            continue;
        }
        let before = draft.size();
        let place = Place::Inline { until: now + INLINE_TIME };
        let mut progress = job.evaluate(&mut draft, term, place);
        if progress == Progress::Interrupted && draft.overlaps() {
            jobs.put_back(batch, job);
            pending.drain();
            break;
        }
        if progress == Progress::Interrupted {
            let deadline =
                now + core.shared.config.script_timeout + core.shared.config.write_timeout;
            let guard;
            (job, draft, progress, guard) =
                Box::pin(partition.background.run((job, draft), term, deadline)).await?;
            entry.background = Some(guard);
        }
        if progress == Progress::Deferred {
            core.shared.tasks.spawn(defer(partition, batch, job));
            break;
        }
        entry.waiters.push(end_job(&mut draft, before, batch, job));
        let size = draft.size();
        now = Instant::now();
        let is_full = (size.bytes + size.weight).max(size.copied_bytes) >= ENTRY_BYTES_MAX;
        if is_full || draft.is_closed || now >= close_at || entry.background.is_some() {
            break;
        }
    }
    let DraftSize { weight, copied_bytes, long_bytes, .. } = draft.size();
    jobs.added_bytes = (copied_bytes + long_bytes).saturating_sub(earlier_keys_bytes) as u64;
    entry.is_closed = draft.is_closed;
    entry.drafted = take(&mut draft.replies);
    let bytes = into_entry(partition, draft, entry.background.is_some()).await;
    Some(NewEntry { bytes, weight, ..entry })
}

/// Ends the steps of a job that began when the draft had this size.
fn end_job(draft: &mut Draft, before: DraftSize, batch: WriteBatch, job: Box<dyn Job>) -> Waiter {
    // Requests without effects need no receipt: they can be repeated.
    if let Some(forwarded) = &batch.source.forwarded
        && (draft.size().steps_count > before.steps_count || job.has_messages())
    {
        add_receipt(draft, forwarded, &*job);
    }
    let steps_count = draft.size().steps_count - before.steps_count;
    let writer = batch.source.writer.filter(|_| !job.has_tracked_keys());
    let sender = batch.result_sender;
    Waiter { steps_count, begins_with_receipt: false, writer, job: Some(job), sender }
}

fn add_receipt(draft: &mut Draft, forwarded: &ForwardedWrites, job: &dyn Job) {
    let replies = job.recorded_replies();
    let recorded = forwarded.positions.iter().zip(&replies).filter(|(_, reply)| reply.is_some());
    let positions: Vec<_> = recorded.map(|(&position, _)| position).collect();
    let replies = replies.iter().flatten().map(|reply| &reply[..]);
    draft.add_receipt(&Receipt::with_replies(forwarded.request, &positions, replies));
}

/// Drops the copies of a draft: on another thread, if they are large collections or many keys.
async fn into_entry(partition: &Partition, draft: Draft, has_long_job: bool) -> Vec<u8> {
    let DraftSize { copied_bytes, long_bytes, .. } = draft.size();
    if long_bytes == 0 && !(has_long_job && copied_bytes > FREED_BYTES_MAX) {
        return draft.into_entry();
    }
    let _guard = partition.long_writes().begin();
    Box::pin(off_loop(|| draft.into_entry())).await
}

/// Queues a job again after the snapshots in progress. Other writes continue, and its session may cancel it.
fn defer(
    partition: &Partition,
    batch: WriteBatch,
    job: Box<dyn Job>,
) -> impl Future<Output = ()> + use<> {
    *batch.payload.lock() = Some(Payload::DeferredJob(job));
    let (group, queue) = (Arc::clone(&partition.group), partition.queue.clone());
    let (long_writes, deadline) =
        (Arc::clone(partition.long_writes()), Instant::now() + DEFERRED_TIME_MAX);
    async move {
        loop {
            tokio::time::sleep(DEFERRED_CHECK_INTERVAL).await;
            if batch.result_sender.is_closed()
                || group.has_lost_quorum()
                || Instant::now() >= deadline
            {
                let _ignored = batch.result_sender.send(Err(WriteError::Cancelled));
                return;
            }
            if !group.is_sending_snapshot() || !group.is_leader() {
                break;
            }
        }
        // The timeout of the session has usually passed.
        let _guard = long_writes.begin();
        {
            let mut payload = batch.payload.lock();
            let Some(Payload::DeferredJob(job)) = payload.take() else { return };
            *payload = Some(Payload::Job(job));
        }
        reject_all(queue.send(batch).await.err().map(|it| it.0).into_iter());
    }
}
