//! The deprecated names of release e9a73d1. Those that need a node are tested in `tests/tests/process/deprecated.rs`.

#![allow(deprecated, reason = "they are tested here")]

use std::any::TypeId;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use scatterhoard_client::level::near::{self, Judgement, Kept, Moka, Near, Quick, Sight, Valid};
use scatterhoard_client::level::{Ask, ClusterLevel as _, Found, Moment, NearLevel as _, When};
use scatterhoard_client::{
    Cache, Clock, Cluster, Config, Connector, LevelConfig, SetOptions, Stream, bloom, cache, codec,
    ids, level, lock, register, stats,
};
use tokio::time::{Instant, advance};

use crate::near::fake_level::FakeLevel;

const SECOND: Duration = Duration::from_secs(1);

macro_rules! assert_same_types {
    ($($old:ty = $new:ty,)*) => {
        $(assert_eq!(TypeId::of::<$old>(), TypeId::of::<$new>(), stringify!($old));)*
    };
}

#[test]
fn old_types_are_the_new_ones() {
    assert_same_types! {
        bloom::Answers = bloom::FilterAnswers,
        bloom::Guard = bloom::BloomGuard,
        dyn bloom::FilterLevel = dyn bloom::FilterBackend,
        cache::Kind = cache::EventKind,
        cache::Listener<u8> = cache::EventStream<u8>,
        cache::Load = cache::LoadOptions,
        cache::Put = cache::PutOptions,
        cache::Shown<u8> = cache::Displayed<u8>,
        cache::Sourced<u64, u8, ()> = cache::SourcedCache<u64, u8, ()>,
        codec::Format<u8> = codec::ValueFormat<u8>,
        ids::Epoch = ids::IdEpoch,
        ids::FirstUse = ids::UnknownNumberPolicy,
        ids::Ids = ids::IdGenerator,
        ids::Number = ids::WorkerId,
        ids::Parts = ids::IdParts,
        ids::SystemWall = ids::SystemClock,
        dyn ids::Wall = dyn ids::WallClock,
        level::Ask = level::LookupMode,
        level::Change = level::Invalidation,
        level::Found = level::LookupOutcome,
        level::Held<u8> = level::CachedRef<u8>,
        level::Kept<u8> = level::CachedCopy<u8>,
        level::Lease = level::LoadLease,
        level::Look = level::LookupResult,
        level::Mark = level::Validator,
        level::Moment = level::MonotonicNanos,
        level::Near<u8, u8> = near::Near<u8, u8>,
        level::Stored = level::StoredValue,
        level::Token = level::LeaseToken,
        level::When = level::SetCondition,
        near::Evicted<u8> = near::EvictionListener<u8>,
        near::Fronted<u8, u8, ()> = near::ThreadCached<u8, u8, ()>,
        near::Held<u8> = near::CachedRef<u8>,
        near::Holds = near::Usage,
        near::Kept<u8> = near::CachedCopy<u8>,
        near::Valid = near::Validity,
        lock::Guard = lock::LockGuard,
        lock::Lost = lock::LockLost,
        lock::Unlocked = lock::UnlockOutcome,
        register::Swap<'static> = register::CompareAndSet<'static>,
        stats::Reads = stats::ReadCounts,
        stats::Report<'static> = stats::StatsReport<'static>,
        stats::Table = stats::LogTable,
    }
}

#[test]
fn old_constructors_create_the_new_values() {
    use stats::StatsHandler as _;

    assert_eq!((level::Token(7).0, cache::Shown(7).0), (7, 7));
    assert!(matches!(ids::UnknownNumberPolicy::Wait, ids::FirstUse::Waits));
    assert!(matches!(ids::UnknownNumberPolicy::UseAtOnce, ids::FirstUse::AtOnce));
    assert!(matches!(cache::Event::<u8>::AllRemote, cache::Event::EverythingElsewhere));
    assert_eq!(cache::Event::<u8>::Missed(3), cache::Event::Lagged(3));
    assert!(matches!(cache::LoadError::Spared("why"), cache::LoadError::Rejected("why")));
    assert_eq!(stats::Table::each(SECOND).period(), SECOND);
    assert_eq!(stats::Metrics::each(SECOND).period(), SECOND);
    assert_eq!(bloom::suite::PATIENCE, bloom::suite::TIMEOUT);
    assert_eq!(level::suite::PATIENCE, level::suite::TIMEOUT);

    let set = SetOptions::default;
    assert_eq!(set().absent().lives_for(SECOND), set().if_absent().ttl(SECOND));
    assert_eq!(set().present().lives_as_before(), set().if_present().keep_ttl());
    assert_eq!(set().equal("v"), set().if_equal("v"));
}

#[test]
fn the_bound_is_the_maximum_staleness() {
    let config = || LevelConfig::over(Config::new(["a:1"]));
    let by_method = config().bound(SECOND);
    assert_eq!((by_method.bound, by_method.effective_max_staleness()), (SECOND, SECOND));
    let mut by_field = config();
    by_field.bound = SECOND;
    assert_eq!(by_field.effective_max_staleness(), SECOND);
    assert_eq!(config().max_staleness(SECOND).effective_max_staleness(), SECOND);
}

/// A network in which no connection is ever established.
struct Silence;

impl Connector for Silence {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        pending().boxed()
    }
}

