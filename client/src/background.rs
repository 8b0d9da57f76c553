//! Background tasks that outlive their runtime.
//!
//! A client in a `static` may be used by one runtime after another, as in tests. A runtime drops its tasks when
//! it ends, so the next request starts them again in its own. A separate runtime for the library would need a
//! thread, and would ignore simulated time.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

type Start = dyn Fn() -> BoxFuture<'static, ()> + Send + Sync;

/// The background tasks of one cluster or cache.
#[derive(Debug, Default)]
pub(crate) struct Background {
    /// Weak, because a task may refer to the owner of this list.
    interrupted: Mutex<Vec<Weak<Start>>>,
    has_interrupted: AtomicBool,
}

/// A task is restarted only while its handle exists. Dropping the handle does not stop a running task.
#[must_use]
pub(crate) struct RestartHandle {
    _start: AssertUnwindSafe<Arc<Start>>,
}

/// A task that runs until this handle is dropped.
#[derive(Debug)]
#[must_use]
pub(crate) struct OwnedTask {
    _cancel_on_drop: DropGuard,
    _restart: RestartHandle,
}

/// Records an interruption when it is dropped, unless the task has finished.
struct Running {
    background: Arc<Background>,
    unfinished: Option<Weak<Start>>,
}

impl Background {
    /// Starts a task. Outside a runtime, the next [`Self::resume`] starts it.
    pub(crate) fn spawn<F>(
        self: &Arc<Self>,
        start: impl Fn() -> F + Send + Sync + 'static,
    ) -> RestartHandle
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let start: Arc<Start> = Arc::new(move || start().boxed());
        self.run(&start);
        RestartHandle { _start: AssertUnwindSafe(start) }
    }

    /// As [`Self::spawn`], for a task that ends with its handle.
    pub(crate) fn spawn_owned<F>(
        self: &Arc<Self>,
        start: impl Fn() -> F + Send + Sync + 'static,
    ) -> OwnedTask
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let cancelled = CancellationToken::new();
        OwnedTask {
            _cancel_on_drop: cancelled.clone().drop_guard(),
            _restart: self
                .spawn(move || cancelled.clone().run_until_cancelled_owned(start()).map(drop)),
        }
    }

    /// Restarts the tasks whose runtime has ended. Usually one atomic load.
    pub(crate) fn resume(self: &Arc<Self>) {
        if self.has_interrupted.load(Ordering::Relaxed)
            && self.has_interrupted.swap(false, Ordering::Acquire)
        {
            let interrupted = std::mem::take(&mut *self.interrupted.lock());
            interrupted.iter().filter_map(Weak::upgrade).for_each(|start| self.run(&start));
        }
    }

    fn run(self: &Arc<Self>, start: &Arc<Start>) {
        let running =
            Running { background: Arc::clone(self), unfinished: Some(Arc::downgrade(start)) };
        if let Ok(runtime) = Handle::try_current() {
            // A task that has panicked is not restarted.
            runtime.spawn(AssertUnwindSafe(start()).catch_unwind().map(|_| running.finish()));
        }
    }
}

impl Running {
    fn finish(mut self) {
        self.unfinished = None;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(start) = self.unfinished.take() {
            self.background.interrupted.lock().push(start);
            self.background.has_interrupted.store(true, Ordering::Release);
        }
    }
}

impl fmt::Debug for RestartHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestartHandle").finish_non_exhaustive()
    }
}
