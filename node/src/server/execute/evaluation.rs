//! Evaluation by the leader: of scripts, transactions, writes to several slots, and reads that follow writes.
//!
//! The commands of such a run are a job of the partition's proposer ([`crate::partition::job`]). Their replies and
//! messages are kept until the entry with their effects is committed. An aborted request has no effect.

mod commands;
mod long_commands;
mod script;
mod transaction;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_command::{AtomicCommand, Command, CommandError, ProgramName, encode_error};
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_ring::Slot;
use scatterhoard_store::PREFETCH_KEYS_MAX;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::commands::{check_keyspace_command, put_page, put_time};
use super::job_request::{Body, JobRequest};
use super::local_read::Room;
use super::reply_size::{JobReplies, REPLY_BYTES_MAX, expanded_bytes_max};
use super::result::{CommandResult, Message};
use super::round::{READY_BYTES_MAX, Round};
use super::script_user::ScriptUser;
use super::sequence::{Element, JobItem, Sequence};
use crate::invalidation::tracking::TrackingId;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, Outcome, ReplyKind};
use crate::partition::admission::{Admitted, AdmittedSteps};
use crate::partition::draft::{Draft, DraftSize};
use crate::partition::job::{JOB_BYTES_MAX, Job, Place, Progress, Writes};
use crate::partition::{Partition, PendingWrite, Source};
use crate::peer::forward::{CommandTime, version_1};
use crate::server::buffer::BudgetShare;
use crate::server::context::ServerContext;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::request::{Effect, RequestContext};
use crate::stats::{Lookups, distinct_slots};

/// A background job starts no further request after this time, because other sessions wait.
const JOB_TIME_MAX: Duration = Duration::from_millis(500);

/// Time that a transaction gets for long commands, in addition to `--script-timeout`. Other writes wait meanwhile.
const LONG_TIME_MAX: Duration = Duration::from_mins(5);

/// Maximum size of the effects of one request, in addition to one value.
const EFFECTS_EXTRA_BYTES: usize = 8 << 20;

/// Maximum weight of the effects of one request. Replicas apply them without interruption: about 100 ms.
const EFFECTS_WEIGHT_MAX: usize = 64 << 20;

/// Maximum size of all values that one request changes, in addition to two of the largest. They are copied.
const COPIES_EXTRA_BYTES: usize = 128 << 20;

/// A request with more words starts in the background: it cannot be interrupted while its keys are checked and passed to Lua.
const INLINE_WORDS_MAX: usize = 16_384;

/// A receipt has shorter replies to reads, so that these survive a failover. Longer ones would make the log large.
const RECORDED_READ_BYTES_MAX: usize = 64;

/// Shorter replies are made in one buffer, and copied. That is cheaper than a buffer for each, which would have to grow.
const BUFFER_BYTES: usize = 1024;

/// The results of a job that was submitted.
pub(crate) struct PendingResults(oneshot::Receiver<JobResults>);

/// The results of the first requests of a job. The others were not executed.
pub(crate) struct JobResults {
    pub(crate) results: Vec<CommandResult>,
    pub(crate) times: Vec<CommandTime>,
}

impl PendingResults {
    /// The results, after the job's [`PendingWrite`] has succeeded.
    pub(crate) fn take(mut self) -> Option<JobResults> {
        self.0.try_recv().ok()
    }
}

/// Queues requests for evaluation.
pub(crate) fn submit(
    round: &Round,
    partition: &Arc<Partition>,
    sequence: Sequence,
    source: Source,
) -> (PendingWrite, PendingResults) {
    let bytes = sequence.bytes();
    let (sender, receiver) = oneshot::channel();
    let job = Evaluation {
        core: Arc::clone(&round.core),
        partition: Arc::clone(partition),
        caller: round.context.clone(),
        done: Evaluated { results: Vec::with_capacity(sequence.len()), ..Evaluated::default() },
        buffer: Vec::new(),
        sequence,
        sender,
        has_tracked_keys: false,
        replies: JobReplies::of(round),
        share: BudgetShare::new(&round.core.clients.buffers),
    };
    (partition.submit_job(bytes, Box::new(job), source), PendingResults(receiver))
}

