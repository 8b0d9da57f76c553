//! Simulation of registers, processes and a network, in simulated time (tokio's paused clock). It runs the
//! production code.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{CompareAndSet, Register, Version};
use crate::Error;

/// The store shared by all processes.
pub(crate) struct Store {
    created_at: Instant,
    keys: Mutex<Keys>,
}

impl Default for Store {
    fn default() -> Self {
        Self { created_at: Instant::now(), keys: Mutex::default() }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Keys {
    values: BTreeMap<Vec<u8>, (Bytes, Option<Instant>)>,
    last_version: u64,
    last_recovery: Option<u64>,
}

/// Fault rates, in requests per thousand.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Faults {
    /// Rejected without effect.
    pub(crate) refused: u32,
    /// The request is lost.
    pub(crate) request_lost: u32,
    /// The request is executed, and the reply is lost.
    pub(crate) reply_lost: u32,
    /// The request is executed long after its timeout.
    pub(crate) late: u32,
    /// Maximum network delay in one direction.
    pub(crate) delay_ms_max: u64,
}

/// A process with its own clock and network.
pub(crate) struct Process {
    store: Arc<Store>,
    faults: Mutex<Faults>,
    rng: Mutex<StdRng>,
    started_at: Instant,
    /// Speed of its clock, in thousandths.
    rate: u32,
    resumed: watch::Sender<bool>,
}

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum delay of a late request.
const LATE_DELAY_MAX: Duration = Duration::from_secs(8);

impl Store {
    pub(crate) fn read(&self, key: &[u8]) -> Option<Bytes> {
        let mut keys = self.keys.lock();
        keys.remove_if_expired(key);
        keys.values.get(key).map(|(value, _)| value.clone())
    }

    pub(crate) fn clear(&self) {
        self.keys.lock().values.clear();
    }

    /// Returns the state of a replica that gets no further writes.
    pub(crate) fn replica(&self) -> Keys {
        self.keys.lock().clone()
    }

    /// Continues with the values of that replica.
    pub(crate) fn recover_from(&self, replica: Keys) {
        let mut keys = self.keys.lock();
        keys.values = replica.values;
        keys.last_recovery = Some(keys.last_recovery.unwrap_or(0) + 1);
    }

    fn swap(
        &self,
        key: &[u8],
        expected: Option<&[u8]>,
        new: Bytes,
        lives: Option<Duration>,
    ) -> Option<Version> {
        let mut keys = self.keys.lock();
        keys.remove_if_expired(key);
        if keys.values.get(key).map(|(value, _)| &**value) != expected {
            return None;
        }
        keys.last_version += 1;
        keys.values.insert(key.to_vec(), (new, lives.map(|lives| Instant::now() + lives)));
        Some(Version(keys.last_version))
    }
}

impl Keys {
    fn remove_if_expired(&mut self, key: &[u8]) {
        if self.values.get(key).is_some_and(|(_, end)| end.is_some_and(|end| end <= Instant::now()))
        {
            self.values.remove(key);
        }
    }
}

impl Process {
    pub(crate) fn new(store: &Arc<Store>, faults: Faults, rate: u32, seed: u64) -> Arc<Self> {
        Arc::new(Self {
            store: Arc::clone(store),
            faults: Mutex::new(faults),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            started_at: Instant::now(),
            rate,
            resumed: watch::Sender::new(true),
        })
    }

    /// Age of the store by this process' clock, which was correct when the process started.
    pub(crate) fn age(&self) -> Duration {
        self.started_at - self.store.created_at + (self.now() - self.started_at)
    }

    /// Stops the process until it is resumed; it receives no answers.
    pub(crate) fn pause(&self) {
        self.resumed.send_replace(false);
    }

    pub(crate) fn set_faults(&self, faults: Faults) {
        *self.faults.lock() = faults;
    }

    pub(crate) fn resume(&self) {
        self.resumed.send_replace(true);
    }

    /// Waits until the process runs. Forever if it was dropped while paused: this simulates a crash.
    pub(crate) async fn resumed(&self) {
        let mut is_running = self.resumed.subscribe();
        if is_running.wait_for(|&is_running| is_running).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn random_below(&self, below: u64) -> u64 {
        self.rng.lock().random_range(0..below.max(1))
    }

    async fn network_delay(&self) {
        let delay_ms_max = self.faults.lock().delay_ms_max;
        let delay_us = self.random_below(delay_ms_max * 1000 + 1);
        sleep(Duration::from_micros(delay_us)).await;
    }

    /// Simulates one request; `effect` is its effect on the store.
    async fn request<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let Faults { refused, request_lost, reply_lost, late, .. } = *self.faults.lock();
        self.resumed().await;
        self.network_delay().await;
        let mut random = u32::try_from(self.random_below(1000)).expect("below 1000");
        let mut happens = |share: u32| match random.checked_sub(share) {
            Some(rest) => {
                random = rest;
                false
            }
            None => true,
        };
        let outcome = if happens(refused) {
            Err(Error::NotDone("refused".into()))
        } else if happens(request_lost) {
            sleep(TIMEOUT).await;
            Err(Error::InDoubt("lost".into()))
        } else if happens(late) {
            let (store, wait) =
                (Arc::clone(&self.store), self.random_below(LATE_DELAY_MAX.as_millis() as u64));
            tokio::spawn(async move {
                sleep(Duration::from_millis(wait)).await;
                effect(&store);
            });
            sleep(TIMEOUT).await;
            Err(Error::InDoubt("late".into()))
        } else {
            let result = effect(&self.store);
            if happens(reply_lost) {
                sleep(TIMEOUT).await;
                Err(Error::InDoubt("no reply".into()))
            } else {
                Ok(result)
            }
        };
        self.network_delay().await;
        self.resumed().await;
        outcome
    }
}

impl Register for Process {
    fn read<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        let key = key.to_vec();
        let outcome = self.request(move |store| store.read(&key));
        outcome.map(|read| read.map_err(|error| Error::NotDone(error.to_string()))).boxed()
    }

    fn swap<'a>(
        &'a self,
        key: &'a [u8],
        swap: CompareAndSet<'a>,
    ) -> BoxFuture<'a, Result<Option<Version>, Error>> {
        let (key, new) = (key.to_vec(), Bytes::copy_from_slice(swap.new));
        let (expected, lives) = (swap.expected.map(<[u8]>::to_vec), swap.lives);
        self.request(move |store| store.swap(&key, expected.as_deref(), new, lives)).boxed()
    }

    fn last_recovery<'a>(&'a self, _: &'a [u8]) -> BoxFuture<'a, Result<Option<u64>, Error>> {
        self.request(|store| store.keys.lock().last_recovery).boxed()
    }

    fn now(&self) -> Instant {
        self.started_at + self.started_at.elapsed() * self.rate / 1000
    }

    fn sleep_until(&self, until: Instant) -> BoxFuture<'_, ()> {
        let wait = until.saturating_duration_since(self.started_at) * 1000 / self.rate;
        // One microsecond more, so that rounding never wakes it too early.
        let until = self.started_at + wait + Duration::from_micros(1);
        async move {
            tokio::time::sleep_until(until).await;
            self.resumed().await;
        }
        .boxed()
    }

    fn random(&self) -> u64 {
        self.rng.lock().random()
    }
}
