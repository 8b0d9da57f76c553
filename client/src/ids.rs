//! Unique id generator: ids are unique in the whole cluster and ordered by time, and need no request per id.
//!
//! [`IdGenerator`] leases one of 1024 worker ids, and then creates 63-bit [`Id`]s locally: 4096 per
//! millisecond, in some ten nanoseconds each.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use scatterhoard_client::Cluster;
//! use scatterhoard_client::ids::{IdGenerator, IdsConfig};
//!
//! let cluster = Cluster::connect(["127.0.0.1:7001"]).await?;
//! let config = IdsConfig::new("orders");
//! let epoch = config.epoch;
//! let ids = IdGenerator::lease(cluster, config).await?;
//! let id = ids.next().await?;
//! println!("{id} was made at {} ms", epoch.parse(id).unix_millis);
//! ids.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! **Uniqueness.** A lease covers a *range of ids*, not a period: the ids of one worker id with times in
//! `[from, until)`. The key of the worker id stores the holder and `until`, and is changed only by
//! compare-and-set. A new holder starts at that `until` or later, and waits until its clock reaches it. A
//! renewal first raises `until`; only then are the additional ids issued. So the ranges of two holders never
//! overlap. This does not depend on clocks: a holder that was paused for an hour, or has a wrong clock, still
//! issues no id beyond its range; if another generator has the worker id by then, its renewal fails. The keys
//! do not expire, because they store the earliest start of the next holder: 1024 keys of 17 bytes.
//!
//! Clocks only decide when a worker id is free: when `until` has passed on the clock of the next holder. A
//! holder renews after a third of its lease, and stops issuing ids when 7/8 of the lease have passed since
//! the last renewal was *sent*, by its monotonic clock.
//!
//! **The first generator of a name waits for 11 s** (the lease plus 1 s) before [`IdGenerator::lease`]
//! returns. A worker id without a key may be new, but its key may also have been lost: by `FLUSHALL`, by
//! eviction (`allkeys-*` policies), or with a majority of its replicas. Then another generator may still
//! issue ids with it. After the wait, the renewal of that generator has failed, or its range has ended. This
//! requires that all generators have the same lease and wall clocks within a second of each other. One wait
//! covers all 1024 worker ids: later generators start immediately, even if there are more of them than ever
//! before. For a name that is certainly new, [`UnknownNumberPolicy::UseAtOnce`] avoids the wait; a shorter
//! lease reduces it.
//!
//! If keys are lost, running generators lease another worker id in the same way, and issue no ids in the
//! meantime.
//!
//! **After a partition was recovered** from the loss of its majority, a key may have an older value, which shows a
//! worker id as free while it is in use. So the first generator that takes a worker id from this partition waits in
//! the same way. It stores the end of the wait in the key `ids:NAME:recovery:NUMBER`, for all later generators.
//! A partition that was split or merged from a recovered one counts as recovered, too.
//!
//! Redis and Valkey also work as a store; there, a failover that loses an acknowledged write can assign a
//! range twice.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::register::{ClusterRegister, Register};
use crate::{Cluster, Error};

mod conversions;
mod layout;
mod lease;
mod sequence;
#[cfg(test)]
mod tests;

pub use conversions::InvalidId;
pub use layout::{Id, IdEpoch, IdParts, WorkerId};

use layout::Millis;
use lease::{HeldWorkerId, Renewed, WorkerIdLease};
use sequence::{Next, Sequence};

/// Minimum and maximum duration of a lease.
const LEASE_BOUNDS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(24 * 3600)];

/// Settings of an id generator. [`IdsConfig::new`] has the defaults.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IdsConfig {
    /// Name of the ids. Generators with the same name share 1024 worker ids, and their ids are unique among
    /// each other. The keys are `ids:NAME:NUMBER`.
    pub name: String,
    /// Start of the time in ids. Must be the same for all generators of a name.
    pub epoch: IdEpoch,
    /// Worker id to try first; `None`: any.
    pub preferred: Option<WorkerId>,
    /// Maximum time to issue ids without the cluster, from a second to a day. Must be the same for all
    /// generators of a name. Default: 10 s.
    pub lease: Duration,
    /// Use of worker ids without a key.
    pub first_use: UnknownNumberPolicy,
}