struct Evaluation {
    core: Arc<ServerContext>,
    partition: Arc<Partition>,
    caller: RequestContext,
    sequence: Sequence,
    /// Empty, for the next reply.
    buffer: Vec<u8>,
    done: Evaluated,
    sender: oneshot::Sender<JobResults>,
    has_tracked_keys: bool,
    replies: Option<JobReplies>,
    share: BudgetShare,
}

/// The output of the first requests of a job.
#[derive(Default)]
struct Evaluated {
    results: Vec<CommandResult>,
    times: Vec<CommandTime>,
    /// They are published after the commit.
    messages: Vec<Message>,
    /// For each request with a slot: the number of its commands with keys. They are counted after the commit.
    commands_counts: Vec<(Slot, u64)>,
    /// Those of the requests with a result. They are counted after the commit, too.
    lookups: Lookups,
    /// Size of the replies and the messages.
    held_bytes: usize,
    /// The calls of scripts that monitors have not got yet, because the job may still start again.
    monitor_lines: Vec<u8>,
}

/// Reason why a request is rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Abort {
    Timeout,
    Killed,
    /// As `Killed`, during a function.
    FunctionKilled,
    /// A script needs too much memory.
    OutOfMemory,
    TooManyWrites,
    ReplyTooBig,
    /// The first key is in another partition.
    Redirect(Slot),
    /// The sender can retry it: with a script that is missing here, after a `MOVE` or a message, or at the next leader.
    NotDone,
    /// Its effects cannot be logged while a snapshot is sent.
    DuringSnapshot,
    /// It needs a store that has applied all earlier entries.
    NotAlone,
}

impl Evaluation {
    fn evaluate_next(
        &mut self,
        element: &Element<'_>,
        draft: &mut Draft,
        (term, place): (u64, Place),
        may_end_job: bool,
    ) -> Result<CommandResult, Abort> {
        let (mut reply, protocol) = (std::mem::take(&mut self.buffer), self.caller.protocol);
        reply.reserve(BUFFER_BYTES);
        let mut evaluator = Evaluator::new(self, draft, term, place);
        evaluator.may_end_job = may_end_job;
        evaluator.is_atomic = element.plain_effect().is_none();
        let (result, request) = match element {
            Element::Step(write) => (evaluator.evaluate_step(write, protocol, &mut reply), None),
            Element::Item(item) => {
                (evaluator.user, evaluator.reader) = (item.request.user.as_ref(), item.reader);
                (evaluator.evaluate(item, protocol, &mut reply), Some(&item.request))
            }
        };
        let Evaluator { slot, commands_count, may_span_slots, messages, messages_bytes, .. } =
            evaluator;
        let lookups = evaluator.lookups;
        let has_tracked_keys = evaluator.has_tracked_keys;
        let monitor_lines = evaluator.monitor_lines;
        self.done.times.extend(evaluator.times);
        self.has_tracked_keys |= has_tracked_keys;
        let kind = result?;
        let held_bytes = self.done.held_bytes + reply.len() + messages_bytes;
        self.share.resize(held_bytes).or(Err(Abort::ReplyTooBig))?;
        self.done.held_bytes = held_bytes;
        self.done.messages.extend(messages);
        self.done.lookups += lookups;
        self.done.monitor_lines.extend(monitor_lines);
        if !draft.overlaps() {
            self.send_to_monitors();
        }
        // The run has counted its steps.
        if let Some(request) = request {
            let counts = &mut self.done.commands_counts;
            counts.extend(slot.map(|slot| (slot, commands_count)));
            if may_span_slots {
                counts.extend(distinct_slots(request.keys()).map(|slot| (slot, 1)));
            }
        }
        if reply.capacity() > BUFFER_BYTES {
            return Ok(CommandResult::Encoded(kind, reply.into()));
        }
        let copy = Bytes::copy_from_slice(&reply);
        reply.clear();
        self.buffer = reply;
        Ok(CommandResult::Encoded(kind, copy))
    }

