//! Gives a complete entry to Raft, and its outcome to the sessions that wait for it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use scatterhoard_replication::failpoints::{self, Failpoint, GroupIncarnation, TraceEvent};
use scatterhoard_replication::{ApplyResult, ProposeError};
use scatterhoard_store::{LogEntry, Reply};
use tokio::time::Instant;

use super::in_flight::InFlight;
use super::{NewEntry, Waiter};
use crate::partition::job::Job;
use crate::partition::listener::ProposedEntry;
use crate::partition::{Partition, WriteError};

/// Returns true if no entry may follow this one while it is in flight.
fn runs_alone(partition: &Partition, entry: &NewEntry) -> bool {
    let is_long = |it| partition.store.lock().may_begin_long_work(&it);
    entry.evictions_count > 0
        || entry.is_closed
        || entry.background.is_some()
        || partition.group.slow_links().is_none()
        || LogEntry::parse(&entry.bytes).is_ok_and(is_long)
}

/// Applies or proposes an entry, if it is needed.
pub(super) async fn submit(partition: &Partition, entry: NewEntry, pending: &mut InFlight) {
    if pending.is_empty()
        && !entry.is_closed
        && partition.group.leader_term() == Some(entry.term)
        && let Some(replies) = partition.apply_unlogged(&entry.bytes)
    {
        return send_replies(replies, entry.waiters, entry.evictions_count);
    }
    let is_last = runs_alone(partition, &entry);
    let NewEntry { bytes, weight, evictions_count: skipped, waiters, term, .. } = entry;
    let NewEntry { drafted, background, .. } = entry;
    let incarnation = partition.group.spec().incarnation();
    let written = waiters.iter().any(|it| it.steps_count > 0).then(|| Arc::clone(&partition.group));
    // Jobs without effects are reads: they need no entry if the lease is valid after their evaluation. There are no
    // waiters at all if they have cancelled their writes.
    if skipped == 0 && waiters.iter().all(|it| it.job.is_some() && it.steps_count == 0) {
        if waiters.is_empty() {
            return;
        }
        if partition.term(Instant::now()) == Some(term) {
            failpoints::emit(|| TraceEvent::ServedRead { group: incarnation, by_lease: true });
            return pending.add_readers(partition, waiters);
        }
    }
    let entry = Bytes::from(bytes);
    if waiters.iter().any(|waiter| waiter.writer.is_some()) {
        let writers = waiters.iter().map(|waiter| (waiter.steps_count, waiter.writer)).collect();
        partition.listener.entry_proposed(ProposedEntry { entry: entry.clone(), skipped, writers });
    }
    failpoints::failpoint(Failpoint::BeforePropose).await;
    let proposed = partition.group.propose_in(entry.clone(), Some(term)).await;
    let evicted_from = (skipped > 0).then(|| Arc::clone(&partition.group));
    let completion = async move {
        let outcome = async { proposed?.await }.await;
        if let Some(group) = evicted_from {
            group.record_eviction();
        }
        failpoints::failpoint(Failpoint::BeforeReply).await;
        let outcome = match written.filter(|_| outcome.is_ok()) {
            Some(group) if !group.confirm_disks().await => Err(ProposeError::InDoubt),
            Some(_) | None => outcome,
        };
        let replies = replies_of(incarnation, outcome).inspect(|it| drafted.assert_applied(it));
        let is_done = replies.is_ok();
        send_replies(replies, waiters, skipped);
        drop(background);
        is_done
    };
    pending.push(entry, weight, term, completion.boxed());
    if is_last {
        pending.drain();
    }
}

fn replies_of(
    incarnation: GroupIncarnation,
    outcome: Result<ApplyResult, ProposeError>,
) -> Result<Vec<Reply<'static>>, WriteError> {
    match &outcome {
        Ok(_) => failpoints::emit(|| TraceEvent::Acknowledged { group: incarnation }),
        Err(ProposeError::InDoubt) => {
            failpoints::emit(|| TraceEvent::InDoubt { group: incarnation })
        }
        Err(ProposeError::NotLeader) => {}
    }
    match outcome {
        Ok(result) => result.downcast::<Vec<Reply<'static>>>().ok_or(WriteError::InDoubt),
        Err(ProposeError::NotLeader) => Err(WriteError::NotDone),
        Err(ProposeError::InDoubt) => Err(WriteError::InDoubt),
    }
}

/// Distributes the replies to the steps of an entry, without the first `skipped`.
pub(super) fn send_replies(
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
