//! Forwarding with exactly-once semantics across a failover: if the leader's response is lost, the next leader is
//! asked for the receipts of the writes.
//!
//! A write is logged only in the term that its [`Fence`] names, and with a receipt. A leader of a later term has
//! applied all entries of that term that are ever committed. So it has the reply to the write, or knows that the write
//! has no effect and may be retried, unless it has discarded the receipt. Without an answer by the deadline, the
//! outcome remains unknown.

pub(super) mod combined;
pub(super) mod continued;
pub(crate) mod options;
mod receipts;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_near::{Position, ProofTicket};
use scatterhoard_resp::Protocol;
use scatterhoard_ring::{Database, NodeId, PartitionId};
use scatterhoard_store::RequestId;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::options::SentOptions;
pub(crate) use self::receipts::read_receipts;
use self::receipts::{Answer, Certainty};
use crate::clock::WallClock as _;
use crate::invalidation::replica_reads::catch_up;
use crate::outcome::Outcome;
use crate::peer::forward::{
    self, Fence, ForwardKind, LeaderTerm, Outgoing, Replies, Response, ResponseDeadline, Senders,
    all_with, version_1,
};
use crate::server::context::ServerContext;
use crate::server::request::Effect;

/// A request that takes longer starts to watch for a new leader. Also the maximum pause between two requests for
/// receipts.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Commands for the partitions that one node leads.
pub(super) struct Pipeline {
    pub(super) node: NodeId,
    /// The commands in RESP.
    pub(super) requests: Vec<u8>,
    pub(super) commands: Vec<(PartitionId, Effect)>,
    /// True if the node evaluates some of them, which may take long.
    pub(super) has_atomic: bool,
    pub(super) senders: Senders,
    database: Database,
    protocol: Protocol,
    options: SentOptions,
}

impl Pipeline {
    pub(super) fn new(node: NodeId, database: Database, protocol: Protocol) -> Self {
        Self {
            node,
            requests: Vec::with_capacity(256),
            commands: Vec::new(),
            has_atomic: false,
            senders: Senders::Several,
            database,
            protocol,
            options: SentOptions::default(),
        }
    }
}

/// Sends a pipeline at once. The caller retries the commands that are `NotDone` or `NotCommitted`, in order. No read is
/// `InDoubt`.
///
/// Dropping the future cancels the commands that are still queued at the leader, if it gets the message in time.
pub(super) fn send(
    core: &Arc<ServerContext>,
    pipeline: Pipeline,
    deadline: Instant,
) -> impl Future<Output = Response> + Send + use<> {
    let Pipeline { node, has_atomic, .. } = pipeline;
    let count = pipeline.commands.len();
    let sent = start(core, pipeline, deadline);
    async move {
        let Some((mut request, response)) = sent else {
            return Response::all_with(Outcome::NotDone, count);
        };
        let mut resolve_by = deadline;
        let response = async {
            if let Some(response) = response.await {
                return response;
            }
            let fetch = continued::fetch(&request.core, node, request.fence.request.nonce);
            let response = Box::pin(fetch).await;
            // The wait at the leader does not count.
            resolve_by = Instant::now() + request.core.shared.config.write_timeout;
            forward::decode_response(&request.core.shared.stats, response, count)
        };
        let mut from_successors = Replies::new();
        let successors_know_all = async {
            sleep(CHECK_INTERVAL).await;
            Box::pin(request.ask_successors(&mut from_successors)).await;
        };
        let Response { mut replies, times, positions } = tokio::select! {
            biased;
            response = response => response,
            () = successors_know_all => Response::all_with(Outcome::InDoubt, count),
        };
        request.awaited_node = None;
        if has_atomic && request.core.clients.monitors.is_active() {
            Box::pin(crate::server::clients::monitoring::fetch_calls(
                &request.core,
                (node, request.fence.request),
                &replies,
            ))
            .await;
        }
        if replies.iter().any(|(outcome, _)| *outcome == Outcome::InDoubt) {
            let known = replies.iter_mut().zip(from_successors);
            known.filter(|(it, _)| it.0 == Outcome::InDoubt).for_each(|(it, known)| *it = known);
            let deadline = request.core.shared.postpone(resolve_by);
            if timeout_at(deadline, Box::pin(request.resolve(&mut replies))).await.is_err() {
                // The writes may still wait for disks, where the client's next ones could overtake them.
                forward::cancel(&request.core.shared, node, request.fence.request);
            }
            keep_order(&request.commands, &mut replies);
        } else {
            request.record_positions(&positions);
        }
        Response::new(replies, times)
    }
}

