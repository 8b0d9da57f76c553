//! Memory estimate of near level entries, so that the limit of the level is in real bytes.
//!
//! Rust cannot report the heap size of a value. Its encoding with fixed-width integers is a good estimate:
//! text and bytes count with their length, numbers with their size, and each collection with its length
//! field.

use super::Key;
use crate::level::near::CachedCopy;

/// Overhead of moka and its counters per entry, in addition to the entry itself. Measured by
/// `client/tests/client/memory.rs`.
const OVERHEAD_BYTES: usize = 256;

/// Size of an entry whose value has this many bytes on the heap.
pub(crate) fn entry_bytes<K: Key, V>(key: &K, value_heap_bytes: usize) -> u32 {
    let key_bytes = size_of::<K>() + if owns_heap::<K>() { key.name().len() } else { 0 };
    let bytes = OVERHEAD_BYTES + key_bytes + size_of::<CachedCopy<V>>() + value_heap_bytes;
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Approximate heap size of a value in bytes.
#[cfg(feature = "messagepack")]
pub(crate) fn heap_bytes<V: serde::Serialize>(value: &V) -> usize {
    if !owns_heap::<V>() {
        return 0;
    }
    let config = bincode::config::standard().with_fixed_int_encoding();
    let mut writer = bincode::enc::write::SizeWriter::default();
    match bincode::serde::encode_into_writer(value, &mut writer, config) {
        Ok(()) => writer.bytes_written,
        // Some types cannot be encoded this way, for example those with flattened fields.
        Err(_) => rmp_serde::to_vec(value).map_or(0, |encoded| encoded.len()),
    }
}

/// Returns true if the type may own heap memory: then it needs to be dropped.
const fn owns_heap<T>() -> bool {
    std::mem::needs_drop::<T>()
}
