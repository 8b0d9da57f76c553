//! Second half of a batch: sends its requests, waits for the results, and writes the replies in order.

use std::future::Future;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use scatterhoard_command::{CommandSpec, encode_reply};
use scatterhoard_replication::LeaderLease;
use scatterhoard_replication::failpoints::{self, Failpoint, TraceEvent};
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::Reply;
use tokio::time::{Instant, Sleep, sleep_until};

use super::{Batch, PARTS_KEPT_COUNT_MAX, PartKind, PartitionWrites};
use crate::invalidation::tracking::Requester;
use crate::origin::Origin;
use crate::partition::{Partition, PendingWrite, Source, WriteError};
use crate::peer::forward::{Outcome, Replies};
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::evaluation::{self, Caller};
use crate::server::forwarding;
use crate::server::long_replies;
use crate::server::reply_size::reply_bytes;
use crate::server::retry;
use crate::server::session::IDLE_BYTES_MAX;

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
                self.count_reply(&self.ready[start..part.ready_end], part.spec);
                each(Outcome::Done, part.ready_end - start);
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
        let write_by = self.deadline.map_or(write_by, |deadline| deadline.min(write_by));
        // Submitted before the first await: the order of the sessions' calls is the order in the log.
        let pending = self.submit_writes(valid_leases);
        let sent = self.send_remotes(write_by);
        let mut timer = self.timer.take().unwrap_or_else(|| Box::pin(sleep_until(write_by)));
        let mut near_reads = std::mem::take(&mut self.near_reads);
        let (mut written, mut forwarded, loaded_bytes) = tokio::join!(
            wait_for_writes(pending, write_by, timer.as_mut()),
            join_all(sent),
            Self::load_near_reads(&self.core, &mut near_reads),
        );
        self.timer = Some(timer);

        let mut executor = self.retrying_executor();
        let written_bytes = written.iter().flatten().flatten().map(reply_bytes).sum::<usize>();
        let forwarded_bytes =
            forwarded.iter().flatten().map(|(_, reply)| reply.len()).sum::<usize>();
        executor.add_held_bytes(self.ready.len() + written_bytes + forwarded_bytes + loaded_bytes);
        let may_have_large = written_bytes + forwarded_bytes > long_replies::INLINE_BYTES_MAX;
        let mut ready_start = 0;
        for (number, part) in std::mem::take(&mut self.parts).into_iter().enumerate() {
            let before = out.len();
            let ready = ready_start..part.ready_end;
            ready_start = part.ready_end;
            let outcome = match part.kind {
                PartKind::Ready => self.take_ready(ready, out),
                PartKind::Read { lease } if valid_leases[lease] => self.take_ready(ready, out),
                PartKind::Near { read } => {
                    self.put_near_reply(near_reads[read].as_ref(), self.protocol, out)
                }
                PartKind::Read { .. } | PartKind::Slow => Outcome::NotDone,
                _ if may_have_large
                    && let Some(reply) = take_reply(&part.kind, &mut written, &mut forwarded) =>
                {
                    Box::pin(reply.put(out, self.protocol)).await
                }
                PartKind::Write { batch, index } => {
                    put_written(&written[batch], index, self.protocol, out)
                }
                PartKind::Evaluated { batch, index } => put_evaluated(&written[batch], index, out),
                PartKind::Remote { batch, index } => put_forwarded(&forwarded[batch], index, out),
            };
            let outcome = match outcome {
                Outcome::NotDone | Outcome::NotCommitted => {
                    if let Some(fence) = &self.fence {
                        executor.set_forwarded(fence, self.position_of(number));
                    }
                    let own = self.own_requests.get(&number).map(Vec::as_slice);
                    let request = own.unwrap_or(&buffer[part.request]);
                    Box::pin(self.retry(&mut executor, (&part.kind, request, outcome), out)).await
                }
                Outcome::Done | Outcome::Cancelled | Outcome::InDoubt => {
                    self.put_failure(&outcome, out);
                    outcome
                }
            };
            self.count_reply(&out[before..], part.spec);
            each(outcome, out.len() - before);
        }
    }

    /// Serves a request that the batch has not executed.
    async fn retry(
        &self,
        executor: &mut retry::RetryingExecutor,
        (kind, request, first): (&PartKind, &[u8], Outcome),
        out: &mut Vec<u8>,
    ) -> Outcome {
        if self.origin == Origin::Peer && matches!(kind, PartKind::Evaluated { .. }) {
            // The job has ended early. The sender retries the rest, with its scripts and with new deadlines.
            return executor.reject_remaining();
        }
        let before = out.len();
        executor.may_be_logged = first == Outcome::NotCommitted;
        let outcome = executor.serve(request, out).await;
        let is_late = ["-CLUSTERDOWN", "-INDOUBT", "-BUSY "]
            .iter()
            .any(|code| out[before..].starts_with(code.as_bytes()));
        if self.origin != Origin::Peer && !is_late {
            executor.renew_deadlines();
        }
        outcome
    }

    /// A client that selects its tracked reads may track a few more. Each costs it only one additional invalidation.
    fn caller(&self) -> Caller {
        let requester = Requester { reader: self.reader, ..self.requester };
        Caller { origin: self.origin, protocol: self.protocol, requester }
    }

    fn retrying_executor(&self) -> retry::RetryingExecutor {
        let executor = retry::RetryingExecutor::new(&self.core, self.origin, self.protocol);
        let executor = executor.with_requester(self.caller().requester);
        executor.with_deadline(self.deadline).with_database(self.database)
    }

    /// Appends the error reply for a write that was cancelled or has an unknown outcome. Peers get the
    /// outcome itself, and reply to their clients.
    fn put_failure(&self, outcome: &Outcome, out: &mut Vec<u8>) {
        let error = match outcome {
            Outcome::Cancelled => ErrorReply::ClusterDown,
            Outcome::InDoubt => ErrorReply::InDoubt,
            Outcome::Done | Outcome::NotDone | Outcome::NotCommitted => return,
        };
        if self.origin != Origin::Peer {
            put_error_reply(&mut Encoder::new(out, self.protocol), &error);
        }
    }

    /// Counts an error reply. Errors are counted on the node of the client: a peer counts them when it passes
    /// the reply on.
    fn count_reply(&self, reply: &[u8], spec: Option<&'static CommandSpec>) {
        if self.origin == Origin::Peer || !reply.starts_with(b"-") {
            return;
        }
        self.core.shared.stats.count_error_reply(reply);
        if let Some(spec) = spec {
            self.core.shared.stats.count_call_error(spec, reply);
        }
    }

    /// Submits the writes, except those to partitions with an earlier command that is not yet served: they
    /// are served one by one after it.
    fn submit_writes(&mut self, valid_leases: &[bool]) -> Vec<Option<PendingWrite>> {
        let mut delayed = self.postponed.clone();
        let lost = self.leases.iter().zip(valid_leases).filter(|&(_, &is_valid)| !is_valid);
        delayed.extend(lost.map(|((partition, _), _)| partition.id));
        let (core, caller) = (&self.core, self.caller());
        let submit = |writes: PartitionWrites| {
            let PartitionWrites { partition, steps, writer, forwarded, .. } = writes;
            let size = (writes.steps_count, writes.weight);
            (!delayed.contains(&partition.id)).then(|| match writes.is_job {
                true => evaluation::submit(core, &partition, caller, steps, forwarded),
                false => partition.submit(steps, size, Source { writer, forwarded }),
            })
        };
        self.writes.drain(..).map(submit).collect()
    }

    /// Sends the commands for keys of other nodes.
    fn send_remotes(
        &mut self,
        deadline: Instant,
    ) -> Vec<impl Future<Output = Replies> + Send + use<>> {
        let (core, settings) = (&self.core, (self.database, self.protocol));
        let send = |pipeline| forwarding::send(core, settings, pipeline, deadline);
        self.remotes.drain(..).map(send).collect()
    }

    fn take_ready(&self, range: Range<usize>, out: &mut Vec<u8>) -> Outcome {
        out.extend_from_slice(&self.ready[range]);
        Outcome::Done
    }

    /// Checks the leases against the clock, after the reads.
    fn check_leases(&self) -> Vec<bool> {
        if self.leases.is_empty() {
            return Vec::new();
        }
        let now = Instant::now();
        let is_valid = |(partition, lease): &(Arc<Partition>, LeaderLease)| {
            let is_valid = partition.group.is_lease_valid(*lease, now);
            let incarnation = partition.group.spec().incarnation();
            failpoints::emit(|| match is_valid {
                true => TraceEvent::ServedRead { group: incarnation, by_lease: true },
                false => TraceEvent::LeaseLost { group: incarnation },
            });
            if !is_valid {
                self.core.shared.stats.count_lost_lease();
            }
            is_valid
        };
        self.leases.iter().map(is_valid).collect()
    }

    fn clear(&mut self) {
        self.ready.clear();
        if self.ready.capacity() > IDLE_BYTES_MAX {
            self.ready = Vec::new();
        }
        self.parts.clear();
        self.parts.shrink_to(PARTS_KEPT_COUNT_MAX);
        self.own_requests.clear();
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
        for barrier in self.write_barriers.drain(..) {
            self.core.invalidation.near.end_write(&barrier);
        }
        self.writes_bytes = 0;
    }
}

