//! Memory prefetch: loads the data that the next commands or steps need into the processor's caches, for
//! several keys at once.
//!
//! A key lookup needs five dependent reads. In a store that is larger than the caches, each read takes longer
//! than all the computation of a step. If the steps run one by one, the processor waits for each read. Here
//! the reads of the same depth are issued together for all steps, so their latencies overlap. The same is
//! done for the search of a field or member in a collection. The prefetch changes no state and returns nothing:
//! it only affects speed.

use scatterhoard_ring::Slot;

use crate::collection::Collection;
use crate::collection::tree::PathPrefetch;
use crate::operation::description::{ValueUse, WriteDescription};
use crate::table::item::prefetch;
use crate::table::key_hash::KeyHash;
use crate::{LoggedStep, Step, Store};

/// Number of keys that are prefetched together. About the number of reads that a processor has in flight.
pub const PREFETCH_KEYS_MAX: usize = 16;

/// An entry without a log was evaluated a moment ago. Up to this size, its keys are still in the caches.
pub(crate) const CACHED_ENTRY_BYTES_MAX: usize = 4 << 10;

/// An access that follows soon.
#[derive(Clone, Copy)]
pub struct PrefetchedAccess<'a> {
    /// The key with its slot. `None`: the key of the previous access, which is not looked up again.
    pub key: Option<(Slot, &'a [u8])>,
    /// The field or member that is probably accessed, if the key has a collection.
    pub name: &'a [u8],
}

/// Loads the items of the first [`PREFETCH_KEYS_MAX`] accesses into the processor's caches.
pub fn prefetch_keys<'a>(accesses: impl Iterator<Item = (&'a Store, &'a PrefetchedAccess<'a>)>) {
    let (mut all, mut tables) = ([None; PREFETCH_KEYS_MAX], [None; PREFETCH_KEYS_MAX]);
    for ((kept, found), (store, access)) in all.iter_mut().zip(&mut tables).zip(accesses) {
        *kept = Some((store, access));
        let Some((slot, key)) = access.key else { continue };
        let table = store.slot_index(slot).map(|at| &store.slots[at]).inspect(|it| it.prefetch());
        *found = table.map(|table| (table, KeyHash::new(key, store.seed)));
    }
    let mut buckets = [None; PREFETCH_KEYS_MAX];
    for (found, table) in buckets.iter_mut().zip(&tables) {
        let Some((table, hash)) = *table else { continue };
        *found = table.bucket_for(hash).inspect(|it| prefetch(*it)).zip(Some(hash));
    }
    for (bucket, _) in buckets.iter().flatten() {
        bucket.prefetch_tags();
    }
    // With a second candidate, because a tag is only one byte.
    let mut items = [[None; 2]; PREFETCH_KEYS_MAX];
    for (found, bucket) in items.iter_mut().zip(&buckets) {
        let Some((bucket, hash)) = bucket else { continue };
        for (found, item) in found.iter_mut().zip(bucket.tagged(hash.tag())) {
            prefetch(item);
            *found = Some(item);
        }
    }
    items.as_flattened().iter().flatten().for_each(|item| item.prefetch());
    let (mut paths, mut collection) = ([None; PREFETCH_KEYS_MAX], None);
    for ((path, items), (store, access)) in paths.iter_mut().zip(&items).zip(all.iter().flatten()) {
        if let Some((_, key)) = access.key {
            let mut candidates = items.iter().flatten().filter(|it| it.kind().is_collection());
            let item = candidates.find(|item| items[1].is_none() || item.key() == key);
            collection = item.map(|item| Collection::new(item, store.seed));
        }
        *path = collection.and_then(|collection| collection.prefetch(access.name));
    }
    PathPrefetch::run_all(&mut paths);
}

impl Store {
    /// Prefetches the first key of each step.
    pub(crate) fn prefetch(&self, steps: &[LoggedStep<'_>]) {
        let mut keys = [None; PREFETCH_KEYS_MAX];
        for (found, step) in keys.iter_mut().zip(steps) {
            let LoggedStep::Write(Step { slot, write }) = step else { continue };
            let WriteDescription { keys, value, .. } = write.describe();
            let name = if let ValueUse::Element(Some(name)) = value { name } else { &[] };
            *found =
                keys.keys().next().map(|key| PrefetchedAccess { key: Some((*slot, key)), name });
        }
        prefetch_keys(keys.iter().flatten().map(|key| (self, key)));
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{Slot, SlotRange};

    use super::*;
    use crate::{
        Expiry, SetCondition, SetReply, UnixMillis, Write, encode_flush, encode_header, encode_step,
    };

    const STEPS_COUNT: u16 = 3 * PREFETCH_KEYS_MAX as u16 + 1;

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
