//! Bloom filter guard: avoids loads of items that do not exist in the source.
//!
//! A [`BloomGuard`] checks in a Bloom filter of the cluster (`BF.MEXISTS`) if an item may exist. *No* is
//! certain, and avoids a request to the source; *yes* may be wrong, at the error rate of the filter. Its
//! items are bytes. A cache needs a [`KeyGuard`], whose items are its keys.
//!
//! ```no_run
//! # async fn store(user: &str) {}
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use scatterhoard_client::bloom::BloomGuard;
//! use scatterhoard_client::level::{HoardLevel, LevelConfig};
//!
//! let level = HoardLevel::connect(LevelConfig::new(["127.0.0.1:7001"])).await?;
//! let guard = BloomGuard::new(level, "users:there");
//! // At each start: a filter for a million items, with 1% false positives, and all existing items.
//! guard.ensure(1_000_000, 0.01, async || std::io::Result::Ok(["ann", "bob"])).await?;
//! // Add every new item to the filter before you store it.
//! guard.add("eve").await?;
//! store("eve").await;
//! assert!(guard.may_exist("eve").await?);
//! if !guard.may_exist("mallory").await? {
//!     // It does not exist: no load is necessary.
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # No false negatives
//!
//! An added item is never reported as absent: not by the cluster, whose filters are replicated and never lose
//! an item; not by the local negative cache, beyond the staleness bound of near caches; and not when the
//! filter is missing.
//!
//! *If the filter is missing* (evicted, deleted, flushed, its partition lost) or not filled yet, the cluster
//! would report every item as absent. So a filter is used only after it is [sealed](BloomGuard::seal).
//! Sealing adds eight marker items; each query checks them together with its own items, in the same atomic
//! command. If one of them is missing, no item is reported as absent. The probability that an unsealed filter
//! contains all eight is that of eight simultaneous false positives: 1 in 10¹⁶ at an error rate of 1%. A query without
//! the seal is logged and counted, and a guard that knows its [source](BloomGuard::ensure) fills the filter again.
//!
//! *The local negative cache* stores absent items, each with the [`Validator`] of the reply. The validator
//! belongs to the filter's key, as if the item were a cached value of that key. Any addition that changes the
//! filter changes its key, and so invalidates all these items within the bound that the level guarantees,
//! whatever messages are lost. Items that this process adds are removed from the negative cache before the
//! request is sent and again after the reply; replies to queries in flight at that time are not cached.
//!
//! *Required order*: add the item to the filter, wait for the reply, then store the item. Then every item
//! that a reader can load from the source has an acknowledged addition. If the filter can be refilled, add the item
//! again after you have stored it: a fill may have read the source in between.
//!
//! # Cached answers instead of bits
//!
//! The client caches answers, not the bits of the filter. Answers follow the existing rules of near caches,
//! take memory only for absent items that are requested, and none for an unused filter. The disadvantage: an
//! item that was not requested recently takes a round trip, and so does each item after a change of the
//! filter. Bits would answer for all items, but each addition makes all of them stale, and a filter for a
//! million items takes 1.44 MB.
//!
//! [`HoardLevel`](crate::level::HoardLevel) provides validators; a cache and any number of guards may share
//! one. [`Cluster`] provides none, so each query is sent.
//!
//! # Consistency
//! With [`Cluster`]: *no* only for items that were not added before the query. With a level that provides
//! validators: *no* also for items that another process added within the bound before the query (200 ms by
//! default), but never for items whose addition through the same level was acknowledged. After the filter was
//! deleted or evicted, items that were absent from it may be reported as absent until the invalidation
//! arrives. *Yes* is possible for any item at any time.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::level::{MonotonicNanos, Validator};
use crate::{Clock, Cluster, Command, Error, Value};

mod key_guard;
mod negative_cache;
mod refill;
#[cfg(any(test, feature = "suite"))]
pub mod suite;
#[cfg(test)]
mod tests;

pub use key_guard::KeyGuard;
use negative_cache::NegativeCache;
pub use refill::FillError;
use refill::Refill;