/// The reply to a write or a forwarded command.
enum TakenReply {
    Plain(Reply<'static>),
    Encoded(Bytes),
}

impl TakenReply {
    /// Appends it, without blocking the event loop if it is large.
    async fn put(self, out: &mut Vec<u8>, protocol: Protocol) -> Outcome {
        match self {
            Self::Plain(reply) => long_replies::encode(out, protocol, reply).await,
            Self::Encoded(reply) => long_replies::append(out, reply).await,
        }
        Outcome::Done
    }
}

/// Takes the reply to a part of a batch, if it has succeeded.
fn take_reply(
    kind: &PartKind,
    written: &mut [Result<Vec<Reply<'static>>, WriteError>],
    forwarded: &mut [Replies],
) -> Option<TakenReply> {
    match *kind {
        PartKind::Write { batch, index } => {
            let reply = &mut written[batch].as_mut().ok()?[index];
            Some(TakenReply::Plain(std::mem::replace(reply, Reply::Nil)))
        }
        PartKind::Evaluated { batch, index } => {
            evaluation::take_encoded_reply(written[batch].as_mut().ok()?, index)
                .map(TakenReply::Encoded)
        }
        PartKind::Remote { batch, index } => {
            let (outcome, reply) = &mut forwarded[batch][index];
            (*outcome == Outcome::Done).then(|| TakenReply::Encoded(std::mem::take(reply)))
        }
        PartKind::Ready | PartKind::Read { .. } | PartKind::Near { .. } | PartKind::Slow => None,
    }
}

fn put_written(
    written: &Result<Vec<Reply<'static>>, WriteError>,
    index: usize,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Outcome {
    match written {
        Ok(replies) => {
            encode_reply(&mut Encoder::new(out, protocol), &replies[index]);
            Outcome::Done
        }
        Err(error) => failed_outcome(*error, out),
    }
}

fn put_evaluated(
    evaluated: &Result<Vec<Reply<'static>>, WriteError>,
    index: usize,
    out: &mut Vec<u8>,
) -> Outcome {
    match evaluated.as_ref().map(|replies| evaluation::encoded_reply(replies, index)) {
        Ok(Some(reply)) => {
            out.extend_from_slice(reply);
            Outcome::Done
        }
        Ok(None) => Outcome::NotDone,
        Err(error) => failed_outcome(*error, out),
    }
}

fn failed_outcome(error: WriteError, out: &mut Vec<u8>) -> Outcome {
    match error {
        WriteError::NotDone => Outcome::NotDone,
        WriteError::Cancelled => Outcome::Cancelled,
        WriteError::InDoubt => Outcome::InDoubt,
        WriteError::Busy => {
            put_error_reply(&mut Encoder::new(out, Protocol::Resp2), &ErrorReply::Busy);
            Outcome::Done
        }
    }
}

fn put_forwarded(replies: &Replies, index: usize, out: &mut Vec<u8>) -> Outcome {
    let (outcome, reply) = &replies[index];
    if *outcome == Outcome::Done {
        out.extend_from_slice(reply);
    }
    *outcome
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
