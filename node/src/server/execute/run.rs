//! A run: the commands of a pipeline for one partition, at its leader. It costs at most one entry of the log.
//!
//! Reads before the first write are answered at once, under the lease. Writes become steps. With a later read, a
//! script or a transaction, the steps and these commands become one job, which executes them one by one on the draft of the
//! entry. Each command is admitted and rejected alone. One that is long or large ends the run.
//!
//! The replies of a job wait for the commit, so no read returns an uncommitted write. Reads are not logged, except for
//! short replies in the receipt of a forwarded run. A command that turns out long or large after others of its job is
//! rolled back, and repeated in the next batch with its own limits.

mod completion;
mod heavy_steps;
mod reads;
mod returned_keys;

use std::sync::Arc;

use scatterhoard_command::{Command, LeaseCommand, keys_of_write};
use scatterhoard_replication::LeaderLease;
use scatterhoard_resp::Args;
use scatterhoard_ring::Slot;
use scatterhoard_store::{EXPANSION_COST, LeaseToken, Overlay, Read, Write};

pub(crate) use self::completion::complete_runs;
use self::completion::{Results, Submitted};
use self::heavy_steps::{HEAVY_WEIGHT_MIN, HeavySteps};
use self::returned_keys::{ReturnedKeys, returns_bucket};
use super::job_request::{JobRequest, Request};
use super::local_read::LocalRead;
use super::round::{Round, WRITES_BYTES_MAX};
use super::sequence::{JobItem, Sequence};
use crate::outcome::ReplyKind;
use crate::partition::admission::Admitted;
use crate::partition::unlogged::unlogged_work_bytes;
use crate::partition::{Partition, weight};
use crate::peer::forward::CommandTime;
use crate::server::errors::ErrorReply;
use crate::server::request_limits::fits_into_log;
use crate::stats::Lookups;

/// A write that copies or visits more bytes is no part of a job with other commands: a job executes it twice.
const JOINED_WRITE_BYTES_MAX: usize = 256 << 10;

/// The time of a write to one key, as [`Round::read_work_bytes`].
const KEY_WORK_BYTES: usize = 1024;

/// The way in which a leader executes a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Execution {
    /// One read, or one step of the log. In an unsharded database, a read may have keys of other slots.
    InSlot(Slot),
    /// A command that can be divided by its keys, which are in several slots of the sharded database.
    InPartition,
    /// As a request of a job.
    Evaluated,
}

/// Result of [`Run::add`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Joined {
    /// Its reply is in [`Round::ready`].
    Answered(ReplyKind),
    /// The same, but the reply is valid only if [`Run::confirm_lease`] succeeds.
    Leased(ReplyKind),
    /// Its result comes from [`Run::next_result`].
    Queued { is_counted: bool },
    /// Not executed: it needs a new run.
    NextRun,
    /// Not executed: it is a read that would delay the commands of other clients.
    Declined,
    /// Not executed, and neither may later commands be: this node may no longer lead.
    NoLeader,
}

pub(crate) struct Run {
    pub(crate) partition: Arc<Partition>,
    /// The lease under which reads were answered.
    lease: Option<LeaderLease>,
    /// True if that lease has ended too early. Then nothing else is executed, because it would overtake these reads.
    has_lost_lease: bool,
    /// True after a check that this node still leads.
    is_checked: bool,
    /// Those of the reads that were answered at once. They count unless the lease is lost.
    pub(crate) lookups: Lookups,
    work: Option<Box<Work>>,
}

/// The commands of a run that wait: either reads, or a sequence.
#[derive(Default)]
struct Work {
    /// Reads that are long or need a confirmation by a majority, with their slot.
    reads: Vec<(Option<Slot>, JobItem)>,
    sequence: Sequence,
    /// True if a step may create a collection, or copy a string, that is much larger than the step.
    creates_collection: bool,
    returned_keys: ReturnedKeys,
    /// The positions of the sequence's commands in the request of a peer.
    positions: Vec<u32>,
    submitted: Option<Submitted>,
    results: Results,
    has_submitted: bool,
    heavy_steps: HeavySteps,
    times: Vec<CommandTime>,
}