impl IdsConfig {
    /// Creates settings for ids of this name.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            epoch: IdEpoch::DEFAULT,
            preferred: None,
            lease: Duration::from_secs(10),
            first_use: UnknownNumberPolicy::Wait,
        }
    }
}

/// Use of a worker id without a key (it was never used, or its key was lost), or with a key that may be outdated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownNumberPolicy {
    /// Wait for one lease plus a second, the maximum difference of wall clocks: then no other generator uses
    /// it.
    #[default]
    Wait,
    /// Use it immediately. Only safe if keys and writes were never lost.
    UseAtOnce,
}

/// Error of an id generator. No id was issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// Temporary: 4096 ids were issued in this millisecond, or the clock went back by 10 ms or less.
    /// [`IdGenerator::next`] waits for this time.
    #[error("no id available for the next {0:?}")]
    Wait(Duration),
    /// The clock went back by more than 10 ms. Ids are available again when it has caught up; until then use
    /// another process.
    #[error("the clock is {by:?} behind the last id")]
    ClockBack {
        /// Difference to the last id.
        by: Duration,
    },
    /// The lease of the worker id was not renewed in time, or the clock has jumped beyond it. The generator
    /// is trying to get another lease, so retry later.
    #[error("no worker id is leased")]
    NoNumber,
    /// All 1024 worker ids are in use.
    #[error("all worker ids are in use")]
    AllTaken,
    /// The clock is before the epoch, or more than 69 years after it.
    #[error("the time is outside the range of this epoch")]
    NotInEpoch,
    /// The cluster is unavailable.
    #[error(transparent)]
    Store(#[from] Error),
}

/// A wall clock.
pub trait WallClock: Send + Sync + 'static {
    /// Milliseconds since 1970-01-01T00:00:00Z.
    fn unix_millis(&self) -> u64;
}

/// The operating system's wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    #[inline]
    #[expect(clippy::disallowed_methods, reason = "this abstraction wraps the wall clock")]
    fn unix_millis(&self) -> u64 {
        let now = std::time::SystemTime::now();
        let since = now.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        // 64-bit arithmetic: `as_millis` divides 128 bits, which takes a third of the time of an id.
        since.as_secs() * 1000 + u64::from(since.subsec_millis())
    }
}

/// Creates unique ids. Thread-safe; share it with an [`Arc`] if necessary.
///
/// Its worker id is released in the background when it is dropped; [`IdGenerator::close`] waits for the
/// release.
pub struct IdGenerator<W: WallClock = SystemClock> {
    shared: Arc<Shared<W>>,
    ended: CancellationToken,
    /// Cancelled when the keep-alive task has ended.
    released: CancellationToken,
}

struct Shared<W> {
    sequence: Sequence,
    worker_id_lease: WorkerIdLease<W>,
}

impl<W: WallClock> Shared<W> {
    fn new(register: Arc<dyn Register>, wall: W, mut config: IdsConfig) -> Self {
        config.lease = config.lease.clamp(LEASE_BOUNDS[0], LEASE_BOUNDS[1]);
        Self {
            sequence: Sequence::stopped(),
            worker_id_lease: WorkerIdLease { register, wall, config },
        }
    }

    /// Leases a worker id, and starts its ids, which have no time before `floor`.
    async fn take(&self, floor: Millis) -> Result<HeldWorkerId, IdError> {
        let (held, range) = self.worker_id_lease.take(floor).await?;
        self.sequence.begin(range);
        Ok(held)
    }
}

