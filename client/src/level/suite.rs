//! Conformance tests for every [`ClusterLevel`], also for your own (feature `suite`).
//!
//! Each test needs a [`Pair`]: two handles of one store, as in two processes. Each test uses its own keys, so
//! all can run one after the other on the same store, which should be empty. No test checks speed: an
//! expected event is awaited, and the test fails after [`TIMEOUT`].
//!
//! ```no_run
//! use std::sync::Arc;
//! use scatterhoard_client::level::{HoardLevel, LevelConfig, suite};
//!
//! # async fn example() -> Result<(), scatterhoard_client::Error> {
//! let config = LevelConfig::new(["127.0.0.1:7001"]);
//! let pair = suite::Pair {
//!     ours: Arc::new(HoardLevel::connect(config.clone()).await?),
//!     theirs: Arc::new(HoardLevel::connect(config.clone()).await?),
//!     bound: config.max_staleness,
//! };
//! suite::all(&pair).await;
//! # Ok(())
//! # }
//! ```
//!
//! # Panics
//! All functions panic if the level violates the contract; that is how tests fail.
#![expect(
    clippy::missing_panics_doc,
    clippy::unwrap_used,
    reason = "these are tests, and panic if they fail"
)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    ClusterLevel, Content, Entry, LeaseToken, LoadLease, LookupMode, LookupOutcome, LookupResult,
    SetCondition, Validator,
};
use crate::Clock;

mod near_cache;
mod storage;

/// Timeout for an expected event.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Longer than any test takes.
const LONG: Duration = Duration::from_secs(60);

/// Two handles of one store.
#[derive(Clone)]
pub struct Pair {
    /// The handle whose cached values are checked.
    pub ours: Arc<dyn ClusterLevel>,
    /// The handle that represents all other processes.
    pub theirs: Arc<dyn ClusterLevel>,
    /// Staleness bound of `ours`.
    pub bound: Duration,
}

/// One test.
pub struct Case {
    /// Name of the test.
    pub name: &'static str,
    /// Runs the test.
    pub run: fn(&Pair) -> BoxFuture<'_, ()>,
}

/// Runs all tests.
pub async fn all(pair: &Pair) {
    for Case { name, run } in cases() {
        println!("{name}");
        run(pair).await;
    }
}

macro_rules! cases {
    ($($module:ident::$case:ident),* $(,)?) => {
        /// All tests, to run them separately.
        #[must_use]
        pub fn cases() -> Vec<Case> {
            vec![$(Case { name: stringify!($case), run: |pair| $module::$case(pair).boxed() }),*]
        }
    };
}

cases![
    storage::one_client_gets_the_load_lease_and_the_others_wait,
    storage::a_released_lease_is_granted_to_the_next_client,
    storage::a_lease_expires,
    storage::every_write_invalidates_the_lease_token,
    storage::an_entry_expires_after_its_time_to_live,
    storage::a_stale_value_is_returned_while_one_client_refreshes_it,
    storage::a_negative_entry_counts_as_no_value,
    storage::a_tag_invalidates_the_entries_written_before,
    storage::a_fill_after_a_tag_invalidation_does_not_restore_the_old_value,
    storage::a_conditional_write_needs_its_condition,
    storage::results_have_the_order_of_the_keys,
    storage::any_bytes_are_valid_as_key_and_value,
    storage::a_waiter_is_woken_by_the_fill,
    storage::a_waiter_is_woken_by_the_release,
    storage::a_waiter_stops_at_its_timeout,
    near_cache::a_write_by_another_process_invalidates_the_cached_value,
    near_cache::an_own_write_invalidates_the_cached_value_at_once,
    near_cache::a_cached_value_expires_with_its_entry,
    near_cache::a_tag_invalidates_the_cached_value,
    near_cache::values_cached_together_are_invalidated_separately,
    near_cache::a_value_read_during_a_write_is_not_served_beyond_the_bound,
    storage::concurrent_callers_load_once,
    near_cache::invalidations_are_reported,
];

