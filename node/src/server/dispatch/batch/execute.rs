//! Second half of a batch: starts its runs and requests, waits for the results, and writes the replies in order.

use std::future::Future;

use bytes::{Buf, Bytes};
use futures_util::future::{Either, join_all};
use scatterhoard_command::CommandSpec;
use scatterhoard_replication::failpoints::{self, Failpoint};
use scatterhoard_ring::NodeId;
use tokio::time::Instant;

use super::near_reads::load_near_reads;
use super::retry::Backlog;
use super::{Batch, Part, PartKind, Role};
use crate::outcome::{Outcome, ReplyKind};
use crate::peer::forward::{CommandTime, Response, Senders};
use crate::server::dispatch::messages::publish;
use crate::server::execute::result::CommandResult;
use crate::server::execute::round::READ_WORK_BYTES_MAX;
use crate::server::execute::run::{Run, complete_runs};
use crate::server::forward::{self, Pipeline, combined};
use crate::server::request::Effect;

/// Number of commands for which an empty batch keeps its memory.
const PARTS_KEPT_COUNT_MAX: usize = 256;

/// Ready replies of this size are copied, so that the round keeps its buffer.
const COPIED_BYTES_MAX: usize = 16 << 10;

/// The replies that the runs do not have.
pub(super) struct Responses {
    /// The rest of [`Round::ready`](super::Round::ready), and its position there.
    ready: (Bytes, usize),
    forwarded: Vec<(NodeId, Response)>,
    /// The lanes with a command that will be retried.
    interrupted: Vec<usize>,
}

impl Batch {
    /// Executes the batch and appends the replies to `out`, in the order of the requests. `buffer` contains the requests.
    /// Returns false if it has stopped because `out` is large: the caller sends that, and calls again.
    pub(crate) async fn finish(&mut self, buffer: &[u8], out: &mut Vec<u8>) -> bool {
        if self.backlog.is_none() {
            self.confirm_reads().await;
            if self.must_wait {
                self.finish_and_wait(buffer, out).await;
            } else {
                self.collect_times(&[]);
                self.keep_slow_commands(buffer);
                self.finish_at_once(out, |_, _| {});
            }
            self.clear();
        }
        if let Some(backlog) = &mut self.backlog {
            let kind = Box::pin(backlog.serve(buffer, out)).await;
            self.slow_commands.append(&mut backlog.batch.slow_commands);
            let Some(kind) = kind else { return false };
            (self.backlog, self.last_kind) = (None, kind);
        }
        self.prepare_next().await;
        true
    }

    /// The same without retries, which are left to the peer: it knows the routes and the scripts. Reports the outcome of
    /// each command and the length of its reply, and returns their times.
    pub(crate) async fn finish_for_peer(
        &mut self,
        out: &mut Vec<u8>,
        mut each: impl FnMut(Outcome, usize),
    ) -> Vec<CommandTime> {
        self.confirm_reads().await;
        if self.must_wait {
            let mut responses = self.execute().await;
            for part in std::mem::take(&mut self.parts) {
                let result = self.result_of(&mut responses, &part);
                let (outcome, before) = (result.outcome(), out.len());
                match result.is_large() {
                    true => Box::pin(result.put_large(out, self.round.context.protocol)).await,
                    false => result.put(out, self.round.context.protocol),
                }
                each(outcome, out.len() - before);
            }
        } else {
            self.collect_times(&[]);
            self.finish_at_once(out, each);
        }
        self.clear();
        self.prepare_next().await;
        std::mem::take(&mut self.times)
    }

    /// Checks the leases against the clock, after the reads.
    #[inline]
    pub(super) async fn confirm_reads(&mut self) {
        if self.round.read_work_bytes >= READ_WORK_BYTES_MAX {
            tokio::task::yield_now().await;
        }
        if self.runs.iter().any(Run::has_lease) {
            failpoints::failpoint(Failpoint::AfterRead).await;
            let now = Instant::now();
            self.runs.iter_mut().for_each(|run| self.must_wait |= !run.confirm_lease(now));
        }
    }

