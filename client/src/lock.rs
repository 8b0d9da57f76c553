//! Distributed locks: mutual exclusion in the whole cluster, in FIFO order.
//!
//! ```no_run
//! # async fn pay(fence: u64) -> Result<(), std::io::Error> { Ok(()) }
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use scatterhoard_client::Cluster;
//! use scatterhoard_client::lock::Locks;
//!
//! let locks = Locks::new(Cluster::connect(["127.0.0.1:7001"]).await?);
//! let guard = locks.lock("invoice:17", Duration::from_secs(10)).await?;
//! // Cancelled if the lock is lost. With the fencing token, the protected resource can reject late requests.
//! guard.run(pay(guard.fence().0)).await??;
//! guard.unlock().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Guarantees
//!
//! **Mutual exclusion.** At no time do two processes hold the lock according to [`LockGuard::is_held`], if
//! their monotonic clocks run within 10 % of each other and do not stop. A process cannot check its clock
//! between any two instructions. Use the fencing token for operations that must not happen twice under any
//! circumstances.
//!
//! **Increasing fencing tokens.** [`LockGuard::fence`] is greater than that of every earlier holder, despite
//! any clock error or lost message. The protected resource should store the greatest token that it has seen,
//! and reject smaller ones.
//!
//! **FIFO order** across processes, for up to 64 waiters in the queue; more wait outside it, in no order. A
//! dead waiter is skipped after 6 s.
//!
//! **No deadlock after a crash.** The next waiter gets the lock if the holder sends no heartbeat for the
//! duration of its lease. A live holder can keep the lock for any time.
//!
//! # Safety argument
//!
//! One key contains the complete state: the holder, and the queue of waiters. It is changed only by
//! compare-and-set, so it has a linear history, and each change was decided on the state that it replaces.
//! Every member has a random id, and a heartbeat counter that only the member itself increments.
//!
//! *Lease.* The holder counts the lease from when it *sent* its last heartbeat, and stops using the lock
//! after 7/8 of it. Another process takes over the lock only by a compare-and-set against a state with that
//! same heartbeat, which it must have *observed* for the whole lease. The heartbeat was sent before it was
//! observed, so the holder stopped earlier, for any two clocks as above. If the holder sent another heartbeat
//! in the meantime, the compare-and-set fails. The key itself expires a second after the longest lease,
//! counted by the cluster from an even later time. So a lock without waiters becomes free without an
//! observer. No wall clock is used.
//!
//! *Fencing token.* It is the version of a write with which the holder acquired or confirmed the lock. The
//! cluster counts the writes of a key across all failovers, and the writes of all earlier holders came
//! before.
//!
//! *Unknown outcome.* If a write gets no answer, the process reads the key. If it finds its own id as the
//! holder, it confirms with one more write, and counts from that. A delayed write is harmless: it applies
//! only to the exact state on which it was decided, and at worst makes a process the holder that no longer
//! exists, for one lease.
//!
//! *Loss of the key* (`FLUSHALL`, eviction by an `allkeys-*` or `volatile-*` policy, loss of a majority of
//! its replicas). The holder detects it at its next renewal, at most a third of the lease later; until then
//! there may be two holders. Fencing tokens increase in this case too: it is their purpose.
//!
//! # Cost
//!
//! Acquire a free lock: a read and a write. Keep it: a write each third of the lease. Unlock: a read and a
//! write. The first waiter polls every 5 to 50 ms, the others every 20 to 250 ms, each with a read at the
//! leader, and every waiter writes a heartbeat every 2 s. So the next waiter gets the lock about 30 ms after
//! its release, and sooner if it was held for a short time. After a crash of the holder, it takes the lease
//! plus up to 50 ms.
//!
//! Redis and Valkey are supported too. There, a failover that loses an acknowledged write can lose a lock,
//! and fencing tokens increase only as long as no server's clock goes back.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::register::{ClusterRegister, Register, Version};
use crate::{Cluster, Error};

mod decide;
mod keepalive;
#[cfg(test)]
mod model;
mod state;

use decide::{Decision, Heartbeats, Request, WAITER_LEASE};
use keepalive::{KeepAlive, LockKey, LockState, RETRY_DELAY, usable_lease};
use state::LockQueue;

/// Minimum lease: several round trips.
pub const LEASE_MIN: Duration = Duration::from_millis(100);

/// Maximum lease: a crashed holder blocks the others for that time.
pub const LEASE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Minimum and maximum polling interval of the first waiter, and of the others. The interval grows with each
/// poll.
const FIRST_POLL_INTERVAL: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(50)];
const OTHERS_POLL_INTERVAL: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(250)];

