//! Conformance tests for a [`FilterBackend`] that provides validators (feature `suite`).
//!
//! Each test uses its own items, so all of them can run in sequence on one filter. No test asserts speed; a
//! test waits for an expected state for at most [`TIMEOUT`].
//!
//! # Panics
//! All functions panic if the level violates its contract; that is how tests fail.
#![expect(
    clippy::missing_panics_doc,
    clippy::unwrap_used,
    reason = "these are tests, and panic if they fail"
)]

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::{BloomGuard, FilterBackend};

/// Maximum time to wait for an expected state.
pub const TIMEOUT: Duration = Duration::from_secs(20);

const ROUNDS_COUNT: u32 = 30;

/// Two guards with the same filter. The filter must be sealed, have a capacity of a thousand items, and an
/// error rate so low (one in a million, for example) that no false positive is expected.
#[derive(Debug)]
pub struct Pair<O, T> {
    /// The guard under test.
    pub ours: BloomGuard<O>,
    /// Represents all other processes.
    pub theirs: BloomGuard<T>,
    /// Maximum age of an answer that `ours` repeats.
    pub bound: Duration,
}

/// Runs all tests.
pub async fn all<O: FilterBackend, T: FilterBackend>(pair: &Pair<O, T>) {
    what_is_absent_is_known_until_somebody_adds(pair).await;
    what_somebody_added_is_not_denied_beyond_the_bound(pair).await;
    a_question_that_was_overtaken_is_not_kept(pair).await;
    what_we_added_is_denied_by_none_of_our_guards(pair).await;
}

/// After an addition by another process, no cached absence is used beyond the bound; the next query caches it
/// again.
pub async fn what_is_absent_is_known_until_somebody_adds<O: FilterBackend, T: FilterBackend>(
    Pair { ours, theirs, bound }: &Pair<O, T>,
) {
    for round in 0..3 {
        known_absent(ours, "nobody").await;
        theirs.add(format!("somebody{round}")).await.unwrap();
        sleep_until(Instant::now() + *bound).await;
        assert!(!ours.is_known_absent(b"nobody"), "{round}: it is older than the bound");
    }
}

/// The item was cached as absent before.
pub async fn what_somebody_added_is_not_denied_beyond_the_bound<
    O: FilterBackend,
    T: FilterBackend,
>(
    Pair { ours, theirs, bound }: &Pair<O, T>,
) {
    for round in 0..ROUNDS_COUNT {
        let item = format!("late{round}");
        known_absent(ours, &item).await;
        theirs.add(&item).await.unwrap();
        sleep_until(Instant::now() + *bound).await;
        assert_eq!(ours.may_exist(&item).await, Ok(true), "{item}");
    }
}

/// Queries and adds the same item concurrently.
pub async fn a_question_that_was_overtaken_is_not_kept<O: FilterBackend, T: FilterBackend>(
    Pair { ours, theirs, bound }: &Pair<O, T>,
) {
    for round in 0..ROUNDS_COUNT {
        let item = format!("race{round}");
        let (answer, added) = tokio::join!(ours.may_exist(&item), theirs.add(&item));
        assert!(answer.is_ok() && added.is_ok(), "{round}: {answer:?} {added:?}");
        sleep_until(Instant::now() + *bound).await;
        assert_eq!(ours.may_exist(&item).await, Ok(true), "{item}");
    }
}

/// The item exists immediately for all guards that share the level.
pub async fn what_we_added_is_denied_by_none_of_our_guards<O: FilterBackend, T>(
    Pair { ours, .. }: &Pair<O, T>,
) {
    let other = BloomGuard::shared(Arc::clone(&ours.level), &ours.filter, 100);
    for round in 0..ROUNDS_COUNT {
        let item = format!("own{round}");
        known_absent(ours, &item).await;
        known_absent(&other, &item).await;
        ours.add(&item).await.unwrap();
        for guard in [ours, &other] {
            assert_eq!(guard.may_exist(&item).await, Ok(true), "{item}");
        }
    }
}

/// Queries an absent item until its absence is cached.
pub async fn known_absent<L: FilterBackend>(guard: &BloomGuard<L>, item: &str) {
    let started_at = Instant::now();
    while !guard.is_known_absent(item.as_bytes()) {
        assert!(started_at.elapsed() < TIMEOUT, "the absence of {item} is not cached");
        assert_eq!(guard.may_exist(item).await, Ok(false), "{item}");
        sleep(Duration::from_millis(1)).await;
    }
}
