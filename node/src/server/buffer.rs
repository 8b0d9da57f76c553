//! Backpressure and output buffer limit: a memory budget for the requests and replies of all clients, slow
//! ones included.
//!
//! Each connection may use a small amount outside the budget, which is enough for small commands. Beyond
//! that, all connections share one budget. When it is exhausted, the clients that have not read their replies
//! for the longest time are closed. If there are none, the connection that needs more memory is rejected.

mod byte_queue;
mod queues;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tracing::warn;

pub(crate) use self::queues::{Queues, QueuesHandle};
use self::queues::{Rank, WaitingClient};

/// A larger buffer is freed once it is empty.
pub(crate) const IDLE_BYTES_MAX: usize = 64 * 1024;

/// Bytes that each connection may use outside the budget: three buffers that are kept between requests.
pub(super) const FREE_BYTES: usize = 256 * 1024;

/// The shared budget of all connections, in bytes: more than a dozen of the largest values at a time, and
/// little compared to the memory for keys.
pub(super) const SHARED_BYTES_MAX: usize = 1 << 30;

const _: () = assert!(3 * IDLE_BYTES_MAX <= FREE_BYTES, "idle connections need no shared memory");

/// The budget is exhausted. It is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("clients' requests and replies take too much memory on this node, try again later")]
pub(crate) struct BudgetExceeded;

impl From<BudgetExceeded> for io::Error {
    fn from(_: BudgetExceeded) -> Self {
        io::ErrorKind::OutOfMemory.into()
    }
}

/// The shared budget. It counts the bytes beyond [`FREE_BYTES`] of each connection.
#[derive(Debug)]
pub(crate) struct BufferBudget {
    bytes_max: usize,
    held_bytes: AtomicUsize,
    /// The clients that have queues.
    waiting: Mutex<BTreeMap<Rank, WaitingClient>>,
    evicted_count: AtomicU64,
    /// Held during a prefault, whose memory is not counted.
    prefaulting: tokio::sync::Mutex<()>,
}

/// One connection's share of the budget; released on drop.
#[derive(Debug)]
pub(crate) struct BudgetShare {
    budget: Arc<BufferBudget>,
    bytes: usize,
}

impl BudgetShare {
    /// Creates an empty share.
    pub(crate) fn new(budget: &Arc<BufferBudget>) -> Self {
        Self { budget: Arc::clone(budget), bytes: 0 }
    }

