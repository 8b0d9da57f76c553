//! Looks up the next keys of a pipeline together, so that their memory latencies overlap. It only affects speed.

use std::sync::Arc;

use scatterhoard_resp::peek_first_argument;
use scatterhoard_ring::{DatabaseSlot, Slot};
use scatterhoard_store::{PREFETCH_KEYS_MAX, prefetch_keys};

use super::Batch;

/// Hashing a longer key twice costs more than a prefetch saves.
const KEY_BYTES_MAX: usize = 256;

impl Batch {
    /// Prefetches for the first requests in `buffer`, and returns their length. The first argument of most commands
    /// is a key; a wrong guess is harmless.
    pub(crate) fn prefetch(&self, buffer: &[u8]) -> usize {
        let mut keys = [None; PREFETCH_KEYS_MAX];
        let mut partitions = [None; PREFETCH_KEYS_MAX];
        let mut end = 0;
        for located in &mut keys {
            let Some((key, length)) = peek_first_argument(&buffer[end..]) else { break };
            end += length;
            if key.len() > KEY_BYTES_MAX {
                continue;
            }
            let location = DatabaseSlot { database: self.database, slot: Slot::for_key(key) };
            let Some(partition) = self.routes.led_partition_of(location) else { continue };
            // Of partitions that share a position, only the first one is prefetched.
            let at = usize::from(partition.id.number()) % PREFETCH_KEYS_MAX;
            if Arc::ptr_eq(partitions[at].get_or_insert(partition), partition) {
                *located = Some((at, location.slot, key));
            }
        }
        // Waiting for a lock while others are held could cause a deadlock.
        let stores = partitions.map(|partition| partition?.store.try_lock());
        let keys = keys.iter().flatten();
        prefetch_keys(
            keys.filter_map(|&(at, slot, key)| Some((stores[at].as_deref()?, slot, key))),
        );
        end
    }
}
