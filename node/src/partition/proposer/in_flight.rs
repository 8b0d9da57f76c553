//! The entries that a proposer waits for, and their effect on reads.
//!
//! The time of reads does not pass that of the oldest entry in flight, because it may extend a deadline. If disks hang, that
//! lasts without limit under a valid lease. Then the time goes on, and only reads of the slots in doubt wait.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use scatterhoard_replication::failpoints::Overlap;
use scatterhoard_store::UnixMillis;
use tokio::time::Instant;

use super::Waiter;
use super::decision::State;
use super::submission::send_replies;
use crate::partition::{Partition, WriteError};

/// The longest time for which a commit keeps expired keys readable.
pub(super) const HOLD_TIME_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct InFlight {
    state: State,
    /// The oldest first.
    entries: VecDeque<Entry>,
    /// One for each entry. They send the results, and return true after a success.
    completions: FuturesOrdered<BoxFuture<'static, bool>>,
    /// The time of the last entry that began.
    time: UnixMillis,
}

struct Entry {
    bytes: Bytes,
    weight: usize,
    time: UnixMillis,
    /// Its place in the log. All entries have one in [`State::Open`].
    index: Option<u64>,
    late_at: Instant,
    /// Jobs without effects that have read the state after it, with the time at which they have.
    readers: Vec<(UnixMillis, Vec<Waiter>)>,
}

impl InFlight {
    pub(super) fn state(&self) -> State {
        self.state
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn count(&self) -> usize {
        self.entries.len()
    }

    /// The size of the entries, with their weight.
    pub(super) fn bytes(&self) -> usize {
        self.entries.iter().map(|it| it.bytes.len() + it.weight).sum()
    }

    /// The entries with their indexes, for a draft.
    pub(super) fn logged(&self) -> Vec<(u64, Bytes)> {
        let index = |entry: &Entry| entry.index.expect("a draft follows only logged entries");
        self.entries.iter().map(|it| (index(it), it.bytes.clone())).collect()
    }

    /// Returns the time of a new entry. Reads use no later one until it has its outcome.
    pub(super) fn begin_entry(&mut self, partition: &Partition) -> UnixMillis {
        let now = Instant::now();
        self.time = match self.is_empty() {
            true => partition.clock.hold(now),
            // With the time of reads, steady writes would stop expiry. A correction can set the running time back.
            false => partition.clock.running_at(now).max(self.time),
        };
        self.time
    }

    /// Adds the entry that began last, after its proposal in this term.
    pub(super) fn push(
        &mut self,
        bytes: Bytes,
        weight: usize,
        term: u64,
        completion: BoxFuture<'static, bool>,
    ) {
        self.state = match self.state {
            State::Idle | State::Open { .. } => State::Appending { term },
            // A bulk write with several entries.
            State::Appending { .. } | State::Draining => State::Draining,
        };
        let late_at = Instant::now() + HOLD_TIME_MAX;
        let entry =
            Entry { bytes, weight, time: self.time, index: None, late_at, readers: Vec::new() };
        self.entries.push_back(entry);
        self.completions.push_back(completion);
    }

    /// Completes jobs without effects when the entries in flight have succeeded. A failover could still discard what
    /// they have read.
    pub(super) fn add_readers(&mut self, partition: &Partition, waiters: Vec<Waiter>) {
        let Some(last) = self.entries.back_mut() else {
            return send_replies(Ok(Vec::new()), waiters, 0);
        };
        partition.trace_overlap(Overlap::Read);
        last.readers.push((self.time, waiters));
    }

    /// Lets no entry start until all in flight have their outcome.
    pub(super) fn drain(&mut self) {
        if !self.is_empty() {
            self.state = State::Draining;
        }
    }

    /// Waits until the oldest entry has its outcome or is late, or the newest is in the log. Never ends without entries.
    /// Dropping the future loses nothing.
    pub(super) async fn progress(&mut self, partition: &Partition) {
        let (Some(&Entry { late_at, .. }), Some(Entry { bytes: newest, .. })) =
            (self.entries.front(), self.entries.back())
        else {
            return std::future::pending().await;
        };
        let logged = async {
            let State::Appending { term } = self.state else { return None };
            Some((term, partition.group.wait_appended(newest).await))
        };
        tokio::select! {
            biased;
            Some(is_done) = self.completions.next() => self.end_oldest(partition, is_done),
            () = tokio::time::sleep_until(late_at), if partition.clock.is_held() => self.handle_late(partition),
            Some((term, index)) = logged => {
                self.entries.back_mut().expect("it is in flight").index = Some(index);
                self.state = State::Open { term };
            }
        }
    }

    fn handle_late(&mut self, partition: &Partition) {
        // A later entry would be missing from the undecided slots.
        self.drain();
        release_clock_late(partition, self.entries.iter().map(|it| &it.bytes[..]));
        self.entries[0].late_at = Instant::now() + HOLD_TIME_MAX;
        // Their retries wait in the queue, where a timeout leaves no doubt.
        for (_, waiters) in self.entries.iter_mut().flat_map(|it| it.readers.drain(..)) {
            send_replies(Err(WriteError::NotDone), waiters, 0);
        }
    }

    fn end_oldest(&mut self, partition: &Partition, is_done: bool) {
        let entry = self.entries.pop_front().expect("each completion has an entry");
        for (time, waiters) in entry.readers {
            // A key that they have seen as expired must not return.
            partition.clock.raise(time);
            send_replies(
                if is_done { Ok(Vec::new()) } else { Err(WriteError::NotDone) },
                waiters,
                0,
            );
        }
        match self.entries.front() {
            None => self.state = State::Idle,
            Some(next) if is_done => partition.clock.raise(next.time),
            Some(_) => {
                partition.trace_overlap(Overlap::Failure);
                self.drain();
            }
        }
    }
}

/// Lets the time and all reads go on. No entry is in flight.
pub(super) fn release_clock(partition: &Partition) {
    if !partition.clock.release() {
        partition.store.lock().clear_undecided();
    }
}

/// Lets the time go on because these entries take too long, unless a long command is the cause.
pub(super) fn release_clock_late<'e>(
    partition: &Partition,
    entries: impl Iterator<Item = &'e [u8]>,
) {
    if !partition.long_writes().delay_others() {
        let time = partition.time(Instant::now());
        partition.store.lock().set_undecided(time, entries);
        partition.clock.release();
    }
}
