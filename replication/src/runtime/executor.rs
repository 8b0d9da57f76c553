//! Runs the tasks of one Raft group inside one task of tokio, until all of them are idle.
//!
//! Waking one of them sets a bit. A panic that unwinds ends all of them, which the replica handles as a failure of its core.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;

use super::sync::{AtomicU64, AtomicWaker, Handle, Mutex, thread_local};

type Task = BoxFuture<'static, ()>;

/// Number of bits for tasks. A group has about ten tasks, and three for each follower. Further ones share the bits.
const TASK_BITS_COUNT: usize = 62;
const SPAWNED: u64 = 1 << 62;
/// Set while the tasks are polled, when no wake-up is needed.
const RUNNING: u64 = 1 << 63;

/// Passes over the ready tasks after which other tasks of tokio run. A log entry needs about five.
const PASSES_COUNT_MAX: usize = 16;

thread_local! {
    static CURRENT: RefCell<Option<Executor>> = const { RefCell::new(None) };
}

/// A handle to the tasks of one group. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Executor(Arc<Shared>);

struct Shared {
    runtime: Handle,
    ready: Arc<Ready>,
    /// The tasks that were not polled yet. `None` while there are no tasks at all, and so no task of tokio.
    spawned: Mutex<Option<Vec<Task>>>,
}

#[derive(Default)]
struct Ready {
    bits: AtomicU64,
    waker: AtomicWaker,
}

struct TaskWaker {
    ready: Arc<Ready>,
    bit: u64,
}

/// The state of the task of tokio.
struct Running {
    executor: Executor,
    tasks: Vec<Option<(Task, Waker)>>,
    has_ended: bool,
}

/// Makes an executor the current one of this thread, until it is dropped.
struct Entered(Option<Executor>);

impl Executor {
    pub(crate) fn new(runtime: Handle) -> Self {
        Self(Arc::new(Shared { runtime, ready: Arc::default(), spawned: Mutex::default() }))
    }

    /// The runtime in which the tasks run.
    pub(crate) fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    pub(crate) fn spawn(&self, task: Task) {
        let is_first = {
            let mut spawned = self.0.spawned.lock();
            let is_first = spawned.is_none();
            spawned.get_or_insert_default().push(task);
            is_first
        };
        self.0.ready.set(SPAWNED);
        if is_first {
            let mut running =
                Running { executor: self.clone(), tasks: Vec::new(), has_ended: false };
            self.0.runtime.spawn(Box::pin(poll_fn(move |cx| running.poll(cx))) as Task);
        }
    }

    /// Starts a task beside the calling one. Outside of an executor, it becomes a task of tokio.
    pub(super) fn spawn_on_current(task: Task) {
        match CURRENT.with(|current| current.borrow().clone()) {
            Some(executor) => executor.spawn(task),
            None => drop(tokio::spawn(task)),
        }
    }

    /// Awaits a future whose new tasks belong to this executor.
    pub(crate) async fn scope<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|cx| {
            let _entered = self.enter();
            future.as_mut().poll(cx)
        })
        .await
    }

    #[cfg(test)]
    pub(super) fn has_ended(&self) -> bool {
        self.0.spawned.lock().is_none()
    }

    fn enter(&self) -> Entered {
        Entered(CURRENT.with(|current| current.replace(Some(self.clone()))))
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        CURRENT.with(|current| current.replace(self.0.take()));
    }
}

impl Ready {
    fn set(&self, bit: u64) {
        if self.bits.fetch_or(bit, Ordering::AcqRel) == 0 {
            self.waker.wake();
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.set(self.bit);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.ready.set(self.bit);
    }
}

impl Running {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let _entered = self.executor.enter();
        self.executor.0.ready.waker.register(cx.waker());
        for _ in 0..PASSES_COUNT_MAX {
            let mut bits = self.executor.0.ready.bits.swap(RUNNING, Ordering::AcqRel) & !RUNNING;
            if bits & SPAWNED != 0 {
                bits = bits & !SPAWNED | self.add_spawned();
            }
            if self.poll_tasks(bits) && self.try_end() {
                return Poll::Ready(());
            }
            let ready = &self.executor.0.ready.bits;
            if ready.compare_exchange(RUNNING, 0, Ordering::AcqRel, Ordering::Acquire).is_ok() {
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns the bits of the new tasks.
    fn add_spawned(&mut self) -> u64 {
        let (shared, mut bits) = (&self.executor.0, 0);
        let spawned = shared.spawned.lock().as_mut().map(std::mem::take);
        for task in spawned.into_iter().flatten() {
            let index = self.tasks.iter().position(Option::is_none).unwrap_or_else(|| {
                self.tasks.push(None);
                self.tasks.len() - 1
            });
            let bit = 1 << (index % TASK_BITS_COUNT);
            let waker = Arc::new(TaskWaker { ready: Arc::clone(&shared.ready), bit });
            self.tasks[index] = Some((task, waker.into()));
            bits |= bit;
        }
        bits
    }

    /// Returns true if a task has ended.
    fn poll_tasks(&mut self, mut bits: u64) -> bool {
        let mut has_ended = false;
        while bits != 0 {
            let first = bits.trailing_zeros() as usize;
            bits &= bits - 1;
            for place in self.tasks.iter_mut().skip(first).step_by(TASK_BITS_COUNT) {
                if let Some((task, waker)) = place
                    && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
                {
                    (*place, has_ended) = (None, true);
                }
            }
        }
        has_ended
    }

    /// Returns true if no task is left. The next one then starts another task of tokio.
    fn try_end(&mut self) -> bool {
        if self.tasks.iter().all(Option::is_none) {
            let mut spawned = self.executor.0.spawned.lock();
            self.has_ended = spawned.take_if(|tasks| tasks.is_empty()).is_some();
        }
        self.has_ended
    }
}

impl Drop for Running {
    /// After a panic or the end of the runtime, the tasks that were not polled yet are dropped, too.
    fn drop(&mut self) {
        if !self.has_ended {
            let spawned = self.executor.0.spawned.lock().take();
            drop(spawned);
        }
    }
}