impl IdGenerator {
    /// Leases a worker id from the cluster. The first lease for a name takes 11 s, see [the module](self).
    ///
    /// # Errors
    /// See [`IdError`]: no worker id is free, the cluster is unavailable, or this machine's clock is outside
    /// of the epoch. With [`Config::start_without_cluster`](crate::Config::start_without_cluster), an unavailable cluster is no
    /// error: the worker id is leased in the background, and until then [`Self::next`] returns [`IdError::NoNumber`].
    pub async fn lease(cluster: Cluster, config: IdsConfig) -> Result<Self, IdError> {
        let may_defer = cluster.config().start_without_cluster;
        let is_deferred = may_defer && cluster.is_in_outage();
        let shared = Shared::new(Arc::new(ClusterRegister::new(cluster)), SystemClock, config);
        if is_deferred {
            return Ok(Self::start(shared, None));
        }
        match shared.take(Millis::default()).await {
            Ok(held) => Ok(Self::start(shared, Some(held))),
            Err(IdError::Store(error)) if may_defer && error.is_unavailable() => {
                Ok(Self::start(shared, None))
            }
            Err(error) => Err(error),
        }
    }
}

impl<W: WallClock> IdGenerator<W> {
    /// As [`IdGenerator::lease`], with any store and any clock.
    ///
    /// # Errors
    /// As [`IdGenerator::lease`].
    pub async fn lease_from(
        register: Arc<dyn Register>,
        clock: W,
        config: IdsConfig,
    ) -> Result<Self, IdError> {
        let shared = Shared::new(register, clock, config);
        let held = shared.take(Millis::default()).await?;
        Ok(Self::start(shared, Some(held)))
    }

    /// Starts the keep-alive task. Without a worker id, it leases one first.
    fn start(shared: Shared<W>, held: Option<HeldWorkerId>) -> Self {
        let generator = Self {
            shared: Arc::new(shared),
            ended: CancellationToken::new(),
            released: CancellationToken::new(),
        };
        let (shared, ended) = (Arc::clone(&generator.shared), generator.ended.clone());
        let release_on_drop = generator.released.clone().drop_guard();
        tokio::spawn(async move {
            let _release_on_drop = release_on_drop;
            let held = match held {
                None => {
                    ended.run_until_cancelled(take_new_worker_id(&shared, Millis::default())).await
                }
                held => held,
            };
            if let Some(held) = held {
                run_keep_alive(shared, held, ended).await;
            }
        });
        generator
    }

    /// Returns the next id, which is greater than all earlier ids of this generator. Waits for the next
    /// millisecond if necessary.
    ///
    /// # Errors
    /// See [`IdError`].
    #[inline]
    pub async fn next(&self) -> Result<Id, IdError> {
        match self.try_next() {
            Err(IdError::Wait(wait)) => self.wait_for_next(wait).await,
            result => result,
        }
    }

    /// Returns the next id, without waiting.
    ///
    /// # Errors
    /// See [`IdError`].
    #[inline]
    pub fn try_next(&self) -> Result<Id, IdError> {
        let now = self.now();
        match self.shared.sequence.next(now) {
            Next::Id(id) => Ok(id),
            Next::OutOfRange => Err(IdError::NoNumber),
            // Retry once: another thread may have read the clock later and issued its id first.
            Next::Wait(_) | Next::ClockBack(_) => self.retry_next(),
        }
    }

    /// Releases the worker id, so that the next generator can use it immediately. Afterwards, [`Self::next`] returns
    /// [`IdError::NoNumber`].
    pub async fn close(&self) {
        self.ended.cancel();
        self.released.cancelled().await;
    }

