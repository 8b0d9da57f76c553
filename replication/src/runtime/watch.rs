//! A channel that keeps only its newest value. A change costs little if no receiver waits for it, as for most of
//! openraft's metrics.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use openraft_rt::watch::{RecvError, SendError};
use openraft_rt::{Watch, WatchReceiver, WatchSender};
use tokio::task::coop;

use super::sync::{AtomicBool, AtomicU64, AtomicUsize, Mutex, RwLock, RwLockReadGuard};

/// The lowest bit of a version. Changes count in steps of two.
const CLOSED: u64 = 1;

/// The implementation of [`Watch`].
pub(crate) struct Channels;

pub(crate) struct Sender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen_version: u64,
}

struct Shared<T> {
    value: RwLock<T>,
    changes: Changes,
    senders_count: AtomicUsize,
    receivers_count: AtomicUsize,
}

#[derive(Default)]
struct Changes {
    /// Increased while the value is locked for writing.
    version: AtomicU64,
    /// A waiter sets this and then reads the version; a sender does the opposite. So one of them sees the other.
    may_have_waiters: AtomicBool,
    waiters: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    all: Vec<(u64, Waker)>,
    last_id: u64,
}

/// The future of [`WatchReceiver::changed`].
struct Changed<'r> {
    changes: &'r Changes,
    seen_version: &'r mut u64,
    /// Its id among the waiters; 0 before it has waited.
    id: u64,
}

impl Watch for Channels {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender(Arc::new(Shared {
            value: RwLock::new(value),
            changes: Changes::default(),
            senders_count: AtomicUsize::new(1),
            receivers_count: AtomicUsize::new(0),
        }));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl Changes {
    fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst) & !CLOSED
    }

    fn wake_all(&self) {
        if self.may_have_waiters.load(Ordering::SeqCst) {
            let mut waiters = self.waiters.lock();
            self.may_have_waiters.store(false, Ordering::Relaxed);
            waiters.all.drain(..).for_each(|(_, waker)| waker.wake());
        }
    }
}

impl<T: Send + Sync> WatchSender<Channels, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers_count.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        let is_modified = modify(&mut value);
        if is_modified {
            self.0.changes.version.fetch_add(2, Ordering::SeqCst);
            drop(value);
            self.0.changes.wake_all();
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.changes.version())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders_count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders_count.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.changes.version.fetch_or(CLOSED, Ordering::SeqCst);
            self.0.changes.wake_all();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen_version: u64) -> Self {
        shared.receivers_count.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(shared), seen_version }
    }
}

impl<T: Send + Sync> WatchReceiver<Channels, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        Changed { changes: &self.shared.changes, seen_version: &mut self.seen_version, id: 0 }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen_version = self.shared.changes.version();
        value
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen_version)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers_count.fetch_sub(1, Ordering::Release);
    }
}

impl Changed<'_> {
    fn is_ready(&self) -> bool {
        self.changes.version.load(Ordering::SeqCst) != *self.seen_version
    }

    fn register(&mut self, waker: &Waker) {
        let mut waiters = self.changes.waiters.lock();
        match waiters.all.iter_mut().find(|(id, _)| *id == self.id) {
            Some((_, registered)) => registered.clone_from(waker),
            None => {
                waiters.last_id += 1;
                self.id = waiters.last_id;
                waiters.all.push((self.id, waker.clone()));
                self.changes.may_have_waiters.store(true, Ordering::SeqCst);
            }
        }
    }
}

impl Future for Changed<'_> {
    type Output = Result<(), RecvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if !self.is_ready() {
            self.register(cx.waker());
            if !self.is_ready() {
                return Poll::Pending;
            }
        }
        std::task::ready!(coop::poll_proceed(cx)).made_progress();
        let version = self.changes.version();
        let has_changed = std::mem::replace(self.seen_version, version) != version;
        Poll::Ready(if has_changed { Ok(()) } else { Err(RecvError(())) })
    }
}

impl Drop for Changed<'_> {
    fn drop(&mut self) {
        if self.id != 0 && self.changes.may_have_waiters.load(Ordering::Relaxed) {
            let mut waiters = self.changes.waiters.lock();
            waiters.all.retain(|(id, _)| *id != self.id);
            if waiters.all.is_empty() {
                self.changes.may_have_waiters.store(false, Ordering::Relaxed);
            }
        }
    }
}