/// Sends a request, and returns it with its response. `None`: it was not sent.
fn start(
    core: &Arc<ServerContext>,
    pipeline: Pipeline,
    deadline: Instant,
) -> Option<(Request, impl Future<Output = Option<Response>> + Send + use<>)> {
    let Pipeline { node, requests, commands, has_atomic, senders, database, protocol, .. } =
        pipeline;
    let fence = fence_for(core, &commands)?;
    let deadline = core.shared.postpone(deadline);
    let respond_by = match has_atomic {
        true => ResponseDeadline::AfterScripts(deadline),
        false => ResponseDeadline::At(deadline),
    };
    let ticket = core.invalidation.replica_reads.begin(database);
    let kind = ForwardKind { senders, wants_positions: ticket.is_some() };
    let count = commands.len();
    let outgoing = Outgoing { node, database, protocol, kind, count, commands: &requests };
    let response = forward::send(&core.shared, outgoing, &fence, respond_by);
    let request = Request {
        core: Arc::clone(core),
        database,
        protocol,
        fence,
        commands,
        awaited_node: Some(node),
        ticket,
        has_positions: false,
    };
    Some((request, response))
}

/// `None`: a partition has lost its leader since the commands were routed.
fn fence_for(core: &ServerContext, commands: &[(PartitionId, Effect)]) -> Option<Fence> {
    let request = RequestId { time: core.shared.wall.now(), nonce: core.shared.rng.next_u64() };
    let (mut fence, routes) =
        (Fence { request, terms: Vec::new() }, core.partitions.routing.load());
    for &(partition, _) in commands {
        if fence.term_of(partition).is_none() {
            fence.terms.push((partition, routes.leadership_of(partition)?.1));
        }
    }
    Some(fence)
}

/// A pipeline that was sent.
struct Request {
    core: Arc<ServerContext>,
    database: Database,
    protocol: Protocol,
    fence: Fence,
    commands: Vec<(PartitionId, Effect)>,
    /// The node that has it, until its response arrives or is lost.
    awaited_node: Option<NodeId>,
    /// Set if it asks for positions, for reads from followers.
    ticket: Option<ProofTicket>,
    /// True if recorded positions cover all its replies. Any other end of a request ends the proofs of its database.
    has_positions: bool,
}

impl Drop for Request {
    fn drop(&mut self) {
        if let Some(node) = self.awaited_node {
            forward::cancel(&self.core.shared, node, self.fence.request);
        }
        if !self.has_positions {
            self.core.invalidation.replica_reads.end_proofs(self.database);
        }
    }
}

impl Request {
    fn record_positions(&mut self, positions: &[(PartitionId, Position)]) {
        let Some(ticket) = self.ticket else { return };
        for &(partition, position) in positions {
            self.core.invalidation.replica_reads.record(ticket, partition, position);
            if self.commands.contains(&(partition, Effect::Reads)) {
                catch_up(&self.core.invalidation, partition, position);
            }
        }
        self.has_positions = positions.len() == self.fence.terms.len();
    }

    /// Waits until all partitions have new leaders, and collects their answers. Returns only if these make the response
    /// unnecessary. Without this, a request to a suspended or cut-off leader would wait until its deadline.
    async fn ask_successors(&self, replies: &mut Replies) {
        let has_ended = |&(partition, term): &(PartitionId, LeaderTerm)| {
            let routes = self.core.partitions.routing.load();
            routes.leadership_of(partition).is_some_and(|(_, it)| it != term)
                || routes.cluster_map().is_some_and(|map| map.is_replaced(partition))
        };
        let mut routes = self.core.partitions.routing.subscribe();
        let _stopped = routes.wait_for(|_| self.fence.terms.iter().all(has_ended)).await.is_err();
        *replies = all_with(Outcome::InDoubt, self.commands.len());
        self.resolve(replies).await;
        let mut ordered = replies.clone();
        keep_order(&self.commands, &mut ordered);
        if ordered.iter().any(|(it, _)| matches!(it, Outcome::InDoubt | Outcome::Cancelled)) {
            std::future::pending().await
        }
    }

    /// Asks the leaders about the writes in doubt, until further answers would not help.
    async fn resolve(&self, replies: &mut Replies) {
        let (mut open, mut routes) =
            (self.fence.terms.clone(), self.core.partitions.routing.subscribe());
        loop {
            routes.mark_unchanged();
            for (partition, term) in std::mem::take(&mut open) {
                if !self.has_write_in_doubt(partition, replies) {
                    continue;
                }
                let fence = Fence { request: self.fence.request, terms: vec![(partition, term)] };
                let answer = receipts::ask(&self.core, &fence, self.protocol).await;
                answer.iter().for_each(|it| self.merge(partition, it, replies));
                if answer.is_none_or(|answer| answer.certainty == Certainty::TermNotEnded)
                    && self.has_write_in_doubt(partition, replies)
                {
                    open.push((partition, term));
                }
            }
            if open.is_empty() {
                return;
            }
            let _changed_or_timeout = timeout(CHECK_INTERVAL, routes.changed()).await;
        }
    }