    /// The common case, a pipeline of reads: no waiting and no reordering.
    #[inline]
    fn finish_at_once(&mut self, out: &mut Vec<u8>, mut each: impl FnMut(Outcome, usize)) {
        let mut start = 0;
        for part in &self.parts {
            self.count_reply(part.ready_kind, &self.round.ready[start..part.ready_end], part.spec);
            each(Outcome::Done(part.ready_kind), part.ready_end - start);
            (start, self.last_kind) = (part.ready_end, part.ready_kind);
        }
        if out.is_empty() {
            std::mem::swap(out, &mut self.round.ready);
        } else {
            out.extend_from_slice(&self.round.ready);
        }
    }

    /// Appends the replies up to the first part that needs more work. The backlog gets the rest.
    pub(super) async fn finish_and_wait(&mut self, buffer: &[u8], out: &mut Vec<u8>) {
        let mut responses = self.execute().await;
        self.keep_slow_commands(buffer);
        let mut parts = std::mem::take(&mut self.parts);
        for (number, part) in parts.drain(..).enumerate() {
            if self.put_if_ready(&mut responses, &part, out) {
                continue;
            }
            let result = self.result_of(&mut responses, &part);
            let is_whole = part.copy.as_ref().is_none_or(|copy| copy.piece.is_none());
            if self.backlog.is_none() && is_whole && matches!(result.outcome(), Outcome::Done(_)) {
                self.put_result(result, part.spec, out).await;
            } else {
                let mut backlog =
                    self.backlog.take().unwrap_or_else(|| Backlog::after(self, number));
                backlog.push(part, result, buffer);
                self.backlog = Some(backlog);
            }
        }
        self.parts = parts;
    }

    /// Appends a short reply that was known before the wait. A [`CommandResult`] would cost more than its command.
    fn put_if_ready(&mut self, responses: &mut Responses, part: &Part, out: &mut Vec<u8>) -> bool {
        let (rest, start) = &mut responses.ready;
        let is_ready = matches!(part.kind, PartKind::Ready)
            && part.copy.is_none()
            && self.backlog.is_none()
            && rest.len() <= COPIED_BYTES_MAX;
        if is_ready {
            let reply = &rest[..part.ready_end - *start];
            out.extend_from_slice(reply);
            self.count_reply(part.ready_kind, reply, part.spec);
            rest.advance(reply.len());
            (*start, self.last_kind) = (part.ready_end, part.ready_kind);
        }
        is_ready
    }

    /// Starts all runs and requests, and waits for them.
    pub(super) async fn execute(&mut self) -> Responses {
        let deadline = self.round.now + self.round.core.shared.config.write_timeout;
        let deadline = self.round.context.deadline().map_or(deadline, |it| it.min(deadline));
        // Before the first await: the order of the sessions' calls is the order in the log.
        self.runs.iter_mut().for_each(|run| run.submit(&self.round));
        let (is_local, mut forwarded) =
            (self.remotes.is_empty() && self.near_reads.is_empty(), Vec::new());
        if is_local {
            complete_runs(&self.round, &mut self.runs, deadline, &mut self.timer).await;
        } else {
            self.count_forwarded();
            let sent = self.send_remotes(deadline);
            ((), forwarded, ()) = tokio::join!(
                complete_runs(&self.round, &mut self.runs, deadline, &mut self.timer),
                join_all(sent),
                load_near_reads(&self.round.core, &mut self.near_reads),
            );
            self.guard.release();
            self.has_long_replies = combined::are_long(&forwarded).unwrap_or(self.has_long_replies);
        }
        self.collect_times(&forwarded);
        let ready = if self.round.ready.len() <= COPIED_BYTES_MAX {
            Bytes::copy_from_slice(&self.round.ready)
        } else {
            std::mem::take(&mut self.round.ready).into()
        };
        Responses { ready: (ready, 0), forwarded, interrupted: Vec::new() }
    }

    fn send_remotes(
        &mut self,
        deadline: Instant,
    ) -> Vec<impl Future<Output = (NodeId, Response)> + Send + use<>> {
        let core = &self.round.core;
        let may_combine = self.role == Role::Session && !self.has_long_replies;
        let send = |mut pipeline: Pipeline| {
            let node = pipeline.node;
            let sent = if may_combine && pipeline.senders == Senders::Several {
                Either::Left(combined::send(core, pipeline, deadline))
            } else {
                pipeline.senders = Senders::One;
                Either::Right(Box::pin(forward::send(core, pipeline, deadline)))
            };
            async move { (node, sent.await) }
        };
        self.remotes.drain(..).map(send).collect()
    }

