//! Second half of a batch: sends its requests, waits for the results, and writes the replies in order.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::future::{Either, join_all};
use scatterhoard_command::CommandSpec;
use scatterhoard_replication::failpoints::{self, Failpoint};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::Feature;
use scatterhoard_store::Reply;
use tokio::time::{Instant, Sleep, sleep_until};

use super::results::Results;
use super::writes::{Content, PartitionWrites};
use super::{Batch, BatchPart, PARTS_KEPT_COUNT_MAX, PartKind};
use crate::invalidation::tracking::Requester;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, Outcome, ReplyKind};
use crate::partition::{PendingWrite, Source, WriteError};
use crate::peer::forward::{Replies, Senders};
use crate::server::buffer::IDLE_BYTES_MAX;
use crate::server::dispatch::retry;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::execute::evaluation::{self, PendingResults};
use crate::server::execute::long_replies;
use crate::server::forward::{self, Pipeline, combined};
use crate::server::request::RequestContext;

impl Batch {
    /// Executes the batch and appends the replies to `out`, in the order of the requests. `buffer` contains
    /// the requests. Reports the outcome of each command to `each`, for peers.
    pub(crate) async fn finish(
        &mut self,
        buffer: &[u8],
        out: &mut Vec<u8>,
        mut each: impl FnMut(Outcome, usize),
    ) {
        if self.read_work_bytes >= super::READ_WORK_BYTES_MAX {
            tokio::task::yield_now().await;
        }
        if !self.leases.is_empty() {
            failpoints::failpoint(Failpoint::AfterRead).await;
        }
        let (valid_leases, parts_count) = (self.check_leases(), self.parts.len());
        if !self.has_to_wait() && valid_leases.iter().all(|&is_valid| is_valid) {
            // The common case, a pipeline of reads: no waiting and no reordering.
            let mut start = 0;
            for part in &self.parts {
                let outcome = Outcome::Done(part.ready_kind);
                self.count_reply(outcome, &self.ready[start..part.ready_end], part.spec);
                each(outcome, part.ready_end - start);
                start = part.ready_end;
            }
            if out.is_empty() {
                std::mem::swap(out, &mut self.ready);
            } else {
                out.extend_from_slice(&self.ready);
            }
        } else {
            self.finish_and_wait(buffer, &valid_leases, out, &mut each).await;
        }
        self.finished_count += parts_count;
        self.clear();
        if self.holds.is_pending() {
            Box::pin(self.hold_next()).await;
        }
        if self.prefault_bytes > 0 {
            self.core.clients.buffers.prefault(std::mem::take(&mut self.prefault_bytes)).await;
        }
    }

    /// Returns true if it is already known that the batch has to wait.
    pub(crate) fn has_to_wait(&self) -> bool {
        let slow = !self.postponed.is_empty() || self.parts.iter().any(|part| part.kind.is_slow());
        slow || !self.writes.is_empty() || !self.remotes.is_empty() || !self.near_reads.is_empty()
    }

    /// `valid_leases`: for each lease, true if it was still valid after the reads.
    pub(super) async fn finish_and_wait(
        &mut self,
        buffer: &[u8],
        valid_leases: &[bool],
        out: &mut Vec<u8>,
        each: &mut impl FnMut(Outcome, usize),
    ) {
        let write_by = self.now + self.core.shared.config.write_timeout;
        let write_by = self.context.deadline().map_or(write_by, |deadline| deadline.min(write_by));
        // Submitted before the first await: the order of the sessions' calls is the order in the log.
        let (pending, jobs) = self.submit_writes(valid_leases);
        let sent = self.send_remotes(write_by);
        let mut timer = self.timer.take().unwrap_or_else(|| Box::pin(sleep_until(write_by)));
        let mut near_reads = std::mem::take(&mut self.near_reads);
        let (written, forwarded, loaded_bytes) = tokio::join!(
            wait_for_writes(pending, write_by, timer.as_mut()),
            join_all(sent),
            Self::load_near_reads(&self.core, &mut near_reads),
        );
        self.timer = Some(timer);

        let mut executor = None;
        self.has_long_replies = combined::are_long(&forwarded).unwrap_or(self.has_long_replies);
        let mut results = Results::new(written, jobs, forwarded);
        let results_bytes = results.bytes();
        let held_bytes = self.ready.len() + results_bytes + loaded_bytes;
        let may_have_large = results_bytes > long_replies::INLINE_BYTES_MAX;
        let mut ready_start = 0;
        for (number, part) in self.parts.iter().enumerate() {
            let before = out.len();
            let ready = ready_start..part.ready_end;
            ready_start = part.ready_end;
            let outcome = match part.kind {
                PartKind::Read { lease } if !valid_leases[lease] => Outcome::NotDone,
                PartKind::Ready | PartKind::Read { .. } => {
                    out.extend_from_slice(&self.ready[ready]);
                    Outcome::Done(part.ready_kind)
                }
                PartKind::Near { read } => {
                    self.put_near_reply(near_reads[read].as_ref(), self.context.protocol, out)
                }
                PartKind::Slow => Outcome::NotDone,
                PartKind::Write { .. } | PartKind::Evaluated { .. } | PartKind::Remote { .. } => {
                    let result = results.take(&part.kind);
                    let outcome = result.outcome();
                    if may_have_large {
                        Box::pin(result.put_large(out, self.context.protocol)).await;
                    } else {
                        result.put(out, self.context.protocol);
                    }
                    outcome
                }
            };
            let outcome = match outcome {
                Outcome::Done(_) => outcome,
                _ if self.is_declined(part) => outcome,
                Outcome::NotDone | Outcome::NotCommitted => {
                    let executor =
                        executor.get_or_insert_with(|| self.retrying_executor(held_bytes));
                    executor.may_be_logged = outcome == Outcome::NotCommitted;
                    Box::pin(self.retry(executor, (number, part), valid_leases, buffer, out)).await
                }
                _ => self.put_unserved(outcome, out),
            };
            self.count_reply(outcome, &out[before..], part.spec);
            each(outcome, out.len() - before);
        }
    }

