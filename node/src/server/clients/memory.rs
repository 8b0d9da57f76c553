//! The memory of one connection, for the budget, `INFO` and `CLIENT LIST`. Only its session writes it.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::server::buffer::Queues;

#[derive(Default)]
pub(crate) struct ClientMemory {
    buffers_bytes: AtomicUsize,
    requests_bytes: AtomicUsize,
    replies_bytes: AtomicUsize,
}

impl ClientMemory {
    /// Records the memory of the session, without its queues.
    pub(crate) fn record_buffers(&self, bytes: usize) {
        self.buffers_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn record_queues(&self, queues: &Queues) {
        self.requests_bytes.store(queues.requests.held_bytes(), Ordering::Relaxed);
        self.replies_bytes.store(queues.replies.held_bytes(), Ordering::Relaxed);
    }

    /// Requests that wait behind unread replies or a blocking command.
    pub(crate) fn requests_bytes(&self) -> usize {
        self.requests_bytes.load(Ordering::Relaxed)
    }

    /// Unread replies.
    pub(crate) fn replies_bytes(&self) -> usize {
        self.replies_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn total_bytes(&self) -> usize {
        self.buffers_bytes.load(Ordering::Relaxed) + self.requests_bytes() + self.replies_bytes()
    }
}
