//! Guards with the rules of near caches, in random histories: no added item is reported as absent beyond the
//! bound.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use proptest::prelude::*;
use scatterhoard_near::{
    ChangeCounters, FreshnessProver, KeyHash, LeaderTerm, LogIndex, PartitionFreshness,
};
use scatterhoard_slots::{Slot, SlotRange};
use tokio::time::{Instant, sleep};

use super::*;

const FILTER: &[u8] = b"filter";
const BOUND: Duration = Duration::from_millis(200);

/// A filter without false positives, with network latency and the rules of near caches.
struct Level {
    added: Mutex<BTreeSet<Bytes>>,
    freshness: Arc<PartitionFreshness>,
    prover: Mutex<FreshnessProver>,
    asked_count: Mutex<u64>,
    delay: Duration,
}

impl Level {
    fn new(delay: Duration) -> Arc<Self> {
        let slots = SlotRange::ALL;
        let freshness = Arc::new(PartitionFreshness::new(slots, Arc::new(ChangeCounters::new(8))));
        let prover = Mutex::new(FreshnessProver::new(Arc::clone(&freshness), BOUND));
        let (added, asked_count) = (Mutex::default(), Mutex::default());
        Arc::new(Self { added, freshness, prover, asked_count, delay })
    }

    /// The leader confirms its position, after all invalidations that it has sent.
    fn prove(&self) {
        let leader_term = LeaderTerm::default();
        let mut prover = self.prover.lock();
        let probe = prover.probe_sent(Clock::new().now());
        prover.probe_answered(probe, leader_term, LogIndex::default());
        prover.reached(leader_term, LogIndex::default());
    }

    /// Another process adds an item. Its invalidation may be lost, which the stream detects: a reset comes
    /// before the next proof.
    fn added_elsewhere(&self, item: Bytes, is_lost: bool) {
        self.added.lock().insert(item);
        if is_lost {
            self.prover.lock().reset();
        } else {
            self.freshness.invalidate_key(KeyHash::from_key(FILTER, 0));
        }
    }

    fn lose_everything(&self) {
        self.added.lock().clear();
        self.freshness.invalidate_key(KeyHash::from_key(FILTER, 0));
    }
}

impl FilterBackend for Level {
    fn ask<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<FilterAnswers, Error>> {
        async move {
            *self.asked_count.lock() += 1;
            let now = Clock::new().now();
            let ticket =
                self.freshness.begin_load(Slot::for_key(filter), KeyHash::from_key(filter, 0), now);
            sleep(self.delay).await;
            let may_exist = {
                let added = self.added.lock();
                items.iter().map(|item| added.contains(item)).collect()
            };
            sleep(self.delay).await;
            let validator = ticket.and_then(|ticket| self.freshness.complete_load(ticket, None));
            Ok(FilterAnswers { may_exist, validator })
        }
        .boxed()
    }

    fn add<'a>(
        &'a self,
        _: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move {
            sleep(self.delay).await;
            let new = {
                let mut added = self.added.lock();
                items.iter().map(|item| added.insert(item.clone())).collect::<Vec<_>>()
            };
            sleep(self.delay).await;
            Ok(new)
        }
        .boxed()
    }

    fn reserve<'a>(&'a self, _: &'a [u8], _: u32, _: f64) -> BoxFuture<'a, Result<(), Error>> {
        async { Ok(()) }.boxed()
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.freshness.may_serve(validator, now)
    }
}

/// As `Level`, but the invalidation of an addition arrives before the reply.
struct TestBackend(Arc<Level>);

impl FilterBackend for TestBackend {
    fn ask<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<FilterAnswers, Error>> {
        self.0.ask(filter, items)
    }

    fn add<'a>(
        &'a self,
        filter: &'a [u8],
        items: &'a [Bytes],
    ) -> BoxFuture<'a, Result<Vec<bool>, Error>> {
        async move {
            let added = self.0.add(filter, items).await;
            self.0.freshness.invalidate_key(KeyHash::from_key(filter, 0));
            added
        }
        .boxed()
    }

    fn reserve<'a>(
        &'a self,
        filter: &'a [u8],
        capacity: u32,
        error_rate: f64,
    ) -> BoxFuture<'a, Result<(), Error>> {
        self.0.reserve(filter, capacity, error_rate)
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.0.may_serve(validator, now)
    }
}

const WAY: Duration = Duration::from_millis(3);

async fn sealed(delay: Duration, cached_items_max: usize) -> (Arc<Level>, BloomGuard<Level>) {
    let level = Level::new(delay);
    let guard = BloomGuard::shared(Arc::clone(&level), FILTER, cached_items_max);
    guard.seal().await.expect("it answers");
    level.prove();
    (level, guard)
}

