//! A future that is polled only after it was woken.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Wraps a future that waits beside a busy one, such as a cancellation. Otherwise `select!` polls it for each event of the
/// other, and a `CancellationToken` takes two locks for that.
pub struct RarelyReady<F> {
    future: F,
    relay: Option<Arc<Relay>>,
}

struct Relay {
    is_woken: AtomicBool,
    task: Waker,
}

impl<F: Future + Unpin> RarelyReady<F> {
    /// Wraps a future.
    pub fn new(future: F) -> Self {
        Self { future, relay: None }
    }

    #[cold]
    fn poll_future(&mut self, cx: &Context<'_>) -> Poll<F::Output> {
        let Self { future, relay } = self;
        let new = Relay { is_woken: AtomicBool::new(false), task: cx.waker().clone() };
        let waker = Arc::clone(relay.insert(Arc::new(new))).into();
        let result = Pin::new(future).poll(&mut Context::from_waker(&waker));
        if result.is_ready() {
            *relay = None;
        }
        result
    }
}

impl<F: Future + Unpin> Future for RarelyReady<F> {
    type Output = F::Output;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let is_waiting =
            |it: &Relay| !it.is_woken.load(Ordering::Acquire) && it.task.will_wake(cx.waker());
        if self.relay.as_deref().is_some_and(is_waiting) {
            return Poll::Pending;
        }
        self.get_mut().poll_future(cx)
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn the_future_is_polled_first_and_after_each_wake_up() {
        let ((sender, mut receiver), mut polls_count) = (tokio::sync::oneshot::channel(), 0);
        let counted = poll_fn(|cx| {
            polls_count += 1;
            Pin::new(&mut receiver).poll(cx)
        });
        let busy = async {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            sender.send(7).unwrap();
        };
        assert_eq!(tokio::join!(RarelyReady::new(counted), busy).0, Ok(7));
        assert_eq!(polls_count, 2);
    }
}
