//! Deprecated names of release e9a73d1, hidden from the documentation. "Upgrading" in `lib.rs` lists those that
//! cannot exist beside today's names.
//!
//! Each module here is re-exported by the public module that had its names. The compiler warns about type aliases, but
//! not about re-exports. Still, traits, enums, and structs with a public constructor are re-exported: an alias allows
//! neither `impl Old for …` nor `use Old::*` nor `Old(1)`.

#![allow(deprecated, missing_docs, non_snake_case, non_upper_case_globals, reason = "old names")]

mod command {
    use std::time::Duration;

    use crate::SetOptions;

    impl SetOptions {
        #[doc(hidden)]
        #[deprecated = "use `if_absent`"]
        #[must_use]
        pub fn absent(self) -> Self {
            self.if_absent()
        }

        #[doc(hidden)]
        #[deprecated = "use `if_present`"]
        #[must_use]
        pub fn present(self) -> Self {
            self.if_present()
        }

        #[doc(hidden)]
        #[deprecated = "use `if_equal`"]
        #[must_use]
        pub fn equal(self, value: impl Into<Vec<u8>>) -> Self {
            self.if_equal(value.into())
        }

        #[doc(hidden)]
        #[deprecated = "use `ttl`"]
        #[must_use]
        pub fn lives_for(self, time: Duration) -> Self {
            self.ttl(time)
        }

        #[doc(hidden)]
        #[deprecated = "use `keep_ttl`"]
        #[must_use]
        pub fn lives_as_before(self) -> Self {
            self.keep_ttl()
        }
    }
}

impl crate::Config {
    /// Copies each deprecated timeout that was changed into the field that replaces it.
    pub(crate) fn with_deprecated_timeouts(mut self) -> Self {
        let default = Self::new([""; 0]);
        for (old, old_default, new) in [
            (self.patience, default.patience, &mut self.request_timeout),
            (self.read_patience, default.read_patience, &mut self.read_timeout),
            (self.connect_patience, default.connect_patience, &mut self.connect_timeout),
        ] {
            if old != old_default {
                *new = old;
            }
        }
        self
    }
}

pub(crate) mod ids {
    use crate::ids::{SystemClock, UnknownNumberPolicy};

    pub use crate::ids::SystemClock as SystemWall;
    pub use crate::ids::UnknownNumberPolicy as FirstUse;
    pub use crate::ids::WallClock as Wall;

    #[deprecated = "use `IdGenerator`"]
    pub type Ids<W = SystemClock> = crate::ids::IdGenerator<W>;

    #[deprecated = "use `IdEpoch`"]
    pub type Epoch = crate::ids::IdEpoch;

    #[deprecated = "use `WorkerId`"]
    pub type Number = crate::ids::WorkerId;

    #[deprecated = "use `IdParts`"]
    pub type Parts = crate::ids::IdParts;

    impl UnknownNumberPolicy {
        #[doc(hidden)]
        #[deprecated = "use `Wait`"]
        pub const Waits: Self = Self::Wait;

        #[doc(hidden)]
        #[deprecated = "use `UseAtOnce`"]
        pub const AtOnce: Self = Self::UseAtOnce;
    }
}

pub(crate) mod lock {
    use std::sync::Arc;

    use crate::lock::Locks;
    use crate::register::Register;

    pub use crate::lock::LockLost as Lost;
    pub use crate::lock::UnlockOutcome as Unlocked;

    #[deprecated = "use `LockGuard`"]
    pub type Guard = crate::lock::LockGuard;

    impl Locks {
        #[doc(hidden)]
        #[deprecated = "use `with_register`"]
        #[must_use]
        pub fn over(register: Arc<dyn Register>) -> Self {
            Self::with_register(register)
        }
    }
}

pub(crate) mod register {
    #[deprecated = "use `CompareAndSet`"]
    pub type Swap<'a> = crate::register::CompareAndSet<'a>;
}

#[cfg(feature = "cache")]
pub(crate) mod bloom {
    use std::sync::Arc;

    use crate::Cluster;
    use crate::bloom::{BloomGuard, FilterBackend};

