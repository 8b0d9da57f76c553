//! Serves single commands with retries: waits until leaders are known and leases are renewed, up to a
//! deadline. Pipelines use the fast path in [`crate::server::dispatch::batch`]; commands that could not be served there are
//! served here. Retries only idempotent requests (reads), and writes that certainly had no effect.

mod copy;
mod evaluated;
mod near_mget;
mod op;
mod reads;
mod split;
mod uncommitted;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_command::{AtomicCommand, Command};
use scatterhoard_resp::{Args, Decoded, Encoder, Protocol};
use scatterhoard_ring::{Database, DatabaseSlot, NodeId, Slot};
use scatterhoard_store::{LeaseToken, Lookup, LookupMode, Read, Write};
use tokio::time::Instant;

use self::op::{Op, OpOutcome};
use self::reads::ReadState;
use self::split::command_words;
use super::batch::{BatchRequest, guard_writes, register_lease};
use super::plan::{Plan, plan, plan_atomic};
use crate::clock::WallClock as _;
use crate::control::metadata;
use crate::invalidation::write_guard::WriteGuard;
use crate::origin::Origin;
use crate::outcome::{Outcome, ReplyKind};
use crate::partition::admission::AdmittedSteps;
use crate::partition::{ForwardedWrites, Partition, Source, WriteError};
use crate::peer::forward::{self, REPLIES_BYTES_MAX, Senders};
use crate::server::buffer::BudgetShare;
use crate::server::context::Route;
use crate::server::context::ServerContext;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::execute::job_request::JobRequest;
use crate::server::execute::long_replies;
use crate::server::execute::order::Order;
use crate::server::execute::reply_size::{reply_bytes, reply_bytes_max};
use crate::server::forward::{self as forwarding, Pipeline};
use crate::server::request::{RequestContext, decoder};

/// A longer reply to `HOARD.WAIT` contains a value, and is not decoded.
const WAIT_REPLY_BYTES_MAX: usize = 64;

/// Time that a command waits for a leader of its slot. Clients time out after about the same time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum pause before the route is checked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// Serves commands one by one, with a shared deadline.
pub(crate) struct RetryingExecutor {
    core: Arc<ServerContext>,
    context: RequestContext,
    deadlines: Mutex<Deadlines>,
    /// The position of the current command in the request of a peer.
    pub(crate) position: u32,
    /// Size of the replies so far, which are all kept in memory.
    held_bytes: AtomicUsize,
    /// The largest of them that exceeds the limit alone, as that of a long command may. Later commands are still served.
    long_reply_bytes: AtomicUsize,
    /// Their share of the memory budget for all clients.
    share: Mutex<BudgetShare>,
    /// A command of a peer was not executed. Later ones must not be executed either, because they would
    /// overtake it.
    has_rejected: AtomicBool,
    /// True if the first attempt of the current command was [`Outcome::NotCommitted`].
    pub(crate) may_be_logged: bool,
    /// True if a batch has counted the current command for its slot.
    pub(crate) is_counted: bool,
}

/// The time limits of the next commands.
#[derive(Clone, Copy)]
struct Deadlines {
    /// End of the wait for leaders.
    leader: Instant,
    /// No command is started after this time: a batch may have thousands of commands that each take long.
    start: Instant,
}

impl Deadlines {
    fn from_now(core: &ServerContext, leader_timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            leader: now + leader_timeout,
            start: now + core.shared.config.write_timeout.max(leader_timeout),
        }
    }
}

impl RetryingExecutor {
    pub(crate) fn new(core: &Arc<ServerContext>, context: RequestContext) -> Self {
        // A node that has just started may not have a cluster yet.
        let entering = core
            .shared
            .cluster_map
            .newest()
            .is_none()
            .then_some(core.shared.config.contact_timeout);
        let timeout = LEADER_TIMEOUT + entering.unwrap_or_default();
        Self {
            core: Arc::clone(core),
            context,
            deadlines: Mutex::new(Deadlines::from_now(core, timeout)),
            position: 0,
            held_bytes: AtomicUsize::new(0),
            long_reply_bytes: AtomicUsize::new(0),
            share: Mutex::new(BudgetShare::new(&core.clients.buffers)),
            has_rejected: AtomicBool::new(false),
            may_be_logged: false,
            is_counted: false,
        }
    }

    /// The database that all commands use.
    fn database(&self) -> Database {
        self.core.partitions.routing.load().database(self.context.port, self.context.selected)
    }

