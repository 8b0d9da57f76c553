//! Loader execution in the caller's task, so that the loader can use the caller's task-locals and tracing
//! span.
//!
//! A load is started by the load task of the key (see [`super::single_flight`]), which must not depend on one
//! caller. So the caller polls the loader only while it waits. If the caller is dropped, or is not polled for
//! a second (a future in a buffered stream, for example), the load task continues the loader, without the
//! task-locals.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, poll_fn};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::sleep;

use super::nested::LoadScope;

/// Time after which a ready loader is taken from a caller that does not poll it.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of a loader, or its panic.
type Outcome<T> = Result<T, Box<dyn Any + Send>>;

/// A caller that waits for loads and runs the loaders assigned to it.
pub(crate) struct Caller(Arc<Shared>);

/// Assigns loaders to a caller.
#[derive(Clone)]
pub(crate) struct CallerHandle(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The loader that has made the call.
    outer: Option<Arc<LoadScope>>,
    jobs: Mutex<Vec<Arc<Job>>>,
    task: AtomicWaker,
    /// The caller no longer waits.
    is_gone: AtomicBool,
}

/// A running loader.
struct Job {
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    caller: Arc<Shared>,
    /// It was woken and has not been polled since.
    is_woken: AtomicBool,
    polls_count: AtomicU64,
    /// Its result is no longer needed.
    is_cancelled: AtomicBool,
    /// Notified when the caller has gone.
    caller_gone: Notify,
}

impl Caller {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Shared { outer: LoadScope::current(), ..Shared::default() }))
    }

    pub(crate) fn handle(&self) -> CallerHandle {
        CallerHandle(Arc::clone(&self.0))
    }

    /// Waits for a future, and runs loaders in the meantime.
    pub(crate) async fn wait_for<F: Future>(self, awaited: F) -> F::Output {
        let mut awaited = pin!(awaited);
        poll_fn(|cx| {
            self.0.task.register(cx.waker());
            // First, because an available result needs no loader.
            if let Poll::Ready(output) = awaited.as_mut().poll(cx) {
                return Poll::Ready(output);
            }
            self.poll_jobs();
            Poll::Pending
        })
        .await
    }

    fn poll_jobs(&self) {
        let jobs = self.0.jobs.lock().clone();
        for job in jobs {
            if job.is_woken.swap(false, Ordering::AcqRel) && job.poll() {
                self.0.jobs.lock().retain(|other| !Arc::ptr_eq(other, &job));
            }
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut jobs = self.0.jobs.lock();
        self.0.is_gone.store(true, Ordering::Release);
        for job in jobs.drain(..) {
            job.caller_gone.notify_one();
        }
    }
}

impl CallerHandle {
    /// Runs a loader in the caller's task, or in this task if the caller no longer waits.
    ///
    /// # Panics
    /// If the loader panics.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        loader: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let scope = LoadScope::current().expect("`run_loader` runs each loader in a scope");
        if let Some(outer) = &self.0.outer {
            scope.set_outer(outer);
        }
        let loader = scope.enter(loader);
        let (sender, mut outcome) = oneshot::channel();
        let future = async move {
            // Fails only if the task that assigned it has gone.
            let _ = sender.send(AssertUnwindSafe(loader).catch_unwind().await);
        };
        let job = Arc::new(Job {
            future: Mutex::new(Some(future.boxed())),
            caller: Arc::clone(&self.0),
            is_woken: AtomicBool::new(true),
            polls_count: AtomicU64::new(0),
            is_cancelled: AtomicBool::new(false),
            caller_gone: Notify::new(),
        });
        let job = CancelOnDrop(job);
        let unfinished = if self.0.add_job(&job.0) {
            match job.0.outcome(&mut outcome).await {
                Ok(outcome) => return unwrap_or_unwind(outcome),
                Err(unfinished) => unfinished,
            }
        } else {
            job.0.future.lock().take()
        };
        if let Some(future) = unfinished {
            future.await;
        }
        unwrap_or_unwind(outcome.await.expect("the loader has finished and was not cancelled"))
    }
}

/// A loader that the caller does not continue; `None` if it has just finished.
type Unfinished = Option<BoxFuture<'static, ()>>;

fn unwrap_or_unwind<T>(outcome: Outcome<T>) -> T {
    outcome.unwrap_or_else(|panic| resume_unwind(panic))
}

impl Shared {
    /// Accepts a loader, unless the caller has gone.
    fn add_job(&self, job: &Arc<Job>) -> bool {
        let mut jobs = self.jobs.lock();
        if self.is_gone.load(Ordering::Acquire) {
            return false;
        }
        jobs.push(Arc::clone(job));
        drop(jobs);
        self.task.wake();
        true
    }
}

impl Job {
    /// Polls the loader in the caller's task. Returns true if there is nothing left to poll.
    fn poll(self: &Arc<Self>) -> bool {
        let waker = Waker::from(Arc::clone(self));
        let mut future = self.future.lock();
        self.polls_count.fetch_add(1, Ordering::AcqRel);
        let Some(running) = &mut *future else { return true };
        if running.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            *future = None;
            return true;
        }
        drop(future);
        // A cancellation during the poll could not drop the loader.
        self.is_cancelled.load(Ordering::Acquire) && {
            let cancelled = self.future.lock().take();
            drop(cancelled);
            true
        }
    }

    /// Waits for the result from the caller. Returns the loader if the caller does not continue it.
    async fn outcome<T>(
        &self,
        outcome: &mut oneshot::Receiver<Outcome<T>>,
    ) -> Result<Outcome<T>, Unfinished> {
        let mut stalled_polls_count = None;
        loop {
            tokio::select! {
                biased;
                outcome = &mut *outcome => {
                    return Ok(outcome.expect("only this future drops the loader"));
                }
                () = self.caller_gone.notified() => return Err(self.future.lock().take()),
                () = sleep(STALL_TIMEOUT) => {
                    let polls = self.polls_count.load(Ordering::Acquire);
                    let is_woken = self.is_woken.load(Ordering::Acquire);
                    if is_woken && stalled_polls_count == Some(polls)
                        // Not while the loader blocks the caller's thread.
                        && let Some(mut future) = self.future.try_lock()
                    {
                        return Err(future.take());
                    }
                    stalled_polls_count = is_woken.then_some(polls);
                }
            }
        }
    }
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.caller.task.wake();
    }
}

/// Cancels the loader when its result is no longer awaited.
struct CancelOnDrop(Arc<Job>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, Ordering::Release);
        // If the lock is taken, the caller is polling the loader and drops it afterwards.
        let running = self.0.future.try_lock().and_then(|mut future| future.take());
        drop(running);
    }
}
