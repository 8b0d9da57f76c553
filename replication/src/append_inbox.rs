//! The appends that a follower gets from one connection: passes them to its Raft core in order, and responds.
//!
//! This runs beside the core, in the executor of the group, so the response is queued in the same turn.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft_rt::MpscReceiver;
use scatterhoard_cluster::{RarelyReady, Responder, Tasks};
use tokio::time::Instant;

use crate::codec;
use crate::pressure::PressureReport;
use crate::raft::Types;
use crate::replica::RaftReplica;
use crate::runtime::{self, Receiver, Sender};

/// Maximum number of queued appends from one leader to one local replica. The sender has at most 8 in flight.
const INBOX_COUNT_MAX: usize = 64;

/// Time for which a response waits until its position is noted. Then the sender gets an error, and retries.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Append {
    pub(crate) request: AppendEntriesRequest<Types>,
    pub(crate) is_marked: bool,
    pub(crate) reply: Responder,
}

/// The queue of a task that ends with the replica, or when this is dropped and all appends are handled.
pub(crate) struct AppendInbox(Sender<Append>);

impl AppendInbox {
    pub(crate) fn start(group: &Arc<RaftReplica>, tasks: &Tasks) -> Self {
        let (sender, appends) = runtime::channel(INBOX_COUNT_MAX);
        group.executor.spawn(tasks.track(serve(Arc::clone(group), appends, tasks.clone())));
        Self(sender)
    }

    /// Returns false if the inbox is full or closed.
    pub(crate) fn try_push(&self, append: Append) -> bool {
        self.0.try_send(append).is_ok()
    }
}

async fn serve(group: Arc<RaftReplica>, mut appends: Receiver<Append>, tasks: Tasks) {
    let serving = async {
        while let Some(append) = appends.recv().await {
            if append.is_marked {
                // Later appends of this connection wait, too.
                Box::pin(group.hold_marked_append(append.request.vote)).await;
            }
            handle_append(&group, append, &tasks).await;
        }
    };
    let stopped = pin!(group.wait_stopped());
    tokio::select! {
        biased;
        () = RarelyReady::new(stopped) => {}
        () = serving => {}
    }
}

async fn handle_append(group: &RaftReplica, Append { request, reply, .. }: Append, tasks: &Tasks) {
    let (before, last) = (request.prev_log_id, request.entries.last().map(|entry| entry.log_id));
    let (applied_by_leader, now) = (last.and(before.min(request.leader_commit)), Instant::now());
    let (term, applied) = (request.vote.leader_id.term, group.applied_index());
    if last.is_some() && group.apply_lag.lock().is_excessive(term, applied, now) {
        // The sender gets an error, and may retry at once. Heartbeats are answered meanwhile.
        let pause = tokio::time::sleep(group.spec().timers.heartbeat());
        return tasks.spawn(async move {
            pause.await;
            drop(reply);
        });
    }
    let is_uncommitted = last > request.leader_commit;
    let Ok(result) = group.raft().append_entries(request).await else { return };
    if !matches!(result, Err(AppendError::HigherVote(_))) {
        group.record_leader_contact();
    }
    if let Some(entry) = applied_by_leader.filter(|_| result.is_ok()) {
        group.apply_lag.lock().observe(term, entry.index, applied, now);
    }
    let mut out = BytesMut::with_capacity(72);
    codec::encode_append_result(&mut out, &result);
    let (pressure, applied) = (group.state_machine().pressure(), group.applied_index());
    PressureReport { pressure, applied_index: applied }.encode(&mut out);
    if let (Some(noted), Ok(matched)) = (group.noted.get(), &result)
        && !noted.covers(*matched)
    {
        let (noted, matched) = (Arc::clone(noted), *matched);
        group.executor.spawn(tasks.track(async move {
            if tokio::time::timeout(NOTE_TIMEOUT, noted.wait_for(matched)).await.is_ok() {
                reply.send(out.freeze());
            }
        }));
        return;
    }
    if !group.durability.is_on() {
        return reply.send(out.freeze());
    }
    let durability = Arc::clone(&group.durability);
    let is_congested = group.transport.taps.is_congested();
    let may_wait = is_uncommitted && result.is_ok() && durability.report().is_appending;
    let Some(stage) = durability.required_stage().filter(|_| may_wait) else {
        durability.report_to_leader(is_congested).encode(&mut out);
        return reply.send(out.freeze());
    };
    // Heartbeats pass meanwhile, and report later progress.
    let timeout = group.spec().timers.heartbeat();
    group.executor.spawn(tasks.track(async move {
        let _late = tokio::time::timeout(timeout, durability.wait_for(last, stage)).await;
        durability.report_to_leader(is_congested).encode(&mut out);
        reply.send(out.freeze());
    }));
}
