//! Invalidation retry: resends invalidations that the cluster level did not confirm, in the background.
//!
//! Without it, a write to the source with a failed invalidation would leave the old value in all processes
//! until it expires. **Guarantee**: an invalidation is resent until the level confirms it, as long as the
//! process runs, and for at least a minute after its cache was dropped. Until then this process does not
//! serve the old value of an invalidated key (with an invalidated tag it may). Invalidations are lost if the
//! process ends, or if they exceed the limit or the permissions of the user, which is logged.
//!
//! A late invalidation is harmless: it only causes one more load of a newer value.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::levels::LEVEL_TIMEOUT;
use crate::Error;
use crate::level::ClusterLevel;

/// Pause between two attempts without success; doubled each time.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Number of invalidations sent concurrently.
const BATCH_COUNT: usize = 64;

/// Retries continue for this long after the last handle of the cache was dropped.
const RETRY_AFTER_DROP: Duration = Duration::from_secs(60);

/// Target of an invalidation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Target {
    /// The entry with this name.
    Key(Bytes),
    /// All entries with this tag.
    Tag(Bytes),
}

/// Unconfirmed invalidations of one cache.
#[derive(Debug)]
pub(crate) struct PendingInvalidations {
    queue: Mutex<Queue>,
    /// Readable without the lock, because each read checks it.
    count: AtomicUsize,
    count_max: usize,
    /// Notified when the level is available again.
    level_recovered: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    numbers: HashMap<Target, u64>,
    /// The oldest first. A failed invalidation moves to the end, so that an unavailable partition does not
    /// delay others.
    order: BTreeMap<u64, Target>,
    next: u64,
    is_sending: bool,
}

impl PendingInvalidations {
    pub(crate) fn new(count_max: usize) -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::default(),
            count: AtomicUsize::new(0),
            count_max,
            level_recovered: Notify::new(),
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Returns true if the value of this name in the level is known to be invalid.
    pub(crate) fn has_key(&self, name: &Bytes) -> bool {
        self.count() > 0 && self.queue.lock().numbers.contains_key(&Target::Key(name.clone()))
    }

    /// Sends invalidations in the background until they are confirmed.
    pub(crate) fn add(self: &Arc<Self>, level: &Arc<dyn ClusterLevel>, targets: Vec<Target>) {
        if self.count_max == 0 {
            return;
        }
        let mut queue = self.queue.lock();
        for target in targets {
            if let Some(&number) = queue.numbers.get(&target) {
                // An attempt in flight may have been sent before this change.
                queue.move_to_end(number);
                continue;
            }
            if queue.numbers.len() >= self.count_max {
                tracing::warn!(
                    pending = queue.numbers.len(),
                    "invalidation not confirmed and not retried: too many are pending"
                );
                break;
            }
            queue.push(target);
        }
        self.count.store(queue.numbers.len(), Ordering::Release);
        if !queue.numbers.is_empty() && !std::mem::replace(&mut queue.is_sending, true) {
            tokio::spawn(Arc::clone(self).send_all(Arc::clone(level)));
        }
    }

    /// Removes a pending invalidation after a later write has replaced the value.
    pub(crate) fn remove_key(&self, name: &Bytes) {
        if self.count() > 0 {
            self.confirm(&Target::Key(name.clone()), None);
        }
    }

    /// Retries immediately, because the level is available again.
    pub(crate) fn retry_now(&self) {
        if self.count() > 0 {
            self.level_recovered.notify_one();
        }
    }

    async fn send_all(self: Arc<Self>, level: Arc<dyn ClusterLevel>) {
        let mut pause = PAUSE_MIN;
        let mut dropped_at = None;
        while !self.is_done() {
            let _either = timeout(pause, self.level_recovered.notified()).await;
            // The cache was dropped if this is the only reference.
            if Arc::strong_count(&self) == 1
                && dropped_at.get_or_insert_with(Instant::now).elapsed() > RETRY_AFTER_DROP
            {
                tracing::warn!(pending = self.count(), "pending invalidations dropped");
                return;
            }
            let batch = self.batch();
            let requests = batch.iter().map(|(_, target)| send(&*level, target));
            let mut has_progress = false;
            for ((number, target), result) in batch.iter().zip(join_all(requests).await) {
                match result {
                    Ok(()) => {
                        self.confirm(target, Some(*number));
                        has_progress = true;
                    }
                    Err(error) if error.is_permission_denied() => {
                        tracing::warn!(%error, "invalidation not permitted, and not retried");
                        self.confirm(target, Some(*number));
                    }
                    Err(error) => {
                        tracing::debug!(%error, "invalidation retry failed");
                        self.queue.lock().move_to_end(*number);
                    }
                }
            }
            pause = if has_progress { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
            if has_progress {
                self.level_recovered.notify_one();
            }
        }
        tracing::info!("all pending invalidations result");
    }

    fn batch(&self) -> Vec<(u64, Target)> {
        let queue = self.queue.lock();
        let oldest = queue.order.iter().take(BATCH_COUNT);
        oldest.map(|(number, target)| (*number, target.clone())).collect()
    }

    /// Returns true if nothing is pending. The next invalidation then starts a new task.
    fn is_done(&self) -> bool {
        let mut queue = self.queue.lock();
        queue.is_sending = !queue.numbers.is_empty();
        !queue.is_sending
    }

    /// Removes an invalidation; with a number, only if it was not added again since then.
    fn confirm(&self, target: &Target, number: Option<u64>) {
        let mut queue = self.queue.lock();
        let current = queue.numbers.get(target).copied();
        if let Some(current) = current.filter(|current| number.is_none_or(|it| it == *current)) {
            queue.numbers.remove(target);
            queue.order.remove(&current);
            self.count.store(queue.numbers.len(), Ordering::Release);
        }
    }
}

impl Queue {
    fn push(&mut self, target: Target) {
        self.next += 1;
        self.numbers.insert(target.clone(), self.next);
        self.order.insert(self.next, target);
    }

    fn move_to_end(&mut self, number: u64) {
        if let Some(target) = self.order.remove(&number) {
            self.push(target);
        }
    }
}

async fn send(level: &dyn ClusterLevel, target: &Target) -> Result<(), Error> {
    let request = async {
        match target {
            Target::Key(name) => level.remove(name).await.map(drop),
            Target::Tag(tag) => level.invalidate_tags(std::slice::from_ref(tag)).await,
        }
    };
    match timeout(LEVEL_TIMEOUT, request).await {
        // An invalid reply still means that the request was executed.
        Ok(Ok(()) | Err(Error::BadReply(_))) => Ok(()),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(Error::InDoubt(format!("no response within {LEVEL_TIMEOUT:?}"))),
    }
}