impl Run {
    #[inline]
    pub(crate) fn new(partition: &Arc<Partition>) -> Self {
        let partition = Arc::clone(partition);
        Self {
            partition,
            lease: None,
            has_lost_lease: false,
            is_checked: false,
            lookups: Lookups::NONE,
            work: None,
        }
    }

    #[cfg(test)]
    pub(crate) fn with_lost_lease(partition: &Arc<Partition>) -> Self {
        Self { has_lost_lease: true, ..Self::with_lease(partition) }
    }

    #[cfg(test)]
    pub(crate) fn with_lease(partition: &Arc<Partition>) -> Self {
        let lease = Some(partition.lease(tokio::time::Instant::now()).expect("it leads"));
        Self { lease, ..Self::new(partition) }
    }

    /// Returns true if a command waits for its result.
    pub(crate) fn has_work(&self) -> bool {
        self.work.is_some()
    }

    /// Adds a command whose request has about this size.
    #[inline]
    pub(crate) fn add(
        &mut self,
        round: &mut Round,
        execution: Execution,
        request: Request<'_>,
        bytes: usize,
    ) -> Joined {
        let Request::Command(args, command) = request else {
            return self.add_to_job(round, request);
        };
        match (command, execution) {
            (Command::Read(read), Execution::InSlot(slot)) => {
                self.add_read(round, Some(slot), read, request)
            }
            (Command::Read(read), Execution::InPartition) => {
                self.add_read(round, None, read, request)
            }
            (Command::Write(write), Execution::InSlot(slot)) => {
                if !fits_into_log(&round.core.shared, args, write) {
                    return Joined::Answered(round.put_error(&ErrorReply::WriteTooBig));
                }
                self.add_step(round, slot, write, bytes)
            }
            (Command::Lease(load), Execution::InSlot(slot)) => {
                self.add_load(round, slot, *load, bytes)
            }
            (Command::Write(write), _)
                if let Some(joined) = self.write_divided_now(round, args, write) =>
            {
                joined
            }
            _ => self.add_to_job(round, request),
        }
    }

    /// Returns true unless another node may lead by now.
    #[inline]
    fn check_leader(&mut self, round: &Round) -> bool {
        self.is_checked = self.is_checked || round.core.serves(&self.partition, round.now);
        self.is_checked
    }

    #[inline]
    fn add_step(
        &mut self,
        round: &mut Round,
        slot: Slot,
        write: &Write<'_>,
        bytes: usize,
    ) -> Joined {
        let must_measure =
            self.work.as_ref().is_some_and(|it| it.returned_keys.must_measure(write));
        // The cost of a write cannot be estimated before the steps that create its value are applied.
        let must_wait = |work: &Work| {
            !work.reads.is_empty()
                || work.creates_collection
                    && (write.depends_on_size() || write.replied_key().is_some())
                || (must_measure || work.sequence.is_job())
                    && !(self.fits_into_job(write, bytes) && self.can_be_job(work))
        };
        if self.work.as_deref().is_some_and(must_wait) {
            return Joined::NextRun;
        }
        if !self.check_leader(round) {
            return Joined::NoLeader;
        }
        let buffer = &mut Vec::new();
        let admitted = match self.partition.admit(write, buffer) {
            Ok(admitted) => admitted,
            Err(rejection) => return Joined::Answered(round.put_error(&rejection.into())),
        };
        self.count(round, slot);
        // Its expansions end the round, so the next writes are admitted with the memory that they leave.
        let mut expansion_bytes = 0;
        if round.core.partitions.memory.has_compression() {
            expansion_bytes = self.partition.store.lock().expansion_bytes(write);
            round.read_work_bytes += EXPANSION_COST * expansion_bytes;
        }
        if let Some(joined) = self.write_now(round, &[slot], &admitted, bytes) {
            return joined;
        }
        round.writes_bytes += self.returned_bytes(slot, write);
        self.queue_step(round, slot, admitted, bytes);
        if let Some(work) = &mut self.work {
            work.sequence.steps.add_weight(expansion_bytes);
            work.sequence.measures_replies |= must_measure;
            work.returned_keys.add(write);
        }
        Joined::Queued { is_counted: true }
    }

