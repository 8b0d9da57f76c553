//! Reclaims memory: active expiry, eviction, defragmentation, and the deferred freeing of removed items.

pub(crate) mod adaptive;
pub(crate) mod candidates;
pub(crate) mod defrag;
pub(crate) mod evict;
pub(crate) mod expire;
pub(crate) mod garbage;
