//! Common test setup: several processes, one store, one data source.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use scatterhoard_client::Cache;
use scatterhoard_client::cache::{Builder, LoadError, SourcedCache};

use super::double::{Link, Store, TestRng};
use super::near::Map;
use super::source::{Row, Source, Table, Version};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// The loads of its data source take up to 20 ms. Key 1 has its first version.
pub(crate) struct World {
    pub(crate) store: Arc<Store>,
    pub(crate) source: Arc<Source>,
}

/// A cache of one process.
pub(crate) struct Process {
    pub(crate) link: Arc<Link>,
    pub(crate) cache: SourcedCache<u64, Version, Table>,
}

impl World {
    pub(crate) fn new() -> Self {
        let rng = TestRng::new(1);
        let (store, source) = (Store::new(&rng), Source::new(&rng));
        *source.duration_max.lock() = 20 * MS;
        source.write(1, Row::Stored);
        Self { store, source }
    }

    /// A process with a cluster level, without a near level.
    pub(crate) fn process(&self) -> Process {
        self.process_with(|cache| cache)
    }

    /// A process with both levels.
    pub(crate) fn process_near(&self) -> Process {
        self.process_with(|cache| cache.near(Map::new()))
    }

    pub(crate) fn process_with(
        &self,
        build: impl FnOnce(Builder<u64, Version>) -> Builder<u64, Version>,
    ) -> Process {
        let link = self.store.link();
        link.set_delay(2 * MS);
        let cache = Cache::builder("version").seed(1).cluster(Arc::clone(&link));
        let cache = build(cache).build().expect("settings that hold");
        Process { link, cache: cache.with_source(Table(Arc::clone(&self.source))) }
    }

    /// A process with a near level only.
    pub(crate) fn alone(&self) -> SourcedCache<u64, Version, Table> {
        self.alone_with(|cache| cache)
    }

    pub(crate) fn alone_with(
        &self,
        build: impl FnOnce(Builder<u64, Version>) -> Builder<u64, Version>,
    ) -> SourcedCache<u64, Version, Table> {
        let cache = build(Cache::builder("version").seed(1).near(Map::new()));
        cache.build().expect("settings that hold").with_source(Table(Arc::clone(&self.source)))
    }

    pub(crate) fn loads_count(&self) -> usize {
        self.source.loads_count.load(Ordering::Relaxed)
    }

    pub(crate) fn requests_count(&self) -> usize {
        self.store.requests_count.load(Ordering::Relaxed)
    }
}

/// Loads a key through its data source.
pub(crate) async fn load(
    cache: &SourcedCache<u64, Version, Table>,
    key: u64,
) -> Result<Option<Version>, LoadError> {
    Ok(cache.load(&key).await?.as_deref().copied())
}

/// Loads key 1 with a loader that takes this time and returns this result.
pub(crate) async fn load_by(
    cache: &Cache<u64, Version>,
    duration: Duration,
    result: Result<Option<Version>, &'static str>,
) -> Result<Option<Version>, LoadError> {
    let loader = move || async move {
        tokio::time::sleep(duration).await;
        result
    };
    Ok(cache.get_or_load(&1, loader).await?.as_deref().copied())
}

/// Drops a call if it is still pending after this number of polls.
pub(crate) async fn drop_after<T>(
    mut polls_count: u64,
    call: impl Future<Output = T>,
) -> Option<T> {
    let mut call = Box::pin(call);
    poll_fn(|cx| {
        polls_count -= 1;
        match call.as_mut().poll(cx) {
            Poll::Pending if polls_count == 0 => Poll::Ready(None),
            polled => polled.map(Some),
        }
    })
    .await
}
