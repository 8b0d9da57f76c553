//! Pipeline execution: executes the commands of a pipeline as one batch.
//!
//! Reads are served immediately under a lease. Writes are grouped by partition, and commands for keys of
//! other nodes by node. [`Batch::finish`] sends all of them, waits for the results, checks the leases again,
//! and writes the replies in the order of the requests. Commands that could not be served this way, because a
//! lease expired or leadership moved, are served one by one in [`crate::server::dispatch::retry`].

mod execute;
mod holds;
mod near_reads;
mod prefetch;
mod remote;
mod results;
mod writes;

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::{
    Command, CommandError, CommandSpec, LeaseCommand, encode_error, encode_reply,
};
use scatterhoard_replication::LeaderLease;
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{Database, DatabaseSlot, NodeId, PartitionId, Slot};
use scatterhoard_store::{LeaseToken, Overlay, Read, Reply, UnixMillis};
use tokio::time::{Instant, Sleep};

use self::holds::{BatchHolds, waits_for_job};
pub(crate) use self::near_reads::value_of;
use self::near_reads::{NEAR_KEYS_COUNT_MAX, NearRead};
pub(crate) use self::prefetch::prefetch_for_clients;
pub(crate) use self::remote::guard_writes;
use self::writes::{Content, PartitionWrites};
use super::plan::{Plan, plan, plan_atomic};
use crate::clock::WallClock as _;
use crate::invalidation::tracking::TrackingId;
use crate::invalidation::write_guard::WriteGuard;
use crate::origin::Origin;
use crate::outcome::ReplyKind;
use crate::partition::Partition;
use crate::partition::routing_table::RoutingTable;
use crate::server::context::ServerContext;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::execute::job_request::JobRequest;
use crate::server::execute::local_read::{LocalRead, NotServed, Room, View};
use crate::server::execute::reply_size::reply_bytes_max;
use crate::server::forward::{Pipeline, combined};
use crate::server::request::{Effect, RequestContext};

/// A batch is finished early at this size of its replies, so that a pipeline of large reads cannot keep all
/// of them in memory.
const READY_BYTES_MAX: usize = 1 << 20;

/// A batch is finished early at this size of its writes.
const WRITES_BYTES_MAX: usize = 1 << 20;

/// A batch is finished early, and other tasks run, when its reads have scanned this many bytes. Otherwise a
/// pipeline of `BITCOUNT` or `LCS` would delay heartbeats.
const READ_WORK_BYTES_MAX: usize = 4 << 20;

/// Maximum number of commands in a batch. It limits the memory for their state; further commands go into the
/// next batch.
const PARTS_COUNT_MAX: usize = 4096;

/// Number of commands for which an empty batch keeps its memory.
const PARTS_KEPT_COUNT_MAX: usize = 256;

