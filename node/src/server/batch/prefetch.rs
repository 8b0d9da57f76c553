//! Looks up the next keys of a pipeline together, so that their memory latencies overlap. It only affects speed.

use std::sync::Arc;

use scatterhoard_resp::peek_words;
use scatterhoard_ring::{DatabaseSlot, Slot};
use scatterhoard_store::{PREFETCH_KEYS_MAX, PrefetchedAccess, prefetch_keys};

use super::Batch;

/// Hashing a longer key or name twice costs more than a prefetch saves.
const KEY_BYTES_MAX: usize = 256;

impl Batch {
    /// Prefetches for the first requests in `buffer`, and returns their length. The first argument of most commands
    /// is a key; a wrong guess is harmless.
    pub(crate) fn prefetch(&self, buffer: &[u8]) -> usize {
        let mut keys = [None; PREFETCH_KEYS_MAX];
        let mut partitions = [None; PREFETCH_KEYS_MAX];
        let (mut end, mut previous) = (0, None);
        for located in &mut keys {
            let Some((words @ [_, key, ..], length)) = peek_words(&buffer[end..]) else { break };
            end += length;
            if key.len() > KEY_BYTES_MAX {
                continue;
            }
            let name = name_in(words);
            if let Some((at, _)) = previous.filter(|&(_, previous)| is_equal(previous, key)) {
                *located = Some((at, PrefetchedAccess { key: None, name }));
                continue;
            }
            let location = DatabaseSlot { database: self.database, slot: Slot::for_key(key) };
            let Some(partition) = self.routes.led_partition_of(location) else { continue };
            // Of partitions that share a position, only the first one is prefetched.
            let at = usize::from(partition.id.number()) % PREFETCH_KEYS_MAX;
            if Arc::ptr_eq(partitions[at].get_or_insert(partition), partition) {
                *located = Some((at, PrefetchedAccess { key: Some((location.slot, key)), name }));
                previous = Some((at, key));
            }
        }
        // Waiting for a lock while others are held could cause a deadlock.
        let stores = partitions.map(|partition| partition?.store.try_lock());
        let keys = keys.iter().flatten();
        prefetch_keys(keys.filter_map(|(at, key)| Some((stores[*at].as_deref()?, key))));
        end
    }
}

/// Compares the last bytes first, because keys often differ only there.
fn is_equal(key: &[u8], other: &[u8]) -> bool {
    key.last() == other.last() && key == other
}

/// The word that is probably a field or a member: the one after the key, or after the score of a sorted set command.
fn name_in(words: [&[u8]; 4]) -> &[u8] {
    let ([[b'Z' | b'z', ..], _, _, name @ [_, ..]] | [_, _, name, _]) = words;
    if name.len() > KEY_BYTES_MAX { &[] } else { name }
}
