//! Subscription of one node to the invalidations of one partition: the polling side.

use std::sync::Arc;
use std::time::Duration;

use crate::{
    FreshnessProver, Invalidated, InvalidationBatch, KeyHash, MonotonicNanos, PartitionFreshness,
    StreamId,
};

/// Polls one leader for the invalidations of one partition, and processes the responses in order.
///
/// After any failed call, [`Subscription::reset`] must be called, because its response may have been lost.
/// The same applies when another leader is polled.
#[derive(Debug)]
pub struct Subscription {
    prover: FreshnessProver,
    stream: Option<StreamId>,
    received: u64,
}

/// A poll for everything after the processed batches. The subscriber keeps it until the response arrives.
#[derive(Clone, Copy, Debug)]
pub struct PollRequest {
    probe: crate::Probe,
    /// The stream to continue; `None` requests a new one. For the leader.
    pub stream: Option<StreamId>,
    /// Number of processed batches of that stream. For the leader.
    pub received: u64,
}

/// Result of processing a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The next batch: cached values may be served for longer.
    Applied,
    /// The first batch of a new stream: values loaded before are not served again.
    NewStream,
    /// A batch that was already processed. Ignored.
    Duplicate,
    /// A response to a poll from before the last reset. Ignored.
    Outdated,
    /// A batch before this one is missing. Values loaded before are not served again.
    Gap,
    /// A batch of another stream than the requested one. Values loaded before are not served again.
    OtherStream,
}

impl Subscription {
    /// Starts with a reset. `staleness_max`: maximum staleness of a served value.
    #[must_use]
    pub fn new(freshness: Arc<PartitionFreshness>, staleness_max: Duration) -> Self {
        Self { prover: FreshnessProver::new(freshness, staleness_max), stream: None, received: 0 }
    }

    /// The freshness derived from the responses.
    #[must_use]
    pub fn prover(&self) -> &FreshnessProver {
        &self.prover
    }

    /// Creates the next poll, immediately before it is sent.
    #[must_use]
    pub fn next_poll(&self, now: MonotonicNanos) -> PollRequest {
        let Self { stream, received, .. } = *self;
        PollRequest { probe: self.prover.probe_sent(now), stream, received }
    }

    /// Processes the response to a poll.
    pub fn process_response(
        &mut self,
        request: PollRequest,
        batch: &InvalidationBatch<KeyHash>,
    ) -> BatchOutcome {
        if !self.prover.is_valid_probe(request.probe) {
            return BatchOutcome::Outdated;
        }
        let outcome = match self.stream {
            None if batch.number == 1 => BatchOutcome::NewStream,
            Some(stream) if stream != batch.stream => BatchOutcome::OtherStream,
            Some(_) if batch.number <= self.received => BatchOutcome::Duplicate,
            Some(_) if batch.number == self.received + 1 => BatchOutcome::Applied,
            None | Some(_) => BatchOutcome::Gap,
        };
        match outcome {
            BatchOutcome::Applied | BatchOutcome::NewStream => self.apply_batch(request, batch),
            BatchOutcome::Duplicate | BatchOutcome::Outdated => {}
            BatchOutcome::Gap | BatchOutcome::OtherStream => self.reset(),
        }
        outcome
    }

    /// Must be called when a call failed or was rejected, or when another leader is polled from now on.
    /// Values loaded before are not served again, and the next poll requests a new stream.
    pub fn reset(&mut self) {
        self.prover.reset();
        (self.stream, self.received) = (None, 0);
    }

    fn apply_batch(&mut self, request: PollRequest, batch: &InvalidationBatch<KeyHash>) {
        let freshness = self.prover.freshness();
        match &batch.invalidations {
            Invalidated::Changed { keys, slots } => {
                keys.iter().for_each(|&key| freshness.invalidate_key(key));
                slots.iter().for_each(|&slot| freshness.invalidate_slot(slot));
            }
            Invalidated::Everything => freshness.reset(),
        }
        (self.stream, self.received) = (Some(batch.stream), batch.number);
        // The first leader after a reset causes another reset. This invalidates loads that began before the
        // stream, because they may not be registered with it.
        self.prover.probe_answered(request.probe, batch.leader_term, batch.log_index);
        self.prover.reached(batch.leader_term, batch.log_index);
    }
}
