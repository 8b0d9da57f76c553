//! The writes that a sole replica executes at once, [without an entry](crate::partition::Partition::write_unlogged).
//!
//! Several short writes need no job either, if the request reads nothing: no limit can abort it halfway, and the lock of the
//! store makes it atomic. Any rejection is left to the job, which has the exact error.

use scatterhoard_command::{Command, encode_reply, keys_of_write, slot_of_write};
use scatterhoard_resp::{Args, Encoder};
use scatterhoard_ring::Slot;
use scatterhoard_store::{Overlay, Write};

use super::{JOINED_WRITE_BYTES_MAX, Joined, Run};
use crate::outcome::ReplyKind;
use crate::partition::admission::Admitted;
use crate::partition::weight;
use crate::server::execute::job_request::{Body, JobRequest};
use crate::server::execute::round::Round;
use crate::stats::distinct_slots;

/// A request with more words is a job, which can be interrupted.
const WORDS_COUNT_MAX: usize = 512;

/// The time for one word of a request, as [`Round::read_work_bytes`].
const WORD_WORK_BYTES: usize = 512;

impl Run {
    /// Returns true if a write would overtake no queued write, and no read that may have to be repeated.
    #[inline]
    pub(super) fn may_write_now(&self) -> bool {
        self.work.is_none() && self.lease.is_none() && self.partition.may_write_unlogged()
    }

    /// Executes all of these writes or none, and appends their replies. Returns the kind of the last one.
    #[inline]
    pub(super) fn write_now<'w, 'a: 'w, 'b: 'a>(
        &self,
        round: &mut Round,
        writes: impl Iterator<Item = (Option<Slot>, &'w Admitted<'a, 'b>)> + Clone,
        bytes: usize,
    ) -> Option<ReplyKind> {
        let fence = round.context.peer.as_ref().map(|peer| &peer.fence);
        let mut out = Encoder::new(&mut round.ready, round.context.protocol);
        let mut kind = None;
        self.partition.write_unlogged(
            &round.core.partitions,
            writes,
            (fence, round.now),
            bytes,
            |reply| {
                encode_reply(&mut out, reply);
                kind = Some(ReplyKind::of(reply));
            },
        );
        kind
    }

    /// Executes a command whose keys are in several slots and do not depend on each other, such as `DEL`.
    #[inline(never)]
    pub(super) fn divide_now(
        &mut self,
        round: &mut Round,
        args: Args<'_>,
        write: &Write<'_>,
    ) -> Option<Joined> {
        write.division()?;
        let bytes = self.admit_short(round, args.len(), || args.iter().map(<[u8]>::len).sum())?;
        let buffer = &mut Vec::new();
        let admitted = self.partition.admit(write, buffer).ok()?;
        let kind = self.write_now(round, std::iter::once((None, &admitted)), bytes)?;
        self.count_write(round, None, write);
        Some(Joined::Answered(kind))
    }

    /// Executes a transaction that has only writes.
    #[inline(never)]
    pub(super) fn exec_now(&mut self, round: &mut Round, request: &JobRequest) -> Option<Joined> {
        let (None, Body::Transaction { watched, commands }) = (&request.routing, &request.body)
        else {
            return None;
        };
        if !watched.is_empty() || !commands.iter().all(|it| it.command().is_ok_and(is_short_write))
        {
            return None;
        }
        let bytes = self.admit_short(round, request.words_count(), || request.words_bytes())?;
        self.partition.check_queue().and_then(|()| self.partition.check_resources(|| true)).ok()?;
        let mut buffers = vec![Vec::new(); commands.len()];
        let mut writes = Vec::with_capacity(commands.len());
        for (command, buffer) in request.commands().zip(&mut buffers) {
            let Command::Write(write) = command else { return None };
            let slot = slot_of_write(write).ok();
            if slot.is_none() && write.division().is_none()
                || self.expansion_bytes(round, write) > 0
            {
                return None;
            }
            self.partition.linked_slots.mark(write);
            writes.push((slot, self.partition.admit_in_job(write, buffer).ok()?));
        }
        let start = round.ready.len();
        Encoder::new(&mut round.ready, round.context.protocol).array(writes.len());
        if self.write_now(round, writes.iter().map(|(slot, write)| (*slot, write)), bytes).is_none()
        {
            round.ready.truncate(start);
            return None;
        }
        writes.iter().for_each(|(slot, write)| self.count_write(round, *slot, write.write()));
        Some(Joined::Answered(ReplyKind::Value))
    }

    /// Returns the size of a request, if it may be executed now.
    fn admit_short(
        &mut self,
        round: &mut Round,
        words_count: usize,
        bytes: impl FnOnce() -> usize,
    ) -> Option<usize> {
        if !self.may_write_now() || words_count > WORDS_COUNT_MAX || !self.check_leader(round) {
            return None;
        }
        round.read_work_bytes += words_count * WORD_WORK_BYTES;
        Some(bytes()).filter(|&it| it <= JOINED_WRITE_BYTES_MAX)
    }

    fn count_write(&self, round: &Round, slot: Option<Slot>, write: &Write<'_>) {
        match slot {
            Some(slot) => self.count(round, slot),
            None if !self.partition.id.database().is_sharded() => {}
            None => distinct_slots(keys_of_write(write)).for_each(|slot| self.count(round, slot)),
        }
    }
}

/// Returns true for a write that neither copies nor returns a stored value, and so leaves the estimates of later writes valid.
fn is_short_write(command: &Command<'_>) -> bool {
    let Command::Write(write) = command else { return false };
    Overlay::supports(write)
        && weight(write) == 0
        && write.replied_key().is_none()
        && !write.returns_elements()
        && !write.creates_collection()
        && !write.copies_strings()
        && !write.has_long_conversion()
        && write.sort_with_patterns().is_none()
}
