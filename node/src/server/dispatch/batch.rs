//! Pipeline execution: executes the commands of a pipeline as one batch.
//!
//! [`Batch::add`] divides them by partition: into a [`Run`] if this node leads it, and otherwise into the request to its
//! leader. [`Batch::finish`] starts all partitions side by side, and writes the replies in the order of the requests.
//! Commands that were not executed go into further batches (`retry.rs`).
//!
//! The commands of one partition are executed in their order. Between the partitions of one batch there is none. So by
//! default, a batch of the any-key port takes either only reads, or commands for only one partition ([`Intake`]). If the
//! keys are declared independent, it takes all commands up to a *fence*.

mod execute;
mod holds;
mod keyless;
mod near_reads;
mod prefetch;
mod remote;
mod replica_reads;
mod retry;
mod split;
mod times;
mod uncommitted;

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use scatterhoard_command::{CommandError, CommandSpec, encode_error};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::{Database, DatabaseSlot, NodeId, PartitionId, Slot, SlotRange};
use tokio::time::{Instant, Sleep};

use self::holds::BatchHolds;
use self::near_reads::NearRead;
pub(crate) use self::prefetch::prefetch_for_clients;
use self::retry::Backlog;
use self::split::Piece;
pub(crate) use self::times::SlowCommand;
use super::plan::{Plan, plan_request};
use crate::config::AnyKeyOrder;
use crate::invalidation::tracking::TrackingId;
use crate::invalidation::write_guard::WriteGuard;
use crate::origin::Origin;
use crate::outcome::ReplyKind;
use crate::partition::routing_table::RoutingTable;
use crate::peer::forward::CommandTime;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::{JobRequest, Request};
use crate::server::execute::result::Message;
use crate::server::execute::round::Round;
use crate::server::execute::run::{Execution, Joined, Run};
use crate::server::forward::Pipeline;
use crate::server::request::{Effect, RequestContext};

/// Maximum number of commands in a batch, and of the keys that it divides or looks up in the near cache. It limits the
/// memory for their state; further commands go into the next batch.
const PARTS_COUNT_MAX: usize = 4096;

/// Result of adding a command to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queued {
    Added,
    /// The batch has to be finished first. An empty batch takes the command at the second try.
    FinishFirst,
    /// No batch takes such a command.
    Alone,
}

/// A command, or its piece for one partition.
struct Part {
    /// Position of the command in the session's buffer, for a retry. To keep its arguments would slow down every command.
    request: Range<usize>,
    /// Set if it is not in that buffer.
    copy: Option<Box<PartCopy>>,
    /// The command that was counted as called, if any. An error reply is counted for it, too.
    spec: Option<&'static CommandSpec>,
    /// End of its reply in [`Round::ready`], if that contains the reply.
    ready_end: usize,
    ready_kind: ReplyKind,
    kind: PartKind,
}

struct PartCopy {
    request: Arc<JobRequest>,
    piece: Option<Piece>,
}

/// The source of a part's result.
#[derive(Clone, Copy)]
enum PartKind {
    Ready,
    /// As `Ready`, if the lease of this run is confirmed.
    Leased {
        run: usize,
    },
    /// The next result of this run.
    Queued {
        run: usize,
        is_counted: bool,
    },
    /// The next reply of this lane's node.
    Remote {
        lane: usize,
        index: u32,
        effect: Effect,
    },
    /// Cached and loaded values.
    Near {
        read: usize,
    },
    /// The next message.
    Message,
    /// It is not executed by this batch.
    Postponed,
}

/// A partition whose commands do not go into a run.
struct Lane {
    partition: PartitionId,
    /// The node that gets them, even if the leader changes: at another node, a later command could arrive first.
    node: Option<NodeId>,
    /// True if a command is postponed. Later ones have to follow it.
    is_postponed: bool,
    /// True if a write is forwarded. Later reads must not use the near cache.
    has_writes: bool,
}

/// The commands that a batch still takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Intake {
    AnyPartition,
    /// Reads for any partition. A write joins only reads of its own partition, and makes this `OnePartition`.
    Reads,
    OnePartition,
    Nothing,
}

/// The user of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// A session: error replies are counted, and short commands share requests with those of other sessions.
    Session,
    /// A peer, or a single command.
    Plain,
    Retry,
}