    pub use crate::bloom::FilterBackend as FilterLevel;

    #[deprecated = "use `FilterAnswers`"]
    pub type Answers = crate::bloom::FilterAnswers;

    #[deprecated = "use `BloomGuard`"]
    pub type Guard<L = Cluster> = crate::bloom::BloomGuard<L>;

    impl<L: FilterBackend> BloomGuard<L> {
        #[doc(hidden)]
        #[deprecated = "use `new` and `remembered_max`"]
        #[must_use]
        pub fn keeping(level: Arc<L>, filter: impl AsRef<[u8]>, absent_count_max: usize) -> Self {
            Self::shared(level, filter.as_ref(), absent_count_max)
        }
    }
}

#[cfg(feature = "cache")]
pub(crate) mod cache {
    use std::time::Duration;

    use crate::cache::{Builder, DataSource, Event, Key, LoadError};
    use crate::{Cache, Cached, Error};

    pub use crate::cache::Displayed as Shown;
    pub use crate::cache::EventKind as Kind;

    #[deprecated = "use `EventStream`"]
    pub type Listener<K> = crate::cache::EventStream<K>;

    #[deprecated = "use `LoadOptions`"]
    pub type Load = crate::cache::LoadOptions;

    #[deprecated = "use `PutOptions`"]
    pub type Put = crate::cache::PutOptions;

    #[deprecated = "use `SourcedCache`"]
    pub type Sourced<K, V, S> = crate::cache::SourcedCache<K, V, S>;

    impl<K: Key, V: Send + Sync + 'static> Cache<K, V> {
        #[doc(hidden)]
        #[deprecated = "use `with_source`"]
        pub fn over<S: DataSource<K, V>>(&self, source: S) -> Sourced<K, V, S> {
            self.with_source(source)
        }

        #[doc(hidden)]
        #[deprecated = "use `get_from_cluster`"]
        pub async fn get_skipping_near(&self, key: &K) -> Result<Option<Cached<V>>, Error> {
            self.get_from_cluster(key).await
        }
    }

    impl<K: Key, V: Send + Sync + 'static> Builder<K, V> {
        #[doc(hidden)]
        #[deprecated = "use `weigher`"]
        #[must_use]
        pub fn weigh(self, weigh: impl Fn(&K, &V) -> u32 + Send + Sync + 'static) -> Self {
            self.weigher(weigh)
        }

        #[doc(hidden)]
        #[deprecated = "use `lookup_timeout`"]
        #[must_use]
        pub fn look_timeout(self, timeout: Duration) -> Self {
            self.lookup_timeout(timeout)
        }
    }

    impl<K> Event<K> {
        #[doc(hidden)]
        #[deprecated = "use `AllRemote`"]
        pub const EverythingElsewhere: Self = Self::AllRemote;

        #[doc(hidden)]
        #[deprecated = "use `Lagged`"]
        #[must_use]
        pub const fn Missed(count: u64) -> Self {
            Self::Lagged(count)
        }
    }

    impl LoadError {
        #[doc(hidden)]
        #[deprecated = "use `Rejected`"]
        #[must_use]
        pub const fn Spared(reason: &'static str) -> Self {
            Self::Rejected(reason)
        }
    }
}

#[cfg(feature = "cache")]
pub(crate) mod codec {
    #[deprecated = "use `ValueFormat`"]
    pub type Format<V> = crate::codec::ValueFormat<V>;
}

#[cfg(feature = "cache")]
pub(crate) mod stats {
    use std::time::Duration;

    #[deprecated = "use `ReadCounts`"]
    pub type Reads = crate::stats::ReadCounts;

    #[deprecated = "use `StatsReport`"]
    pub type Report<'a> = crate::stats::StatsReport<'a>;

    #[deprecated = "use `LogTable`"]
    pub type Table = crate::stats::LogTable;

    impl crate::stats::LogTable {
        #[doc(hidden)]
        #[deprecated = "use `every`"]
        #[must_use]
        pub const fn each(period: Duration) -> Self {
            Self::every(period)
        }
    }