    /// Boxed, to keep the future small for callers that do not wait.
    #[cold]
    fn wait_for_next(&self, mut wait: Duration) -> BoxFuture<'_, Result<Id, IdError>> {
        async move {
            let register = &self.shared.worker_id_lease.register;
            loop {
                register.sleep_until(register.now() + wait).await;
                match self.try_next() {
                    Err(IdError::Wait(remaining)) => wait = remaining,
                    result => return result,
                }
            }
        }
        .boxed()
    }

    #[cold]
    fn retry_next(&self) -> Result<Id, IdError> {
        let now = self.now();
        match self.shared.sequence.next(now) {
            Next::Id(id) => Ok(id),
            Next::OutOfRange => Err(IdError::NoNumber),
            Next::Wait(wait) => Err(IdError::Wait(wait.since(now))),
            Next::ClockBack(by) => Err(IdError::ClockBack { by: by.since(Millis::default()) }),
        }
    }

    #[inline]
    fn now(&self) -> Millis {
        let worker_id_lease = &self.shared.worker_id_lease;
        worker_id_lease.config.epoch.since(worker_id_lease.wall.unix_millis())
    }
}

impl<W: WallClock> Drop for IdGenerator<W> {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl<W: WallClock> std::fmt::Debug for IdGenerator<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IdGenerator")
            .field("config", &self.shared.worker_id_lease.config)
            .finish_non_exhaustive()
    }
}

/// Renews the worker id, or leases another one after a loss, until the generator is closed.
async fn run_keep_alive<W: WallClock>(
    shared: Arc<Shared<W>>,
    mut held: HeldWorkerId,
    ended: CancellationToken,
) {
    loop {
        let mut paused = None;
        tokio::select! {
            biased;
            () = ended.cancelled() => {
                let last = shared.sequence.stop().or(paused);
                if let Some(last) = last {
                    shared.worker_id_lease.release(&held, Millis(last.time().0 + 1)).await;
                }
                return;
            }
            () = renew_while_held(&shared, &mut held, &mut paused) => {}
        }
        let last = shared.sequence.stop().or(paused);
        let floor = last.map_or(held.until, |last| Millis(last.time().0 + 1));
        warn!(number = held.worker_id.get(), "worker id lost");
        tokio::select! {
            biased;
            () = ended.cancelled() => return,
            new_worker_id = take_new_worker_id(&shared, floor) => held = new_worker_id,
        }
        info!(number = held.worker_id.get(), "worker id acquired");
    }
}

/// Renews the worker id until another generator has it. While no id may be issued, `paused` contains the last
/// id.
async fn renew_while_held<W: WallClock>(
    shared: &Shared<W>,
    held: &mut HeldWorkerId,
    paused: &mut Option<Id>,
) {
    let Shared { sequence, worker_id_lease } = shared;
    let (register, lease) = (&worker_id_lease.register, worker_id_lease.config.lease);
    let mut renew_at = held.sent + lease / 3;
    loop {
        register.sleep_until(renew_at).await;
        let stop_at = held.sent + lease / 8 * 7;
        let renewed = {
            let renewal = worker_id_lease.renew(held);
            tokio::pin!(renewal);
            tokio::select! {
                biased;
                () = register.sleep_until(stop_at), if paused.is_none() => {
                    *paused = sequence.stop();
                    renewal.await
                }
                renewed = &mut renewal => renewed,
            }
        };
        match renewed {
            Ok(Renewed::Kept) => {
                sequence.extend(held.until);
                if let Some(last) = paused.take() {
                    sequence.resume(last);
                }
                renew_at = held.sent + lease / 3;
            }
            Ok(Renewed::Lost) => return,
            Err(error) => {
                warn!(%error, "worker id not renewed");
                renew_at = register.now() + lease / 30;
            }
        }
    }
}

async fn take_new_worker_id<W: WallClock>(shared: &Shared<W>, floor: Millis) -> HeldWorkerId {
    let worker_id_lease = &shared.worker_id_lease;
    loop {
        match shared.take(floor).await {
            Ok(held) => return held,
            Err(error) => warn!(%error, "worker id not acquired"),
        }
        let register = &worker_id_lease.register;
        register.sleep_until(register.now() + worker_id_lease.config.lease / 10).await;
    }
}