/// A batch of pipelined commands.
pub(crate) struct Batch {
    pub(crate) round: Round,
    role: Role,
    routes: Arc<RoutingTable>,
    /// The same table. A command borrows it, because a clone would cost two atomic operations.
    spare_routes: Option<Arc<RoutingTable>>,
    /// The database that all commands use: the selected one, resolved for the port.
    database: Database,
    /// The next command, if it is counted on this node.
    pub(crate) spec: Option<&'static CommandSpec>,
    /// The slot for the next script, if it declares no keys.
    script_slot: Option<Slot>,
    /// The client, if it tracks any read of the batch. A retry tracks all, which costs only further invalidations.
    reader: Option<TrackingId>,
    intake: Intake,
    parts: Vec<Part>,
    /// False while the replies to all parts are in [`Round::ready`].
    must_wait: bool,
    runs: Vec<Run>,
    lanes: Vec<Lane>,
    remotes: Vec<Pipeline>,
    /// Near-cache reads with missing values. `None`: the read is forwarded instead.
    near_reads: Vec<Option<NearRead>>,
    /// Number of keys in these reads and in pieces.
    keys_count: usize,
    messages: VecDeque<Message>,
    guard: WriteGuard,
    holds: BatchHolds,
    /// True if the last replies from other nodes were too long to be combined with those for other clients.
    has_long_replies: bool,
    /// Timeout of the writes. Created at the first write.
    timer: Option<Pin<Box<Sleep>>>,
    backlog: Option<Box<Backlog>>,
    /// Those of the parts, between their execution and their replies.
    times: Vec<CommandTime>,
    /// For the session to take.
    pub(crate) slow_commands: Vec<SlowCommand>,
    /// The kind of the last reply.
    pub(super) last_kind: ReplyKind,
}

impl Batch {
    pub(super) fn new(core: &Arc<ServerContext>, context: RequestContext) -> Self {
        Self {
            round: Round::new(core, context),
            role: Role::Plain,
            routes: core.partitions.routing.load(),
            spare_routes: None,
            database: Database::ZERO,
            spec: None,
            script_slot: None,
            reader: None,
            intake: Intake::AnyPartition,
            parts: Vec::new(),
            must_wait: false,
            runs: Vec::new(),
            lanes: Vec::new(),
            remotes: Vec::new(),
            near_reads: Vec::new(),
            keys_count: 0,
            messages: VecDeque::new(),
            guard: WriteGuard::new(&core.invalidation),
            holds: BatchHolds::default(),
            has_long_replies: false,
            timer: None,
            backlog: None,
            times: Vec::new(),
            slow_commands: Vec::new(),
            last_kind: ReplyKind::Value,
        }
    }

    pub(crate) fn for_session(core: &Arc<ServerContext>, context: RequestContext) -> Self {
        Self { role: Role::Session, ..Self::new(core, context) }
    }

    /// The database that a client of this port uses after it has selected this one.
    pub(crate) fn resolve(&self, selected: Database) -> Database {
        self.routes.database(self.round.context.port, selected)
    }

    /// Starts a new batch: reads the clock and the local partitions again.
    pub(crate) fn begin(&mut self) {
        self.begin_at(Instant::now());
    }

    /// The same with a time that was read just now, and after the arrival of all requests of the batch.
    pub(crate) fn begin_at(&mut self, now: Instant) {
        debug_assert!(self.parts.is_empty(), "the previous batch must be finished");
        let Round { core, context, .. } = &self.round;
        core.partitions.routing.refresh(&mut self.routes);
        self.spare_routes.take_if(|spare| !Arc::ptr_eq(spare, &self.routes));
        self.database = context.database(&self.routes);
        self.round.wall = core.shared.wall.time_at(now);
        self.round.now = now;
        self.intake = self.first_intake();
        self.round.context.follows_message &= self.round.context.peer.is_some();
        self.holds.begin_batch();
    }

    /// The intake of an empty batch, which gives the commands of this client their order.
    fn first_intake(&self) -> Intake {
        let Round { core, context, .. } = &self.round;
        if context.origin != Origin::AnyKey {
            return Intake::AnyPartition;
        }
        let is_independent = || {
            context.is_independent
                || self.routes.cluster_map().is_some_and(|map| map.databases.divides_plain_multi)
        };
        match core.shared.config.any_key_order {
            AnyKeyOrder::Strict => Intake::OnePartition,
            AnyKeyOrder::Auto if self.database.is_sharded() && !is_independent() => Intake::Reads,
            AnyKeyOrder::Auto | AnyKeyOrder::Partition => Intake::AnyPartition,
        }
    }