/// A request for a batch.
#[derive(Clone, Copy)]
pub(crate) enum BatchRequest<'r> {
    Command(Args<'r>, &'r Command<'r>),
    /// A script or a transaction.
    Atomic(&'r Arc<JobRequest>),
}

/// Result of adding a command to a batch.
pub(crate) enum Queued {
    /// The command is part of the batch.
    Added,
    /// The batch has to be finished first.
    FinishFirst,
}

struct BatchPart {
    /// Position of the command in the session's buffer, for a retry.
    request: Range<usize>,
    /// End of its reply in `ready`, if `ready` contains the reply.
    ready_end: usize,
    /// The kind of that reply.
    ready_kind: ReplyKind,
    /// The command that was counted as called, if any. An error reply is counted for it, too.
    spec: Option<&'static CommandSpec>,
    kind: PartKind,
}

enum PartKind {
    /// The reply is in `ready`.
    Ready,
    /// The reply is in `ready`. It is valid only if this lease is still valid.
    Read { lease: usize },
    /// The reply is at this index in the results of a local write batch.
    Write { batch: usize, index: usize },
    /// The reply is at this index in the results of a local job.
    Evaluated { batch: usize, index: usize },
    /// The reply is at this index in the response of another node.
    Remote { batch: usize, index: usize },
    /// The reply consists of cached and loaded values.
    Near { read: usize },
    /// The command is served individually, later. Among those of other clients, it is declined instead.
    Slow,
}

impl PartKind {
    fn is_slow(&self) -> bool {
        matches!(self, Self::Slow)
    }
}

/// A batch of pipelined commands.
pub(crate) struct Batch {
    core: Arc<ServerContext>,
    routes: Arc<RoutingTable>,
    /// The same table. A command borrows it, because a clone would cost two atomic operations.
    spare_routes: Option<Arc<RoutingTable>>,
    pub(crate) context: RequestContext,
    /// The database that all commands of the batch use: the selected one, resolved for the port.
    database: Database,
    now: Instant,
    wall: UnixMillis,
    /// The next command, if it is counted on this node.
    spec: Option<&'static CommandSpec>,
    /// The client, if it tracks keys that are read in this batch.
    reader: Option<TrackingId>,
    ready: Vec<u8>,
    parts: Vec<BatchPart>,
    /// The scripts and transactions, for a retry. Sorted by the index of their part.
    atomic_requests: Vec<(usize, Arc<JobRequest>)>,
    leases: Vec<(Arc<Partition>, LeaderLease)>,
    writes: Vec<PartitionWrites>,
    remotes: Vec<Pipeline>,
    /// Partitions with a postponed command. Later commands for them have to follow it.
    postponed: Vec<PartitionId>,
    /// Partitions with a forwarded command. Later commands for them have to go to the same node.
    forwarded: Vec<(PartitionId, NodeId)>,
    /// Partitions with a forwarded write. Later reads must not use the near cache.
    forwarded_writes: Vec<PartitionId>,
    /// Near-cache reads with missing values. `None`: the read is forwarded instead.
    near_reads: Vec<Option<NearRead>>,
    /// Number of keys in these reads.
    near_keys_count: usize,
    guard: WriteGuard,
    writes_bytes: usize,
    read_work_bytes: usize,
    /// True if the last command alone fills the batch with its work.
    pub(crate) ends_with_long_command: bool,
    /// Memory to prepare for the next command, when the batch is finished.
    prefault_bytes: usize,
    holds: BatchHolds,
    /// Calls of [`Self::add`] for the current command. The second one must not fail.
    attempts_count: u32,
    /// True if the last replies from other nodes were too long to be combined with those for other clients.
    has_long_replies: bool,
    /// Number of commands in earlier batches.
    finished_count: usize,
    /// Timeout of the writes. Created at the first write.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Batch {
    pub(crate) fn new(core: &Arc<ServerContext>, context: RequestContext) -> Self {
        Self {
            core: Arc::clone(core),
            routes: core.partitions.routing.load(),
            spare_routes: None,
            context,
            database: Database::ZERO,
            now: Instant::now(),
            wall: core.shared.wall.now(),
            spec: None,
            reader: None,
            ready: Vec::new(),
            parts: Vec::new(),
            atomic_requests: Vec::new(),
            leases: Vec::new(),
            writes: Vec::new(),
            remotes: Vec::new(),
            postponed: Vec::new(),
            forwarded: Vec::new(),
            forwarded_writes: Vec::new(),
            near_reads: Vec::new(),
            near_keys_count: 0,
            guard: WriteGuard::new(&core.invalidation),
            writes_bytes: 0,
            read_work_bytes: 0,
            ends_with_long_command: false,
            prefault_bytes: 0,
            holds: BatchHolds::default(),
            attempts_count: 0,
            has_long_replies: false,
            finished_count: 0,
            timer: None,
        }
    }

    /// Selects the database from the next [`Self::begin`] on. Initially, it is database 0.
    pub(crate) fn select(&mut self, database: Database) {
        self.context.selected = database;
        self.context.origin = self.context.port.in_database(database);
    }

    /// The database that a client of this port uses after it has selected this one.
    pub(crate) fn resolve(&self, selected: Database) -> Database {
        self.routes.database(self.context.port, selected)
    }

    /// The position of a part of this batch in the request of a peer.
    fn position_of(&self, part: usize) -> u32 {
        u32::try_from(self.finished_count + part).expect("messages are limited below 4 GiB")
    }

    /// Starts a new batch: reads the clock and the local partitions again.
    pub(crate) fn begin(&mut self, protocol: Protocol) {
        self.begin_at(protocol, Instant::now());
    }

    /// The same with a time that was read just now, and after the arrival of all requests of the batch.
    pub(crate) fn begin_at(&mut self, protocol: Protocol, now: Instant) {
        debug_assert!(self.parts.is_empty(), "the previous batch must be finished");
        self.core.partitions.routing.refresh(&mut self.routes);
        self.spare_routes.take_if(|spare| !Arc::ptr_eq(spare, &self.routes));
        self.database = self.resolve(self.context.selected);
        self.context.protocol = protocol;
        self.now = now;
        self.wall = self.core.shared.wall.time_at(self.now);
        self.holds.begin_batch();
    }

    /// Sets the command for which an error reply to the next request is counted.
    pub(crate) fn set_spec(&mut self, spec: &'static CommandSpec) {
        self.spec = Some(spec);
    }

    /// The wall time for parsing absolute deadlines. Only range checks depend on it.
    pub(crate) fn wall(&self) -> UnixMillis {
        self.wall
    }

    /// Memory for the replies and writes of the batch.
    pub(crate) fn held_bytes(&self) -> usize {
        self.ready.capacity() + self.writes_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.prefault_bytes == 0 && !self.holds.is_pending()
    }

    /// Returns true if the batch should be finished before more commands are added.
    pub(crate) fn is_full(&self) -> bool {
        self.ready.len() >= READY_BYTES_MAX
            || self.writes_bytes >= WRITES_BYTES_MAX
            || self.read_work_bytes >= READ_WORK_BYTES_MAX
            || self.parts.len() >= PARTS_COUNT_MAX
            || self.near_keys_count >= NEAR_KEYS_COUNT_MAX
    }

    /// Adds a command with keys. `position` is its place in the session's buffer.
    #[inline]
    pub(crate) fn add(&mut self, request: BatchRequest<'_>, position: Range<usize>) -> Queued {
        let routes = self.spare_routes.take().unwrap_or_else(|| Arc::clone(&self.routes));
        let queued = self.route(&routes, request, position);
        self.spare_routes = Some(routes);
        if let (BatchRequest::Atomic(atomic), Queued::Added) = (request, &queued) {
            self.writes_bytes += atomic.held_bytes();
            self.atomic_requests.push((self.parts.len() - 1, Arc::clone(atomic)));
        }
        queued
    }

    fn route(
        &mut self,
        routes: &RoutingTable,
        request: BatchRequest<'_>,
        position: Range<usize>,
    ) -> Queued {
        let (plan, command) = match request {
            BatchRequest::Command(_, command) => (plan(command, self.database), Some(command)),
            BatchRequest::Atomic(atomic) => (Some(plan_atomic(atomic, self.database)), None),
        };
        let (slot, direct) = match plan {
            Some(Plan::Direct(slot)) => (slot, command),
            Some(Plan::Evaluated(slot)) => (slot, None),
            Some(Plan::CrossSlot) if self.context.origin != Origin::AnyKey => {
                self.put_rejection(position, &ErrorReply::CrossSlot);
                return Queued::Added;
            }
            Some(Plan::CrossSlot | Plan::EvaluatedAnywhere) | None => return Queued::FinishFirst,
        };
        self.attempts_count += 1;
        if self.request_prefault(position.len()) {
            return Queued::FinishFirst;
        }
        self.reader = self.reader.or(self.context.requester.reader);
        let location = DatabaseSlot { database: self.database, slot };
        let Some(partition) = routes.led_partition_of(location) else {
            if let Some(Command::Write(write)) = command
                && let Some(feature) = write.feature().filter(|&it| !self.core.shared.allows(it))
            {
                // Its leader may not know it.
                self.put_rejection(position, &ErrorReply::NeedsUpgrade(feature));
                return Queued::Added;
            }
            return self.add_nonlocal(request, location, position);
        };
        if self.postponed.contains(&partition.id) {
            self.push(position, PartKind::Slow);
            return Queued::Added;
        }
        if self.forwarded.iter().any(|&(id, _)| id == partition.id) {
            // This node has just become the leader, but an earlier command is being forwarded to the previous
            // leader.
            return Queued::FinishFirst;
        }
        if !matches!(direct, Some(Command::Read(_))) && partition.has_lost_quorum(self.now) {
            self.put_rejection(position, &ErrorReply::ClusterDown);
            return Queued::Added;
        }
        let is_held = partition.may_have_waiters() && self.request_hold(partition, request);
        match self.context.is_combined() {
            false if is_held => return Queued::FinishFirst,
            true if is_held || waits_for_job(partition, direct) => {
                return self.decline(partition.id, direct, position);
            }
            _ => {}
        }
        // A session has either steps or a job in the queue of a partition, because a job may overtake steps.
        let earlier = self.writes.iter().find(|writes| writes.partition.id == partition.id);
        match (earlier.map(|writes| &writes.content), direct) {
            (Some(Content::Steps(steps)), Some(command)) if steps.hides_cost_of(command) => {
                Queued::FinishFirst
            }
            (None | Some(Content::Steps(_)), Some(command)) => {
                self.add_local(partition, slot, command, position)
            }
            (Some(Content::Job(_)), Some(Command::Write(write))) if Overlay::supports(write) => {
                self.add_to_job(partition, request, position)
            }
            (None | Some(Content::Job(_)), None) => self.add_to_job(partition, request, position),
            (Some(Content::Steps(_)), None) | (Some(Content::Job(_)), Some(_)) => {
                Queued::FinishFirst
            }
        }
    }

    /// Adds a reply that is already known.
    pub(crate) fn put_ready(
        &mut self,
        request: Range<usize>,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) {
        let start = self.ready.len();
        encode(&mut Encoder::new(&mut self.ready, self.context.protocol));
        self.push_ready(request, PartKind::Ready, ReplyKind::of_encoded(&self.ready[start..]));
    }

    /// Adds a reply of the store.
    #[inline]
    fn put_reply(&mut self, request: Range<usize>, kind: PartKind, reply: &Reply<'_>) {
        encode_reply(&mut Encoder::new(&mut self.ready, self.context.protocol), reply);
        self.push_ready(request, kind, ReplyKind::of(reply));
    }

    /// Adds the error reply to a command that is not executed.
    pub(crate) fn put_rejection(&mut self, request: Range<usize>, error: &ErrorReply) {
        put_error_reply(&mut Encoder::new(&mut self.ready, self.context.protocol), error);
        self.push_ready(request, PartKind::Ready, error.kind());
    }

    /// Adds the error reply to an invalid command.
    pub(crate) fn put_error(&mut self, request: Range<usize>, error: &CommandError) {
        self.spec = None;
        self.put_ready(request, |out| encode_error(out, error));
    }

    /// Returns true if memory has to be prepared before the current command copies this many bytes.
    fn request_prefault(&mut self, bytes: usize) -> bool {
        let is_needed = bytes >= PREFAULT_BYTES_MIN && self.attempts_count == 1;
        if is_needed {
            self.prefault_bytes = bytes;
        }
        is_needed
    }

    /// Adds a part whose reply comes later.
    fn push(&mut self, request: Range<usize>, kind: PartKind) {
        self.push_ready(request, kind, ReplyKind::Value);
    }

    fn push_ready(&mut self, request: Range<usize>, kind: PartKind, ready_kind: ReplyKind) {
        self.attempts_count = 0;
        let ready_end = self.ready.len();
        self.parts.push(BatchPart { request, ready_end, ready_kind, spec: self.spec, kind });
    }

    fn add_local(
        &mut self,
        partition: &Arc<Partition>,
        slot: Slot,
        command: &Command<'_>,
        request: Range<usize>,
    ) -> Queued {
        match command {
            Command::Read(read) => self.add_read(partition, slot, read, request),
            Command::Write(write) => {
                match partition.admit(write, &mut Vec::new()) {
                    Err(rejection) => self.put_rejection(request, &rejection.into()),
                    Ok(write) if let Some(reply) = self.write_unlogged(partition, slot, &write) => {
                        self.count_command(slot);
                        self.put_reply(request, PartKind::Ready, &reply);
                    }
                    Ok(admitted) => {
                        self.count_command(slot);
                        self.add_write(partition, slot, (write, admitted), request);
                    }
                }
                Queued::Added
            }
            Command::Lease(load) => self.add_load(partition, slot, *load, request),
            _ => unreachable!("no other command has a direct plan"),
        }
    }

    /// Adds a read if the key has a usable value, otherwise a write. After other writes to the partition, it
    /// always adds a write, which checks the key again when it is applied. So the misses of one pipeline go
    /// into the same entry.
    fn add_load(
        &mut self,
        partition: &Arc<Partition>,
        slot: Slot,
        load: LeaseCommand<'_>,
        request: Range<usize>,
    ) -> Queued {
        let time = partition.time(self.now);
        let has_earlier_write =
            self.writes.iter().any(|writes| writes.partition.id == partition.id);
        // The key is tracked before the earlier writes of the batch are applied, and such a write ends the
        // tracking. With NOLOOP, the client would not be notified of its own write, and would never get
        // another invalidation for the key.
        if has_earlier_write && self.context.requester.writer.is_some() {
            return Queued::FinishFirst;
        }
        let has_reply = !has_earlier_write && {
            let store = partition.store.lock();
            let lookup = || store.lookup(slot, load.key(), time).reply(load.mode()).is_some();
            store.untouched_if(self.context.requester.no_touch, lookup)
        };
        let write = load.write(LeaseToken(self.core.shared.rng.next_u64())).filter(|_| !has_reply);
        if let (Some(reader), Some(_)) = (self.context.requester.reader, &write) {
            register_lease(&self.core, partition, reader, (slot, &load.read()));
        }
        match write {
            Some(write) => self.add_local(partition, slot, &Command::Write(write), request),
            None => self.add_read(partition, slot, &load.read(), request),
        }
    }

    fn add_read(
        &mut self,
        partition: &Arc<Partition>,
        slot: Slot,
        read: &Read<'_>,
        request: Range<usize>,
    ) -> Queued {
        if self.writes.iter().any(|writes| writes.partition.id == partition.id) {
            return Queued::FinishFirst;
        }
        let store = partition.store.lock();
        // After a read that may have to be repeated, later ones have to be repeated, too.
        let kind = if self.leases.is_empty() && partition.is_sole_replica(&store) {
            PartKind::Ready
        } else if let Some(lease) = self.lease(partition) {
            PartKind::Read { lease }
        } else {
            self.postpone(partition.id, request);
            return Queued::Added;
        };
        let time = partition.time(self.now);
        let local = LocalRead {
            core: &self.core,
            partition,
            slot,
            read,
            reader: self.context.requester.reader,
        };
        let room_for = |bytes| match bytes {
            _ if bytes > reply_bytes_max(&self.core, self.context.origin) => Room::Exceeded,
            combined::REPLY_BYTES_MAX.. if self.context.is_combined() => Room::Later,
            PREFAULT_BYTES_MIN.. if self.attempts_count == 1 => {
                self.prefault_bytes = bytes;
                Room::Later
            }
            _ => Room::Enough,
        };
        match store.untouched_if(self.context.requester.no_touch, || {
            local.execute(View::Store(&store, time), room_for)
        }) {
            Ok(reply) => self.put_reply(request, kind, &reply),
            Err(NotServed::TooBig) => {
                let error = ErrorReply::ReplyTooBig;
                put_error_reply(&mut Encoder::new(&mut self.ready, self.context.protocol), &error);
                self.push_ready(request, kind, error.kind());
            }
            Err(NotServed::Later | NotServed::TooLong) if self.context.is_combined() => {
                self.push(request, PartKind::Slow);
                return Queued::Added;
            }
            Err(NotServed::Later) => return Queued::FinishFirst,
            Err(NotServed::TooLong) => {
                // It is served alone, and ends the batch.
                self.read_work_bytes = READ_WORK_BYTES_MAX;
                self.ends_with_long_command = true;
                self.postpone(partition.id, request);
                return Queued::Added;
            }
        }
        self.read_work_bytes += store.read_work_bytes(read);
        self.count_command(slot);
        Queued::Added
    }

    /// Counts a read or a step for its slot. Jobs count their commands themselves.
    #[inline]
    fn count_command(&self, slot: Slot) {
        if self.database.is_sharded() {
            self.core.shared.stats.slots.add(slot, 1);
        }
    }

    /// Postpones a command, and all later commands for its partition.
    fn postpone(&mut self, partition: PartitionId, request: Range<usize>) {
        self.postponed.push(partition);
        self.push(request, PartKind::Slow);
    }

    fn lease(&mut self, partition: &Arc<Partition>) -> Option<usize> {
        let known = self.leases.iter().position(|(other, _)| Arc::ptr_eq(other, partition));
        known.or_else(|| {
            self.leases.push((Arc::clone(partition), partition.lease(self.now)?));
            Some(self.leases.len() - 1)
        })
    }
}

/// Tracks the value that a request for a load lease may return. If another client is loading the key, tracks
/// the end of that load.
pub(crate) fn register_lease(
    core: &ServerContext,
    partition: &Partition,
    reader: TrackingId,
    (slot, read): (Slot, &Read<'_>),
) {
    let store = partition.store.lock();
    let local = LocalRead { core, partition, slot, read, reader: Some(reader) };
    local.track(&store, partition.time(Instant::now()));
}

#[cfg(test)]
pub(crate) mod tests;