    pub(crate) fn locate(&self, slot: Slot) -> DatabaseSlot {
        DatabaseSlot { database: self.database(), slot }
    }

    fn forwarded_write(&self, partition: &Partition) -> Option<ForwardedWrites> {
        Some(partition.forwarded_writes(&self.context.peer.as_ref()?.fence, vec![self.position]))
    }

    /// Gives the next commands their full time, after one was served. A pipeline of scripts may take long.
    pub(crate) fn renew_deadlines(&self) {
        *self.deadlines.lock() = Deadlines::from_now(&self.core, LEADER_TIMEOUT);
    }

    fn deadlines(&self) -> Deadlines {
        *self.deadlines.lock()
    }

    /// Records that a command of a peer was not executed.
    pub(crate) fn reject_remaining(&self) -> Outcome {
        self.has_rejected.store(true, Ordering::Relaxed);
        Outcome::NotDone
    }

    /// Deadline of a write that is submitted now.
    fn write_deadline(&self) -> Instant {
        let write_by = Instant::now() + self.core.shared.config.write_timeout;
        self.context.deadline().map_or(write_by, |deadline| deadline.min(write_by))
    }

    /// Adds to the size of the replies in memory.
    pub(crate) fn add_held_bytes(&self, bytes: usize) {
        self.held_bytes.fetch_add(bytes, Ordering::Relaxed);
        if self.context.origin != Origin::Peer
            && bytes > reply_bytes_max(&self.core, self.context.origin)
        {
            self.long_reply_bytes.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    /// Returns true if there is room for more replies of this size, for this client and for all clients
    /// together.
    fn has_room(&self, more: usize) -> bool {
        let held_bytes = self.held_bytes.load(Ordering::Relaxed).saturating_add(more);
        held_bytes
            <= reply_bytes_max(&self.core, self.context.origin)
                + self.long_reply_bytes.load(Ordering::Relaxed)
            && self.share.lock().resize(held_bytes).is_ok()
    }

    /// Serves a request that was parsed before, and appends its reply.
    ///
    /// It is decoded once for all attempts. A batch keeps only the position of each request: to keep the arguments
    /// would slow down every command, although few are retried.
    pub(crate) async fn serve(&self, request: &[u8], out: &mut Vec<u8>) -> Outcome {
        let mut decoder = decoder();
        let Ok(Decoded::Request(request)) = decoder.decode(request) else {
            return Outcome::NotDone;
        };
        let args = request.args();
        match scatterhoard_command::parse(args, self.core.shared.wall.now()) {
            Ok(command) => self.serve_command(args, command, out).await,
            Err(_) => Outcome::NotDone,
        }
    }

    /// Serves a command with keys, and appends its reply.
    pub(crate) async fn serve_command(
        &self,
        args: Args<'_>,
        command: Command<'_>,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if let Command::Atomic(atomic) = &command {
            // Scripts come as a `JobRequest`, which has their user.
            if !matches!(atomic, AtomicCommand::Watch { .. }) {
                return Outcome::NotDone;
            }
            return match JobRequest::of_atomic(&self.core, (args, atomic), None).await {
                Ok(request) => self.serve_atomic(request, out).await,
                Err(error) => self.put_outcome(OpOutcome::Refused(error), out).await,
            };
        }
        if !self.wait_for_map().await {
            return self.put_outcome(OpOutcome::Refused(ErrorReply::ClusterDown), out).await;
        }
        let Some(plan) = plan(&command, self.database()) else { return Outcome::NotDone };
        let op = match (command, plan) {
            (Command::Read(read), _) => Op::Read(read),
            (Command::Write(write), Plan::Direct(_) | Plan::CrossSlot) => Op::Write(write),
            (Command::Lease(load), _) => {
                match load.write(LeaseToken(self.core.shared.rng.next_u64())) {
                    Some(write) => Op::Write(write),
                    None => return Outcome::NotDone,
                }
            }
            _ => Op::Evaluated(JobRequest::of_command(args, self.core.shared.wall.now())),
        };
        self.serve_planned(plan, op, Some(args), out).await
    }

    /// Serves a script or a transaction, and appends its reply.
    pub(crate) async fn serve_atomic(
        &self,
        request: Arc<JobRequest>,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if !self.wait_for_map().await {
            return self.put_outcome(OpOutcome::Refused(ErrorReply::ClusterDown), out).await;
        }
        let plan = plan_atomic(&request, self.database());
        self.serve_planned(plan, Op::Evaluated(request), None, out).await
    }

    async fn serve_planned(
        &self,
        plan: Plan,
        op: Op<'_>,
        args: Option<Args<'_>>,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let served = match (plan, self.context.origin) {
            (Plan::Direct(slot) | Plan::Evaluated(slot), Origin::Peer) => {
                return self.serve_peer(slot, (&op, args), out).await;
            }
            (Plan::Direct(slot) | Plan::Evaluated(slot), _) => {
                self.serve_one(slot, &op, args).await
            }
            (Plan::CrossSlot | Plan::EvaluatedAnywhere, Origin::Peer) => {
                return self.reject_remaining();
            }
            (Plan::EvaluatedAnywhere, _) => self.serve_anywhere(&op).await,
            (Plan::CrossSlot, Origin::AnyKey) => self.serve_split(op).await,
            (Plan::CrossSlot, Origin::Cluster) => OpOutcome::Refused(ErrorReply::CrossSlot),
        };
        self.put_outcome(served, out).await
    }