    /// Takes the result of the next part.
    #[inline]
    pub(super) fn result_of(&mut self, responses: &mut Responses, part: &Part) -> CommandResult {
        let mut ready = || {
            let (rest, start) = &mut responses.ready;
            let length = part.ready_end - std::mem::replace(start, part.ready_end);
            CommandResult::Encoded(part.ready_kind, rest.split_to(length))
        };
        match part.kind {
            PartKind::Ready => ready(),
            PartKind::Leased { run } => match (ready(), self.runs[run].has_lost_lease()) {
                (result, false) => result,
                (_, true) => CommandResult::NOT_DONE,
            },
            PartKind::Queued { run, .. } => self.runs[run].next_result(),
            PartKind::Remote { lane, index, effect } => {
                let node = self.lanes[lane].node;
                let response = responses.forwarded.iter_mut().find(|it| Some(it.0) == node);
                let (outcome, reply) =
                    &mut response.expect("each node has a response").1.replies[index as usize];
                match *outcome {
                    // It would be older than the retry of an earlier command.
                    Outcome::Done(_)
                        if effect == Effect::Reads && responses.interrupted.contains(&lane) =>
                    {
                        CommandResult::NOT_DONE
                    }
                    Outcome::Done(kind) => CommandResult::Encoded(kind, std::mem::take(reply)),
                    Outcome::NotDone | Outcome::NotCommitted
                        if !responses.interrupted.contains(&lane) =>
                    {
                        responses.interrupted.push(lane);
                        CommandResult::WithoutReply(*outcome)
                    }
                    outcome => CommandResult::WithoutReply(outcome),
                }
            }
            PartKind::Near { read } => self.near_result(read),
            PartKind::Message => {
                CommandResult::Unsent(self.messages.pop_front().expect("it was added").into())
            }
            PartKind::Postponed => CommandResult::NOT_DONE,
        }
    }

    /// Appends the reply of a result.
    #[inline]
    pub(super) async fn put_result(
        &mut self,
        mut result: CommandResult,
        spec: Option<&'static CommandSpec>,
        out: &mut Vec<u8>,
    ) {
        if let CommandResult::Unsent(it) = &result {
            let sender = (&*self.round.core, self.round.context.origin);
            result = Box::pin(publish(sender, it.kind, (&it.channel, &it.payload))).await;
        }
        let (Outcome::Done(kind), before) = (result.outcome(), out.len()) else {
            unreachable!("a client gets a reply to each command");
        };
        match result.is_large() {
            true => Box::pin(result.put_large(out, self.round.context.protocol)).await,
            false => result.put(out, self.round.context.protocol),
        }
        self.count_reply(kind, &out[before..], spec);
        self.last_kind = kind;
    }

    /// Counts an error reply. That happens on the node of the client.
    #[inline]
    fn count_reply(&self, kind: ReplyKind, reply: &[u8], spec: Option<&'static CommandSpec>) {
        if kind.is_error() && self.role == Role::Session {
            let stats = &self.round.core.shared.stats;
            stats.count_error_reply(reply);
            spec.inspect(|spec| stats.count_call_error(spec, reply));
        }
    }

    /// Waits for the blocked clients or the memory that the next command has asked for.
    #[inline]
    pub(super) async fn prepare_next(&mut self) {
        if self.holds.is_pending() {
            Box::pin(self.hold_next()).await;
        }
        if self.round.prefault_bytes > 0 {
            let bytes = std::mem::take(&mut self.round.prefault_bytes);
            Box::pin(self.round.core.clients.buffers.prefault(bytes)).await;
        }
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        for run in self.runs.iter().filter(|run| !run.has_lost_lease()) {
            self.round.lookups += run.lookups;
        }
        self.round.clear();
        self.parts.clear();
        self.parts.shrink_to(PARTS_KEPT_COUNT_MAX);
        self.runs.clear();
        self.lanes.clear();
        self.near_reads.clear();
        self.messages.shrink_to(PARTS_KEPT_COUNT_MAX);
        (self.reader, self.keys_count, self.must_wait) = (None, 0, false);
    }
}
