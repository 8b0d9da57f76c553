//! Invalidation retry: resends invalidations that the cluster level did not confirm, in the background.
//!
//! Without it, a write to the source with a failed invalidation would leave the old value in all processes
//! until it expires. **Guarantee**: an invalidation is resent until the level confirms it, as long as the
//! process runs, and for at least a minute after its cache was dropped. Until then this process does not
//! serve the old value of an invalidated key (with an invalidated tag it may). Invalidations are lost if the
//! process ends, or if they exceed the permissions of the user, which is logged. Beyond the limit, one invalidation of all
//! entries replaces further ones. A tag then does not reach other caches.
//!
//! A stored key that the Bloom filter lacks is outdated information, too. So its addition is retried in the same way.
//!
//! A late invalidation is harmless: it only causes one more load of a newer value.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{OptionFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::detached::DetachedWrites;
use super::filter::AbsenceFilter;
use super::key::Prefix;
use super::levels::LEVEL_TIMEOUT;
use super::settings::CacheSettings;
use crate::Error;
use crate::background::{Background, RestartHandle};
use crate::level::ClusterLevel;

/// Pause between two attempts without success; doubled each time.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Number of invalidations sent concurrently.
const BATCH_COUNT: usize = 64;

/// Retries continue for this long after the last handle of the cache was dropped.
const RETRY_AFTER_DROP: Duration = Duration::from_secs(60);

/// Target of an invalidation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Target {
    /// The entry with this name.
    Key(Bytes),
    /// All entries with this tag.
    Tag(Bytes),
    /// All entries of the cache.
    All,
    /// The absence of this item in the Bloom filter.
    Absence(Bytes),
}

impl Target {
    /// Returns true if each retry would get this error again.
    pub(crate) fn is_refused_by(&self, error: &Error) -> bool {
        error.is_permission_denied() || matches!((self, error), (Self::All, Error::WrongServer(_)))
    }
}

/// Position of a change among those of its cache, in the order in which they began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeNumber(u64);

/// Unconfirmed invalidations of one cache.
pub(crate) struct PendingInvalidations {
    pub(crate) detached: Arc<DetachedWrites>,
    prefix: Bytes,
    filter: Option<Arc<dyn AbsenceFilter>>,
    background: Arc<Background>,
    changes_count: AtomicU64,
    queue: Mutex<Queue>,
    /// Readable without the lock, because each read checks it.
    count: AtomicUsize,
    count_max: usize,
    /// Notified when the level is available again.
    level_recovered: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    targets: HashMap<Target, Queued>,
    /// The oldest first. A failed invalidation moves to the end, so that an unavailable partition does not
    /// delay others.
    order: BTreeMap<u64, Target>,
    next: u64,
    sender: Option<RestartHandle>,
}

#[derive(Clone, Copy, Debug)]
struct Queued {
    position: u64,
    /// The latest change that needs the invalidation.
    number: ChangeNumber,
}

