//! The primitives of loom, with the interfaces of `replication/src/runtime/sync.rs`.

use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
pub use loom::sync::RwLockReadGuard;
use loom::sync::{MutexGuard, Notify, RwLockWriteGuard};
use loom::thread::JoinHandle;

/// Accepts the `const` block that the macro of loom lacks.
macro_rules! thread_local_with_const {
    (static $name:ident: $type:ty = const $value:block;) => {
        loom::thread_local! { static $name: $type = $value; }
    };
}
pub(crate) use thread_local_with_const as thread_local;

/// Loom treats `SeqCst` accesses as `AcqRel`, but knows such fences. A fence after each write restores their order.
fn complete<T>(result: T, order: Ordering) -> T {
    if order == Ordering::SeqCst {
        loom::sync::atomic::fence(order);
    }
    result
}

macro_rules! atomic {
    ($name:ident, $type:ty, $($change:ident)*) => {
        #[derive(Default)]
        pub struct $name(loom::sync::atomic::$name);

        impl $name {
            pub fn new(value: $type) -> Self {
                Self(loom::sync::atomic::$name::new(value))
            }

            pub fn load(&self, order: Ordering) -> $type {
                self.0.load(order)
            }

            pub fn store(&self, value: $type, order: Ordering) {
                complete(self.0.store(value, order), order)
            }

            pub fn compare_exchange(&self, old: $type, new: $type, order: Ordering, on_failure: Ordering) -> Result<$type, $type> {
                complete(self.0.compare_exchange(old, new, order, on_failure), order)
            }

            $(pub fn $change(&self, value: $type, order: Ordering) -> $type {
                complete(self.0.$change(value, order), order)
            })*
        }
    };
}

atomic!(AtomicBool, bool,);
atomic!(AtomicU64, u64, swap fetch_add fetch_or);
atomic!(AtomicUsize, usize, fetch_add fetch_sub);

#[derive(Default)]
pub struct Mutex<T>(loom::sync::Mutex<T>);

impl<T> Mutex<T> {
    pub fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap()
    }
}

pub struct RwLock<T>(loom::sync::RwLock<T>);

impl<T> RwLock<T> {
    pub fn new(value: T) -> Self {
        Self(loom::sync::RwLock::new(value))
    }

    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap()
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap()
    }
}

#[derive(Default)]
pub struct AtomicWaker(Mutex<Option<Waker>>);

impl AtomicWaker {
    pub fn register(&self, waker: &Waker) {
        *self.0.lock() = Some(waker.clone());
    }

    pub fn wake(&self) {
        let waker = self.0.lock().take();
        waker.into_iter().for_each(Waker::wake);
    }
}

std::thread_local! {
    /// All threads of a model run on one thread of the system.
    static THREADS: RefCell<Vec<JoinHandle<()>>> = const { RefCell::new(Vec::new()) };
}

/// A runtime with a thread for each task.
pub struct Handle;

impl Handle {
    pub fn spawn(&self, task: BoxFuture<'static, ()>) {
        let thread = loom::thread::spawn(|| block_on(task));
        THREADS.with_borrow_mut(|threads| threads.push(thread));
    }

    /// Waits until all tasks have ended.
    pub fn join_all() {
        while let Some(thread) = THREADS.with_borrow_mut(Vec::pop) {
            thread.join().unwrap();
        }
    }
}

struct Signal(Notify);

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.0.notify();
    }
}

/// A lost wake-up blocks this for ever, which loom reports as a deadlock.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (mut future, signal) = (pin!(future), Arc::new(Signal(Notify::new())));
    let waker = Waker::from(Arc::clone(&signal));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => signal.0.wait(),
        }
    }
}