#[tokio::test(start_paused = true)]
async fn an_absent_item_is_queried_once_until_an_addition() {
    let (level, guard) = sealed(WAY, 100).await;
    for _ in 0..3 {
        assert_eq!(guard.may_exist("ann").await, Ok(false));
        assert_eq!(guard.may_exist_many(&["ann", "ann"]).await, Ok(vec![false, false]));
    }
    assert_eq!(*level.asked_count.lock(), 1);
    level.added_elsewhere("bob".into(), false);
    assert_eq!(guard.may_exist_many(&["ann", "bob"]).await, Ok(vec![false, true]));
    assert_eq!(*level.asked_count.lock(), 2);
    // Without a proof no cached answer is used.
    sleep(BOUND).await;
    assert_eq!(guard.may_exist("ann").await, Ok(false));
    assert_eq!(*level.asked_count.lock(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_item_that_this_process_added_is_never_reported_as_absent() {
    let (level, guard) = sealed(WAY, 100).await;
    assert_eq!(guard.may_exist("ann").await, Ok(false));
    // A query is in flight during the addition.
    let (answer, added) = tokio::join!(guard.may_exist("bob"), guard.add_many(["ann", "bob"]));
    assert!(answer.is_ok() && added == Ok(vec![true, true]));
    // No invalidation has arrived yet, and the proof is still valid.
    level.prove();
    assert_eq!(guard.may_exist_many(&["ann", "bob"]).await, Ok(vec![true, true]));
}

#[tokio::test(start_paused = true)]
async fn an_unsealed_or_missing_filter_reports_nothing_as_absent() {
    let level = Level::new(WAY);
    let guard = BloomGuard::shared(Arc::clone(&level), FILTER, 100);
    level.prove();
    guard.add("ann").await.expect("it answers");
    assert_eq!(guard.may_exist("eve").await, Ok(true));
    guard.seal().await.expect("it answers");
    assert_eq!(guard.may_exist("eve").await, Ok(false));
    level.lose_everything();
    level.prove();
    assert_eq!(guard.may_exist_many(&["ann", "eve"]).await, Ok(vec![true, true]));
    // An addition creates the filter again.
    guard.add("bob").await.expect("it answers");
    assert_eq!(guard.may_exist("ann").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn the_negative_cache_is_bounded_and_excludes_long_items() {
    let (level, guard) = sealed(WAY, 100).await;
    for number in 0..1000 {
        assert_eq!(guard.may_exist(number.to_string()).await, Ok(false));
        level.prove();
    }
    let cached = (0..1000)
        .filter(|number| guard.negative_cache.get(number.to_string().as_bytes()).is_some());
    assert!((50..=100).contains(&cached.count()));
    let long = vec![b'x'; 257];
    assert_eq!(guard.may_exist(&long).await, Ok(false));
    assert!(guard.negative_cache.get(&long).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_correct_backend_passes_the_conformance_tests() {
    let (level, _) = sealed(WAY, 100).await;
    let proving = Arc::clone(&level);
    tokio::spawn(async move {
        loop {
            proving.prove();
            sleep(BOUND / 4).await;
        }
    });
    let guard = || BloomGuard::new(TestBackend(Arc::clone(&level)), FILTER);
    suite::all(&suite::Pair { ours: guard(), theirs: guard(), bound: BOUND }).await;
}

#[derive(Clone, Debug)]
enum Event {
    Asks(u8),
    Adds(u8),
    AddedElsewhere(u8, bool),
    Proves,
    Waits(u16),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0_u8..6).prop_map(Event::Asks),
        1 => (0_u8..6).prop_map(Event::Adds),
        1 => (0_u8..6, any::<bool>()).prop_map(|(item, lost)| Event::AddedElsewhere(item, lost)),
        3 => Just(Event::Proves),
        3 => (0_u16..60).prop_map(Event::Waits),
    ]
}

/// Queries, additions and stream messages overlap in any order.
async fn history(events: Vec<Event>, way_ms: u64) {
    let (level, guard) = sealed(Duration::from_millis(way_ms), 4).await;
    let acknowledged = Arc::new(Mutex::new(BTreeMap::<Bytes, Instant>::new()));
    let own = Arc::new(Mutex::new(BTreeSet::<Bytes>::new()));
    let mut tasks = tokio::task::JoinSet::new();
    for event in events {
        match event {
            Event::Asks(item) => {
                let (guard, item) = (guard.clone(), Bytes::from(vec![item]));
                let (acknowledged, own) = (Arc::clone(&acknowledged), Arc::clone(&own));
                tasks.spawn(async move {
                    let queried_at = Instant::now();
                    let added = acknowledged.lock().get(&item).copied();
                    let is_visible = added.is_some_and(|added| added + BOUND <= queried_at);
                    let is_there = is_visible || own.lock().contains(&item);
                    let may_exist = guard.may_exist(&item).await.expect("it answers");
                    assert!(may_exist || !is_there, "{item:?} was added and is denied");
                });
            }
            Event::Adds(item) => {
                let (guard, own, item) = (guard.clone(), Arc::clone(&own), Bytes::from(vec![item]));
                let level = Arc::clone(&level);
                tasks.spawn(async move {
                    guard.add(&item).await.expect("it answers");
                    level.freshness.invalidate_key(KeyHash::from_key(FILTER, 0));
                    own.lock().insert(item);
                });
            }
            Event::AddedElsewhere(item, is_lost) => {
                let item = Bytes::from(vec![item]);
                level.added_elsewhere(item.clone(), is_lost);
                acknowledged.lock().entry(item).or_insert_with(Instant::now);
            }
            Event::Proves => level.prove(),
            Event::Waits(time_ms) => sleep(Duration::from_millis(time_ms.into())).await,
        }
    }
    while let Some(outcome) = tasks.join_next().await {
        outcome.expect("no assertion failed");
    }
}

proptest! {
    #[test]
    fn an_added_item_is_not_reported_as_absent_beyond_the_bound(
        events in prop::collection::vec(event(), 1..120),
        way_ms in 0_u64..40,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime");
        runtime.block_on(history(events, way_ms));
    }
}
