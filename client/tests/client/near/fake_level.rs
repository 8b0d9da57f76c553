//! Test double of a cluster level, mainly for freshness checks.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use scatterhoard_client::level::{
    ClusterLevel, Content, Entry, Invalidation, LeaseToken, LookupMode, LookupOutcome,
    LookupResult, MonotonicNanos, SetCondition, StoredValue, Validator,
};
use scatterhoard_client::{Clock, Error};
use scatterhoard_near::{
    ChangeCounters, FreshnessProver, HitLog, KeyHash, LeaderTerm, LogIndex, PartitionFreshness,
};
use scatterhoard_slots::{Slot, SlotRange};
use tokio::sync::broadcast;

/// Checks freshness with the real rules, for one partition. Stores values without an expiry.
pub(crate) struct FakeLevel {
    entries: Mutex<HashMap<Bytes, Bytes>>,
    freshness: Arc<PartitionFreshness>,
    prover: Mutex<FreshnessProver>,
    changes: broadcast::Sender<Invalidation>,
    pub(crate) hits: HitLog,
}

impl FakeLevel {
    /// Creates a level with this staleness bound, and without a proof of freshness yet.
    pub(crate) fn new(staleness_max: Duration) -> Arc<Self> {
        let freshness =
            Arc::new(PartitionFreshness::new(SlotRange::ALL, Arc::new(ChangeCounters::new(16))));
        let mut prover = FreshnessProver::new(Arc::clone(&freshness), staleness_max);
        prover.reached(LeaderTerm::default(), LogIndex::default());
        let (prover, changes) = (Mutex::new(prover), broadcast::Sender::new(1));
        Arc::new(Self {
            entries: Mutex::default(),
            freshness,
            prover,
            changes,
            hits: HitLog::new(8),
        })
    }

    /// Simulates a probe with an immediate answer.
    pub(crate) fn answer_probe(&self) {
        let mut prover = self.prover.lock();
        let probe = prover.probe_sent(Clock::new().now());
        prover.probe_answered(probe, LeaderTerm::default(), LogIndex::default());
    }

    /// Returns a validator for a value that was loaded just now.
    pub(crate) fn validator(
        &self,
        key: impl AsRef<[u8]>,
        lives_for: Option<Duration>,
    ) -> Validator {
        let (slot, hash) = (Slot::for_key(key.as_ref()), KeyHash::from_key(key.as_ref(), 0));
        let ticket = self.freshness.begin_load(slot, hash, Clock::new().now());
        self.freshness
            .complete_load(ticket.expect("all slots are its own"), lives_for)
            .expect("nothing changed in between")
    }

    #[allow(dead_code, reason = "only some of the tests that share this file invalidate")]
    pub(crate) fn invalidate(&self, key: &str) {
        self.freshness.invalidate_key(KeyHash::from_key(key.as_bytes(), 0));
    }

    fn find(&self, key: &Bytes) -> LookupResult {
        match self.entries.lock().get(key) {
            Some(bytes) => {
                let bytes = bytes.clone();
                let stored = StoredValue { bytes, fresh_for: None, lives_for: None, refresh: None };
                LookupResult {
                    found: LookupOutcome::Value(stored),
                    validator: Some(self.validator(key, None)),
                }
            }
            None => LookupResult { found: LookupOutcome::Absent, validator: None },
        }
    }
}

fn unsupported<T>() -> Result<T, Error> {
    Err(Error::NotDone("not supported by this level".to_owned()))
}

fn reply<T: Send + 'static>(answer: T) -> BoxFuture<'static, T> {
    Box::pin(ready(answer))
}

impl ClusterLevel for FakeLevel {
    fn lookup<'a>(
        &'a self,
        key: &'a [u8],
        _: LookupMode,
    ) -> BoxFuture<'a, Result<LookupResult, Error>> {
        reply(Ok(self.find(&Bytes::copy_from_slice(key))))
    }

    fn lookup_many<'a>(
        &'a self,
        keys: &'a [Bytes],
        _: LookupMode,
    ) -> BoxFuture<'a, Vec<Result<LookupResult, Error>>> {
        reply(keys.iter().map(|key| Ok(self.find(key))).collect())
    }

    fn wait<'a>(&'a self, _: &'a [u8], _: Duration) -> BoxFuture<'a, Result<(), Error>> {
        reply(unsupported())
    }

    fn fill<'a>(
        &'a self,
        _: &'a [u8],
        _: LeaseToken,
        _: &'a Entry,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        reply(unsupported())
    }

    fn release<'a>(&'a self, _: &'a [u8], _: LeaseToken) -> BoxFuture<'a, Result<bool, Error>> {
        reply(unsupported())
    }

    fn set<'a>(
        &'a self,
        key: &'a [u8],
        entry: &'a Entry,
        _: &'a SetCondition,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        if let Content::Value(bytes) = &entry.content {
            self.entries.lock().insert(Bytes::copy_from_slice(key), bytes.clone());
        }
        reply(Ok(true))
    }

    fn set_many<'a>(
        &'a self,
        entries: &'a [(Bytes, Entry)],
    ) -> BoxFuture<'a, Vec<Result<(), Error>>> {
        reply(entries.iter().map(|_| unsupported()).collect())
    }

    fn remove<'a>(&'a self, _: &'a [u8]) -> BoxFuture<'a, Result<bool, Error>> {
        reply(unsupported())
    }

    fn invalidate_tags<'a>(&'a self, _: &'a [Bytes]) -> BoxFuture<'a, Result<(), Error>> {
        reply(unsupported())
    }

    fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.freshness.may_serve(validator, now)
    }

    fn record_hit(&self, validator: &Validator, write_key: &dyn Fn(&mut Vec<u8>)) {
        let _is_first = self.hits.record(validator, write_key);
    }

    fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.freshness.is_dead(validator, now)
    }

    fn changes(&self) -> broadcast::Receiver<Invalidation> {
        self.changes.subscribe()
    }
}