    /// Adjusts the share to buffers of this total size.
    ///
    /// # Errors
    /// The budget is exhausted. The share is unchanged.
    pub(crate) fn resize(&mut self, held_bytes: usize) -> Result<(), BudgetExceeded> {
        let bytes = held_bytes.saturating_sub(FREE_BYTES);
        if bytes > self.bytes {
            self.budget.reserve(bytes - self.bytes)?;
        } else if bytes < self.bytes {
            self.budget.held_bytes.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl BufferBudget {
    /// The budget of a process that may use this much memory. Clients get at most half of it.
    pub(crate) fn new(process_bytes_max: Option<u64>) -> Self {
        let half = process_bytes_max.map_or(usize::MAX, |bytes| bytes as usize / 2);
        Self {
            bytes_max: half.min(SHARED_BYTES_MAX),
            held_bytes: AtomicUsize::new(0),
            waiting: Mutex::default(),
            evicted_count: AtomicU64::new(0),
            prefaulting: tokio::sync::Mutex::default(),
        }
    }

    /// Used bytes of the shared budget.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Number of clients that were closed to free memory for others.
    pub(crate) fn evicted_count(&self) -> u64 {
        self.evicted_count.load(Ordering::Relaxed)
    }

    /// Prepares memory for a large allocation that follows at once, for one client at a time.
    pub(super) async fn prefault(&self, bytes: usize) {
        let _turn = self.prefaulting.lock().await;
        scatterhoard_cluster::prefault(bytes).await;
    }

    fn reserve(&self, more: usize) -> Result<(), BudgetExceeded> {
        if more > self.bytes_max {
            return Err(BudgetExceeded);
        }
        self.held_bytes.fetch_add(more, Ordering::Relaxed);
        if self.evict_excess() {
            return Ok(());
        }
        self.held_bytes.fetch_sub(more, Ordering::Relaxed);
        Err(BudgetExceeded)
    }

    /// Closes clients with queues while the budget is exceeded. Returns false if that is not enough.
    fn evict_excess(&self) -> bool {
        while self.held_bytes() > self.bytes_max {
            let mut waiting = self.waiting.lock();
            let Some(first) = waiting.first_entry().filter(|it| !it.key().is_exempt) else {
                return false;
            };
            let WaitingClient { client, bytes, .. } = first.remove();
            warn!(
                client = %client.addr, bytes, limit = self.bytes_max,
                "client closed: unread replies and waiting requests exceed the memory for all clients"
            );
            self.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.evicted_count.fetch_add(1, Ordering::Relaxed);
            client.killed.cancel();
        }
        true
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.budget.held_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The capacity of a buffer that has to hold `more` bytes after `length`. If it grows, it at least doubles,
/// so that a request in many pieces is not copied for each piece.
pub(super) fn grown_capacity(capacity: usize, length: usize, more: usize) -> usize {
    if length + more <= capacity { capacity } else { (length + more).max(2 * capacity) }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use scatterhoard_ring::NodeId;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::origin::Origin;
    use crate::server::clients::Clients;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_bytes_beyond_the_free_amount_use_the_budget() {
        let budget = Arc::new(BufferBudget::new(None));
        let mut share = BudgetShare::new(&budget);
        share.resize(FREE_BYTES).unwrap();
        assert_eq!(budget.held_bytes.load(Ordering::Relaxed), 0);
        share.resize(FREE_BYTES + 64 * MIB).unwrap();
        assert_eq!(budget.held_bytes.load(Ordering::Relaxed), 64 * MIB);
        share.resize(FREE_BYTES + 2 * MIB).unwrap();
        assert_eq!(budget.held_bytes.load(Ordering::Relaxed), 2 * MIB);
        drop(share);
        assert_eq!(budget.held_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn an_exhausted_budget_rejects_only_large_buffers() {
        const LARGE: usize = FREE_BYTES + SHARED_BYTES_MAX / 16;
        let budget = Arc::new(BufferBudget::new(None));
        let mut shares: Vec<_> = (0..16).map(|_| BudgetShare::new(&budget)).collect();
        assert!(shares.iter_mut().all(|share| share.resize(LARGE).is_ok()));
        let mut new_share = BudgetShare::new(&budget);
        assert_eq!(new_share.resize(FREE_BYTES + 1), Err(BudgetExceeded));
        assert_eq!(new_share.resize(FREE_BYTES), Ok(()), "small commands are still served");
        assert_eq!(shares[0].resize(LARGE), Ok(()), "a share that does not grow is not rejected");
        shares.pop();
        assert_eq!(new_share.resize(LARGE), Ok(()));
    }

    #[test]
    fn clients_with_the_oldest_unread_replies_are_closed_first() {
        let registry = Clients::new(NodeId::new(1), 10, CancellationToken::new());
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let clients = [0; 4].map(|_| registry.admit(addr, addr, Origin::Cluster, false).unwrap());
        let killed = || clients.each_ref().map(|it| it.killed.is_cancelled());
        let budget = Arc::new(BufferBudget::new(Some(6 * MIB as u64)));
        let mut handles = clients.each_ref().map(|it| QueuesHandle::new(&budget, it));
        let [small, reading, old, new] = &mut handles;
        small.update(|it| it.replies.push(vec![0; FREE_BYTES])).unwrap();
        for handle in [&mut *reading, &mut *old, &mut *new] {
            handle.update(|it| it.replies.push(vec![0; FREE_BYTES + MIB])).unwrap();
        }
        reading.update(|it| it.read_at += Duration::from_hours(1)).unwrap();

        let mut share = BudgetShare::new(&budget);
        assert_eq!(share.resize(FREE_BYTES + 4 * MIB), Err(BudgetExceeded));
        assert_eq!(killed(), [false; 4], "closing others would not help");
        // As another thread would, during a system call of that client.
        let during = old.update(|_| assert_eq!(share.resize(FREE_BYTES + MIB), Ok(())));
        assert_eq!(during, Err(BudgetExceeded));
        assert_eq!(killed(), [false, false, true, false]);
        assert_eq!(old.update(|_| ()), Err(BudgetExceeded));
        new.update(|it| it.requests.push(vec![0])).unwrap();
        assert_eq!(killed(), [false, false, true, true], "a sender does not displace a reader");
        assert_eq!(share.resize(FREE_BYTES + 3 * MIB + 1), Err(BudgetExceeded));
        assert_eq!(killed(), [false, true, true, true]);
        assert_eq!(budget.evicted_count(), 3);

        drop((handles, share));
        assert_eq!(budget.held_bytes(), 0);
    }

    #[test]
    fn a_buffer_grows_by_doubling_and_only_if_it_must() {
        assert_eq!(grown_capacity(0, 0, 100), 100);
        assert_eq!(grown_capacity(100, 40, 60), 100);
        assert_eq!(grown_capacity(100, 90, 20), 200);
        assert_eq!(grown_capacity(100, 90, 500), 590);
    }
}