/// Marker items of a sealed filter.
const SEAL_ITEMS: [&[u8]; 8] = [
    b"scatterhoard:sealed:0",
    b"scatterhoard:sealed:1",
    b"scatterhoard:sealed:2",
    b"scatterhoard:sealed:3",
    b"scatterhoard:sealed:4",
    b"scatterhoard:sealed:5",
    b"scatterhoard:sealed:6",
    b"scatterhoard:sealed:7",
];

/// Default number of cached absent items: a few MB.
const CACHED_ITEMS_COUNT: usize = 1 << 16;

/// Access to the filters. [`Cluster`] sends each query; a level with a near cache, such as
/// [`HoardLevel`](crate::level::HoardLevel), can provide validators.
pub trait FilterBackend: Send + Sync + 'static {
    /// Checks if these items may have been added, in one atomic read.
    ///
    /// # Errors
    /// See [`Error`].
    fn ask<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<FilterAnswers, Error>>;

    /// Adds items. Returns for each item if it is new, as far as the filter can tell. Validators that this
    /// level provided for the filter before the reply are invalid after it.
    ///
    /// # Errors
    /// See [`Error`]. It is safe to add an item again.
    fn add<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>>;

    /// As [`Self::add`], but a missing filter is created with this size. The default calls [`Self::reserve`] first.
    ///
    /// # Errors
    /// As [`Self::add`].
    fn insert<'a>(
        &'a self,
        filter: &'a [u8],
        size: FilterSize,
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move {
            match self.reserve(filter, size.capacity, size.error_rate).await {
                Ok(()) | Err(Error::Refused { .. }) => self.add(filter, items).await,
                Err(error) => Err(error),
            }
        }
        .boxed()
    }

    /// Creates a filter with this capacity and this rate of false positives.
    ///
    /// # Errors
    /// See [`Error`]; refused if the key exists.
    fn reserve<'a>(
        &'a self,
        filter: &'a [u8],
        capacity: u32,
        error_rate: f64,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Returns true if a cached answer with this validator may be used now. Called after the lookup of the
    /// answer.
    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool;

    /// Records that a cached answer was used, as [`ClusterLevel::record_hit`](crate::level::ClusterLevel::record_hit)
    /// does for a value. The default does nothing.
    fn record_filter_hit(&self, validator: &Validator, filter: &[u8]) {
        let _ = (validator, filter);
    }
}

/// Size of a new filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FilterSize {
    /// Number of items from which it grows.
    pub capacity: u32,
    /// Rate of false positives.
    pub error_rate: f64,
}

/// Reply of a filter.
#[derive(Clone, Debug)]
pub struct FilterAnswers {
    /// One result per item, in the same order.
    pub may_exist: Vec<bool>,
    /// Validator to cache with the answers; the next change of the filter's key invalidates it. `None`: the
    /// answers must not be cached.
    pub validator: Option<Validator>,
}

impl FilterBackend for Cluster {
    fn ask<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<FilterAnswers, Error>> {
        async move {
            let may_exist = parse_flags(self.run(exists_command(filter, items)).await?)?;
            Ok(FilterAnswers { may_exist, validator: None })
        }
        .boxed()
    }

    fn add<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move { parse_flags(self.run(add_command(filter, items)).await?) }.boxed()
    }

    fn insert<'a>(
        &'a self,
        filter: &'a [u8],
        size: FilterSize,
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move { parse_flags(self.run(insert_command(filter, size, items)).await?) }.boxed()
    }

    fn reserve<'a>(
        &'a self,
        filter: &'a [u8],
        capacity: u32,
        error_rate: f64,
    ) -> BoxFuture<'a, Result<(), Error>> {
        async move { self.run(reserve_command(filter, capacity, error_rate)).await.map(drop) }
            .boxed()
    }

    fn may_serve(&self, _: &Validator, _: MonotonicNanos) -> bool {
        false
    }
}

/// Creates the command that checks items.
pub(crate) fn exists_command(filter: &[u8], items: &[Bytes]) -> Command {
    items.iter().fold(Command::read("BF.MEXISTS").key(filter), Command::arg)
}

