//! The primitives that `tests/loom` replaces, to try all orders of threads.

pub(super) use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
pub(super) use std::thread_local;

pub(super) use futures_util::task::AtomicWaker;
pub(super) use parking_lot::{Mutex, RwLock, RwLockReadGuard};
pub(super) use tokio::runtime::Handle;