    /// Returns true if the retry of a part is left to its sender, because it would delay other clients.
    fn is_declined(&self, part: &BatchPart) -> bool {
        self.context.is_combined() && matches!(part.kind, PartKind::Slow | PartKind::Read { .. })
    }

    /// Returns true if a job has ended early, or the proposer has rejected writes, as it does while a key moves. The peer
    /// then retries the rest, with its scripts and with new deadlines.
    fn is_returned(&self, part: &BatchPart, valid_leases: &[bool]) -> bool {
        let was_submitted =
            matches!(part.kind, PartKind::Write { .. }) && !valid_leases.contains(&false);
        self.context.origin == Origin::Peer
            && (was_submitted || matches!(part.kind, PartKind::Evaluated { .. }))
    }

    /// Serves the part with this index, which the batch has not executed.
    async fn retry(
        &self,
        executor: &mut retry::RetryingExecutor,
        (number, part): (usize, &BatchPart),
        valid_leases: &[bool],
        buffer: &[u8],
        out: &mut Vec<u8>,
    ) -> Outcome {
        if self.is_returned(part, valid_leases) {
            return executor.reject_remaining();
        }
        executor.position = self.position_of(number);
        executor.is_counted = matches!(part.kind, PartKind::Read { .. } | PartKind::Write { .. });
        let outcome = match self.atomic_requests.binary_search_by_key(&number, |it| it.0) {
            Ok(at) => executor.serve_atomic(Arc::clone(&self.atomic_requests[at].1), out).await,
            Err(_) => executor.serve(&buffer[part.request.clone()], out).await,
        };
        let is_late = matches!(
            outcome,
            Outcome::Done(ReplyKind::Error(
                ErrorKind::Unavailable | ErrorKind::InDoubt | ErrorKind::Busy
            ))
        );
        if self.context.origin != Origin::Peer && !is_late {
            executor.renew_deadlines();
        }
        outcome
    }

    /// A client that selects its tracked reads may track a few more. Each costs it only one additional invalidation.
    fn caller(&self) -> RequestContext {
        self.context
            .clone()
            .with_requester(Requester { reader: self.reader, ..self.context.requester })
    }

    fn retrying_executor(&self, held_bytes: usize) -> Box<retry::RetryingExecutor> {
        let executor = retry::RetryingExecutor::new(&self.core, self.caller());
        executor.add_held_bytes(held_bytes);
        Box::new(executor)
    }

    /// Replies to a command that has failed without a reply, and is not retried.
    fn put_unserved(&self, outcome: Outcome, out: &mut Vec<u8>) -> Outcome {
        let error = match outcome {
            // Peers get the outcome itself, and reply to their clients.
            _ if self.context.origin == Origin::Peer => return outcome,
            Outcome::Redirect(_) => &ErrorReply::CrossSlot,
            Outcome::Cancelled => &ErrorReply::ClusterDown,
            Outcome::InDoubt => &ErrorReply::InDoubt,
            Outcome::Done(_) | Outcome::NotDone | Outcome::NotCommitted => return outcome,
        };
        put_error_reply(&mut Encoder::new(out, self.context.protocol), error);
        Outcome::Done(error.kind())
    }

