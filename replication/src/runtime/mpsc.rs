//! A bounded channel with many senders and one receiver: a queue under one lock.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use openraft_rt::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use tokio::task::coop;

use super::sync::{AtomicBool, Mutex};

/// An empty queue keeps memory for this many messages.
const KEPT_COUNT_MAX: usize = 64;

/// The implementation of [`Mpsc`].
pub(crate) struct Channels;

pub(crate) struct Sender<T>(Arc<Shared<T>>);

/// A sender that does not keep the channel open.
pub(crate) struct WeakSender<T>(Arc<Shared<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    /// A copy of the registered waker, for comparisons without the lock.
    waker: Option<Waker>,
}

struct Shared<T> {
    capacity: usize,
    /// True if the queue is empty, and the next change wakes the registered waker. openraft checks its empty channels
    /// far more often than it gets a message.
    is_waiting: AtomicBool,
    state: Mutex<State<T>>,
}

struct State<T> {
    queue: VecDeque<T>,
    senders_count: usize,
    has_receiver: bool,
    receiver: Option<Waker>,
    /// The senders that wait for room. Each message that is received wakes all of them.
    senders: Vec<Waker>,
}

pub(crate) fn channel<T>(capacity: usize) -> (Sender<T>, Receiver<T>) {
    let state = Mutex::new(State {
        queue: VecDeque::new(),
        senders_count: 1,
        has_receiver: true,
        receiver: None,
        senders: Vec::new(),
    });
    let shared = Arc::new(Shared { capacity, is_waiting: AtomicBool::new(false), state });
    (Sender(Arc::clone(&shared)), Receiver { shared, waker: None })
}

impl Mpsc for Channels {
    type Sender<T: Send> = Sender<T>;
    type Receiver<T: Send> = Receiver<T>;
    type WeakSender<T: Send> = WeakSender<T>;

    fn channel<T: Send>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        channel(capacity)
    }
}

impl<T> Shared<T> {
    fn wake_receiver(&self, state: &State<T>) {
        if self.is_waiting.load(Ordering::Relaxed) {
            self.is_waiting.store(false, Ordering::Release);
            state.receiver.iter().for_each(Waker::wake_by_ref);
        }
    }

    #[inline]
    fn pop(&self, state: &mut State<T>) -> Result<T, TryRecvError> {
        if !state.senders.is_empty() {
            state.senders.drain(..).for_each(Waker::wake);
        }
        if state.queue.is_empty() {
            state.queue.shrink_to(KEPT_COUNT_MAX);
            return Err(match state.senders_count {
                0 => TryRecvError::Disconnected,
                _ => TryRecvError::Empty,
            });
        }
        state.queue.pop_front().ok_or(TryRecvError::Empty)
    }
}

impl<T> Sender<T> {
    /// Returns the message if the channel is full or closed.
    pub(crate) fn try_send(&self, message: T) -> Result<(), T> {
        let mut state = self.0.state.lock();
        if !state.has_receiver || state.queue.len() >= self.0.capacity {
            return Err(message);
        }
        state.queue.push_back(message);
        self.0.wake_receiver(&state);
        Ok(())
    }
}

impl<T: Send> MpscSender<Channels, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        let mut message = Some(message);
        poll_fn(move |cx| {
            let mut state = self.0.state.lock();
            if state.has_receiver && state.queue.len() >= self.0.capacity {
                if !state.senders.iter().any(|waker| waker.will_wake(cx.waker())) {
                    state.senders.push(cx.waker().clone());
                }
                return Poll::Pending;
            }
            let message = message.take().expect("a future is not polled after its end");
            if !state.has_receiver {
                return Poll::Ready(Err(SendError(message)));
            }
            state.queue.push_back(message);
            self.0.wake_receiver(&state);
            Poll::Ready(Ok(()))
        })
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(Arc::clone(&self.0))
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.state.lock().senders_count += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.senders_count -= 1;
        if state.senders_count == 0 {
            self.0.wake_receiver(&state);
        }
    }
}

impl<T: Send> MpscWeakSender<Channels, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut state = self.0.state.lock();
        (state.senders_count > 0).then(|| {
            state.senders_count += 1;
            Sender(Arc::clone(&self.0))
        })
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Receiver<T> {
    #[inline]
    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let is_registered = self.waker.as_ref().is_some_and(|it| it.will_wake(cx.waker()));
        if is_registered && self.shared.is_waiting.load(Ordering::Acquire) {
            return Poll::Pending;
        }
        self.poll_queue(cx, is_registered)
    }

    #[inline(never)]
    fn poll_queue(&mut self, cx: &mut Context<'_>, is_registered: bool) -> Poll<Option<T>> {
        // A long queue must not keep other tasks from running.
        let budget = std::task::ready!(coop::poll_proceed(cx));
        let mut state = self.shared.state.lock();
        match self.shared.pop(&mut state) {
            Err(TryRecvError::Empty) => {
                if !is_registered {
                    self.waker = Some(cx.waker().clone());
                    state.receiver.clone_from(&self.waker);
                }
                self.shared.is_waiting.store(true, Ordering::Release);
                Poll::Pending
            }
            result => {
                budget.made_progress();
                Poll::Ready(result.ok())
            }
        }
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|cx| self.poll_recv(cx))
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        if self.shared.is_waiting.load(Ordering::Acquire) {
            return Err(TryRecvError::Empty);
        }
        self.shared.pop(&mut self.shared.state.lock())
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        (state.has_receiver, state.receiver) = (false, None);
        state.senders.drain(..).for_each(Waker::wake);
        let messages = std::mem::take(&mut state.queue);
        // A message may contain a sender of this channel.
        drop(state);
        drop(messages);
    }
}
