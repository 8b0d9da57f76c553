//! The guard of a cache: a [`BloomGuard`] whose items are the keys of the cache.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use futures_util::TryFutureExt as _;

use super::{BloomGuard, FillError, FilterBackend};
use crate::cache::{Key, LookupBy, Reason};
use crate::{Cluster, Error};

/// A [`BloomGuard`] for the keys of a [`Cache`](crate::Cache). It encodes them as the cache does, so a key that was added
/// is never reported as absent.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use scatterhoard_client::bloom::KeyGuard;
/// use scatterhoard_client::{Cache, HoardLevel};
///
/// let level = HoardLevel::connect("127.0.0.1:7001").await?;
/// let guard = KeyGuard::new(level.clone(), "users:exist");
/// let users = Cache::<u64, String>::builder("user").cluster(level).key_guard(guard.clone()).build()?;
/// guard.add(&17).await?; // before user 17 is inserted into the database
/// # let _ = users;
/// # Ok(())
/// # }
/// ```
///
/// Another encoding of a key does not compile:
///
/// ```compile_fail,E0308
/// # async fn example(guard: scatterhoard_client::bloom::KeyGuard<u64>) {
/// guard.add(&17_u64.to_be_bytes()).await;
/// # }
/// ```
pub struct KeyGuard<K, L = Cluster> {
    pub(crate) guard: BloomGuard<L>,
    key: PhantomData<fn(&K)>,
}

impl<K: Key, L: FilterBackend> KeyGuard<K, L> {
    /// See [`BloomGuard::new`]. For other settings, convert a [`BloomGuard`] with `into`.
    #[must_use]
    pub fn new(level: L, filter: impl AsRef<[u8]>) -> Self {
        BloomGuard::new(level, filter).into()
    }

    /// Creates or refills the filter with all keys that the function returns: see [`BloomGuard::ensure`].
    ///
    /// # Errors
    /// See [`FillError`].
    pub async fn ensure<F, Fut, I, E>(
        &self,
        capacity: u32,
        error_rate: f64,
        keys: F,
    ) -> Result<(), FillError>
    where
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<I, E>> + Send + 'static,
        I: IntoIterator<Item = K>,
        E: Into<Reason>,
    {
        let names = |keys: I| Vec::from_iter(keys.into_iter().map(|key| key.name()));
        self.guard.ensure(capacity, error_rate, move || keys().map_ok(names)).await
    }

    /// See [`BloomGuard::is_sealed`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn is_sealed(&self) -> Result<bool, Error> {
        self.guard.is_sealed().await
    }

    /// See [`BloomGuard::reserve`].
    ///
    /// # Errors
    /// See [`Error`]; refused if the filter exists.
    pub async fn reserve(&self, capacity: u32, error_rate: f64) -> Result<(), Error> {
        self.guard.reserve(capacity, error_rate).await
    }

    /// Adds a key. Call it before you store its value in the source. Returns true if the key is new, as far as the filter
    /// can tell.
    ///
    /// # Errors
    /// See [`Error`]. It is safe to add a key again.
    pub async fn add<Q: ?Sized>(&self, key: &Q) -> Result<bool, Error>
    where
        K: LookupBy<Q>,
    {
        self.guard.add(item::<K, Q>(key)).await
    }

    /// Adds several keys, in one request.
    ///
    /// # Errors
    /// As [`Self::add`]. Some may have been added.
    pub async fn add_many<'a, Q: ?Sized + 'a>(
        &self,
        keys: impl IntoIterator<Item = &'a Q>,
    ) -> Result<Vec<bool>, Error>
    where
        K: LookupBy<Q>,
    {
        let items: Vec<_> = keys.into_iter().map(item::<K, Q>).collect();
        self.guard.add_many(items).await
    }

    /// See [`BloomGuard::seal`].
    ///
    /// # Errors
    /// See [`Error`]. It is safe to seal again.
    pub async fn seal(&self) -> Result<(), Error> {
        self.guard.seal().await
    }

    /// Returns false if a key certainly does not exist.
    ///
    /// # Errors
    /// See [`Error`]. After an error the key may exist.
    pub async fn may_exist<Q: ?Sized>(&self, key: &Q) -> Result<bool, Error>
    where
        K: LookupBy<Q>,
    {
        self.guard.may_exist(item::<K, Q>(key)).await
    }
}

fn item<K: LookupBy<Q>, Q: ?Sized>(key: &Q) -> Bytes {
    K::to_key(key).name()
}

/// The items that the filter has already must be keys as written by [`Key::name`]: `17`, `ada`.
impl<K, L> From<BloomGuard<L>> for KeyGuard<K, L> {
    fn from(guard: BloomGuard<L>) -> Self {
        Self { guard, key: PhantomData }
    }
}

impl<K, L> Clone for KeyGuard<K, L> {
    fn clone(&self) -> Self {
        self.guard.clone().into()
    }
}

impl<K, L: fmt::Debug> fmt::Debug for KeyGuard<K, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyGuard").field(&self.guard).finish()
    }
}