    /// Executes a write, if it needs no entry.
    #[inline]
    fn write_now(
        &self,
        round: &mut Round,
        slots: &[Slot],
        admitted: &Admitted<'_, '_>,
        bytes: usize,
    ) -> Option<Joined> {
        // It must not overtake a queued write, or a read that may have to be repeated.
        if self.work.is_some() || self.lease.is_some() {
            return None;
        }
        let fence = round.context.peer.as_ref().map(|peer| &peer.fence);
        let core = &round.core.partitions;
        let reply =
            self.partition.write_unlogged(core, (slots, admitted), (fence, round.now), bytes)?;
        round.read_work_bytes += unlogged_work_bytes(admitted.write());
        Some(Joined::Answered(round.put_reply(&reply)))
    }

    /// The same for a short write to several slots whose keys do not depend on each other, such as `DEL`, or that
    /// combines strings.
    #[inline(never)]
    fn write_divided_now(
        &mut self,
        round: &mut Round,
        args: Args<'_>,
        write: &Write<'_>,
    ) -> Option<Joined> {
        self.partition.group.sole_after()?;
        if write.has_many_keys() || write.division().is_none() && !write.combines_strings() {
            return None;
        }
        let bytes = args.iter().map(<[u8]>::len).sum();
        if bytes > JOINED_WRITE_BYTES_MAX || !self.check_leader(round) {
            return None;
        }
        let mut slots = Vec::from_iter(keys_of_write(write).map(Slot::for_key));
        slots.iter().for_each(|&slot| round.core.shared.stats.slots.prefetch(slot));
        let buffer = &mut Vec::new();
        let joined =
            self.write_now(round, &slots, &self.partition.admit(write, buffer).ok()?, bytes)?;
        slots.sort_unstable();
        slots.dedup();
        slots.into_iter().for_each(|slot| self.count(round, slot));
        round.read_work_bytes += args.len() * KEY_WORK_BYTES;
        Some(joined)
    }

    /// Estimated size of the string or the batch in the reply to the next step. It needs the write as it was parsed: the
    /// admitted form depends on the cluster version.
    #[inline]
    fn returned_bytes(&self, slot: Slot, write: &Write<'_>) -> usize {
        if write.replied_key().is_some() {
            self.partition.store.lock().values_bytes(write)
        } else if returns_bucket(write) {
            self.partition.store.lock().slot_usage(slot).pending_bytes
        } else {
            0
        }
    }

    fn queue_step(
        &mut self,
        round: &mut Round,
        slot: Slot,
        admitted: Admitted<'_, '_>,
        bytes: usize,
    ) {
        let (partition, work) = (&self.partition, self.work.get_or_insert_default());
        let (write, before) = (admitted.write(), work.sequence.steps.bytes());
        let (weight, reply_bytes) = partition.cost(write);
        if weight + bytes >= HEAVY_WEIGHT_MIN {
            work.heavy_steps.add(partition, work.sequence.len(), write, weight, bytes);
        }
        // The estimate does not know the elements that earlier steps add.
        let weight = weight + if write.depends_on_size() { before / 8 } else { 0 };
        work.creates_collection |= write.creates_collection();
        work.sequence.steps.push(slot, admitted, bytes);
        work.sequence.steps.add_weight(weight);
        work.positions.extend(round.context.peer.is_some().then_some(round.position));
        round.has_long_command = weight >= WRITES_BYTES_MAX;
        round.writes_bytes += work.sequence.steps.bytes() - before + weight + reply_bytes;
    }