/// Simulated time until the attempt to connect fails.
async fn time_to_fail(change: fn(&mut Config)) -> Duration {
    let mut config = Config::new(["a:1"]);
    config.connector = Arc::new(Silence);
    change(&mut config);
    let start = Instant::now();
    assert!(Cluster::connect_with(config).await.is_err());
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn old_timeouts_have_the_effect_of_the_new_ones() {
    const SHORT: Duration = Duration::from_millis(30);
    let default = time_to_fail(|_| {}).await;
    let connect = time_to_fail(|it| it.connect_timeout = SHORT).await;
    assert_eq!(time_to_fail(|it| it.connect_patience = SHORT).await, connect);
    let read = time_to_fail(|it| it.read_timeout = SHORT).await;
    assert_eq!(time_to_fail(|it| it.read_patience = SHORT).await, read);
    assert!(connect < default && read < default, "{connect:?}, {read:?}, {default:?}");
}

fn kept(value: Option<u32>, valid: Valid) -> Kept<u32> {
    Kept { value, weight: 100, soft: Clock::new().now().after(SECOND), valid }
}

#[tokio::test(start_paused = true)]
async fn the_reader_of_a_near_level_serves_only_proven_values() {
    let level = FakeLevel::new(2 * SECOND);
    let near = Near::of(Arc::new(Quick::with_bytes_max(1 << 20)), level.clone());
    let cached = near.keep("k", kept(Some(1), Valid::Marked(level.validator("k", None))));
    assert_eq!(near.judge(&cached, Clock::new().now()), Judgement::Unproven);
    assert!(matches!(near.look(&"k"), Sight::Nothing));
    level.answer_probe();
    assert!(matches!(near.look(&"k"), Sight::Fresh(value) if *value == 1));
    advance(SECOND).await;
    assert!(matches!(near.look(&"k"), Sight::Stale(value) if *value == 1));
    assert_eq!(near.holds().count, 1);
    level.invalidate("k");
    assert!(matches!(near.look(&"k"), Sight::Nothing));
    assert_eq!(near.holds().count, 0);

    let near = Near::new(Arc::new(Moka::with_bytes_max(1 << 20)));
    for key in [1, 2] {
        near.keep(key, kept(None, Valid::Until(Moment::NEVER)));
    }
    near.remove(&1);
    assert!(matches!((near.look(&1), near.look(&2)), (Sight::Nothing, Sight::Negative)));
    near.clear();
    assert!(matches!(near.look(&2), Sight::Nothing));
}

#[test]
fn old_methods_of_a_near_level_call_the_new_ones() {
    let level = Quick::with_bytes_max(10_000);
    let new = || Arc::new(kept(Some(1), Valid::Until(Moment::NEVER)));
    let (cached, evicted) = (new(), Arc::new(Mutex::new(Vec::new())));
    let listener = Arc::clone(&evicted);
    level.tell_evictions(Box::new(move |&key: &u32| listener.lock().push(key)));
    level.keep(1, Arc::clone(&cached));
    level.remove_this(&1, &new());
    assert_eq!((level.look(&1).map(|it| it.value), level.holds().count), (Some(Some(1)), 1));
    level.remove_this(&1, &cached);
    assert!(level.look(&1).is_none());
    (0..1000).for_each(|key| level.keep(key, new()));
    assert!(!evicted.lock().is_empty());
}

#[test]
fn old_tests_for_near_levels_can_be_run() {
    near::suite::keeps_what_it_is_given(Quick::with_bytes_max);
    near::suite::stays_within_its_bytes(Quick::with_bytes_max);
    near::suite::keeps_what_is_used(Quick::with_bytes_max);
    near::suite::never_goes_back(Quick::with_bytes_max);
    near::suite::removes_only_this(Quick::with_bytes_max);
}

/// A source in which the value of each key is twice the key.
struct Doubles;

impl cache::DataSource<u64, u64> for Doubles {
    type Error = io::Error;

    async fn load(&self, key: &u64) -> io::Result<Option<u64>> {
        Ok(Some(2 * key))
    }

    async fn store(&self, _: &u64, _: &u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn remove(&self, _: &u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[tokio::test]
async fn old_methods_of_a_cache_call_the_new_ones() {
    let builder = || Cache::<u64, u64>::builder("n");
    assert!(builder().near_bytes(1 << 20).look_timeout(Duration::ZERO).build().is_err());
    let near = Arc::new(Quick::with_bytes_max(1 << 20));
    let cache = builder().near(near.clone()).weigh(|_, _| 777).build().unwrap();
    assert_eq!(cache.over(Doubles).load(&4).await.unwrap().as_deref(), Some(&8));
    assert_eq!(near.holds().bytes, 777);

    let level = FakeLevel::new(SECOND);
    let cache = builder().near_bytes(1 << 20).cluster(Arc::clone(&level)).build().unwrap();
    cache.set(&1, 5).await.unwrap();
    assert_eq!(cache.get_skipping_near(&1).await.unwrap().as_deref(), Some(&5));
    assert!(level.set(b"k", &level::suite::plain("v"), &When::Always).await.unwrap());
    let found = level.look(b"k", Ask::Peek).await.unwrap().found;
    assert!(matches!(&found, Found::Value(stored) if stored.bytes == "v"), "{found:?}");
    let many = level.look_many(&["k".into()], Ask::Peek).await;
    assert_eq!(many[0].as_ref().unwrap().found, found);
}