/// Creates the command that adds items.
pub(crate) fn add_command(filter: &[u8], items: &[Bytes]) -> Command {
    items.iter().fold(Command::write("BF.MADD").key(filter), Command::arg)
}

/// Creates the command that adds items, and creates the filter if it is missing.
pub(crate) fn insert_command(filter: &[u8], size: FilterSize, items: &[Bytes]) -> Command {
    let command =
        Command::write("BF.INSERT").key(filter).arg("CAPACITY").number(size.capacity.into());
    let command = command.arg("ERROR").arg(size.error_rate.to_string()).arg("ITEMS");
    items.iter().fold(command, Command::arg)
}

/// Creates the command that creates a filter.
pub(crate) fn reserve_command(filter: &[u8], capacity: u32, error_rate: f64) -> Command {
    let command = Command::write("BF.RESERVE").key(filter).arg(error_rate.to_string());
    command.number(capacity.into())
}

/// Decodes a reply of `BF.MEXISTS` or `BF.MADD`: integers, or booleans in RESP3. An error as an element means
/// that the filter is full: that item and all items after it were not added.
pub(crate) fn parse_flags(answer: Value) -> Result<Vec<bool>, Error> {
    let Value::Array(answers) = answer else { return Err(answer.unexpected("answers")) };
    let flag = |answer| match answer {
        Value::Integer(number) => Ok(number != 0),
        Value::Boolean(flag) => Ok(flag),
        Value::Error(code, text) => Err(Error::Refused { code, text }),
        other => Err(other.unexpected("an integer or a boolean")),
    };
    answers.into_iter().map(flag).collect()
}

/// Detects items that do not exist. See [the module](self) for its guarantees.
#[derive(Debug)]
pub struct BloomGuard<L = Cluster> {
    level: Arc<L>,
    filter: Bytes,
    negative_cache: Arc<NegativeCache>,
    refill: Arc<Refill>,
}

impl<L> Clone for BloomGuard<L> {
    /// Both share the negative cache.
    fn clone(&self) -> Self {
        let (level, negative_cache) = (Arc::clone(&self.level), Arc::clone(&self.negative_cache));
        Self {
            level,
            filter: self.filter.clone(),
            negative_cache,
            refill: Arc::clone(&self.refill),
        }
    }
}

impl<L: FilterBackend> BloomGuard<L> {
    /// Creates a guard for the filter with this key. Clones of one [`HoardLevel`](crate::HoardLevel) can
    /// serve a cache and any number of guards.
    #[must_use]
    pub fn new(level: L, filter: impl AsRef<[u8]>) -> Self {
        Self::shared(Arc::new(level), filter.as_ref(), CACHED_ITEMS_COUNT)
    }

    pub(crate) fn shared(level: Arc<L>, filter: &[u8], cached_items_max: usize) -> Self {
        let filter = Bytes::copy_from_slice(filter);
        let negative_cache = Arc::new(NegativeCache::new(cached_items_max));
        Self { level, filter, negative_cache, refill: Arc::default() }
    }

    /// Number of absent items cached in this process; 0: each query is sent. Default: 65,536, which take a
    /// few megabytes.
    #[must_use]
    pub fn remembered_max(self, count: usize) -> Self {
        Self { negative_cache: Arc::new(NegativeCache::new(count)), ..self }
    }

    /// Creates the filter with this capacity and this rate of false positives. It takes 1.44 MB for a million
    /// items at 0.01 and 2.0 MB at 0.001, and grows when there are more items.
    ///
    /// # Errors
    /// See [`Error`]; refused if the filter exists.
    pub async fn reserve(&self, capacity: u32, error_rate: f64) -> Result<(), Error> {
        self.level.reserve(&self.filter, capacity, error_rate).await
    }