    fn send_to_monitors(&mut self) {
        if !self.done.monitor_lines.is_empty() {
            let forwarded = self.caller.peer.as_ref().map(|peer| peer.fence.request);
            let lines = std::mem::take(&mut self.done.monitor_lines);
            self.core.clients.monitors.send_calls(lines, forwarded);
        }
    }

    fn evaluate_rest(
        &mut self,
        sequence: &Sequence,
        draft: &mut Draft,
        term: u64,
        place: Place,
    ) -> Progress {
        let mut request_start = Instant::now();
        let background_start = (place == Place::Background).then_some(request_start);
        let job_start = draft.size();
        for element in sequence.iter().skip(self.done.results.len()) {
            let index = self.done.results.len();
            if index.is_multiple_of(PREFETCH_KEYS_MAX) && index + 1 < sequence.len() {
                draft.prefetch(sequence.script_keys(index..index + PREFETCH_KEYS_MAX));
            }
            // Such a command is repeated outside of this job, where it has its own limits.
            let may_end_job = index > 0 && element.plain_effect().is_some();
            let start = draft.size();
            let times_count = self.done.times.len();
            let result = self.evaluate_next(&element, draft, (term, place), may_end_job);
            let is_aborted = result.is_err();
            let is_interrupted = match result {
                Err(Abort::NotAlone) => true,
                Err(Abort::Timeout | Abort::OutOfMemory) => {
                    !may_end_job && place != Place::Background
                }
                Ok(_) | Err(_) => false,
            };
            // If the job ended here, its rest would follow other entries in flight, and end early again.
            if is_interrupted && draft.overlaps() {
                draft.roll_back(job_start);
                self.done = Evaluated::default();
                return Progress::Interrupted;
            }
            if is_aborted {
                self.done.times.truncate(times_count);
                draft.roll_back(start);
            }
            let own = match result {
                Ok(own) => own,
                Err(_) if is_interrupted => return Progress::Interrupted,
                Err(_) if may_end_job => break,
                Err(Abort::DuringSnapshot) if index == 0 => return Progress::Deferred,
                Err(Abort::NotDone | Abort::DuringSnapshot) => break,
                Err(abort) => abort.result(),
            };
            self.done.results.push(own);
            let end = Instant::now();
            // As in Redis, a transaction is logged by its commands, unless it is stopped.
            if is_aborted || !element.is_transaction() {
                self.done.times.extend(CommandTime::new(index, None, end - request_start));
            }
            request_start = end;
            let DraftSize { bytes, weight, copied_bytes, long_bytes, .. } = draft.size();
            if is_aborted
                || self.done.held_bytes.max(bytes) >= JOB_BYTES_MAX
                || weight >= EFFECTS_WEIGHT_MAX / 4
                || copied_bytes + long_bytes >= COPIES_EXTRA_BYTES
                || background_start.is_some_and(|start| end - start >= JOB_TIME_MAX)
            {
                break;
            }
        }
        Progress::Done
    }
}

impl Job for Evaluation {
    fn evaluate(&mut self, draft: &mut Draft, term: u64, place: Place) -> Progress {
        let sequence = std::mem::take(&mut self.sequence);
        let progress = self.evaluate_rest(&sequence, draft, term, place);
        self.sequence = sequence;
        self.send_to_monitors();
        progress
    }

    fn plain_steps(&mut self) -> Option<&mut AdmittedSteps> {
        self.sequence.plain_steps()
    }

