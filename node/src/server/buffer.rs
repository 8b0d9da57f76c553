//! Backpressure and output buffer limit: a memory budget for the requests and replies of all clients, slow
//! ones included.
//!
//! Each connection may use a small amount outside the budget, which is enough for small commands. Beyond
//! that, all connections share one budget. When it is exhausted, the clients that have not read their replies
//! for the longest time are closed. If there are none, the connection that needs more memory is rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tracing::warn;

use crate::server::clients::Client;

/// A larger buffer is freed once it is empty.
pub(crate) const IDLE_BYTES_MAX: usize = 64 * 1024;

/// Bytes that each connection may use outside the budget: three buffers that are kept while it is idle.
pub(super) const FREE_BYTES: usize = 256 * 1024;

/// The shared budget of all connections, in bytes: more than a dozen of the largest values at a time, and
/// little compared to the memory for keys.
pub(super) const SHARED_BYTES_MAX: usize = 1 << 30;

const _: () = assert!(3 * IDLE_BYTES_MAX <= FREE_BYTES, "idle connections need no shared memory");

/// The budget is exhausted. It is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("clients' requests and replies take too much memory on this node, try again later")]
pub(crate) struct BudgetExceeded;

/// The shared budget. It counts the bytes beyond [`FREE_BYTES`] of each connection.
#[derive(Debug, Default)]
pub(crate) struct BufferBudget {
    held_bytes: AtomicUsize,
    stalled: Mutex<StalledClients>,
    evicted_count: AtomicU64,
    /// Held during a prefault, whose memory is not counted.
    prefaulting: tokio::sync::Mutex<()>,
}

/// Clients that do not read their replies.
#[derive(Debug, Default)]
struct StalledClients {
    /// In the order in which they began to wait.
    clients: BTreeMap<u64, StalledClient>,
    next_id: u64,
}

#[derive(Debug)]
struct StalledClient {
    client: Arc<Client>,
    bytes: usize,
    replies: UnreadReplies,
}

/// Unread replies. `None`: they were dropped to free memory for others.
type UnreadReplies = Arc<Mutex<Option<Vec<u8>>>>;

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

    /// Takes the replies that the client does not read. Until the returned value is dropped, they may be
    /// discarded to free memory for others. `held_bytes` is the memory of the client, including these
    /// replies.
    ///
    /// # Errors
    /// The budget is exhausted, and the replies are dropped.
    pub(super) fn stall(
        &mut self,
        client: &Arc<Client>,
        held_bytes: usize,
        replies: Vec<u8>,
    ) -> Result<StalledReplies, BudgetExceeded> {
        let bytes = held_bytes.saturating_sub(FREE_BYTES).min(replies.capacity());
        self.resize(held_bytes - bytes)?;
        self.budget.reserve(bytes)?;
        let replies = Arc::new(Mutex::new(Some(replies)));
        let mut stalled = self.budget.stalled.lock();
        let id = stalled.next_id;
        stalled.next_id += 1;
        let client = Arc::clone(client);
        stalled.clients.insert(id, StalledClient { client, bytes, replies: Arc::clone(&replies) });
        Ok(StalledReplies { budget: Arc::clone(&self.budget), id, replies })
    }
}

/// A client that does not read its replies.
#[derive(Debug)]
pub(super) struct StalledReplies {
    budget: Arc<BufferBudget>,
    id: u64,
    replies: UnreadReplies,
}

impl StalledReplies {
    /// Calls a function with the replies, if they still exist.
    pub(super) fn with_replies<T>(&self, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
        self.replies.lock().as_deref().map(read)
    }
}

impl Drop for StalledReplies {
    fn drop(&mut self) {
        if let Some(stalled) = self.budget.stalled.lock().clients.remove(&self.id) {
            self.budget.held_bytes.fetch_sub(stalled.bytes, Ordering::Relaxed);
        }
    }
}

impl BufferBudget {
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
        let held_bytes = self.held_bytes.fetch_add(more, Ordering::Relaxed) + more;
        if held_bytes <= SHARED_BYTES_MAX {
            return Ok(());
        }
        // The session of a closed client may be polled only after others have taken the same amount again, so
        // its replies are dropped here.
        let mut stalled = self.stalled.lock();
        while self.held_bytes.load(Ordering::Relaxed) > SHARED_BYTES_MAX {
            let Some((_, StalledClient { client, bytes, replies })) = stalled.clients.pop_first()
            else {
                self.held_bytes.fetch_sub(more, Ordering::Relaxed);
                return Err(BudgetExceeded);
            };
            warn!(client = %client.addr, bytes, "client closed: other clients need the memory of its replies");
            drop(replies.lock().take());
            self.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.evicted_count.fetch_add(1, Ordering::Relaxed);
            client.killed.cancel();
        }
        Ok(())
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

    use scatterhoard_ring::NodeId;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::origin::Origin;
    use crate::server::clients::Clients;

    const MIB: usize = 1 << 20;

    #[test]
    fn only_bytes_beyond_the_free_amount_use_the_budget() {
        let budget = Arc::new(BufferBudget::default());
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
        let budget = Arc::new(BufferBudget::default());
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
        const HALF: usize = SHARED_BYTES_MAX / 2;
        let clients = Clients::new(NodeId::new(1), 10, CancellationToken::new());
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let [first, second] =
            [0; 2].map(|_| clients.admit(addr, addr, Origin::Cluster, false).unwrap());
        let budget = &clients.buffers;
        let mut shares = [0; 4].map(|_| BudgetShare::new(budget));
        let [one, two, reader, writer] = &mut shares;
        let stall = |share: &mut BudgetShare, client| {
            share.stall(client, FREE_BYTES + HALF, Vec::with_capacity(HALF)).unwrap()
        };
        let (old, read) = (stall(one, &first), stall(two, &second));
        drop(read);
        let new = stall(two, &second);
        assert_eq!(reader.resize(FREE_BYTES + HALF), Ok(()));
        assert_eq!((old.with_replies(<[u8]>::len), new.with_replies(<[u8]>::len)), (None, Some(0)));
        assert!(first.killed.is_cancelled() && !second.killed.is_cancelled());
        assert_eq!(writer.resize(FREE_BYTES + 1), Ok(()));
        assert!(second.killed.is_cancelled());
        assert_eq!(
            writer.resize(FREE_BYTES + HALF + 1),
            Err(BudgetExceeded),
            "no other client can be closed"
        );
        assert_eq!(writer.resize(FREE_BYTES + HALF), Ok(()));
        assert_eq!(budget.evicted_count(), 2);

        drop((old, new));
        drop(shares);
        assert_eq!(budget.held_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_buffer_grows_by_doubling_and_only_if_it_must() {
        assert_eq!(grown_capacity(0, 0, 100), 100);
        assert_eq!(grown_capacity(100, 40, 60), 100);
        assert_eq!(grown_capacity(100, 90, 20), 200);
        assert_eq!(grown_capacity(100, 90, 500), 590);
    }
}