    #[cfg(feature = "metrics")]
    impl crate::stats::Metrics {
        #[doc(hidden)]
        #[deprecated = "use `every`"]
        #[must_use]
        pub const fn each(period: Duration) -> Self {
            Self::every(period)
        }
    }
}

#[cfg(feature = "cache")]
pub(crate) mod level {
    use std::time::Duration;

    use crate::{Config, LevelConfig};

    pub use super::near::{Held, Kept, Near};
    pub use crate::level::Invalidation as Change;
    pub use crate::level::LeaseToken as Token;
    pub use crate::level::LookupMode as Ask;
    pub use crate::level::LookupOutcome as Found;
    pub use crate::level::SetCondition as When;

    #[deprecated = "use `LoadLease`"]
    pub type Lease = crate::level::LoadLease;

    #[deprecated = "use `LookupResult`"]
    pub type Look = crate::level::LookupResult;

    #[deprecated = "use `Validator`"]
    pub type Mark = crate::level::Validator;

    #[deprecated = "use `MonotonicNanos`"]
    pub type Moment = crate::level::MonotonicNanos;

    #[deprecated = "use `StoredValue`"]
    pub type Stored = crate::level::StoredValue;

    impl LevelConfig {
        #[doc(hidden)]
        #[deprecated = "use `from`"]
        #[must_use]
        pub fn over(connections: Config) -> Self {
            Self::from(connections)
        }

        #[doc(hidden)]
        #[deprecated = "use `max_staleness`"]
        #[must_use]
        pub fn bound(self, bound: Duration) -> Self {
            Self { bound, ..self.max_staleness(bound) }
        }

        /// The value of `bound` if it was changed, else that of `max_staleness`.
        #[doc(hidden)]
        #[must_use]
        pub fn effective_max_staleness(&self) -> Duration {
            if self.bound == Self::new([""; 0]).bound { self.max_staleness } else { self.bound }
        }
    }

    /// Provided methods of `ClusterLevel`.
    macro_rules! cluster_level_methods {
        () => {
            #[doc(hidden)]
            #[deprecated = "use `lookup`"]
            fn look<'a>(
                &'a self,
                key: &'a [u8],
                mode: LookupMode,
            ) -> BoxFuture<'a, Result<LookupResult, Error>> {
                self.lookup(key, mode)
            }

            #[doc(hidden)]
            #[deprecated = "use `lookup_many`"]
            fn look_many<'a>(
                &'a self,
                keys: &'a [Bytes],
                mode: LookupMode,
            ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>> {
                self.lookup_many(keys, mode)
            }
        };
    }
    pub(crate) use cluster_level_methods;
}

#[cfg(feature = "cache")]
pub(crate) mod near {
    use std::fmt;
    use std::sync::Arc;

    use crate::level::near::Validity;
    use crate::level::{ClusterLevel, MonotonicNanos, NearLevel, Validator};
    use crate::{Cached, Clock};

    pub use crate::level::near::Validity as Valid;

    #[deprecated = "use `EvictionListener`"]
    pub type Evicted<K> = crate::level::near::EvictionListener<K>;

    #[deprecated = "use `ThreadCached`"]
    pub type Fronted<K, V, L> = crate::level::near::ThreadCached<K, V, L>;

    #[deprecated = "use `CachedRef`"]
    pub type Held<V> = crate::level::CachedRef<V>;

    #[deprecated = "use `Usage`"]
    pub type Holds = crate::level::near::Usage;

    #[deprecated = "use `CachedCopy`"]
    pub type Kept<V> = crate::level::CachedCopy<V>;

    impl Validity {
        #[doc(hidden)]
        #[deprecated = "use `Validated`"]
        #[must_use]
        pub const fn Marked(validator: Validator) -> Self {
            Self::Validated(validator)
        }
    }

    /// Reads a near level, and returns only values that may be served.
    #[deprecated = "use `Cache`"]
    pub struct Near<K, V> {
        level: Arc<dyn NearLevel<K, V>>,
        cluster: Option<Arc<dyn ClusterLevel>>,
    }