    fn recorded_replies(&self) -> Vec<Option<Cow<'_, [u8]>>> {
        let replies = self.done.results.iter().zip(self.sequence.iter()).map(|both| match both {
            (result, element)
                if element.plain_effect() == Some(Effect::Reads)
                    && result.bytes() > RECORDED_READ_BYTES_MAX =>
            {
                None
            }
            (CommandResult::Encoded(_, reply), _) => Some(version_1::escaped(reply)),
            (CommandResult::WithoutReply(Outcome::Redirect(slot)), _) => {
                Some(version_1::redirection(*slot).into())
            }
            _ => unreachable!("a job has no other results"),
        });
        replies.collect()
    }

    fn writes(&self) -> Writes {
        self.sequence.writes()
    }

    fn has_messages(&self) -> bool {
        !self.done.messages.is_empty()
    }

    fn has_tracked_keys(&self) -> bool {
        self.has_tracked_keys
    }

    fn complete(self: Box<Self>) {
        let Evaluated { results, times, messages, commands_counts, lookups, .. } = self.done;
        for Message { kind, channel, payload } in &messages {
            self.core.partitions.pubsub.publish(*kind, channel, payload);
        }
        for (slot, count) in commands_counts {
            self.core.shared.stats.slots.add(slot, count);
        }
        self.caller.count_lookups(&self.core.shared.stats, lookups);
        // A session that has ended does not need its results.
        let _ignored = self.sender.send(JobResults { results, times });
    }
}

impl Abort {
    fn result(self) -> CommandResult {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        match self {
            Self::Timeout => {
                out.error("ERR", "stopped after --script-timeout; nothing was changed")
            }
            Self::Killed => {
                out.error("ERR", "Script killed by user with SCRIPT KILL... Nothing was changed")
            }
            Self::FunctionKilled => {
                out.error("ERR", "Script killed by user with FUNCTION KILL... Nothing was changed")
            }
            Self::OutOfMemory => {
                out.error("ERR", "the script needs too much memory; nothing was changed")
            }
            Self::TooManyWrites => {
                out.error(
                    "ERR",
                    "too many or too large writes for one atomic operation; nothing was changed",
                );
            }
            Self::ReplyTooBig => put_error_reply(&mut out, &ErrorReply::ReplyTooBig),
            Self::Redirect(slot) => return CommandResult::WithoutReply(Outcome::Redirect(slot)),
            Self::NotDone | Self::DuringSnapshot | Self::NotAlone => {
                unreachable!("such requests get no result")
            }
        }
        CommandResult::Encoded(ReplyKind::Error(ErrorKind::Other), reply.into())
    }
}

/// The state of one request.
struct Evaluator<'e> {
    core: &'e ServerContext,
    partition: &'e Partition,
    origin: Origin,
    user: Option<&'e ScriptUser>,
    /// The client, if it tracks the keys that it reads.
    reader: Option<TrackingId>,
    /// True if the command leaves the job when it is long or large.
    may_end_job: bool,
    /// True for a script or transaction.
    is_atomic: bool,
    has_tracked_keys: bool,
    draft: &'e mut Draft,
    /// The size of the draft before the request.
    start: DraftSize,
    term: u64,
    place: Place,
    deadline: Instant,
    /// Time of the long commands so far.
    long_time: Duration,
    value_bytes_max: usize,
    reply_bytes_max: usize,
    replies: Option<&'e JobReplies>,
    /// In the sharded database: the slot of the first key, which all others must share.
    slot: Option<Slot>,
    /// True for a request of the sharded database that can be divided by its keys. They may be in any slot.
    may_span_slots: bool,
    /// True if a command of the current script was rejected for a key of another slot.
    has_crossed_slots: bool,
    /// Number of executed commands with keys.
    commands_count: u64,
    lookups: Lookups,
    /// The kind of the reply to the last write.
    write_kind: Option<ReplyKind>,
    messages: Vec<Message>,
    messages_bytes: usize,
    /// The calls of scripts. Monitors get them only if the request is not aborted, because it may run again.
    monitor_lines: Vec<u8>,
    /// The position of the request in its job, and the times of the commands of a transaction.
    position: usize,
    times: Vec<CommandTime>,
}

