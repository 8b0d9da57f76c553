//! The reads of a run. Before its first write, most are answered at once; long ones, and those without a lease, wait.

use std::time::Duration;

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::{Command, keys_of_read};
use scatterhoard_ring::Slot;
use scatterhoard_store::{Overlay, Read, Store};
use tokio::time::Instant;

use super::{Joined, Run, item_of};
use crate::partition::Partition;
use crate::server::buffer::BudgetShare;
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::Request;
use crate::server::execute::local_read::{LocalRead, NotServed, Room, View};
use crate::server::execute::long_reads::LongRead;
use crate::server::execute::reply_size::fits;
use crate::server::execute::result::CommandResult;
use crate::server::execute::round::{READ_WORK_BYTES_MAX, READY_BYTES_MAX, Round};
use crate::server::execute::sequence::JobItem;
use crate::stats::distinct_slots;

/// Among the commands of other clients, a read with a longer reply is declined.
const COMBINED_REPLY_BYTES_MAX: usize = 64 << 10;

/// Time for a majority to confirm a leader that has no lease.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Reason why a read has to wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delay {
    NoLease,
    TooLong,
}

impl Run {
    #[inline]
    pub(super) fn add_read(
        &mut self,
        round: &mut Round,
        slot: Option<Slot>,
        read: &Read<'_>,
        request: Request<'_>,
    ) -> Joined {
        let delay = match &self.work {
            None => match self.read_now(round, slot, read) {
                Ok(joined) => return joined,
                Err(delay) => delay,
            },
            Some(work) if !work.reads.is_empty() => Delay::NoLease,
            Some(_) if Overlay::supports_read(read) => return self.add_to_job(round, request),
            Some(_) => return Joined::NextRun,
        };
        self.delay_read(round, (slot, read), request, delay)
    }

    #[inline]
    pub(super) fn read_now(
        &mut self,
        round: &mut Round,
        slot: Option<Slot>,
        read: &Read<'_>,
    ) -> Result<Joined, Delay> {
        let store = self.partition.store.lock();
        // After a read that may have to be repeated, later ones have to be repeated, too.
        if self.lease.is_none() && !self.partition.is_sole_replica(&store) {
            let lease = self.partition.lease(round.now).filter(|_| !round.distrusts_leases);
            self.lease = Some(lease.ok_or(Delay::NoLease)?);
        }
        let mut prefault_bytes = 0;
        let room_for = |bytes| match bytes {
            ..COMBINED_REPLY_BYTES_MAX => Room::Enough,
            _ if !fits(bytes) => Room::Exceeded,
            _ if round.context.is_combined() => Room::Later,
            PREFAULT_BYTES_MIN.. if round.tries_count == 1 => {
                prefault_bytes = bytes;
                Room::Later
            }
            _ => Room::Enough,
        };
        let view = View::Store(&store, self.partition.time(round.now));
        let read_once = || self.local_read(round, slot, read).execute(view, room_for);
        let no_touch = round.core.shared.settings.is_untouched(round.context.requester.no_touch);
        let result = store.untouched_if(no_touch, read_once);
        let kind = match &result {
            Ok(reply) => round.put_reply(reply),
            Err(NotServed::TooBig) => round.put_error(&ErrorReply::ReplyTooBig),
            Err(NotServed::TooLong) => return Err(Delay::TooLong),
            Err(NotServed::Later) if prefault_bytes == 0 => return Ok(Joined::Declined),
            Err(NotServed::Later) => {
                round.prefault_bytes = prefault_bytes;
                return Ok(Joined::NextRun);
            }
        };
        self.lookups += view.lookups(read, &result);
        round.read_work_bytes += store.read_work_bytes(read);
        self.count_read(round, slot, read);
        Ok(if self.lease.is_some() { Joined::Leased(kind) } else { Joined::Answered(kind) })
    }