impl PendingInvalidations {
    pub(crate) fn new(
        prefix: &Prefix,
        filter: Option<Arc<dyn AbsenceFilter>>,
        settings: &CacheSettings,
        background: &Arc<Background>,
    ) -> Arc<Self> {
        Arc::new(Self {
            detached: Arc::default(),
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            filter,
            background: Arc::clone(background),
            changes_count: AtomicU64::new(0),
            queue: Mutex::default(),
            count: AtomicUsize::new(0),
            count_max: settings.pending_invalidations_max,
            level_recovered: Notify::new(),
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.background.resume();
        self.count.load(Ordering::Acquire)
    }

    /// Returns true if the value of this name in the level is known to be invalid.
    pub(crate) fn has_key(&self, name: &Bytes) -> bool {
        self.count() > 0 && {
            let targets = &self.queue.lock().targets;
            targets.contains_key(&Target::Key(name.clone())) || targets.contains_key(&Target::All)
        }
    }

    /// Returns true if the source has this item, although the Bloom filter may lack it.
    pub(crate) fn has_absence(&self, item: &Bytes) -> bool {
        self.count() > 0 && self.queue.lock().targets.contains_key(&Target::Absence(item.clone()))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.count() >= self.count_max
    }

    /// Returns the number of a change that begins now.
    pub(crate) fn next_number(&self) -> ChangeNumber {
        ChangeNumber(self.changes_count.fetch_add(1, Ordering::Relaxed))
    }

    /// Sends an invalidation in the background until it is confirmed.
    pub(crate) fn add(
        self: &Arc<Self>,
        level: &Arc<dyn ClusterLevel>,
        mut target: Target,
        number: ChangeNumber,
    ) {
        if self.count_max == 0 {
            return;
        }
        let mut queue = self.queue.lock();
        // Nothing can replace an addition to the filter. But no further store begins while the queue is full.
        if queue.targets.len() >= self.count_max
            && !queue.targets.contains_key(&target)
            && !matches!(target, Target::Absence(_))
        {
            target = Target::All;
            if !queue.targets.contains_key(&target) {
                let pending = queue.targets.len();
                tracing::warn!(
                    pending,
                    "too many invalidations are pending; the cache will be cleared"
                );
            }
        }
        if let Some(queued) = queue.targets.get_mut(&target) {
            queued.number = queued.number.max(number);
            return;
        }
        queue.push(target, number);
        self.count.store(queue.targets.len(), Ordering::Release);
        queue.sender.get_or_insert_with(|| {
            let pending = Arc::downgrade(self);
            let level = Arc::clone(level);
            self.background.spawn(move || {
                let sent = pending.upgrade().map(|pending| pending.send_all(Arc::clone(&level)));
                OptionFuture::from(sent).map(drop)
            })
        });
    }

    /// Records that a change has removed or replaced the target. This completes only invalidations that began earlier.
    pub(crate) fn confirm(&self, target: &Target, number: ChangeNumber) {
        if self.count() == 0 {
            return;
        }
        let mut queue = self.queue.lock();
        if let Some(&queued) = queue.targets.get(target).filter(|queued| queued.number <= number) {
            queue.targets.remove(target);
            queue.order.remove(&queued.position);
            self.count.store(queue.targets.len(), Ordering::Release);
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
            let requests = batch.iter().map(|(number, target)| async {
                self.detached.wait_for(target, *number).await;
                self.send(&*level, target).await
            });
            let mut has_progress = false;
            for ((number, target), result) in batch.iter().zip(join_all(requests).await) {
                match result {
                    Ok(()) => {
                        self.confirm(target, *number);
                        has_progress = true;
                    }
                    Err(error) if target.is_refused_by(&error) => {
                        tracing::warn!(%error, "invalidation not permitted, and not retried");
                        self.confirm(target, *number);
                    }
                    Err(error) => {
                        tracing::debug!(%error, "invalidation retry failed");
                        self.queue.lock().move_to_end(target);
                    }
                }
            }
            pause = if has_progress { PAUSE_MIN } else { (pause * 2).min(PAUSE_MAX) };
            if has_progress {
                self.level_recovered.notify_one();
            }
        }
        tracing::info!("all pending invalidations confirmed");
    }

    async fn send(&self, level: &dyn ClusterLevel, target: &Target) -> Result<(), Error> {
        let request = async {
            match target {
                Target::Key(name) => level.remove(name).await.map(drop),
                Target::Tag(tag) => level.invalidate_tags(std::slice::from_ref(tag)).await,
                Target::All => level.invalidate_prefix(&self.prefix).await,
                Target::Absence(item) => {
                    self.filter
                        .as_ref()
                        .expect("only a cache with a filter adds to it")
                        .insert(item.clone())
                        .await
                }
            }
        };
        match timeout(LEVEL_TIMEOUT, request).await {
            // An invalid reply still means that the request was executed.
            Ok(Ok(()) | Err(Error::BadReply(_))) => Ok(()),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Error::InDoubt(format!("no response within {LEVEL_TIMEOUT:?}"))),
        }
    }

    fn batch(&self) -> Vec<(ChangeNumber, Target)> {
        let queue = self.queue.lock();
        let oldest = queue.order.values().take(BATCH_COUNT);
        oldest.map(|target| (queue.targets[target].number, target.clone())).collect()
    }

    /// Returns true if nothing is pending. The next invalidation then starts a new task.
    fn is_done(&self) -> bool {
        let mut queue = self.queue.lock();
        if queue.targets.is_empty() {
            queue.sender = None;
        }
        queue.sender.is_none()
    }
}

impl Queue {
    fn push(&mut self, target: Target, number: ChangeNumber) {
        self.next += 1;
        self.targets.insert(target.clone(), Queued { position: self.next, number });
        self.order.insert(self.next, target);
    }

    fn move_to_end(&mut self, target: &Target) {
        if let Some(&Queued { position, number }) = self.targets.get(target) {
            self.order.remove(&position);
            self.push(target.clone(), number);
        }
    }
}