impl<'e> Evaluator<'e> {
    fn new(job: &'e Evaluation, draft: &'e mut Draft, term: u64, place: Place) -> Self {
        draft.no_touch = job.core.shared.settings.is_untouched(job.caller.requester.no_touch);
        let deadline = match place {
            Place::Inline { until } => until,
            Place::Background => Instant::now() + job.core.shared.config.script_timeout,
        };
        Self {
            core: &job.core,
            partition: &job.partition,
            origin: job.caller.origin,
            user: None,
            reader: None,
            may_end_job: false,
            is_atomic: false,
            has_tracked_keys: false,
            start: draft.size(),
            draft,
            term,
            place,
            deadline,
            long_time: Duration::ZERO,
            value_bytes_max: job.core.shared.value_bytes_max(),
            reply_bytes_max: REPLY_BYTES_MAX.min(expanded_bytes_max(&job.core)),
            replies: job.replies.as_ref(),
            slot: None,
            may_span_slots: false,
            has_crossed_slots: false,
            commands_count: 0,
            lookups: Lookups::NONE,
            write_kind: None,
            messages: Vec::new(),
            messages_bytes: 0,
            monitor_lines: Vec::new(),
            position: job.done.results.len(),
            times: Vec::new(),
        }
    }

    fn evaluate_step(
        &mut self,
        write: &Admitted<'_, '_>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<ReplyKind, Abort> {
        self.check_time()?;
        self.write_admitted(write, &mut Encoder::new(out, protocol))?;
        Ok(self.write_kind.unwrap_or_else(|| ReplyKind::of_encoded(out)))
    }

    /// Executes a request, and returns the kind of its reply.
    fn evaluate(
        &mut self,
        JobItem { request, follows_message, .. }: &JobItem,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<ReplyKind, Abort> {
        if self.place != Place::Background && request.words_count() > INLINE_WORDS_MAX {
            return Err(Abort::Timeout);
        }
        self.check_time()?;
        if let Some(routing) = &request.routing {
            for source in &routing.scripts {
                self.check_time()?;
                self.core.scripts.load_unchecked(source);
            }
        } else if self.origin == Origin::Peer && self.lacks_script(request) {
            return Err(Abort::NotDone);
        }
        self.may_span_slots = self.partition.id.database().is_sharded() && request.is_divisible();
        let kind = match &request.body {
            Body::Command(command) => self.execute_single(command.command(), protocol, out)?,
            Body::Transaction { watched, commands } => {
                self.exec(watched, commands, protocol, out).map(|()| None)?
            }
        };
        self.check_size(out.len())?;
        if *follows_message && !self.messages.is_empty() {
            return Err(Abort::NotDone);
        }
        Ok(kind.unwrap_or_else(|| ReplyKind::of_encoded(out)))
    }

    fn lacks_script(&self, request: &JobRequest) -> bool {
        let is_missing =
            |it| matches!(it, ProgramName::Sha(sha) if self.core.scripts.get(sha).is_none());
        request.programs().any(is_missing)
    }

    /// Executes a request that is no transaction. Returns the kind of the reply to a write.
    fn execute_single(
        &mut self,
        parsed: Result<&Command<'_>, &CommandError>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<Option<ReplyKind>, Abort> {
        match parsed {
            Ok(Command::Atomic(AtomicCommand::Watch { keys })) => {
                self.watch(keys, &mut Encoder::new(out, protocol)).map(|()| None)
            }
            Ok(Command::Write(write))
                if let Some(error) = self.write_rejection(write.needs_memory()) =>
            {
                put_error_reply(&mut Encoder::new(out, protocol), &error);
                Ok(Some(error.kind()))
            }
            Ok(Command::Write(_)) => {
                self.execute_parsed(parsed, protocol, out).map(|()| self.write_kind)
            }
            _ => self.execute_parsed(parsed, protocol, out).map(|()| None),
        }
    }

    /// Executes a script or a single command.
    fn execute_parsed(
        &mut self,
        parsed: Result<&Command<'_>, &CommandError>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Result<(), Abort> {
        match parsed {
            Ok(Command::Atomic(AtomicCommand::Script(call))) => {
                self.run_script(call, protocol, out)
            }
            Ok(command) => {
                // Outside of scripts, long commands do not count towards the timeout.
                let long_time = self.long_time.min(LONG_TIME_MAX);
                let result = self.execute(command, &mut Encoder::new(out, protocol));
                self.deadline += self.long_time.min(LONG_TIME_MAX) - long_time;
                result
            }
            Err(error) => {
                encode_error(&mut Encoder::new(out, protocol), error);
                Ok(())
            }
        }
    }

    fn check_time(&self) -> Result<(), Abort> {
        self.check_time_at(Instant::now())
    }

    fn check_time_at(&self, now: Instant) -> Result<(), Abort> {
        if self.place == Place::Background {
            if self.partition.background.is_killed() {
                return Err(Abort::Killed);
            }
            if self.partition.group.leader_term() != Some(self.term) {
                return Err(Abort::NotDone);
            }
        }
        let shared = &self.core.shared;
        let postponed =
            || shared.standstills.postpone(self.deadline, shared.config.script_timeout, now);
        if now >= self.deadline && (self.place != Place::Background || now >= postponed()) {
            Err(Abort::Timeout)
        } else {
            Ok(())
        }
    }

    fn copied_bytes_max(&self) -> usize {
        self.start.copied_bytes + 2 * self.value_bytes_max + COPIES_EXTRA_BYTES
    }

    fn check_size(&self, reply_bytes: usize) -> Result<(), Abort> {
        let (now, start) = (self.draft.size(), self.start);
        if now.bytes - start.bytes + self.messages_bytes
            > self.value_bytes_max + EFFECTS_EXTRA_BYTES
            || now.weight - start.weight > EFFECTS_WEIGHT_MAX
                && now.steps_count > start.steps_count + 1
            || now.copied_bytes > self.copied_bytes_max()
        {
            return Err(Abort::TooManyWrites);
        }
        let fits = reply_bytes <= self.reply_bytes_max
            && self.replies.is_none_or(|it| it.grow_to(reply_bytes));
        fits.then_some(()).ok_or(Abort::ReplyTooBig)
    }

    /// The decision about the reply to a read.
    fn room_for(&self, reply_bytes: usize) -> Room {
        match reply_bytes {
            READY_BYTES_MAX.. if self.may_end_job => Room::Later,
            _ => Room::enough_if(reply_bytes <= self.reply_bytes_max),
        }
    }

    /// Returns true if the request may use these keys. Otherwise writes the error.
    fn admit_keys<'k>(
        &mut self,
        keys: impl IntoIterator<Item = &'k [u8]>,
        out: &mut Encoder<'_>,
    ) -> Result<bool, Abort> {
        let is_sharded = self.partition.id.database().is_sharded();
        for key in keys {
            if self.draft.is_moving(key) {
                return Err(Abort::NotDone);
            }
            let Some(slot) = (is_sharded && !self.may_span_slots).then(|| Slot::for_key(key))
            else {
                continue;
            };
            if self.slot.is_none() && !self.partition.slots.contains(slot) {
                return Err(Abort::Redirect(slot));
            }
            if *self.slot.get_or_insert(slot) != slot {
                self.has_crossed_slots = true;
                put_error_reply(out, &ErrorReply::CrossSlot);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reason to reject a write. As in Redis, a request that has written continues even if memory is full.
    fn write_rejection(&self, needs_memory: bool) -> Option<ErrorReply> {
        let has_written = self.draft.size().steps_count > self.start.steps_count;
        let checked = (!has_written).then(|| self.partition.check_resources(|| needs_memory))?;
        checked.err().map(ErrorReply::from)
    }
}