    fn has_write_in_doubt(&self, partition: PartitionId, replies: &Replies) -> bool {
        let mut outcomes = self.commands.iter().zip(replies);
        outcomes
            .any(|(&it, reply)| it == (partition, Effect::Writes) && reply.0 == Outcome::InDoubt)
    }

    fn merge(&self, partition: PartitionId, answer: &Answer, replies: &mut Replies) {
        for (position, (command, (outcome, reply))) in (0..).zip(self.commands.iter().zip(replies))
        {
            if command.0 != partition || *outcome != Outcome::InDoubt {
                continue;
            }
            match answer.replies.get(&position) {
                Some(recorded) if recorded.is_empty() => {}
                Some(recorded) => {
                    (*outcome, *reply) = (version_1::outcome_of(recorded), recorded.clone())
                }
                None if answer.certainty == Certainty::Complete && command.1 == Effect::Writes => {
                    *outcome = Outcome::NotCommitted
                }
                None => {}
            }
        }
    }
}

/// Prevents the retry of commands that a later one has overtaken. A retry must not see the effect of a later write to its
/// partition, and a retried write would be missing in a later reply.
fn keep_order(commands: &[(PartitionId, Effect)], replies: &mut Replies) {
    let (mut written, mut answered) = (BTreeSet::new(), BTreeSet::new());
    for (&(partition, effect), (outcome, _)) in commands.iter().zip(replies).rev() {
        let is_overtaken = written.contains(&partition)
            || effect == Effect::Writes && answered.contains(&partition);
        *outcome = match (effect, *outcome) {
            (Effect::Reads, Outcome::InDoubt) | (_, Outcome::NotDone) if is_overtaken => {
                Outcome::Cancelled
            }
            (Effect::Reads, Outcome::InDoubt) => Outcome::NotDone,
            (_, Outcome::NotCommitted) if is_overtaken => Outcome::InDoubt,
            (_, other) => other,
        };
        if matches!(outcome, Outcome::Done(_) | Outcome::InDoubt) {
            match effect {
                Effect::Writes => written.insert(partition),
                Effect::Reads => answered.insert(partition),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::Effect::{Reads, Writes};
    use super::Outcome::{Cancelled, InDoubt, NotCommitted, NotDone};
    use super::*;
    use crate::outcome::ReplyKind;

    const DONE: Outcome = Outcome::Done(ReplyKind::Value);

    #[track_caller]
    fn check(pipeline: &[(u16, Effect, Outcome)], expected: &[Outcome]) {
        let commands: Vec<_> = pipeline.iter().map(|it| (PartitionId::new(it.0), it.1)).collect();
        let mut replies = pipeline.iter().map(|it| (it.2, Bytes::new())).collect();
        keep_order(&commands, &mut replies);
        assert_eq!(replies.iter().map(|it| it.0).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_lost_read_is_retried_unless_a_later_write_may_have_changed_its_partition() {
        check(&[(0, Writes, InDoubt), (0, Reads, InDoubt)], &[InDoubt, NotDone]);
        check(&[(0, Reads, InDoubt), (0, Writes, NotDone)], &[NotDone, NotDone]);
        check(&[(0, Reads, InDoubt), (1, Writes, DONE)], &[NotDone, DONE]);
        check(&[(0, Reads, InDoubt), (0, Writes, DONE)], &[Cancelled, DONE]);
        check(&[(0, Reads, InDoubt), (0, Writes, InDoubt)], &[Cancelled, InDoubt]);
    }

    #[test]
    fn a_write_is_not_retried_after_a_later_command_of_its_partition() {
        check(&[(0, Writes, NotDone), (0, Writes, DONE)], &[Cancelled, DONE]);
        check(&[(0, Writes, NotCommitted), (0, Writes, DONE)], &[InDoubt, DONE]);
        check(&[(0, Writes, NotCommitted), (0, Reads, InDoubt)], &[NotCommitted, NotDone]);
        check(&[(0, Writes, NotDone), (0, Reads, DONE)], &[Cancelled, DONE]);
        check(&[(0, Writes, NotDone), (0, Writes, Cancelled)], &[NotDone, Cancelled]);
        check(&[(0, Writes, NotDone), (1, Writes, DONE)], &[NotDone, DONE]);
    }
}