    #[deprecated = "use `Cache`"]
    #[derive(Debug)]
    pub enum Sight<V> {
        Fresh(Cached<V>),
        Stale(Cached<V>),
        Negative,
        Nothing,
    }

    #[deprecated = "use `Cache`"]
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Judgement {
        Fresh,
        Stale,
        Unproven,
        Dead,
    }

    impl<K: 'static, V: 'static> Near<K, V> {
        pub fn new(level: Arc<dyn NearLevel<K, V>>) -> Self {
            Self { level, cluster: None }
        }

        pub fn of(level: Arc<dyn NearLevel<K, V>>, cluster: Arc<dyn ClusterLevel>) -> Self {
            Self { level, cluster: Some(cluster) }
        }

        pub fn look(&self, key: &K) -> Sight<V> {
            let Some(cached) = self.level.get(key) else { return Sight::Nothing };
            // Read the clock after the lookup: a value found before an invalidation is then validated after it.
            match self.judge(&cached, Clock::new().now()) {
                Judgement::Fresh => Cached::of(cached).map_or(Sight::Negative, Sight::Fresh),
                Judgement::Stale => Cached::of(cached).map_or(Sight::Negative, Sight::Stale),
                Judgement::Unproven => Sight::Nothing,
                Judgement::Dead => {
                    self.level.remove_if_same(key, cached.copy());
                    Sight::Nothing
                }
            }
        }

        pub fn judge(&self, cached: &Kept<V>, now: MonotonicNanos) -> Judgement {
            let may_serve = match &cached.valid {
                Validity::Until(until) => now < *until,
                Validity::Validated(validator) => match &self.cluster {
                    Some(cluster) if cluster.may_serve(validator, now) => true,
                    Some(cluster) if !cluster.is_dead(validator, now) => {
                        return Judgement::Unproven;
                    }
                    Some(_) | None => false,
                },
            };
            match may_serve {
                true if now < cached.soft => Judgement::Fresh,
                true => Judgement::Stale,
                false => Judgement::Dead,
            }
        }

        pub fn keep(&self, key: K, cached: Kept<V>) -> Held<V> {
            let cached = Arc::new(cached);
            self.level.insert(key, Arc::clone(&cached));
            Held::from(cached)
        }

        pub fn remove(&self, key: &K) {
            self.level.remove(key);
        }

        pub fn clear(&self) {
            self.level.clear();
        }

        pub fn holds(&self) -> Holds {
            self.level.usage()
        }
    }

    impl<K, V> Clone for Near<K, V> {
        fn clone(&self) -> Self {
            Self { level: Arc::clone(&self.level), cluster: self.cluster.clone() }
        }
    }

    impl<K, V> fmt::Debug for Near<K, V> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.debug_struct("Near").finish_non_exhaustive()
        }
    }

    /// Provided methods of `NearLevel`.
    macro_rules! near_level_methods {
        () => {
            #[doc(hidden)]
            #[deprecated = "use `get`"]
            fn look(&self, key: &K) -> Option<CachedRef<V>> {
                self.get(key)
            }

            #[doc(hidden)]
            #[deprecated = "use `insert`"]
            fn keep(&self, key: K, cached: Arc<CachedCopy<V>>) {
                self.insert(key, cached);
            }

            #[doc(hidden)]
            #[deprecated = "use `remove_if_same`"]
            fn remove_this(&self, key: &K, cached: &Arc<CachedCopy<V>>) {
                self.remove_if_same(key, cached);
            }

            #[doc(hidden)]
            #[deprecated = "use `usage`"]
            fn holds(&self) -> Usage {
                self.usage()
            }

            #[doc(hidden)]
            #[deprecated = "use `on_eviction`"]
            fn tell_evictions(&self, listener: EvictionListener<K>) {
                self.on_eviction(listener);
            }
        };
    }
    pub(crate) use near_level_methods;
}

#[cfg(feature = "embedded")]
pub mod peer {
    pub use crate::embedded::{EmbeddedNodeError as PeerError, NodeConfig};

