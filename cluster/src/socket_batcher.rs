//! Batched I/O for the client connections of one thread: a turn of the event loop receives for all that are readable, lets
//! their sessions run, and then sends for all.
//!
//! So the owner sees all requests of a turn before the first one is executed, the kernel's code and ours do not evict each
//! other from the processor's caches, and a client with many connections is woken less often. A session that does not read
//! stops its client as with a plain socket.
//!
//! With io_uring, each step would be one system call. That saves at most a tenth of the CPU time, which is not worth unsafe
//! code and a second path that most containers forbid.
#![expect(
    clippy::disallowed_types,
    reason = "this is the system's side of the network abstraction"
)]

mod socket;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::unconstrained;
use tokio_util::sync::CancellationToken;

use self::socket::{BatchedStream, Socket};
use crate::{Accepted, BoxStream, RarelyReady, Tasks};

/// Maximum number of sockets that are locked together.
const BATCH_COUNT_MAX: usize = 64;

/// Maximum size of a batched receive or send. A larger one is not worth a copy.
const TRANSFER_BYTES_MAX: usize = 16 << 10;

/// Serves the sockets of one runtime. Each has a value of type `T`, which identifies it to the owner.
pub struct SocketBatcher<T> {
    runtime: Handle,
    /// `None` in a runtime with several threads, which one task for all sockets would serialize.
    queue: Option<Arc<Queue<T>>>,
}

/// The sockets that have something to do.
struct Queue<T>(Mutex<Queued<T>>);

struct Queued<T> {
    /// By [`Direction`].
    sockets: [Vec<Arc<Socket<T>>>; 2],
    waker: Option<Waker>,
    is_waiting: bool,
    is_closed: bool,
}

#[derive(Clone, Copy)]
enum Direction {
    Receive,
    Send,
}

/// The state of the task that makes the system calls.
struct Driver<T, F> {
    queue: Arc<Queue<T>>,
    buffer: Box<[u8]>,
    sockets: [Vec<Arc<Socket<T>>>; 2],
    on_received: F,
}

impl<T: Send + Sync + 'static> SocketBatcher<T> {
    /// Starts a batcher in this runtime, until `shutdown`. `on_received` sees the new bytes of the sockets of a batch,
    /// if there are several, before their sessions do. It must not use their streams.
    pub fn start(
        (runtime, tasks): (Handle, &Tasks),
        shutdown: CancellationToken,
        on_received: impl FnMut(&mut dyn Iterator<Item = (&T, &[u8])>) + Send + 'static,
    ) -> Self {
        if runtime.runtime_flavor() != RuntimeFlavor::CurrentThread {
            return Self { runtime, queue: None };
        }
        let queued = Queued {
            sockets: Default::default(),
            waker: None,
            is_waiting: false,
            is_closed: false,
        };
        let queue = Arc::new(Queue(Mutex::new(queued)));
        let mut driver = Driver {
            queue: Arc::clone(&queue),
            buffer: vec![0; TRANSFER_BYTES_MAX].into(),
            sockets: Default::default(),
            on_received,
        };
        runtime.spawn(tasks.track(async move {
            let stopped = pin!(shutdown.cancelled());
            tokio::select! {
                            biased;
                            // A turn is limited by the events that tokio takes from the kernel at once.
            () = unconstrained(poll_fn(|cx| driver.poll(cx))) => {}
                            () = RarelyReady::new(stopped) => {}
                        }
        }));
        Self { runtime, queue: Some(queue) }
    }

    /// The runtime in which the streams must be used.
    #[must_use]
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns the stream of a connection. A write may return before its bytes are sent: only `shutdown` waits
    /// for a client that reads slowly.
    ///
    /// # Errors
    /// The runtime cannot watch the socket.
    pub fn adopt(&self, accepted: Accepted, owner: T) -> io::Result<BoxStream> {
        let _entered = self.runtime.enter();
        match (accepted, &self.queue) {
            (Accepted::Socket(socket), Some(queue)) => {
                let stream = TcpStream::from_std(socket)?;
                Ok(Box::new(BatchedStream::new(stream, owner, Arc::clone(queue))))
            }
            (accepted, _) => accepted.into_stream(),
        }
    }
}

impl<T> Queue<T> {
    fn push(&self, direction: Direction, socket: Arc<Socket<T>>) {
        let mut queued = self.0.lock();
        if !queued.is_closed {
            queued.sockets[direction as usize].push(socket);
            if std::mem::take(&mut queued.is_waiting) {
                queued.waker.iter().for_each(Waker::wake_by_ref);
            }
        }
    }
}

impl<T, F: FnMut(&mut dyn Iterator<Item = (&T, &[u8])>)> Driver<T, F> {
    /// Serves the queued sockets. Never ready.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut sockets = std::mem::take(&mut self.sockets);
        {
            let mut queued = self.queue.0.lock();
            std::mem::swap(&mut queued.sockets, &mut sockets);
            queued.is_waiting = true;
            queued.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        }
        sockets[Direction::Send as usize].iter().for_each(|socket| socket.send());
        for batch in sockets[Direction::Receive as usize].chunks(BATCH_COUNT_MAX) {
            match batch {
                [socket] => socket.wake_reader(),
                _ => socket::receive_all(batch, &mut self.buffer, &mut self.on_received),
            }
        }
        sockets.iter_mut().for_each(Vec::clear);
        self.sockets = sockets;
        Poll::Pending
    }
}

impl<T, F> Drop for Driver<T, F> {
    fn drop(&mut self) {
        let mut queued = self.queue.0.lock();
        (queued.is_closed, queued.waker) = (true, None);
        let sockets = std::mem::take(&mut queued.sockets);
        drop(queued);
        drop(sockets);
    }
}
