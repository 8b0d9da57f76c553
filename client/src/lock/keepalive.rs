//! Keep-alive of a held lock: renewals, and the release.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::UnlockOutcome;
use super::state::{LockQueue, Waiter};
use crate::Error;
use crate::register::{CompareAndSet, Register, Version};

/// The key of one lock.
#[derive(Clone)]
pub(super) struct LockKey {
    pub(super) register: Arc<dyn Register>,
    pub(super) key: Bytes,
}

/// Time for which the holder may use the lock, counted from when it sent the last renewal: 7/8 of the lease.
/// Others wait for the whole lease, from when they observed the renewal. A clock that runs 10 % faster than
/// another one measures at most 7/8 × 1.1 of it.
pub(super) fn usable_lease(lease: Duration) -> Duration {
    lease / 8 * 7
}

/// State shared by the guard and the keep-alive task.
pub(super) struct LockState {
    pub(super) lock_key: LockKey,
    /// The lock is certainly held until this time.
    until: Mutex<Instant>,
    /// Cancelled when the lock may no longer be held.
    pub(super) lost: CancellationToken,
}

/// Keep-alive task: makes all writes of a held lock.
pub(super) struct KeepAlive {
    lock_state: Arc<LockState>,
    id: u64,
    lease: Duration,
    state: LockQueue,
    value: Bytes,
    sent: Instant,
    /// The last heartbeat that was tried. Each value is used only once, so that a value in the key identifies
    /// when it was sent.
    heartbeat: u32,
}

/// Result of a renewal.
enum Renewed {
    Kept,
    Lost,
}

impl LockKey {
    pub(super) async fn read(&self) -> Result<(LockQueue, Option<Bytes>), Error> {
        let value = self.register.read(&self.key).await?;
        let state = value.as_ref().map(LockQueue::decode).transpose()?;
        Ok((state.unwrap_or_default(), value))
    }

    pub(super) async fn swap(
        &self,
        expected: Option<&Bytes>,
        state: &LockQueue,
    ) -> Result<Option<Version>, Error> {
        let (expected, new) = (expected.map(|value| &**value), state.encode());
        let swap = CompareAndSet { expected, new: &new, lives: Some(state.ttl()) };
        self.register.swap(&self.key, swap).await
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.register.sleep_until(self.register.now() + time).await;
    }

    /// Sleeps for 0.5 to 1.5 times `time`: random, to avoid repeated conflicts.
    pub(super) async fn sleep_jittered(&self, time: Duration) {
        let random_part = u32::try_from(self.register.random() % 1024).unwrap_or(0);
        self.sleep(time / 2 + time * random_part / 1024).await;
    }

    /// Removes a holder or waiter from the state. `None`: it was not there.
    ///
    /// # Errors
    /// The last error, if there was no success within `timeout`.
    pub(super) async fn remove_member(
        &self,
        id: u64,
        timeout: Duration,
    ) -> Result<Option<()>, Error> {
        let deadline = self.register.now() + timeout;
        loop {
            let last_error = match self.read().await {
                Ok((state, value)) => {
                    let remaining = state.without(id);
                    if remaining == state {
                        return Ok(None);
                    }
                    match self.swap(value.as_ref(), &remaining).await {
                        Ok(Some(_)) => return Ok(Some(())),
                        Ok(None) => None,
                        Err(error) => Some(error),
                    }
                }
                Err(error) => Some(error),
            };
            if self.register.now() >= deadline {
                let conflict =
                    || Error::NotDone("too many concurrent changes of the lock".to_owned());
                return Err(last_error.unwrap_or_else(conflict));
            }
            self.sleep_jittered(RETRY_DELAY).await;
        }
    }
}

/// Pause before a retry after a conflict or an error.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(10);

impl LockState {
    pub(super) fn new(lock_key: LockKey, sent: Instant, lease: Duration) -> Self {
        let until = Mutex::new(sent + usable_lease(lease));
        Self { lock_key, until, lost: CancellationToken::new() }
    }

