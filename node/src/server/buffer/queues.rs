//! The bytes that wait at a socket: replies that the client has not read, and requests that have arrived meanwhile.
//!
//! Between two uses, the budget owns them. So it can free them at once when it closes their client, whose session may be
//! polled only after others have taken the same amount again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use super::byte_queue::ByteQueue;
use super::{BudgetExceeded, BufferBudget, FREE_BYTES};
use crate::server::clients::Client;

#[derive(Debug)]
pub(crate) struct Queues {
    pub(crate) requests: ByteQueue,
    pub(crate) replies: ByteQueue,
    /// The last time at which the client took replies, or had none to take.
    pub(crate) read_at: Instant,
}

impl Queues {
    pub(crate) fn held_bytes(&self) -> usize {
        self.requests.held_bytes() + self.replies.held_bytes()
    }
}

/// The order in which clients are closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// True if the queues take nothing from the budget.
    pub(super) is_exempt: bool,
    read_at: Instant,
    client_id: u64,
}

#[derive(Debug)]
pub(super) struct WaitingClient {
    pub(super) client: Arc<Client>,
    /// The part of the queues that counts in the budget.
    pub(super) bytes: usize,
    /// `None` during an update. The client stays listed, or another thread would close others in its place.
    queues: Option<Queues>,
}

/// The access of a connection to its queues; frees them on drop.
pub(crate) struct QueuesHandle {
    budget: Arc<BufferBudget>,
    client: Arc<Client>,
    /// `None` while both queues are empty.
    rank: Option<Rank>,
}

impl QueuesHandle {
    pub(crate) fn new(budget: &Arc<BufferBudget>, client: &Arc<Client>) -> Self {
        Self { budget: Arc::clone(budget), client: Arc::clone(client), rank: None }
    }

    /// Returns false also if the queues were discarded.
    pub(crate) fn is_empty(&self) -> bool {
        self.rank.is_none()
    }

    /// Changes the queues. If they grow beyond the budget, clients are killed, possibly this one.
    ///
    /// # Errors
    /// The client was killed earlier, and its queues are lost. All later calls fail, too.
    pub(crate) fn update<T>(
        &mut self,
        change: impl FnOnce(&mut Queues) -> T,
    ) -> Result<T, BudgetExceeded> {
        let mut queues = match self.rank {
            Some(rank) => {
                let mut waiting = self.budget.waiting.lock();
                waiting.get_mut(&rank).and_then(|it| it.queues.take()).ok_or(BudgetExceeded)?
            }
            None => {
                let (requests, replies) = Default::default();
                Queues { requests, replies, read_at: Instant::now() }
            }
        };
        let result = change(&mut queues);
        self.client.memory.record_queues(&queues);
        let held_bytes = queues.held_bytes();
        let bytes = self.client.memory.total_bytes().saturating_sub(FREE_BYTES).min(held_bytes);
        let mut waiting = self.budget.waiting.lock();
        let before = match self.rank {
            Some(rank) => waiting.remove(&rank).ok_or(BudgetExceeded)?.bytes,
            None => 0,
        };
        // The sum wraps, too.
        self.budget.held_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        let rank =
            Rank { is_exempt: bytes == 0, read_at: queues.read_at, client_id: self.client.id };
        self.rank = (held_bytes > 0).then_some(rank);
        if self.rank.is_some() {
            let client = Arc::clone(&self.client);
            waiting.insert(rank, WaitingClient { client, bytes, queues: Some(queues) });
        }
        drop(waiting);
        if bytes > before {
            self.budget.evict_excess();
        }
        Ok(result)
    }
}

impl Drop for QueuesHandle {
    fn drop(&mut self) {
        if let Some(own) = self.rank.and_then(|rank| self.budget.waiting.lock().remove(&rank)) {
            self.budget.held_bytes.fetch_sub(own.bytes, Ordering::Relaxed);
        }
    }
}
