//! Derives the freshness of one partition from answered probes, and resets it when the leader changes.

use std::sync::Arc;
use std::time::Duration;

use crate::{LeaderTerm, LogIndex, MonotonicNanos, PartitionFreshness};

/// Updates one [`PartitionFreshness`] from a stream of invalidations and answered probes. Owned by the reader
/// of that stream.
///
/// The owner reports each invalidation to [`FreshnessProver::freshness`], and then that the stream has
/// [reached](Self::reached) the log index up to which it is complete. If probes are answered in the stream
/// itself, after all earlier invalidations, the owner calls `reached` with the index from the answer. If a
/// stream broke or may have lost something, the owner must call [reset](Self::reset) before it reads the next
/// stream, and before a load can be registered with it.
#[derive(Debug)]
pub struct FreshnessProver {
    freshness: Arc<PartitionFreshness>,
    staleness_max: Duration,
    resets: u64,
    leader_term: Option<LeaderTerm>,
    reached: LogIndex,
    pending: PendingAnswers,
}

/// A request for the leader's log index, kept until it is answered. Must be created before the request is
/// sent.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    sent: MonotonicNanos,
    resets: u64,
}

/// Answers with a log index that the stream has not reached yet. The first and the newest are sufficient.
/// With the newest alone, a stream that is always slightly late would never prove anything.
#[derive(Clone, Copy, Debug)]
enum PendingAnswers {
    Nothing,
    One(ProbeAnswer),
    Two { first: ProbeAnswer, newest: ProbeAnswer },
}

#[derive(Clone, Copy, Debug)]
struct ProbeAnswer {
    sent: MonotonicNanos,
    log_index: LogIndex,
}

impl FreshnessProver {
    /// Starts with a reset. `staleness_max`: maximum staleness of a served value.
    #[must_use]
    pub fn new(freshness: Arc<PartitionFreshness>, staleness_max: Duration) -> Self {
        freshness.reset();
        let (resets, reached) = (0, LogIndex::default());
        Self {
            freshness,
            staleness_max,
            resets,
            leader_term: None,
            reached,
            pending: PendingAnswers::Nothing,
        }
    }

    /// The freshness state that it updates.
    #[must_use]
    pub fn freshness(&self) -> &Arc<PartitionFreshness> {
        &self.freshness
    }

    /// The leader from which the currently valid values were loaded; `None` before the first answer, and
    /// after a reset until the next one.
    #[must_use]
    pub fn leader_term(&self) -> Option<LeaderTerm> {
        self.leader_term
    }

    /// Number of resets, each of which invalidated all cached values.
    #[must_use]
    pub fn resets(&self) -> u64 {
        self.resets
    }

    /// Creates a probe, immediately before it is sent.
    #[must_use]
    pub fn probe_sent(&self, now: MonotonicNanos) -> Probe {
        Probe { sent: now, resets: self.resets }
    }

    /// Returns true if an answer to this probe is still valid: there was no reset since it was sent.
    #[must_use]
    pub fn is_valid_probe(&self, probe: Probe) -> bool {
        probe.resets == self.resets
    }

    /// Handles the answer to a probe: a leader that held its lease after the probe arrived was at this log
    /// index.
    ///
    /// A new leader causes a reset, and so does the first one. An answer to a probe from before the last
    /// reset is ignored: it may belong to another stream.
    pub fn probe_answered(&mut self, probe: Probe, leader_term: LeaderTerm, log_index: LogIndex) {
        if !self.is_valid_probe(probe) {
            return;
        }
        self.set_leader(leader_term);
        self.pending.push(ProbeAnswer { sent: probe.sent, log_index });
        self.extend_serve_until();
    }

    /// Reports that all invalidations up to this log index have been passed on.
    ///
    /// A new leader causes a reset.
    pub fn reached(&mut self, leader_term: LeaderTerm, log_index: LogIndex) {
        self.set_leader(leader_term);
        self.reached = self.reached.max(log_index);
        self.extend_serve_until();
    }

    /// Invalidates everything that was loaded before, because an invalidation may have been lost.
    pub fn reset(&mut self) {
        self.freshness.reset();
        self.resets += 1;
        self.leader_term = None;
        self.reached = LogIndex::default();
        self.pending = PendingAnswers::Nothing;
    }

    fn set_leader(&mut self, leader_term: LeaderTerm) {
        if self.leader_term != Some(leader_term) {
            self.reset();
            self.leader_term = Some(leader_term);
        }
    }

    fn extend_serve_until(&mut self) {
        while let Some(answer) = self.pending.pop(self.reached) {
            self.freshness.extend_serve_until(answer.sent.after(self.staleness_max));
        }
    }
}

impl PendingAnswers {
    fn push(&mut self, answer: ProbeAnswer) {
        *self = match *self {
            Self::Nothing => Self::One(answer),
            Self::One(first) | Self::Two { first, .. } => Self::Two { first, newest: answer },
        };
    }

    /// Removes an answer whose log index the stream has reached.
    fn pop(&mut self, reached: LogIndex) -> Option<ProbeAnswer> {
        let (answer, rest) = match *self {
            Self::Nothing => return None,
            Self::One(answer) => (answer, Self::Nothing),
            Self::Two { first, newest } if newest.log_index <= reached => {
                (newest, Self::One(first))
            }
            Self::Two { first, newest } => (first, Self::One(newest)),
        };
        if answer.log_index > reached {
            return None;
        }
        *self = rest;
        Some(answer)
    }
}