    pub(super) fn until(&self) -> Instant {
        *self.until.lock()
    }

    pub(super) fn is_held(&self) -> bool {
        !self.lost.is_cancelled() && self.lock_key.register.now() < self.until()
    }
}

impl KeepAlive {
    /// Keep-alive of a lock that was acquired with this write.
    pub(super) fn new(
        lock_state: Arc<LockState>,
        id: u64,
        state: LockQueue,
        sent: Instant,
    ) -> Self {
        let lease = state.holder.map_or(Duration::ZERO, Waiter::lease);
        let heartbeat = state.holder.map_or(0, |holder| holder.heartbeat);
        Self { lock_state, id, lease, value: state.encode(), state, sent, heartbeat }
    }

    /// Renews the lock until it is lost or released.
    pub(super) async fn run(mut self, unlock: CancellationToken) -> UnlockOutcome {
        let register = Arc::clone(&self.lock_state.lock_key.register);
        let lock_state = Arc::clone(&self.lock_state);
        let mut renew_at = self.sent + self.lease / 3;
        loop {
            let until = lock_state.until();
            let renewed = tokio::select! {
                biased;
                () = unlock.cancelled() => return self.unlock().await,
                () = register.sleep_until(until) => Ok(Renewed::Lost),
                renewed = async {
                    register.sleep_until(renew_at).await;
                    self.renew().await
                } => renewed,
            };
            match renewed {
                Ok(Renewed::Kept) if lock_state.is_held() => {
                    *lock_state.until.lock() = self.sent + usable_lease(self.lease);
                    renew_at = self.sent + self.lease / 3;
                }
                Ok(Renewed::Kept | Renewed::Lost) => {
                    lock_state.lost.cancel();
                    // If only the answers were lost, the others need not wait for the end of the lease.
                    let _expires_if_failed =
                        lock_state.lock_key.remove_member(self.id, self.lease).await;
                    return UnlockOutcome::WasLost;
                }
                Err(error) => {
                    debug!(%error, "lock not renewed");
                    renew_at = register.now() + (self.lease / 20).min(RETRY_DELAY * 10);
                }
            }
        }
    }

    /// Sends one heartbeat, with retries after conflicts.
    async fn renew(&mut self) -> Result<Renewed, Error> {
        let lock_key = self.lock_state.lock_key.clone();
        loop {
            let Some(mut holder) = self.state.holder else { return Ok(Renewed::Lost) };
            self.heartbeat = self.heartbeat.wrapping_add(1);
            holder.heartbeat = self.heartbeat;
            let new = LockQueue { holder: Some(holder), queue: self.state.queue.clone() };
            let sent = lock_key.register.now();
            let last_error = match lock_key.swap(Some(&self.value), &new).await {
                Ok(Some(_)) => {
                    (self.value, self.state, self.sent) = (new.encode(), new, sent);
                    return Ok(Renewed::Kept);
                }
                Ok(None) => None,
                Err(error @ Error::InDoubt(_)) => Some(error),
                Err(error) => return Err(error),
            };
            let (state, value) = lock_key.read().await?;
            let (Some(value), true) = (value, state.holder.is_some_and(|it| it.id == self.id))
            else {
                return Ok(Renewed::Lost);
            };
            // The heartbeat was written, even if others have changed the rest since.
            let was_written = state.holder == new.holder;
            (self.state, self.value) = (state, value);
            if was_written {
                self.sent = sent;
                return Ok(Renewed::Kept);
            }
            if let Some(error) = last_error {
                return Err(error);
            }
        }
    }

    async fn unlock(self) -> UnlockOutcome {
        let was_held = self.lock_state.is_held();
        self.lock_state.lost.cancel();
        match self.lock_state.lock_key.remove_member(self.id, self.lease).await {
            Ok(Some(())) if was_held => UnlockOutcome::Released,
            Ok(_) => UnlockOutcome::WasLost,
            Err(error) => UnlockOutcome::InDoubt(error),
        }
    }
}
