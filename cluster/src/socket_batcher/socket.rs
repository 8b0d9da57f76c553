//! A socket of a batcher: its buffers, its stream for the session, and its part in a batch.
//!
//! tokio wakes the socket, not its session. That queues it for the next batch, after which the session is woken.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::{Direction, Queue, TRANSFER_BYTES_MAX};

/// An empty buffer keeps this much memory.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// Duration and interval of probes: writes to a socket that is not ready. They are short, because they never yield.
const PROBE_TIME: Duration = Duration::from_millis(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Socket<T> {
    owner: T,
    queue: Arc<Queue<T>>,
    /// By [`Direction`]. So a socket is in a batch at most once.
    is_queued: [AtomicBool; 2],
    state: Mutex<State>,
}

struct State {
    stream: TcpStream,
    /// Bytes that were received in a batch, and not yet read by the session.
    received: Vec<u8>,
    /// Bytes that the session has written, and that are not yet sent.
    unsent: Vec<u8>,
    /// The first error of a batch. The kernel reports it only once.
    error: Option<ErrorKind>,
    /// The start of the last probe.
    probed_at: Instant,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// By [`Direction`]: the wakers for tokio.
    on_ready: [Waker; 2],
}

/// Queues a socket. It is weak, because the socket owns the place where tokio keeps it.
struct OnReady<T>(Weak<Socket<T>>, Direction);

/// The session's end of a socket.
pub(super) struct BatchedStream<T>(Arc<Socket<T>>);

impl<T: Send + Sync + 'static> BatchedStream<T> {
    pub(super) fn new(stream: TcpStream, owner: T, queue: Arc<Queue<T>>) -> Self {
        Self(Arc::new_cyclic(|socket| {
            let waker = |direction| Arc::new(OnReady(Weak::clone(socket), direction)).into();
            let state = Mutex::new(State {
                stream,
                received: Vec::new(),
                unsent: Vec::new(),
                error: None,
                probed_at: Instant::now(),
                reader: None,
                writer: None,
                on_ready: [Direction::Receive, Direction::Send].map(waker),
            });
            Socket { owner, queue, is_queued: Default::default(), state }
        }))
    }
}

impl<T: Send + Sync + 'static> Wake for OnReady<T> {
    fn wake(self: Arc<Self>) {
        if let Some(socket) = self.0.upgrade() {
            socket.enqueue(self.1);
        }
    }
}

impl<T> Socket<T> {
    fn enqueue(self: &Arc<Self>, direction: Direction) {
        if !self.is_queued[direction as usize].swap(true, Ordering::AcqRel) {
            self.queue.push(direction, Arc::clone(self));
        }
    }

    fn dequeue(&self, direction: Direction) -> MutexGuard<'_, State> {
        self.is_queued[direction as usize].store(false, Ordering::Release);
        self.state.lock()
    }

    pub(super) fn send(&self) {
        let _continued_later = self.dequeue(Direction::Send).poll_send();
    }

    /// Lets the session receive by itself.
    pub(super) fn wake_reader(&self) {
        self.dequeue(Direction::Receive).reader.iter().for_each(Waker::wake_by_ref);
    }
}

impl State {
    fn check_error(&self) -> io::Result<()> {
        self.error.map_or(Ok(()), |kind| Err(kind.into()))
    }

    fn fail(&mut self, error: &io::Error) {
        self.error.get_or_insert(error.kind());
        self.unsent = Vec::new();
        self.reader.iter().for_each(Waker::wake_by_ref);
    }

    /// Sends the unsent bytes. If the socket is full, a later batch continues.
    fn poll_send(&mut self) -> Poll<()> {
        while !self.unsent.is_empty() {
            let cx = &mut Context::from_waker(&self.on_ready[Direction::Send as usize]);
            match ready!(poll_write(&mut self.stream, &mut self.probed_at, cx, &self.unsent)) {
                Ok(0) => self.fail(&ErrorKind::WriteZero.into()),
                Ok(count) => consume(&mut self.unsent, count),
                Err(error) => self.fail(&error),
            }
        }
        self.writer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer = None;
        if self.poll_send().is_pending() {
            self.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(self.check_error())
    }

    /// The end of the stream is left for the session to read.
    fn receive(&mut self, buffer: &mut [u8]) {
        let cx = &mut Context::from_waker(&self.on_ready[Direction::Receive as usize]);
        let mut buffer = ReadBuf::new(buffer);
        match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
            Poll::Ready(Ok(())) => self.received.extend_from_slice(buffer.filled()),
            Poll::Ready(Err(error)) => self.fail(&error),
            Poll::Pending => {}
        }
    }
}