    /// On the any-key port, waits for the first cluster map, which determines database 0. Returns false after the
    /// timeout.
    async fn wait_for_map(&self) -> bool {
        if self.context.origin != Origin::AnyKey {
            return true;
        }
        let mut routes = self.core.partitions.routing.subscribe();
        let has_map =
            routes.wait_for(|_| self.core.partitions.routing.load().cluster_map().is_some());
        tokio::time::timeout_at(self.deadlines().leader, has_map).await.is_ok()
    }

    /// Serves a peer's command once, if this node leads the slot. There are no retries here, because the
    /// sender knows the route better and retries itself.
    async fn serve_peer(
        &self,
        slot: Slot,
        (op, args): (&Op<'_>, Option<Args<'_>>),
        out: &mut Vec<u8>,
    ) -> Outcome {
        let now = Instant::now();
        if !self.has_rejected.load(Ordering::Relaxed)
            && self.context.deadline().is_some_and(|deadline| now >= deadline)
        {
            return Outcome::Cancelled;
        }
        let is_late = self.has_rejected.load(Ordering::Relaxed) || now >= self.deadlines().start;
        let is_full = self.held_bytes.load(Ordering::Relaxed) >= REPLIES_BYTES_MAX;
        let served = match self.core.route(self.locate(slot)) {
            Route::Local(partition) if !is_late && !is_full => {
                self.serve_local(&partition, slot, op, args).await
            }
            Route::Local(_)
            | Route::Remote { .. }
            | Route::Electing
            | Route::Down
            | Route::Absent => None,
        };
        match served {
            Some(OpOutcome::Refused(ErrorReply::InDoubt)) => Outcome::InDoubt,
            Some(OpOutcome::Cancelled) => Outcome::Cancelled,
            Some(OpOutcome::Redirect(slot)) => Outcome::Redirect(slot),
            Some(served) => self.put_outcome(served, out).await,
            None => self.reject_remaining(),
        }
    }