    /// Returns true if a request may be executed side by side with commands for other partitions.
    #[inline]
    fn may_share_round(&self, request: Request<'_>) -> bool {
        match self.intake {
            Intake::AnyPartition => true,
            Intake::Reads => request.effect() == Effect::Reads,
            Intake::OnePartition | Intake::Nothing => false,
        }
    }

    /// Memory for the replies and writes of the batch.
    pub(crate) fn held_bytes(&self) -> usize {
        self.round.ready.capacity() + self.round.writes_bytes
    }

    /// Frees the memory that is kept for the next batch.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.round.ready.shrink_to_fit();
        self.parts.shrink_to_fit();
        self.runs.shrink_to_fit();
        self.lanes.shrink_to_fit();
        self.near_reads.shrink_to_fit();
        self.messages.shrink_to_fit();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.round.prefault_bytes == 0 && !self.holds.is_pending()
    }

    /// Returns true if the batch has to be finished before more commands are added.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.round.is_full()
            || self.parts.len().max(self.keys_count) >= PARTS_COUNT_MAX
            || self.intake == Intake::Nothing
    }

    /// Returns true if it is already known that the batch has to wait.
    pub(crate) fn has_to_wait(&self) -> bool {
        self.must_wait
    }

    /// Returns true if its end may depend on other clients or nodes.
    pub(crate) fn may_be_delayed(&self) -> bool {
        self.must_wait || self.holds.is_pending()
    }

    /// Adds a command. `position` is its place in the session's buffer.
    #[inline]
    pub(crate) fn add(&mut self, request: Request<'_>, position: Range<usize>) -> Queued {
        self.reader = self.reader.or(self.round.context.requester.reader);
        let routes = self.spare_routes.take().unwrap_or_else(|| Arc::clone(&self.routes));
        let queued = match plan_request(request, self.database) {
            Some(Plan::Direct(slot)) => {
                self.route(&routes, slot, Execution::InSlot(slot), request, position)
            }
            Some(plan) => self.add_unusual(&routes, plan, request, position),
            None => self.add_keyless(&routes, request, position),
        };
        self.spare_routes = Some(routes);
        queued
    }

    #[inline(never)]
    fn add_unusual(
        &mut self,
        routes: &RoutingTable,
        plan: Plan,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Queued {
        let queued = match plan {
            Plan::Direct(slot) | Plan::Evaluated(slot) => {
                self.route(routes, slot, Execution::Evaluated, request, position)
            }
            Plan::EvaluatedAnywhere => self.add_anywhere(routes, request, position),
            Plan::CrossSlot => self.add_across_slots(routes, request, position),
        };
        if let (Request::Atomic(atomic), Queued::Added) = (request, queued) {
            self.round.writes_bytes += atomic.held_bytes();
            // The pieces of a divided transaction have their own copies.
            if self.parts.last().is_some_and(|part| part.copy.is_none()) {
                self.keep_copy(Arc::clone(atomic), None);
            }
        }
        queued
    }

    /// Adds a script without declared keys. It is tried in any partition, and then in that of the first key that it uses.
    fn add_anywhere(
        &mut self,
        routes: &RoutingTable,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Queued {
        let first =
            routes.partition_of(DatabaseSlot { database: self.database, slot: Slot::FIRST });
        let may_move = first.is_none_or(|route| route.slots != SlotRange::ALL);
        if may_move && !self.parts.is_empty() {
            return Queued::FinishFirst;
        }
        let slot =
            self.script_slot.unwrap_or_else(|| Plan::EvaluatedAnywhere.slot(routes, request));
        let queued = self.route(routes, slot, Execution::Evaluated, request, position);
        if may_move && queued == Queued::Added {
            self.intake = Intake::Nothing;
        }
        queued
    }

    /// Orders all earlier commands before all later ones. Returns false if the batch has to be finished for that.
    pub(crate) fn add_fence(&mut self) -> bool {
        let is_ordered = self.runs.len() + self.lanes.len() <= 1 && self.messages.is_empty();
        if is_ordered {
            self.intake = self.intake.max(Intake::OnePartition);
        }
        is_ordered
    }

    /// Adds a command for the partition of a slot.
    #[inline]
    fn route(
        &mut self,
        routes: &RoutingTable,
        slot: Slot,
        execution: Execution,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Queued {
        let location = DatabaseSlot { database: self.database, slot };
        let Some(route) = routes.partition_of(location) else {
            // The node has no cluster map yet, or the database is created by a retry.
            return self.push(position, PartKind::Postponed);
        };
        let lane = self.lanes.iter().position(|lane| lane.partition == route.id);
        let run = self.runs.iter().position(|run| run.partition.id == route.id);
        if !self.may_share_round(request) {
            let own_count = usize::from(lane.is_some()) + usize::from(run.is_some());
            if self.runs.len() + self.lanes.len() > own_count {
                return Queued::FinishFirst;
            }
            self.intake = self.intake.max(Intake::OnePartition);
        }
        self.round.tries_count += 1;
        if self.round.request_prefault(position.len()) {
            return Queued::FinishFirst;
        }
        let run = match (lane, run) {
            (None, Some(run)) => run,
            (None, None) if let Some(partition) = route.led() => {
                self.runs.push(Run::new(partition));
                self.runs.len() - 1
            }
            _ => return self.add_nonlocal(route.id, location, request, position),
        };
        self.add_local(run, execution, request, position)
    }

    #[inline]
    fn add_local(
        &mut self,
        run: usize,
        execution: Execution,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Queued {
        if (self.runs[run].partition.may_have_waiters() || self.round.context.peer.is_some())
            && let Some(queued) = self.hold_if_needed(run, request, position.clone())
        {
            return queued;
        }
        match self.runs[run].add(&mut self.round, execution, request, position.len()) {
            Joined::Answered(kind) => self.push_ready(position, PartKind::Ready, kind),
            Joined::Leased(kind) => self.push_ready(position, PartKind::Leased { run }, kind),
            Joined::Queued { is_counted } => {
                self.push(position, PartKind::Queued { run, is_counted })
            }
            Joined::NextRun => Queued::FinishFirst,
            Joined::Declined => self.push(position, PartKind::Postponed),
            Joined::NoLeader => self.postpone(self.runs[run].partition.id, position),
        }
    }

    /// Adds a reply that is already known.
    pub(crate) fn put_ready(
        &mut self,
        position: Range<usize>,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) {
        let start = self.round.ready.len();
        encode(&mut Encoder::new(&mut self.round.ready, self.round.context.protocol));
        let kind = ReplyKind::of_encoded(&self.round.ready[start..]);
        self.push_ready(position, PartKind::Ready, kind);
    }

    /// Adds the error reply to a command that is not executed.
    pub(crate) fn put_rejection(&mut self, position: Range<usize>, error: &ErrorReply) -> Queued {
        let kind = self.round.put_error(error);
        self.push_ready(position, PartKind::Ready, kind)
    }

    /// Adds the error reply to an invalid command.
    pub(crate) fn put_error(&mut self, position: Range<usize>, error: &CommandError) {
        self.spec = None;
        self.put_ready(position, |out| encode_error(out, error));
    }

    /// Postpones a command, and all later commands for its partition.
    fn postpone(&mut self, partition: PartitionId, position: Range<usize>) -> Queued {
        let lane = self.lane(partition);
        self.lanes[lane].is_postponed = true;
        self.push(position, PartKind::Postponed)
    }

    fn lane(&mut self, partition: PartitionId) -> usize {
        self.lanes.iter().position(|lane| lane.partition == partition).unwrap_or_else(|| {
            self.lanes.push(Lane { partition, node: None, is_postponed: false, has_writes: false });
            self.lanes.len() - 1
        })
    }

    /// Adds a part whose reply comes later.
    #[inline]
    fn push(&mut self, position: Range<usize>, kind: PartKind) -> Queued {
        self.must_wait = true;
        self.push_ready(position, kind, ReplyKind::Value)
    }

    #[inline]
    fn push_ready(
        &mut self,
        request: Range<usize>,
        kind: PartKind,
        ready_kind: ReplyKind,
    ) -> Queued {
        self.round.tries_count = 0;
        self.round.position = self.round.position.wrapping_add(1);
        let ready_end = self.round.ready.len();
        self.parts.push(Part { request, copy: None, spec: self.spec, ready_end, ready_kind, kind });
        Queued::Added
    }

    fn keep_copy(&mut self, request: Arc<JobRequest>, piece: Option<Piece>) {
        let part = self.parts.last_mut().expect("a part was added");
        part.copy = Some(Box::new(PartCopy { request, piece }));
    }
}

#[cfg(test)]
pub(crate) mod tests;
