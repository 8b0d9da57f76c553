//! Paged responses: a task produces a response that is late or large, and its receiver polls for one piece at a time.
//!
//! Only one poll is queued. A piece is not kept after it is sent, so a lost one ends the response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::NodeId;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::incoming::Reply;

/// The polling node, and the nonce that it has chosen.
type Key = (NodeId, u64);

/// A poll, and the way to its sender.
type Poll<R> = (R, Reply<R>);

#[derive(Clone, Copy)]
pub(crate) struct PagingLimits {
    /// Maximum number of open responses.
    pub(crate) count_max: usize,
    /// Without a poll for this long, the receiver counts as gone.
    pub(crate) idle_time_max: Duration,
}

/// The open responses whose polls have the type `R`.
pub(crate) struct PagedResponses<R>(Arc<Mutex<BTreeMap<Key, mpsc::Sender<Poll<R>>>>>);

impl<R> Default for PagedResponses<R> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<R> PagedResponses<R> {
    /// Opens a response. `None`: it is already open, or there are too many.
    pub(crate) fn open(&self, key: Key, limits: PagingLimits) -> Option<Polls<R>> {
        let mut open = self.0.lock();
        (open.len() < limits.count_max && !open.contains_key(&key)).then(|| {
            let (sender, receiver) = mpsc::channel(1);
            open.insert(key, sender);
            Polls { responses: Self(Arc::clone(&self.0)), key, receiver, limits }
        })
    }

    /// Passes a poll to the task of its response. Returns its reply if there is no task, or another poll is queued.
    pub(crate) fn pass(&self, key: Key, poll: R, reply: Reply<R>) -> Result<(), Reply<R>> {
        let open = self.0.lock();
        let Some(polls) = open.get(&key) else { return Err(reply) };
        polls.try_send((poll, reply)).map_err(|error| error.into_inner().1)
    }
}

/// The polls for one response. It is closed when this is dropped.
pub(crate) struct Polls<R> {
    responses: PagedResponses<R>,
    key: Key,
    receiver: mpsc::Receiver<Poll<R>>,
    limits: PagingLimits,
}

impl<R> Polls<R> {
    /// Waits for the next poll. `None`: the receiver has gone. Safe to cancel.
    pub(crate) async fn next(&mut self) -> Option<Poll<R>> {
        timeout(self.limits.idle_time_max, self.receiver.recv()).await.ok().flatten()
    }
}

impl<R> Drop for Polls<R> {
    fn drop(&mut self) {
        self.responses.0.lock().remove(&self.key);
    }
}