    /// Adds an item. Call it before you store the item, so that an existing item is never reported as absent.
    /// Returns true if the item is new, as far as the filter can tell.
    ///
    /// # Errors
    /// See [`Error`]. It is safe to add an item again.
    pub async fn add(&self, item: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.add_many([item]).await?.pop().unwrap_or(false))
    }

    /// Adds several items, in one request.
    ///
    /// # Errors
    /// As [`Self::add`]. Some may have been added.
    pub async fn add_many<I: AsRef<[u8]>>(
        &self,
        items: impl IntoIterator<Item = I>,
    ) -> Result<Vec<bool>, Error> {
        let items: Vec<_> =
            items.into_iter().map(|it| Bytes::copy_from_slice(it.as_ref())).collect();
        if items.is_empty() {
            return Ok(Vec::new());
        }
        self.negative_cache.invalidate(&items);
        let added = match self.refill.size() {
            Some(size) => self.level.insert(&self.filter, size, &items).await,
            None => self.level.add(&self.filter, &items).await,
        };
        self.negative_cache.invalidate(&items);
        check_count(added?, items.len())
    }

    /// Activates the filter. Call it when all existing items are added and every new item is added before it
    /// is stored. Before that, and if the filter is lost, every item may exist.
    ///
    /// # Errors
    /// See [`Error`]. It is safe to seal again.
    pub async fn seal(&self) -> Result<(), Error> {
        self.add_many(SEAL_ITEMS).await.map(drop)
    }

    /// Returns false if an item certainly does not exist.
    ///
    /// # Errors
    /// See [`Error`]. After an error the item may exist.
    pub async fn may_exist(&self, item: impl AsRef<[u8]>) -> Result<bool, Error> {
        let item = item.as_ref();
        if self.is_known_absent(item) {
            return Ok(false);
        }
        let answers = self.query(vec![Bytes::copy_from_slice(item)]).await?;
        Ok(answers.first().is_none_or(|&may_exist| may_exist))
    }

    /// As [`Self::may_exist`] for several items, in their order. One request checks all items that are not in
    /// the negative cache.
    ///
    /// # Errors
    /// As [`Self::may_exist`].
    pub async fn may_exist_many<I: AsRef<[u8]>>(&self, items: &[I]) -> Result<Vec<bool>, Error> {
        let mut answers = vec![false; items.len()];
        let unknown: Vec<_> = (0..items.len())
            .filter(|&index| !self.is_known_absent(items[index].as_ref()))
            .collect();
        if unknown.is_empty() {
            return Ok(answers);
        }
        let queried = unknown.iter().map(|&index| Bytes::copy_from_slice(items[index].as_ref()));
        let results = self.query(queried.collect()).await?;
        for (index, may_exist) in unknown.into_iter().zip(results) {
            answers[index] = may_exist;
        }
        Ok(answers)
    }

    pub(crate) fn is_known_absent(&self, item: &[u8]) -> bool {
        let validator = self.negative_cache.get(item);
        let served = validator.filter(|it| self.level.may_serve(it, Clock::new().now()));
        served.inspect(|it| self.level.record_filter_hit(it, &self.filter)).is_some()
    }

    /// Queries the cluster, including the marker items of the seal, and caches absent items.
    async fn query(&self, items: Vec<Bytes>) -> Result<Vec<bool>, Error> {
        let count = items.len();
        let ticket = self.negative_cache.begin_query();
        let mut items_with_seal = items;
        items_with_seal.extend(SEAL_ITEMS.map(Bytes::from_static));
        let FilterAnswers { may_exist, validator } =
            self.level.ask(&self.filter, &items_with_seal).await?;
        let mut may_exist = check_count(may_exist, items_with_seal.len())?;
        let seal_answers = may_exist.split_off(count);
        if !seal_answers.into_iter().all(|may_exist| may_exist) {
            self.record_unsealed();
            return Ok(vec![true; count]);
        }
        self.record_sealed();
        if let Some(validator) = validator {
            let answered = items_with_seal.into_iter().zip(&may_exist);
            let absent = answered.filter(|&(_, &may_exist)| !may_exist).map(|(item, _)| item);
            self.negative_cache.insert(ticket, absent, validator);
        }
        Ok(may_exist)
    }
}

/// Checks that there is one answer per item.
fn check_count(answers: Vec<bool>, count: usize) -> Result<Vec<bool>, Error> {
    if answers.len() == count {
        return Ok(answers);
    }
    Err(Error::BadReply(format!("{} results for {count} items", answers.len())))
}
