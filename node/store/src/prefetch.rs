//! Memory prefetch: loads the data that the next steps of a log entry need into the processor's caches, for
//! several steps at once.
//!
//! A key lookup needs five dependent reads. In a store that is larger than the caches, each read takes longer
//! than all the computation of a step. If the steps run one by one, the processor waits for each read. Here
//! the reads of the same depth are issued together for all steps, so their latencies overlap. The prefetch
//! changes no state and returns nothing: it only affects speed.

use std::hint::black_box;

use crate::key_hash::KeyHash;
use crate::{LoggedStep, Store, Write};

/// Number of steps that are prefetched together. About the number of reads that a processor has in flight.
pub(crate) const PREFETCH_STEPS_MAX: usize = 16;

impl Store {
    /// Does the first reads of these steps. Handles at most [`PREFETCH_STEPS_MAX`] steps.
    pub(crate) fn prefetch(&self, steps: &[LoggedStep<'_>]) {
        let mut keys = [None; PREFETCH_STEPS_MAX];
        for (key, step) in keys.iter_mut().zip(steps) {
            *key = self.locate_step(step);
        }
        let tables = read_level(keys, |(at, hash)| Some((&self.slots[at], hash)));
        let buckets = read_level(tables, |(table, hash)| Some((table.bucket_for(hash)?, hash)));
        let entries =
            read_level(buckets, |(bucket, hash)| Some((bucket, bucket.find_likely(hash)?)));
        let items = read_level(entries, |(bucket, at)| bucket.items().get(at));
        read_level(items, |item| Some(item.value_len()));
    }

    /// The slot of a step and the hash of its key (of the first key if it has several).
    fn locate_step(&self, step: &LoggedStep<'_>) -> Option<(usize, KeyHash)> {
        match step {
            LoggedStep::Write(step) => Some((
                self.slot_index(step.slot)?,
                KeyHash::new(first_key(&step.write)?, self.seed),
            )),
            LoggedStep::Flush { .. }
            | LoggedStep::InvalidateTag { .. }
            | LoggedStep::InvalidatePrefix { .. } => None,
        }
    }
}

/// Does the reads of one depth for all steps.
fn read_level<S: Copy, T: Copy>(
    refs: [Option<S>; PREFETCH_STEPS_MAX],
    read: impl Fn(S) -> Option<T>,
) -> [Option<T>; PREFETCH_STEPS_MAX] {
    // Without the black box the compiler would delay each read until its value is needed, one by one.
    black_box(refs.map(|item| item.and_then(&read)))
}

fn first_key<'a>(write: &Write<'a>) -> Option<&'a [u8]> {
    match write {
        Write::Set { key, .. }
        | Write::GetExpire { key, .. }
        | Write::GetDelete { key }
        | Write::Add { key, .. }
        | Write::AddFloat { key, .. }
        | Write::Append { key, .. }
        | Write::SetRange { key, .. }
        | Write::DeleteIfEqual { key, .. }
        | Write::DeleteIf { key, .. }
        | Write::Restore { key, .. }
        | Write::SetBit { key, .. }
        | Write::UpdateFields { key, .. }
        | Write::CombineBits { to: key, .. }
        | Write::Expire { key, .. }
        | Write::Persist { key }
        | Write::SetWithOptions { key, .. }
        | Write::AcquireLease { key, .. }
        | Write::Fill { key, .. }
        | Write::Replace { key, .. }
        | Write::ReleaseLease { key, .. }
        | Write::ReserveFilter { key, .. }
        | Write::AddToFilter { key, .. } => Some(key),
        Write::SetMany { pairs }
        | Write::SetManyIfAbsent { pairs }
        | Write::SetManyWithExpiry { pairs, .. } => pairs.first().map(|&(key, _)| key),
        Write::UpdatePending { .. } => None,
        Write::Delete { keys } | Write::Evict { keys } => keys.first().copied(),
        Write::Rename { from, .. } | Write::Copy { from, .. } => Some(from),
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{Slot, SlotRange};

    use super::*;
    use crate::{
        Expiry, SetCondition, SetReply, Step, UnixMillis, encode_flush, encode_header, encode_step,
    };

    const STEPS_COUNT: u16 = 3 * PREFETCH_STEPS_MAX as u16 + 1;

    fn range() -> SlotRange {
        SlotRange::new(0, 10).unwrap()
    }

    fn put_step(out: &mut Vec<u8>, number: u16) {
        let (key, slot) = ((number % 30).to_string(), Slot::new(number % 10).unwrap());
        let value = number.to_string();
        let (key, value) = (key.as_bytes(), value.as_bytes());
        let (when, reply) = (SetCondition::Always, SetReply::OldValue);
        let write = match number % 4 {
            0 => Write::Delete { keys: vec![key] },
            1 => Write::SetMany { pairs: vec![(key, value), (b"other", value)] },
            _ => Write::Set { key, value, expiry: Expiry::Clear, when, reply },
        };
        encode_step(out, &Step { slot, write });
        if number == STEPS_COUNT / 2 {
            encode_flush(out, range());
        }
    }

    #[test]
    fn an_entry_with_many_steps_equals_one_entry_per_step() {
        let header = || {
            let mut out = Vec::new();
            encode_header(&mut out, UnixMillis::new(1));
            out
        };
        let (mut combined, mut single) = (Store::new(range(), 7, 100), Store::new(range(), 7, 100));
        let (mut replies, mut expected) = (Vec::new(), Vec::new());
        let mut entry = header();
        for number in 0..STEPS_COUNT {
            put_step(&mut entry, number);
            let mut alone = header();
            put_step(&mut alone, number);
            single.apply(u64::from(number) + 1, &alone, Some(&mut expected)).unwrap();
        }
        combined.apply(1, &entry, Some(&mut replies)).unwrap();
        assert_eq!(replies, expected);
        assert_eq!(combined.usage(), single.usage());
        assert_eq!(combined.recount(), single.recount());
    }
}
