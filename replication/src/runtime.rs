//! openraft's runtime: tokio's timers, with cheaper channels and one task for each Raft group.
//!
//! One log entry passes about twenty channels and ten tasks on each replica. tokio's channels are made for many threads:
//! its `watch` takes eight locks for each change, and its `mpsc` has a semaphore.

mod executor;
mod mpsc;
mod sync;
mod watch;

use std::task::Poll;
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioMutex, TokioOneshot, TokioRuntime};
use tokio::sync::oneshot;

pub(crate) use self::executor::Executor;
pub(crate) use self::mpsc::{Receiver, Sender, channel};

/// Lets other ready tasks run; in a Raft group, those that were started earlier. `tokio::task::yield_now` would also poll the
/// sockets, a system call.
pub async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The implementation of [`AsyncRuntime`]. Only openraft's tests create a value.
#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: OptionalSend + 'static> = oneshot::Receiver<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = mpsc::Channels;
    type Watch = watch::Channels;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> oneshot::Receiver<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let ((sender, output), future) = (oneshot::channel(), Box::pin(future));
        Executor::spawn_on_current(Box::pin(async move {
            let _detached = sender.send(future.await);
        }));
        output
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: TokioInstant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: TokioInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    /// A task is dropped without its output only by a panic, or with its tokio runtime.
    fn is_panic(_: &Self::JoinError) -> bool {
        true
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use openraft_rt::testing::Suite;
    use tokio::runtime::Handle;

    use super::*;

    /// Without the tests of timers, which assert durations.
    #[tokio::test(start_paused = true)]
    async fn tasks_and_channels_pass_the_tests_of_openraft() {
        macro_rules! run {
            ($($test:ident)*) => { $(Box::pin(Suite::<Runtime>::$test()).await;)* };
        }
        run! {
            test_spawn_join_handle test_mpsc_recv_empty test_mpsc_recv_channel_closed test_mpsc_send
            test_mpsc_weak_sender_wont_prevent_channel_close test_mpsc_weak_sender_upgrade
            test_mpsc_send_to_closed_channel test_mpsc_backpressure test_watch_init_value
            test_watch_overwrite_init_value test_watch_send_error_no_receiver test_watch_send_if_modified
            test_watch_wait_until_ge test_watch_wait_until test_watch_changed_marks_as_seen
            test_watch_borrow_and_update_marks_seen test_watch_changed_returns_immediately_when_unseen
            test_watch_multiple_borrow_then_changed test_watch_wait_loop_pattern test_watch_multiple_receivers
            test_watch_subscribe test_watch_send_if_different test_watch_send_if_greater
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_up_is_lost_between_threads() {
        use openraft_rt::{MpscReceiver, MpscSender, Watch, WatchReceiver, WatchSender};
        const COUNT: u32 = 20_000;
        let ((sender, mut receiver), (progress, seen)) = (channel(1), watch::Channels::channel(0));
        Executor::new(Handle::current()).spawn(Box::pin(async move {
            while let Some(number) = receiver.recv().await {
                progress.send(number).unwrap();
            }
        }));
        let mut waiting = seen.clone();
        let last = tokio::spawn(async move { waiting.wait_until_ge(&COUNT).await });
        let mut seen = seen;
        for number in 1..=COUNT {
            sender.send(number).await.unwrap();
            if number % 3 == 0 {
                seen.wait_until_ge(&number).await.unwrap();
            }
        }
        assert_eq!(last.await.unwrap(), Ok(COUNT));
    }

    #[tokio::test]
    async fn more_tasks_than_bits_wake_each_other_and_later_ones_still_start() {
        let executor = Executor::new(Handle::current());
        for _ in 0..2 {
            let (first, mut previous) = oneshot::channel();
            for _ in 0..200 {
                let (sender, next) = oneshot::channel::<u32>();
                let task = async move { sender.send(previous.await.unwrap() + 1).unwrap() };
                executor.scope(async { Executor::spawn_on_current(Box::pin(task)) }).await;
                previous = next;
            }
            tokio::task::yield_now().await;
            first.send(0).unwrap();
            assert_eq!(previous.await, Ok(200));
            assert!(executor.has_ended());
        }
    }

    #[tokio::test]
    async fn a_task_that_is_always_ready_does_not_stop_others() {
        Executor::new(Handle::current()).spawn(Box::pin(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        })));
        assert_eq!(tokio::spawn(async { 7 }).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_panic_ends_all_tasks() {
        let (executor, (sender, closed)) =
            (Executor::new(Handle::current()), oneshot::channel::<()>());
        executor.spawn(Box::pin(async move {
            let _sender = sender;
            std::future::pending().await
        }));
        executor.spawn(Box::pin(async { panic!("a bug") }));
        assert!(closed.await.is_err());
    }
}