    /// Serves a lookup of a key that another client may be loading. If so, returns the maximum remaining
    /// time.
    pub(crate) async fn serve_wait(
        &self,
        slot: Slot,
        key: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<Duration> {
        let lookup = Op::Read(Read::Lookup { key, mode: LookupMode::Wait });
        let served = self.serve_one(slot, &lookup, None).await;
        let left_ms = match &served {
            OpOutcome::Reply(reply) => Lookup::wait_ms(reply),
            OpOutcome::Encoded(ReplyKind::Value, reply) if reply.len() <= WAIT_REPLY_BYTES_MAX => {
                forward::reply_of(reply).as_ref().and_then(Lookup::wait_ms)
            }
            _ => None,
        };
        self.put_outcome(served, out).await;
        left_ms.map(Duration::from_millis)
    }

    async fn put_outcome(&self, served: OpOutcome, out: &mut Vec<u8>) -> Outcome {
        let kind = served.kind();
        let mut put_error =
            |error| put_error_reply(&mut Encoder::new(out, self.context.protocol), &error);
        match served {
            OpOutcome::Refused(error) => put_error(error),
            // Its declared keys are in another slot than the first one that it has used.
            OpOutcome::Redirect(_) => put_error(ErrorReply::CrossSlot),
            OpOutcome::Cancelled => put_error(ErrorReply::ClusterDown),
            OpOutcome::Reply(reply) => {
                long_replies::encode(out, self.context.protocol, reply).await
            }
            OpOutcome::Encoded(_, bytes) => long_replies::append(out, bytes).await,
        }
        Outcome::Done(kind)
    }

    /// Serves an operation on one slot. `args` is the whole request, if it contains only this operation.
    async fn serve_one(&self, slot: Slot, op: &Op<'_>, args: Option<Args<'_>>) -> OpOutcome {
        let mut may_be_logged = self.may_be_logged;
        let served = self.attempt_until_served((slot, op, args), &mut may_be_logged).await;
        if may_be_logged && uncommitted::denies_effect(op, &served) {
            return OpOutcome::Refused(ErrorReply::InDoubt);
        }
        served
    }

    /// Sets `may_be_logged` after an attempt that is [`Outcome::NotCommitted`].
    async fn attempt_until_served(
        &self,
        (slot, op, args): (Slot, &Op<'_>, Option<Args<'_>>),
        may_be_logged: &mut bool,
    ) -> OpOutcome {
        let (mut routes, mut deadline) =
            (self.core.partitions.routing.subscribe(), self.deadlines().leader);
        loop {
            if Instant::now() >= self.deadlines().start {
                return OpOutcome::Refused(ErrorReply::ClusterDown);
            }
            routes.mark_unchanged();
            let route = self.core.route_for(self.context.origin, self.locate(slot));
            let result = match route {
                Route::Local(partition) => self.serve_local(&partition, slot, op, args).await,
                Route::Remote { node, .. } => match self.context.origin {
                    Origin::Cluster => Some(OpOutcome::Refused(self.core.moved(slot, node))),
                    Origin::AnyKey | Origin::Peer => {
                        match self.serve_remote((node, slot), op, args, may_be_logged).await {
                            // The failover may have used up the time to wait for a leader.
                            None if routes.has_changed().unwrap_or(false) => continue,
                            served => served,
                        }
                    }
                },
                Route::Absent => {
                    deadline = self.deadlines().start;
                    self.serve_absent(op).await
                }
                Route::Electing => None,
                Route::Down => Some(OpOutcome::Refused(ErrorReply::ClusterDown)),
            };
            if let Some(served) = result {
                return served;
            }
            if Instant::now() >= deadline {
                return OpOutcome::Refused(ErrorReply::ClusterDown);
            }
            let retry_at = (Instant::now() + RETRY_INTERVAL).min(deadline);
            let _changed_or_timeout = tokio::time::timeout_at(retry_at, routes.changed()).await;
        }
    }

    /// Answers a read of a database that has not been created. Other operations create it, and are retried. So does a
    /// tracked read, because only a leader registers keys.
    async fn serve_absent(&self, op: &Op<'_>) -> Option<OpOutcome> {
        let (Op::Read(read), None) = (op, self.context.requester.reader) else {
            Box::pin(metadata::create_database(
                &self.core.control,
                self.database(),
                self.deadlines().start,
            ))
            .await;
            return None;
        };
        let empty = self.core.confirm_absent(self.database(), self.deadlines().start).await?;
        let reply = empty.read_across_slots(read, empty.stamp());
        self.core.shared.stats.count_hits(&reply);
        Some(OpOutcome::Reply(reply))
    }

    async fn serve_local(
        &self,
        partition: &Arc<Partition>,
        slot: Slot,
        op: &Op<'_>,
        args: Option<Args<'_>>,
    ) -> Option<OpOutcome> {
        if partition.may_have_waiters() {
            let Order { hold, .. } = op.order(partition, args);
            Box::pin(partition.hold_if_needed(&hold, self.context.deadline())).await;
        }
        let copy = |args: Args<'_>| JobRequest::of_command(args, self.core.shared.wall.now());
        match op {
            // Only a job can unlock the store between its keys.
            _ if op.has_many_keys() => {
                self.evaluate_locally(partition, op, copy(Args::from(&command_words(op)))).await
            }
            Op::Read(read) => match (self.read_locally(partition, (slot, read)).await?, args) {
                (ReadState::Served(served), _) => Some(self.count_served(partition, slot, served)),
                // Only a job sees the keys of the patterns at one time.
                (ReadState::Long(_), Some(args)) if read.sort_with_patterns().is_some() => {
                    self.evaluate_locally(partition, op, copy(args)).await
                }
                (ReadState::Long(keys), Some(args)) => {
                    Some(self.count_served(partition, slot, self.read_long(*keys, args).await))
                }
                (ReadState::Long(_), None) => unreachable!("only strings are read in parts"),
            },
            Op::Write(write) => {
                if let (Some(reader), Write::AcquireLease { key, mode, .. }) =
                    (self.context.requester.reader, write)
                {
                    let read = Read::Lookup { key, mode: *mode };
                    register_lease(&self.core, partition, reader, (slot, &read));
                }
                if !self.has_room(0) {
                    return Some(OpOutcome::Refused(ErrorReply::ReplyTooBig));
                }
                let mut steps = AdmittedSteps::default();
                match partition.admit(write, &mut Vec::new()) {
                    Ok(admitted) => steps.push(slot, admitted, 0),
                    Err(rejection) => return Some(OpOutcome::Refused(rejection.into())),
                }
                steps.add_weight(partition.cost(write).0);
                let forwarded = self.forwarded_write(partition);
                let source = Source { writer: self.context.requester.writer, forwarded };
                let pending = partition.submit(steps, source);
                match pending.outcome_by(self.write_deadline()).await {
                    // The write was applied, but its result is missing. It must not be repeated.
                    Ok(replies) => Some(match replies.into_iter().next() {
                        Some(reply) => self.count_served(partition, slot, OpOutcome::Reply(reply)),
                        None => OpOutcome::Refused(ErrorReply::InDoubt),
                    }),
                    Err(error) => op.failure(error),
                }
            }
            Op::Evaluated(request) => {
                self.evaluate_locally(partition, op, Arc::clone(request)).await
            }
        }
    }

    /// Counts a read or a step for its slot, and the memory of its reply. Jobs count their commands themselves.
    fn count_served(&self, partition: &Partition, slot: Slot, served: OpOutcome) -> OpOutcome {
        if !self.is_counted && partition.id.database().is_sharded() {
            self.core.shared.stats.slots.add(slot, 1);
        }
        self.count_held(served)
    }

    fn count_held(&self, served: OpOutcome) -> OpOutcome {
        if let OpOutcome::Reply(reply) = &served {
            self.add_held_bytes(reply_bytes(reply));
        }
        served
    }

    async fn serve_remote(
        &self,
        (node, slot): (NodeId, Slot),
        op: &Op<'_>,
        args: Option<Args<'_>>,
        may_be_logged: &mut bool,
    ) -> Option<OpOutcome> {
        if !self.has_room(0) {
            return Some(OpOutcome::Refused(ErrorReply::ReplyTooBig));
        }
        let partition = self.core.partitions.routing.load().partition_of(self.locate(slot))?.id;
        let mut pipeline = Pipeline::new(node, self.database(), self.context.protocol);
        let job = if let Op::Evaluated(request) = op { Some(&**request) } else { None };
        pipeline.put_options(&self.core, &self.context, partition, job);
        let mut encoder = Encoder::new(&mut pipeline.requests, Protocol::Resp2);
        match (op, args) {
            (Op::Evaluated(request), _) => self.encode_routed(slot, request, &mut encoder),
            (_, Some(args)) => encoder.request(args),
            (_, None) => encoder.request(Args::from(&command_words(op))),
        }
        pipeline.commands.push((partition, op.effect()));
        (pipeline.has_atomic, pipeline.senders) = (job.is_some(), Senders::One);
        let mut guard = WriteGuard::new(&self.core.invalidation);
        match op {
            Op::Read(_) => {}
            Op::Write(write) => {
                guard.add_keys(partition, scatterhoard_command::keys_of_write(write))
            }
            Op::Evaluated(job) => guard_writes(&mut guard, partition, BatchRequest::Atomic(job)),
        }
        let mut replies = forwarding::send(&self.core, pipeline, self.write_deadline()).await;
        guard.release();
        match replies.pop() {
            Some((Outcome::Done(kind), reply)) => {
                // The leader has limited the size of a whole reply.
                let too_big = !self.has_room(if args.is_some() { 0 } else { reply.len() });
                self.add_held_bytes(reply.len());
                Some(match op {
                    Op::Read(_) if too_big => OpOutcome::Refused(ErrorReply::ReplyTooBig),
                    Op::Read(_) | Op::Write(_) | Op::Evaluated(_) => {
                        OpOutcome::Encoded(kind, reply)
                    }
                })
            }
            Some((Outcome::Redirect(slot), _)) => Some(OpOutcome::Redirect(slot)),
            Some((Outcome::NotDone, _)) => None,
            Some((Outcome::NotCommitted, _)) => {
                *may_be_logged = true;
                None
            }
            Some((Outcome::Cancelled, _)) => Some(OpOutcome::Cancelled),
            Some((Outcome::InDoubt, _)) | None => op.failure(WriteError::InDoubt),
        }
    }
}

#[cfg(test)]
mod tests;
