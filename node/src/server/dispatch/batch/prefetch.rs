//! Looks up the next keys of a pipeline, or of several clients, together, so that their memory latencies overlap. It only
//! affects speed.

use std::sync::Arc;

use scatterhoard_resp::peek_words;
use scatterhoard_ring::{Database, DatabaseSlot, Slot};
use scatterhoard_store::{PREFETCH_KEYS_MAX, PrefetchedAccess, prefetch_keys};

use super::Batch;
use crate::partition::draft::PREFETCHED_KEY_BYTES_MAX;
use crate::partition::routing_table::RoutingTable;
use crate::server::clients::Client;
use crate::server::context::ServerContext;

/// Requests that are examined at once. Some have no key to prefetch.
const PEEKED_COUNT_MAX: usize = 4 * PREFETCH_KEYS_MAX;

impl Batch {
    /// Prefetches for the first requests in `buffer`, and returns their length.
    pub(crate) fn prefetch(&self, buffer: &[u8]) -> usize {
        if self.database.partition().is_some_and(|id| self.routes.led(id).is_none()) {
            return buffer.len();
        }
        let mut end = 0;
        let requests = std::iter::from_fn(|| {
            let (words, length) = peek_words(&buffer[end..])?;
            end += length;
            Some((self.database, words))
        })
        .take(PEEKED_COUNT_MAX);
        // A job prefetches for its scripts. Their keys would leave the caches while other pipelines are parsed.
        let requests = requests.filter(|(_, words)| !is_script(words[0]));
        prefetch(&self.round.core, &self.routes, requests);
        end
    }
}

/// Prefetches for the clients that have sent one request each. A session does that itself for a pipeline.
pub(crate) fn prefetch_for_clients(
    core: &ServerContext,
    received: &mut dyn Iterator<Item = (&Arc<Client>, &[u8])>,
) {
    let routes = core.partitions.routing.load();
    let mut requests = received.filter_map(|(client, bytes)| {
        let (words, _) = peek_words(bytes).filter(|&(_, length)| length == bytes.len())?;
        Some((routes.database(client.origin, client.database()?), words))
    });
    while let Some(first) = requests.next() {
        prefetch(core, &routes, std::iter::once(first).chain(&mut requests));
    }
}

/// Prefetches for the next [`PREFETCH_KEYS_MAX`] requests. A wrong guess of a key is harmless.
fn prefetch<'r>(
    core: &ServerContext,
    routes: &RoutingTable,
    requests: impl Iterator<Item = (Database, [&'r [u8]; 4])>,
) {
    let mut keys = [None; PREFETCH_KEYS_MAX];
    let mut partitions = [None; PREFETCH_KEYS_MAX];
    let mut previous = None;
    let requests = requests.filter(|(_, words)| !words[1].is_empty());
    for (located, (database, words)) in keys.iter_mut().zip(requests) {
        let key = key_in(words);
        if key.len() > PREFETCHED_KEY_BYTES_MAX {
            continue;
        }
        let name = name_in(words);
        if let Some((at, _)) = previous.filter(|&(_, previous)| is_equal(previous, key)) {
            *located = Some((at, PrefetchedAccess { key: None, name }));
            continue;
        }
        let location = DatabaseSlot { database, slot: Slot::for_key(key) };
        let Some(partition) = routes.led_partition_of(location) else { continue };
        core.shared.stats.slots.prefetch(location.slot);
        // Of partitions that share a position, only the first one is prefetched.
        let at = usize::from(partition.id.number()) % PREFETCH_KEYS_MAX;
        if Arc::ptr_eq(partitions[at].get_or_insert(partition), partition) {
            *located = Some((at, PrefetchedAccess { key: Some((location.slot, key)), name }));
            previous = Some((at, key));
        }
    }
    if previous.is_some() {
        // Waiting for a lock while others are held could cause a deadlock.
        let stores = partitions.map(|partition| partition?.store.try_lock());
        let keys = keys.iter().flatten();
        prefetch_keys(keys.filter_map(|(at, key)| Some((stores[*at].as_deref()?, key))));
    }
}

/// Compares the last bytes first, because keys often differ only there.
fn is_equal(key: &[u8], other: &[u8]) -> bool {
    key.last() == other.last() && key == other
}

/// The word that is probably a key: the first argument, or the third one of `EVAL` and `FCALL`.
fn key_in(words: [&[u8]; 4]) -> &[u8] {
    words[if is_script(words[0]) { 3 } else { 1 }]
}

fn is_script(name: &[u8]) -> bool {
    matches!(name, [b'E' | b'e', b'V' | b'v', ..] | [b'F' | b'f', b'C' | b'c', ..])
}

/// The word that is probably a field or a member: the one after the key, or after the score of a sorted set command.
fn name_in(words: [&[u8]; 4]) -> &[u8] {
    let ([[b'Z' | b'z', ..], _, _, name @ [_, ..]] | [_, _, name, _]) = words;
    if name.len() > PREFETCHED_KEY_BYTES_MAX { &[] } else { name }
}