/// Locks in a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Locks {
    register: Arc<dyn Register>,
}

/// A held lock. Renews itself in the background, and is released on drop.
#[must_use = "it is unlocked as soon as it is dropped"]
pub struct LockGuard {
    fence: Version,
    lock_state: Arc<LockState>,
    unlock: CancellationToken,
    keep_alive: Option<JoinHandle<UnlockOutcome>>,
}

/// Result of an unlock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnlockOutcome {
    /// The lock was held until now, and is free for the next waiter.
    Released,
    /// The lock was lost earlier.
    WasLost,
    /// The lock was held until now, but the outcome of the release is unknown. It is free at the end of the
    /// lease.
    InDoubt(Error),
}

/// The lock was lost during its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lock was lost")]
pub struct LockLost;

impl Locks {
    /// Locks in this cluster. The name of a lock is its key in the cluster, which must not be used for
    /// anything else.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self::with_register(Arc::new(ClusterRegister::new(cluster)))
    }

    /// Locks in another store.
    #[must_use]
    pub fn with_register(register: Arc<dyn Register>) -> Self {
        Self { register }
    }

    /// Waits for a lock, in the queue with all other waiters.
    ///
    /// `lease`: how long others wait if this process dies, and how long the cluster may be unavailable until
    /// the lock is lost. It is clamped to [`LEASE_MIN`] and [`LEASE_MAX`]. About 10 s suit most uses; below 5
    /// s a failover may lose the lock.
    ///
    /// If the future is dropped, the waiter is removed from the queue in the background. So
    /// `tokio::time::timeout` limits the wait.
    ///
    /// # Errors
    /// The cluster did not answer for 6 s, or the key contains something other than a lock. The lock is not
    /// held; after [`Error::InDoubt`] it may be unavailable to all for one lease.
    pub async fn lock(&self, key: impl AsRef<[u8]>, lease: Duration) -> Result<LockGuard, Error> {
        let mut attempt = self.new_attempt(key.as_ref(), lease, true);
        loop {
            if let Some(guard) = attempt.step().await? {
                return Ok(guard);
            }
            attempt.pause().await;
        }
    }

    /// Acquires a lock if it is free and has no waiters.
    ///
    /// # Errors
    /// As [`Self::lock`].
    pub async fn try_lock(
        &self,
        key: impl AsRef<[u8]>,
        lease: Duration,
    ) -> Result<Option<LockGuard>, Error> {
        let mut attempt = self.new_attempt(key.as_ref(), lease, false);
        loop {
            if let Some(guard) = attempt.step().await? {
                return Ok(Some(guard));
            }
            match attempt.pace {
                Pace::AsFirst | Pace::AsOther => return Ok(None),
                Pace::Retry => attempt.pause().await,
            }
        }
    }

    fn new_attempt(&self, key: &[u8], lease: Duration, waits: bool) -> Attempt {
        let register = Arc::clone(&self.register);
        let lease = lease.clamp(LEASE_MIN, LEASE_MAX);
        let lease_ms = u32::try_from(lease.as_millis()).unwrap_or(u32::MAX);
        Attempt {
            request: Request { id: register.random(), lease_ms, waits, heartbeat: 0 },
            lease,
            answered_at: register.now(),
            lock_key: LockKey { register, key: Bytes::copy_from_slice(key) },
            heartbeats: Heartbeats::default(),
            pace: Pace::Retry,
            polls_count: 0,
            may_be_queued: false,
            runtime: Handle::current(),
        }
    }
}

impl std::fmt::Debug for Locks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Locks").finish_non_exhaustive()
    }
}

/// Time until the next poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// After a short pause, to avoid conflicts.
    Retry,
    AsFirst,
    AsOther,
}

/// One attempt to acquire a lock, until it succeeds or is dropped.
struct Attempt {
    lock_key: LockKey,
    request: Request,
    lease: Duration,
    heartbeats: Heartbeats,
    pace: Pace,
    /// Number of polls at this pace.
    polls_count: u32,
    /// Time of the last answer.
    answered_at: tokio::time::Instant,
    /// The key may contain this waiter.
    may_be_queued: bool,
    runtime: Handle,
}