    #[inline(never)]
    fn delay_read(
        &mut self,
        round: &mut Round,
        (slot, read): (Option<Slot>, &Read<'_>),
        request: Request<'_>,
        delay: Delay,
    ) -> Joined {
        if round.context.is_combined() {
            return Joined::Declined;
        }
        if delay == Delay::TooLong {
            (round.read_work_bytes, round.has_long_command) = (READ_WORK_BYTES_MAX, true);
        }
        // Only a job can unlock the store between many keys, and sees the keys of patterns at one time.
        if read.has_many_keys() || read.sort_with_patterns().is_some() {
            return self.add_to_job(round, request);
        }
        if !self.check_leader(round) {
            return Joined::NoLeader;
        }
        self.count_read(round, slot, read);
        self.work.get_or_insert_default().reads.push((slot, item_of(round, request)));
        Joined::Queued { is_counted: true }
    }

    #[inline]
    fn count_read(&self, round: &Round, slot: Option<Slot>, read: &Read<'_>) {
        match slot {
            Some(slot) => self.count(round, slot),
            None => distinct_slots(keys_of_read(read)).for_each(|slot| self.count(round, slot)),
        }
    }
}

/// Executes the first of these reads, one by one, as many as fit into a round.
pub(super) async fn read_in_turn(
    round: &Round,
    partition: &Partition,
    reads: Vec<(Option<Slot>, JobItem)>,
) -> Vec<CommandResult> {
    let deadline =
        round.context.deadline().into_iter().fold(Instant::now() + CONFIRM_TIMEOUT, Instant::min);
    let (mut results, mut bytes) = (Vec::new(), 0);
    for (slot, item) in reads {
        let Some(result) = read_alone(round, partition, (slot, &item), deadline).await else {
            break;
        };
        bytes += result.bytes();
        results.push(result);
        if bytes >= READY_BYTES_MAX {
            break;
        }
        tokio::task::consume_budget().await;
    }
    results
}

/// Reads under the lease, or else after a majority has confirmed this leader. `None`: the read may be retried.
async fn read_alone(
    round: &Round,
    partition: &Partition,
    (slot, item): (Option<Slot>, &JobItem),
    deadline: Instant,
) -> Option<CommandResult> {
    let (Round { core, context, .. }, Some((args, Command::Read(read)))) =
        (round, item.request.single())
    else {
        unreachable!("it was parsed as a read");
    };
    let local = LocalRead { core, partition, slot, read, reader: item.reader };
    let read_now = |store: &Store, time| {
        let room_for = |bytes| Room::enough_if(fits(bytes));
        let view = View::Store(store, time);
        let result = local.execute(view, room_for);
        let lookups = view.lookups(read, &result);
        let result = match result {
            Ok(reply) => Ok(CommandResult::Plain(reply.into_owned())),
            Err(NotServed::TooLong) => Err(Box::new(store.detach(read, time))),
            Err(NotServed::TooBig | NotServed::Later) => {
                Ok(CommandResult::Failed(ErrorReply::ReplyTooBig))
            }
        };
        (result, lookups)
    };
    let no_touch = core.shared.settings.is_untouched(context.requester.no_touch);
    let query = |store: &Store, now| {
        let time = partition.time(now);
        (!store.delays_read(read, time))
            .then(|| store.untouched_if(no_touch, || read_now(store, time)))
    };
    let deadline = deadline + partition.wait_until_decided(read).await;
    let (result, lookups) = partition.read(deadline, query).await??;
    context.count_lookups(&core.shared.stats, lookups);
    let keys = match result {
        Ok(result) => return Some(result),
        Err(keys) => *keys,
    };
    let long = LongRead::new(core, (keys, args), context.protocol);
    Some(match Box::pin(long.run()).await {
        Ok((kind, reply))
            if BudgetShare::new(&core.clients.buffers).resize(reply.len()).is_ok() =>
        {
            CommandResult::Encoded(kind, reply)
        }
        Ok(_) => CommandResult::Failed(ErrorReply::ReplyTooBig),
        Err(error) => CommandResult::Failed(error),
    })
}
