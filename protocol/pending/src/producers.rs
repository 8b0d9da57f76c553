//! The producers of a bucket: each of their requests is applied once.

use std::collections::BTreeMap;

use crate::codec::{InvalidEncoding, Reader, put_count, put_u64};
use crate::sizes::PRODUCER_BYTES;
use crate::{Context, Outcomes, ProducerId, Refusal};

/// A producer is removed after it was idle for this time: one hour.
pub const PRODUCER_IDLE_MS: u64 = 3_600_000;
/// Maximum number of producers of a bucket. For a new one, the producer that was idle for the longest time is removed, if
/// that was at least [`PRODUCER_IDLE_MS_MIN`].
pub const PRODUCERS_MAX: usize = 1024;
/// A producer is not removed before it was idle for this time: one minute. Do not repeat a request later than that.
pub const PRODUCER_IDLE_MS_MIN: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Producers(BTreeMap<ProducerId, Producer>);

#[derive(Debug)]
struct Producer {
    /// Number of the last request; 0 before the first.
    sequence: u64,
    active_ms: u64,
    /// Reply to the last request.
    outcomes: Outcomes,
}

impl Producers {
    /// Registers a producer, unless there are too many.
    pub(crate) fn register(&mut self, context: &Context) -> Option<ProducerId> {
        self.remove_idle(context.now_ms);
        if self.0.len() >= PRODUCERS_MAX {
            let (&id, oldest) = self.0.iter().min_by_key(|(_, producer)| producer.active_ms)?;
            if !oldest.is_idle(context.now_ms, PRODUCER_IDLE_MS_MIN) {
                return None;
            }
            self.0.remove(&id);
        }
        let id = ProducerId(context.version);
        let producer =
            Producer { sequence: 0, active_ms: context.now_ms, outcomes: Outcomes::default() };
        self.0.insert(id, producer);
        Some(id)
    }

    /// Checks the number of a request. Returns the recorded outcomes if it is the last one again.
    pub(crate) fn begin(
        &mut self,
        id: ProducerId,
        sequence: u64,
        now_ms: u64,
    ) -> Result<Option<Outcomes>, Refusal> {
        let producer = self.0.get_mut(&id).ok_or(Refusal::UnknownProducer)?;
        let recorded = match sequence.checked_sub(producer.sequence) {
            Some(0) if sequence > 0 => Some(producer.outcomes.clone()),
            Some(1) => None,
            Some(_) | None => return Err(Refusal::OutOfSequence { last: producer.sequence }),
        };
        producer.active_ms = now_ms;
        Ok(recorded)
    }

    pub(crate) fn record(&mut self, id: ProducerId, sequence: u64, outcomes: Outcomes) {
        if let Some(producer) = self.0.get_mut(&id) {
            (producer.sequence, producer.outcomes) = (sequence, outcomes);
        }
    }

    pub(crate) fn remove_idle(&mut self, now_ms: u64) {
        self.0.retain(|_, producer| !producer.is_idle(now_ms, PRODUCER_IDLE_MS));
    }

    pub(crate) fn are_idle(&self, now_ms: u64) -> bool {
        self.0.values().all(|producer| producer.is_idle(now_ms, PRODUCER_IDLE_MS))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let producer_bytes = |producer: &Producer| PRODUCER_BYTES + producer.outcomes.heap_bytes();
        self.0.values().map(producer_bytes).sum()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_count(out, self.0.len());
        for (id, producer) in &self.0 {
            put_u64(out, id.0);
            put_u64(out, producer.sequence);
            put_u64(out, producer.active_ms);
            producer.outcomes.encode(out);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        let producers = reader.list(|reader| {
            let id = ProducerId(reader.u64()?);
            let (sequence, active_ms) = (reader.u64()?, reader.u64()?);
            Ok((id, Producer { sequence, active_ms, outcomes: Outcomes::decode(reader)? }))
        })?;
        Ok(Self(producers.into_iter().collect()))
    }
}

impl Producer {
    fn is_idle(&self, now_ms: u64, idle_ms: u64) -> bool {
        now_ms.saturating_sub(self.active_ms) >= idle_ms
    }
}