    /// Adds a read if the key has a usable value, otherwise a step, which checks the key again when it is applied. So the
    /// misses of one pipeline go into the same entry.
    fn add_load(
        &mut self,
        round: &mut Round,
        slot: Slot,
        load: LeaseCommand<'_>,
        bytes: usize,
    ) -> Joined {
        let (requester, read) = (round.context.requester, load.read());
        let time = self.partition.time(round.now);
        match &self.work {
            // The key is tracked before the earlier steps are applied, and such a step ends the tracking. With NOLOOP, the
            // client would not be notified of that, and would never get another invalidation for the key.
            Some(work) if work.sequence.is_job() || requester.writer.is_some() => {
                return Joined::NextRun;
            }
            Some(_) => {}
            None => {
                let store = self.partition.store.lock();
                let lookup = || store.lookup(slot, load.key(), time).has_reply(load.mode());
                let no_touch = round.core.shared.settings.is_untouched(requester.no_touch);
                let has_reply = store.untouched_if(no_touch, lookup);
                drop(store);
                if has_reply && let Ok(joined) = self.read_now(round, Some(slot), &read) {
                    return joined;
                }
            }
        }
        if requester.reader.is_some() {
            // Tracks the value that the step may return, or else the end of another client's load.
            self.local_read(round, Some(slot), &read).track(&self.partition.store.lock(), time);
        }
        let write = load.write(LeaseToken(round.core.shared.rng.next_u64()));
        self.add_step(round, slot, &write.expect("only a wait has no write"), bytes)
    }

    #[inline(never)]
    fn fits_into_job(&self, write: &Write<'_>, bytes: usize) -> bool {
        let values_bytes = self.partition.store.lock().values_bytes(write);
        Overlay::supports(write) && bytes + values_bytes + weight(write) <= JOINED_WRITE_BYTES_MAX
    }

    #[inline(never)]
    fn can_be_job(&self, Work { reads, sequence, .. }: &Work) -> bool {
        let mut writes = sequence.steps.writes();
        sequence.is_job() || reads.is_empty() && writes.all(|it| self.fits_into_job(it.write(), 0))
    }

    #[inline(never)]
    fn add_to_job(&mut self, round: &mut Round, request: Request<'_>) -> Joined {
        if !self.work.as_deref().is_none_or(|work| self.can_be_job(work)) {
            return Joined::NextRun;
        }
        if !self.check_leader(round) {
            return Joined::NoLeader;
        }
        if let Err(rejection) = self.partition.check_queue() {
            return Joined::Answered(round.put_error(&ErrorReply::from(rejection)));
        }
        let work = self.work.get_or_insert_default();
        work.sequence.push(item_of(round, request));
        work.positions.extend(round.context.peer.is_some().then_some(round.position));
        Joined::Queued { is_counted: false }
    }

    fn local_read<'r>(
        &'r self,
        round: &'r Round,
        slot: Option<Slot>,
        read: &'r Read<'r>,
    ) -> LocalRead<'r> {
        let reader = round.context.requester.reader;
        LocalRead { core: &round.core, partition: &self.partition, slot, read, reader }
    }

    /// Counts a read or a step for its slot. Jobs count their commands themselves.
    #[inline]
    fn count(&self, round: &Round, slot: Slot) {
        if !round.is_counted && self.partition.id.database().is_sharded() {
            round.core.shared.stats.slots.add(slot, 1);
        }
    }
}

/// Copies a command, unless it has a copy.
fn item_of(round: &mut Round, request: Request<'_>) -> JobItem {
    let request = match request {
        Request::Atomic(atomic) => Arc::clone(atomic),
        Request::Command(args, _) => {
            let copy = JobRequest::of_command(args, round.wall);
            round.writes_bytes += copy.held_bytes();
            copy
        }
    };
    let context = &round.context;
    JobItem { request, reader: context.requester.reader, follows_message: context.follows_message }
}
