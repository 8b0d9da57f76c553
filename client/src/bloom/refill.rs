//! Filling a filter from its source: at the start of a process, and again when the cluster has lost the filter.
//!
//! A fill adds random *witness* items before it reads the source, and seals the filter only if it still has them. Otherwise a
//! filter that is lost during the fill would be sealed with a part of its items.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::{info, warn};

use super::{BloomGuard, FilterBackend, FilterSize, SEAL_ITEMS};
use crate::Error;
use crate::cache::Reason;

/// Items in one request. Their addition does not delay the other requests of a partition noticeably.
const ITEMS_PER_REQUEST: usize = 1000;

/// Attempts of a fill whose filter is lost meanwhile.
const ATTEMPTS_COUNT_MAX: usize = 3;

/// Pause between two fills in the background. Each reads all keys of the source.
const PAUSE: Duration = Duration::from_secs(5);

/// Error of [`BloomGuard::ensure`]. The fill is repeated in the background.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FillError {
    /// The function that returns the items has failed.
    #[error("cannot read the items of the filter: {0}")]
    Source(#[source] Reason),
    /// The cluster has refused the filter or its items.
    #[error(transparent)]
    Cluster(#[from] Error),
}

type Items = dyn Fn() -> BoxFuture<'static, Result<Vec<Bytes>, Reason>> + Send + Sync;

/// The arguments of [`BloomGuard::ensure`].
#[derive(Clone)]
struct Recipe {
    size: FilterSize,
    items: Arc<Items>,
}

/// State that the clones of a guard share.
#[derive(Default)]
pub(super) struct Refill {
    recipe: Mutex<Option<Recipe>>,
    /// Held during a fill, and the pause after one in the background.
    running: Arc<tokio::sync::Mutex<()>>,
    /// The last fill has not succeeded.
    is_due: AtomicBool,
    /// The last query has found no seal.
    is_unsealed: AtomicBool,
}

impl Refill {
    pub(super) fn size(&self) -> Option<FilterSize> {
        self.recipe.lock().as_ref().map(|recipe| recipe.size)
    }
}

impl<L: FilterBackend> BloomGuard<L> {
    /// Creates the filter if it is missing, adds all items that the function returns, and seals it. Call it at each start of
    /// each process, also concurrently. For the size, see [`Self::reserve`]; an existing filter keeps its own.
    ///
    /// The guard keeps the function. If a query finds that the cluster has lost the filter, it is filled again in the
    /// background. The same happens after an outage during this call, which is no error.
    ///
    /// # Errors
    /// See [`FillError`].
    pub async fn ensure<F, Fut, I, E>(
        &self,
        capacity: u32,
        error_rate: f64,
        items: F,
    ) -> Result<(), FillError>
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<I, E>> + Send + 'static,
        I: IntoIterator<Item: AsRef<[u8]>>,
        E: Into<Reason>,
    {
        let copy =
            |items: I| items.into_iter().map(|it| Bytes::copy_from_slice(it.as_ref())).collect();
        let items = Arc::new(move || {
            let items = items();
            async move { items.await.map(copy).map_err(Into::into) }.boxed()
        });
        let recipe = Recipe { size: FilterSize { capacity, error_rate }, items };
        *self.refill.recipe.lock() = Some(recipe.clone());
        let _running = self.refill.running.lock().await;
        match self.fill(&recipe).await {
            Err(FillError::Cluster(error)) if error.is_unavailable() => {
                warn!(filter = ?self.filter, %error, "Bloom filter not filled yet");
                Ok(())
            }
            result => result,
        }
    }

    /// Returns true if the filter is in use: it was sealed, and has not been lost since.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn is_sealed(&self) -> Result<bool, Error> {
        self.has_all(&SEAL_ITEMS.map(Bytes::from_static)).await
    }

    /// Reports a query that has found no seal, and starts a fill.
    pub(super) fn record_unsealed(&self) {
        if !self.refill.is_unsealed.swap(true, Ordering::Relaxed) {
            warn!(filter = ?self.filter, "Bloom filter lost or not filled; all keys are loaded");
        }
        #[cfg(feature = "metrics")]
        {
            let filter = String::from_utf8_lossy(&self.filter);
            let name = "scatterhoard_filter_unsealed_queries_total";
            scatterhoard_metrics::Series(name, &[("filter", &filter)]).add(1);
        }
        self.start_refill();
    }

    /// Reports a query that has found the seal.
    pub(super) fn record_sealed(&self) {
        if self.refill.is_unsealed.swap(false, Ordering::Relaxed) {
            info!(filter = ?self.filter, "Bloom filter in use");
        }
        if self.refill.is_due.load(Ordering::Relaxed) {
            self.start_refill();
        }
    }

    fn start_refill(&self) {
        let Some(recipe) = self.refill.recipe.lock().clone() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        let Ok(running) = Arc::clone(&self.refill.running).try_lock_owned() else { return };
        let guard = self.clone();
        runtime.spawn(async move {
            if let Err(error) = guard.fill(&recipe).await {
                warn!(filter = ?guard.filter, %error, "Bloom filter not filled");
            }
            tokio::time::sleep(PAUSE).await;
            drop(running);
        });
    }

    async fn fill(&self, recipe: &Recipe) -> Result<(), FillError> {
        self.refill.is_due.store(true, Ordering::Relaxed);
        for _ in 0..ATTEMPTS_COUNT_MAX {
            let random = RandomState::new();
            let witness = |seal| format!("scatterhoard:fill:{:x}", random.hash_one(seal)).into();
            let witnesses: [Bytes; 8] = SEAL_ITEMS.map(witness);
            self.add_many(&witnesses).await?;
            let items = (recipe.items)().await.map_err(FillError::Source)?;
            for items in items.chunks(ITEMS_PER_REQUEST) {
                self.add_many(items).await?;
            }
            if !self.has_all(&witnesses).await? {
                continue;
            }
            // With the witnesses, because the filter can also be lost just before the seal.
            let seal = witnesses.iter().map(|it| &it[..]).chain(SEAL_ITEMS);
            if !self.add_many(Vec::from_iter(seal)).await?[..witnesses.len()].contains(&true) {
                self.refill.is_due.store(false, Ordering::Relaxed);
                return Ok(());
            }
        }
        Err(Error::NotDone("the filter was lost during each fill".to_owned()).into())
    }

    async fn has_all(&self, items: &[Bytes]) -> Result<bool, Error> {
        let answers = self.level.ask(&self.filter, items).await?.may_exist;
        Ok(!super::check_count(answers, items.len())?.contains(&false))
    }
}

impl fmt::Debug for Refill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Refill").field("size", &self.size()).finish_non_exhaustive()
    }
}