/// A value without deadlines and tags.
#[must_use]
pub fn plain(value: &str) -> Entry {
    let content = Content::Value(Bytes::copy_from_slice(value.as_bytes()));
    Entry { content, soft: None, hard: None, tags: Vec::new() }
}

/// A value with these tags.
#[must_use]
pub fn tagged(value: &str, tags: &[&str]) -> Entry {
    let tags = tags.iter().map(|tag| Bytes::copy_from_slice(tag.as_bytes())).collect();
    Entry { tags, ..plain(value) }
}

/// Looks up a key, with a request for a load lease.
pub async fn look(level: &dyn ClusterLevel, key: &str) -> LookupResult {
    let mode = LookupMode::Lease { lasts: LONG, stale: false };
    level.lookup(key.as_bytes(), mode).await.unwrap()
}

/// Returns the value of a key, if any. Requests no load lease.
pub async fn value(level: &dyn ClusterLevel, key: &str) -> Option<Bytes> {
    match level.lookup(key.as_bytes(), LookupMode::Peek).await.unwrap().found {
        LookupOutcome::Value(stored) => Some(stored.bytes),
        LookupOutcome::Absent | LookupOutcome::Negative { .. } => None,
        other => panic!("{key}: unexpected {other:?}"),
    }
}

/// Sets a key unconditionally.
pub async fn set(level: &dyn ClusterLevel, key: &str, entry: &Entry) {
    assert!(level.set(key.as_bytes(), entry, &SetCondition::Always).await.unwrap());
}

/// Gets a load lease for a missing key.
pub async fn lease(level: &dyn ClusterLevel, key: &str) -> LoadLease {
    match look(level, key).await.found {
        LookupOutcome::Load(lease) => lease,
        other => panic!("{key}: {other:?} instead of a lease"),
    }
}

/// Returns a validator for a key. Waits until the level returns one: it may first have to find the connection
/// to track.
pub async fn load_validator(level: &dyn ClusterLevel, key: &str) -> Validator {
    let started_at = Instant::now();
    loop {
        let result = level.lookup(key.as_bytes(), LookupMode::Peek).await.unwrap();
        assert!(!matches!(result.found, LookupOutcome::Absent), "{key} is not there");
        if let Some(validator) = result.validator {
            return validator;
        }
        assert!(started_at.elapsed() < TIMEOUT, "{key}: no validator received");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Returns a validator with which a cached value is served now.
pub async fn served_validator(level: &dyn ClusterLevel, key: &str) -> Validator {
    let started_at = Instant::now();
    let mut validator = load_validator(level, key).await;
    while !level.may_serve(&validator, Clock::new().now()) {
        assert!(started_at.elapsed() < TIMEOUT, "{key}: the cached value is never served");
        if level.is_dead(&validator, Clock::new().now()) {
            validator = load_validator(level, key).await;
        }
        sleep(Duration::from_millis(5)).await;
    }
    validator
}

/// Checks that a cached value is not served for longer than the staleness bound after the writes acknowledged
/// so far.
pub async fn ends_within_the_bound(pair: &Pair, validator: &Validator) {
    sleep_until(Instant::now() + pair.bound).await;
    assert!(
        !pair.ours.may_serve(validator, Clock::new().now()),
        "a cached value exceeds the staleness bound"
    );
}

async fn eventually<F: Future<Output = bool>>(description: &str, condition: impl Fn() -> F) {
    let started_at = Instant::now();
    while !condition().await {
        assert!(started_at.elapsed() < TIMEOUT, "timed out waiting until {description}");
        sleep(Duration::from_millis(5)).await;
    }
}

async fn fill(level: &dyn ClusterLevel, key: &str, token: LeaseToken, entry: &Entry) -> bool {
    level.fill(key.as_bytes(), token, entry).await.unwrap()
}