    #[deprecated = "use `EmbeddedNode`"]
    pub type Peer = crate::embedded::EmbeddedNode;
}

#[cfg(feature = "suite")]
pub(crate) mod bloom_suite {
    pub use crate::bloom::suite::TIMEOUT as PATIENCE;
}

#[cfg(feature = "suite")]
pub(crate) mod near_suite {
    pub use crate::level::near::suite::{
        keeps_frequently_used_values as keeps_what_is_used,
        never_returns_an_older_version as never_goes_back,
        removes_only_the_given_value as removes_only_this,
        respects_its_size_limit as stays_within_its_bytes,
        returns_what_was_inserted as keeps_what_it_is_given,
    };
}

#[cfg(feature = "suite")]
pub(crate) mod level_suite {
    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;

    use crate::level::suite::{Pair, cases};

    pub use crate::level::suite::{
        TIMEOUT as PATIENCE, load_validator as mark, served_validator as served_mark,
    };

    #[deprecated = "use `Case`"]
    pub struct Story {
        pub name: &'static str,
        pub tell: fn(&Pair) -> BoxFuture<'_, ()>,
    }

    async fn run_case(name: &str, pair: &Pair) {
        let case = cases().into_iter().find(|case| case.name == name);
        (case.expect("the names of released cases do not change").run)(pair).await;
    }

    macro_rules! stories {
        ($($old:ident => $new:ident,)*) => {
            $(#[deprecated = "use `cases`"]
            pub async fn $old(pair: &Pair) {
                run_case(stringify!($new), pair).await;
            })*

            #[deprecated = "use `cases`"]
            #[must_use]
            pub fn stories() -> Vec<Story> {
                vec![$(Story { name: stringify!($old), tell: |pair| $old(pair).boxed() }),*]
            }
        };
    }

    stories! {
        one_caller_loads_and_the_others_wait => one_client_gets_the_load_lease_and_the_others_wait,
        a_lease_that_was_given_back_goes_to_the_next => a_released_lease_is_granted_to_the_next_client,
        a_lease_ends_by_itself => a_lease_expires,
        every_change_voids_a_token => every_write_invalidates_the_lease_token,
        an_entry_is_gone_when_its_time_is_over => an_entry_expires_after_its_time_to_live,
        past_the_soft_deadline_one_caller_loads_and_all_have_the_value =>
            a_stale_value_is_returned_while_one_client_refreshes_it,
        what_the_source_does_not_have_is_no_value => a_negative_entry_counts_as_no_value,
        tags_make_stale_what_was_written_before => a_tag_invalidates_the_entries_written_before,
        a_late_loader_does_not_bring_back_what_a_tag_made_stale =>
            a_fill_after_a_tag_invalidation_does_not_restore_the_old_value,
        conditions_hold_or_nothing_is_done => a_conditional_write_needs_its_condition,
        many_keys_come_in_their_order => results_have_the_order_of_the_keys,
        any_bytes_are_a_key_and_a_value => any_bytes_are_valid_as_key_and_value,
        who_waits_is_woken_by_the_fill => a_waiter_is_woken_by_the_fill,
        who_waits_is_woken_by_the_release => a_waiter_is_woken_by_the_release,
        who_waits_does_not_wait_longer_than_it_wants => a_waiter_stops_at_its_timeout,
        a_copy_ends_when_somebody_else_writes => a_write_by_another_process_invalidates_the_cached_value,
        a_copy_ends_when_we_write => an_own_write_invalidates_the_cached_value_at_once,
        a_copy_ends_with_its_time => a_cached_value_expires_with_its_entry,
        a_copy_ends_with_its_tags => a_tag_invalidates_the_cached_value,
        copies_of_many_keys_end_as_those_of_one => values_cached_together_are_invalidated_separately,
        a_load_that_was_overtaken_is_not_kept => a_value_read_during_a_write_is_not_served_beyond_the_bound,
        callers_that_come_at_once_load_once => concurrent_callers_load_once,
        changes_are_told => invalidations_are_reported,
    }
}
