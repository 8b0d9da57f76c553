//! Detached writes: a write whose caller was dropped continues in a separate task, as the same request.
//!
//! Dropping the request would leave the old value; removing the key instead would lose a value that has no
//! source, such as a session. Later changes of its keys and tags by this cache wait for a detached write, so it
//! never overtakes them. It ends after [`LEVEL_TIMEOUT`] at the latest.
//!
//! It is not sent if later detached writes replace its values. Otherwise the writes of a hot key would form a queue,
//! in which each new one times out, too.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::invalidation_retry::{ChangeNumber, Target};
use super::levels::LEVEL_TIMEOUT;
use crate::level::SetCondition;

/// The detached writes of one cache, with their deadlines.
#[derive(Debug, Default)]
pub(crate) struct DetachedWrites(RwLock<BTreeMap<(Target, ChangeNumber), Completion>>);

#[derive(Clone, Debug)]
struct Completion {
    ended: CancellationToken,
    /// Limits the wait for a task whose runtime is idle.
    deadline: Instant,
    is_unconditional: bool,
}

/// One call that writes.
pub(crate) struct WriteCall {
    pub(crate) number: ChangeNumber,
    targets: Vec<Target>,
    is_unconditional: bool,
    is_detached: AtomicBool,
    writes: Arc<DetachedWrites>,
}

struct DetachOnDrop<T: Send + 'static> {
    call: Arc<WriteCall>,
    write: Option<BoxFuture<'static, T>>,
}

impl DetachedWrites {
    /// Runs a write of these keys and tags, and detaches it if this future is dropped.
    pub(crate) async fn run<F>(
        self: &Arc<Self>,
        number: ChangeNumber,
        targets: Vec<Target>,
        condition: &SetCondition,
        write: impl FnOnce(Arc<WriteCall>) -> F,
    ) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let call = Arc::new(WriteCall {
            number,
            targets,
            is_unconditional: matches!(condition, SetCondition::Always),
            is_detached: AtomicBool::new(false),
            writes: Arc::clone(self),
        });
        let mut guard = DetachOnDrop { write: Some(write(Arc::clone(&call)).boxed()), call };
        poll_fn(|cx| {
            // Taken, so that a write that panics is not detached.
            let mut write = guard.write.take().expect("not polled after its end");
            let polled = write.poll_unpin(cx);
            guard.write = polled.is_pending().then_some(write);
            polled
        })
        .await
    }

    /// Waits for the detached writes of a target that began before this change.
    pub(crate) async fn wait_for(&self, target: &Target, number: ChangeNumber) {
        while let Some(Completion { ended, deadline, .. }) = self.last_before(target, number) {
            let _either = timeout_at(deadline, ended.cancelled()).await;
        }
    }

    /// Number of their keys and tags.
    pub(crate) fn count(&self) -> usize {
        self.0.read().len()
    }

    fn last_before(&self, target: &Target, number: ChangeNumber) -> Option<Completion> {
        let writes = self.0.read();
        let affected = match target {
            Target::All => writes.range(..),
            Target::Key(_) | Target::Tag(_) | Target::Absence(_) => {
                writes.range((target.clone(), ChangeNumber::default())..(target.clone(), number))
            }
        };
        let earlier = affected.filter(|((_, began), _)| *began < number);
        earlier.map(|(_, write)| write).rfind(|write| Instant::now() < write.deadline).cloned()
    }
}

impl WriteCall {
    /// Returns true if nobody gets the result.
    pub(crate) fn is_detached(&self) -> bool {
        self.is_detached.load(Ordering::Relaxed)
    }

    /// Returns true if nobody gets the result, and later detached writes replace or else remove all its keys.
    pub(crate) fn is_superseded(&self) -> bool {
        let is_replaced = |key: &Target| {
            let writes = self.writes.0.read();
            let later = writes.range((Excluded((key.clone(), self.number)), Unbounded));
            later.take_while(|((it, _), _)| it == key).any(|(_, write)| write.is_unconditional)
        };
        self.is_detached()
            && self.targets.iter().filter(|it| matches!(it, Target::Key(_))).all(is_replaced)
    }
}

impl Drop for WriteCall {
    fn drop(&mut self) {
        if self.is_detached() {
            let mut writes = self.writes.0.write();
            for target in self.targets.drain(..) {
                if let Some(write) = writes.remove(&(target, self.number)) {
                    write.ended.cancel();
                }
            }
        }
    }
}

impl<T: Send + 'static> Drop for DetachOnDrop<T> {
    fn drop(&mut self) {
        let Some(write) = self.write.take() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        let call = &self.call;
        call.is_detached.store(true, Ordering::Relaxed);
        let completion = Completion {
            ended: CancellationToken::new(),
            deadline: Instant::now() + LEVEL_TIMEOUT,
            is_unconditional: call.is_unconditional,
        };
        let entry = |target: &Target| ((target.clone(), call.number), completion.clone());
        call.writes.0.write().extend(call.targets.iter().map(entry));
        runtime.spawn(write);
    }
}