    /// Counts an error reply. Errors are counted on the node of the client: a peer counts them when it passes
    /// the reply on.
    fn count_reply(&self, outcome: Outcome, reply: &[u8], spec: Option<&'static CommandSpec>) {
        if !matches!(outcome, Outcome::Done(ReplyKind::Error(_)))
            || self.context.origin == Origin::Peer
        {
            return;
        }
        self.core.shared.stats.count_error_reply(reply);
        if let Some(spec) = spec {
            self.core.shared.stats.count_call_error(spec, reply);
        }
    }

    /// Submits the writes, except those to partitions with an earlier command that is not yet served: they
    /// are served one by one after it. Also returns the results of the jobs, by their index among the writes.
    fn submit_writes(
        &mut self,
        valid_leases: &[bool],
    ) -> (Vec<Option<PendingWrite>>, Vec<(usize, PendingResults)>) {
        let mut delayed = self.postponed.clone();
        let lost = self.leases.iter().zip(valid_leases).filter(|&(_, &is_valid)| !is_valid);
        delayed.extend(lost.map(|((partition, _), _)| partition.id));
        let (core, caller) = (&self.core, self.caller());
        let mut jobs = Vec::new();
        let submit = |(batch, writes)| {
            let PartitionWrites { partition, content, writer, forwarded } = writes;
            (!delayed.contains(&partition.id)).then(|| match content {
                Content::Steps(steps) => {
                    partition.submit(steps.admitted, Source { writer, forwarded })
                }
                Content::Job(requests) => {
                    let (pending, results) =
                        evaluation::submit(core, &partition, caller.clone(), requests, forwarded);
                    jobs.push((batch, results));
                    pending
                }
            })
        };
        (self.writes.drain(..).enumerate().map(submit).collect(), jobs)
    }

    /// Sends the commands for keys of other nodes.
    fn send_remotes(
        &mut self,
        deadline: Instant,
    ) -> Vec<impl Future<Output = Replies> + Send + use<>> {
        let core = &self.core;
        let may_combine = !self.remotes.is_empty()
            && !self.has_long_replies
            && core.shared.allows(Feature::CombinedForwarding);
        let send = |mut pipeline: Pipeline| match pipeline.senders {
            Senders::Several if may_combine => {
                Either::Left(combined::send(core, pipeline, deadline))
            }
            Senders::Several | Senders::One => {
                pipeline.senders = Senders::One;
                Either::Right(Box::pin(forward::send(core, pipeline, deadline)))
            }
        };
        self.remotes.drain(..).map(send).collect()
    }

    /// Checks the leases against the clock, after the reads.
    fn check_leases(&self) -> Vec<bool> {
        if self.leases.is_empty() {
            return Vec::new();
        }
        let now = Instant::now();
        self.leases.iter().map(|(partition, lease)| partition.confirm_lease(*lease, now)).collect()
    }

    fn clear(&mut self) {
        self.ready.clear();
        if self.ready.capacity() > IDLE_BYTES_MAX {
            self.ready = Vec::new();
        }
        self.parts.clear();
        self.parts.shrink_to(PARTS_KEPT_COUNT_MAX);
        self.atomic_requests.clear();
        self.atomic_requests.shrink_to(PARTS_KEPT_COUNT_MAX);
        self.reader = None;
        self.leases.clear();
        self.writes.clear();
        self.remotes.clear();
        self.postponed.clear();
        self.forwarded.clear();
        self.forwarded_writes.clear();
        self.near_reads.clear();
        self.near_keys_count = 0;
        self.read_work_bytes = 0;
        self.ends_with_long_command = false;
        self.guard.release();
        self.writes_bytes = 0;
    }
}

/// Waits for all write batches until the deadline. Those that are still queued are cancelled; the others are
/// done or have an unknown outcome.
///
/// The timer belongs to the connection and stays active after the results have arrived: postponing it for the
/// next pipeline costs far less than adding and removing a timer each time.
async fn wait_for_writes(
    mut pending: Vec<Option<PendingWrite>>,
    deadline: Instant,
    mut timer: Pin<&mut Sleep>,
) -> Vec<Result<Vec<Reply<'static>>, WriteError>> {
    let mut written: Vec<_> = pending.iter().map(|_| None).collect();
    timer.as_mut().reset(deadline);
    let all = async {
        for (written, write) in written.iter_mut().zip(&mut pending) {
            *written = Some(match write {
                Some(write) => write.outcome().await,
                None => Err(WriteError::NotDone),
            });
        }
    };
    tokio::select! {
        biased;
        () = all => return written.into_iter().flatten().collect(),
        () = timer => {}
    }
    let result = |(written, write): (Option<_>, Option<PendingWrite>)| match (written, write) {
        (None, Some(write)) => write.stop_waiting(),
        (written, _) => Box::pin(std::future::ready(written.unwrap_or(Err(WriteError::NotDone)))),
    };
    join_all(written.into_iter().zip(pending).map(result)).await
}