/// Receives for the sockets whose sessions have read all earlier bytes, and wakes the sessions.
pub(super) fn receive_all<T>(
    sockets: &[Arc<Socket<T>>],
    buffer: &mut [u8],
    on_received: &mut impl FnMut(&mut dyn Iterator<Item = (&T, &[u8])>),
) {
    let mut states = Vec::with_capacity(sockets.len());
    for socket in sockets {
        let mut state = socket.dequeue(Direction::Receive);
        state.reader.iter().for_each(Waker::wake_by_ref);
        if state.received.is_empty() && state.reader.is_some() {
            state.receive(buffer);
            states.push((&socket.owner, state));
        }
    }
    on_received(&mut states.iter().map(|(owner, state)| (*owner, state.received.as_slice())));
}

/// Linux reports a full socket as ready only when a third of its buffer is free, which can take minutes. A probe finds less
/// space, so a caller that polls again sees the progress of a slow client.
fn poll_write(
    stream: &mut TcpStream,
    probed_at: &mut Instant,
    cx: &mut Context<'_>,
    bytes: &[u8],
) -> Poll<io::Result<usize>> {
    if let Poll::Ready(result) = Pin::new(&mut *stream).poll_write(cx, bytes) {
        return Poll::Ready(result);
    }
    match probed_at.elapsed() {
        elapsed if elapsed >= PROBE_INTERVAL => *probed_at = Instant::now(),
        elapsed if elapsed >= PROBE_TIME => return Poll::Pending,
        _ => {}
    }
    match SockRef::from(&*stream).send(bytes) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

fn consume(buffer: &mut Vec<u8>, count: usize) {
    if count < buffer.len() {
        buffer.drain(..count);
    } else if buffer.capacity() > KEPT_BYTES_MAX {
        *buffer = Vec::new();
    } else {
        buffer.clear();
    }
}

impl<T> AsyncRead for BatchedStream<T> {
    /// Does not wait for a batch if tokio knows that the socket is readable or closed.
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let state = &mut *self.0.state.lock();
        if !state.received.is_empty() {
            let count = state.received.len().min(buffer.remaining());
            buffer.put_slice(&state.received[..count]);
            consume(&mut state.received, count);
            return Poll::Ready(Ok(()));
        }
        state.check_error()?;
        state.reader.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        let cx = &mut Context::from_waker(&state.on_ready[Direction::Receive as usize]);
        Pin::new(&mut state.stream).poll_read(cx, buffer)
    }
}

impl<T> AsyncWrite for BatchedStream<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.state.lock();
        state.check_error()?;
        if state.unsent.len() + bytes.len() > TRANSFER_BYTES_MAX {
            ready!(state.poll_flush(cx))?;
            let State { stream, probed_at, .. } = &mut *state;
            return poll_write(stream, probed_at, cx, bytes);
        }
        state.unsent.extend_from_slice(bytes);
        self.0.enqueue(Direction::Send);
        Poll::Ready(Ok(bytes.len()))
    }

    /// Written bytes are sent without a further call, like those in the kernel's buffer.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.state.lock();
        ready!(state.poll_flush(cx))?;
        Pin::new(&mut state.stream).poll_shutdown(cx)
    }
}

impl<T> Drop for BatchedStream<T> {
    /// Sends what fits into the socket, as a plain write would have done.
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        (state.reader, state.writer) = (None, None);
        if !state.unsent.is_empty()
            && let Ok(count) = SockRef::from(&state.stream).send(&state.unsent)
        {
            consume(&mut state.unsent, count);
        }
    }
}