impl Attempt {
    /// Reads the state, and performs the next action.
    async fn step(&mut self) -> Result<Option<LockGuard>, Error> {
        match self.try_acquire().await {
            Ok(guard) => {
                self.answered_at = self.lock_key.register.now();
                Ok(guard)
            }
            Err(error @ (Error::NotDone(_) | Error::InDoubt(_))) => {
                if self.lock_key.register.now() >= self.answered_at + WAITER_LEASE {
                    return Err(error);
                }
                self.set_pace(Pace::Retry);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn try_acquire(&mut self) -> Result<Option<LockGuard>, Error> {
        let (state, value) = self.lock_key.read().await?;
        let now = self.lock_key.register.now();
        self.heartbeats.observe(&state, now);
        self.request.heartbeat = self.request.heartbeat.wrapping_add(1);
        match decide::next_action(&state, self.request, &self.heartbeats, now) {
            Decision::Acquire(new) => {
                let sent = self.lock_key.register.now();
                self.may_be_queued = true;
                let version = self.lock_key.swap(value.as_ref(), &new).await?;
                if let Some(fence) = version
                    && self.lock_key.register.now() < sent + usable_lease(self.lease)
                {
                    return Ok(Some(self.new_guard(fence, new, sent)));
                }
                self.set_pace(Pace::Retry);
            }
            Decision::Enqueue(new) => {
                self.may_be_queued = true;
                let is_queued = self.lock_key.swap(value.as_ref(), &new).await?.is_some();
                self.set_pace(if is_queued { Pace::AsOther } else { Pace::Retry });
            }
            Decision::Next => self.set_pace(Pace::AsFirst),
            Decision::Wait => self.set_pace(Pace::AsOther),
        }
        Ok(None)
    }

    fn set_pace(&mut self, pace: Pace) {
        self.polls_count = if pace == self.pace { self.polls_count + 1 } else { 0 };
        self.pace = pace;
    }

    async fn pause(&self) {
        let [interval_min, interval_max] = match self.pace {
            Pace::Retry => [RETRY_DELAY, RETRY_DELAY * 5],
            Pace::AsFirst => FIRST_POLL_INTERVAL,
            Pace::AsOther => OTHERS_POLL_INTERVAL,
        };
        let interval = interval_min * 2_u32.pow(self.polls_count.min(8) / 2);
        self.lock_key.sleep_jittered(interval.min(interval_max)).await;
    }

    fn new_guard(
        &mut self,
        fence: Version,
        state: LockQueue,
        sent: tokio::time::Instant,
    ) -> LockGuard {
        self.may_be_queued = false;
        let lock_state = Arc::new(LockState::new(self.lock_key.clone(), sent, self.lease));
        let unlock = CancellationToken::new();
        let task = KeepAlive::new(Arc::clone(&lock_state), self.request.id, state, sent);
        let keep_alive = self.runtime.spawn(task.run(unlock.clone()));
        LockGuard { fence, lock_state, unlock, keep_alive: Some(keep_alive) }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.may_be_queued {
            let (lock_key, id) = (self.lock_key.clone(), self.request.id);
            self.runtime.spawn(async move {
                let _expires_if_failed = lock_key.remove_member(id, WAITER_LEASE).await;
            });
        }
    }
}

impl LockGuard {
    /// Fencing token: greater than that of every earlier holder.
    #[must_use]
    pub fn fence(&self) -> Version {
        self.fence
    }

    /// Returns true if the lock is held now, by the clock of this process.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.lock_state.is_held()
    }

    /// Cancelled when the lock is lost, before another process can acquire it; also on unlock.
    #[must_use]
    pub fn lost(&self) -> CancellationToken {
        self.lock_state.lost.child_token()
    }

    /// Runs a future while the lock is held: checks the clock before each poll, and drops the future once the
    /// lock is lost.
    ///
    /// # Errors
    /// The lock was lost before the future completed.
    pub async fn run<F: Future>(&self, future: F) -> Result<F::Output, LockLost> {
        let (mut lost, mut work) = (pin!(self.lock_state.lost.cancelled()), pin!(future));
        poll_fn(|cx| {
            if lost.as_mut().poll(cx).is_ready() || !self.is_held() {
                return Poll::Ready(Err(LockLost));
            }
            work.as_mut().poll(cx).map(Ok)
        })
        .await
    }

    /// Releases the lock, and waits for the result; at most for its lease and one request.
    pub async fn unlock(mut self) -> UnlockOutcome {
        self.unlock.cancel();
        match self.keep_alive.take() {
            Some(keep_alive) => keep_alive.await.unwrap_or_else(|_| {
                UnlockOutcome::InDoubt(Error::InDoubt("the runtime is shutting down".to_owned()))
            }),
            None => UnlockOutcome::WasLost,
        }
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.unlock.cancel();
    }
}

impl std::fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LockGuard")
            .field("fence", &self.fence)
            .field("is_held", &self.is_held())
            .finish_non_exhaustive()
    }
}
