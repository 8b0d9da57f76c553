//! The socket of a client: it keeps receiving while replies wait.
//!
//! Many clients send a whole pipeline before they read, so a server that only waited for them would wait for ever. Their
//! requests are queued, within the budget of all clients. Redis executes them at once, and queues the replies. Here that
//! happens only as far as the replies are smaller than the requests: a few bytes can ask for gigabytes.
//!
//! Timeouts count the time in which no byte moves in either direction.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use scatterhoard_cluster::BoxStream;
use scatterhoard_resp::AuthState;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::server::buffer::{BufferBudget, Queues, QueuesHandle};
use crate::server::clients::Client;
use crate::tls::poll_append;

/// Bytes read at once. Pipelines of small commands fill it; larger values grow the buffer in steps.
pub(super) const READ_BYTES: usize = 16 << 10;

/// Bytes that are written, and reads that are queued, before other tasks run.
const SLICE_BYTES_MAX: usize = 2 << 20;
const SLICE_READS_COUNT_MAX: usize = 8;

/// A client with unread replies is closed after it has neither read nor sent for this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A client counts as reading for this time after it has taken replies. A full socket is also tried at this interval.
const READING_TIME: Duration = Duration::from_millis(250);

/// With larger queues, nothing is received from a client that is reading. It is slowed down instead of closed. Each
/// multiple needs another [`READING_TIME`] of silence, so that a pause of a reader does not fill the budget.
const READING_QUEUES_BYTES_MAX: usize = 16 << 20;

/// Limits for discarding requests after a fatal error: the largest request of Redis, and a pause of the client.
const DISCARDED_BYTES_MAX: usize = 1 << 30;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The end of a wait for a client that does not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    /// All replies are sent.
    Sent,
    /// The same, or queued requests may be executed. Then the caller must send again before it waits for anything.
    MayExecute,
}

pub(super) struct ClientSocket {
    transfer: Transfer,
    queues: QueuesHandle,
    client: Arc<Client>,
}

/// The state that moves bytes between the stream and the queues.
struct Transfer {
    stream: BoxStream,
    /// True while replies wait in the queue or in the stream.
    has_unsent: bool,
    /// True if no more requests can arrive. The client may still read.
    has_ended: bool,
    /// Requests that have arrived since the client last took replies.
    credit_bytes: usize,
    moved_at: Instant,
}

impl ClientSocket {
    pub(super) fn new(stream: BoxStream, budget: &Arc<BufferBudget>, client: &Arc<Client>) -> Self {
        let transfer = Transfer {
            stream,
            has_unsent: false,
            has_ended: false,
            credit_bytes: 0,
            moved_at: client.connected,
        };
        Self { transfer, queues: QueuesHandle::new(budget, client), client: Arc::clone(client) }
    }

    pub(super) fn into_stream(self) -> BoxStream {
        self.transfer.stream
    }

    /// Returns true if requests or replies are queued.
    pub(super) fn has_queued(&self) -> bool {
        !self.queues.is_empty()
    }

    /// Appends the next requests, and returns their size: 0 at the end. Allocates nothing while it waits. Cancel safe.
    pub(super) fn read(&mut self, buffer: &mut Vec<u8>) -> impl Future<Output = io::Result<usize>> {
        poll_fn(move |cx| {
            if self.has_queued() {
                Poll::Ready(self.read_queued(buffer))
            } else if self.transfer.has_ended {
                Poll::Ready(Ok(0))
            } else if buffer.capacity() - buffer.len() >= READ_BYTES {
                pin!(self.transfer.stream.read_buf(buffer)).poll(cx)
            } else {
                poll_append(cx, &mut self.transfer.stream, buffer)
            }
        })
    }

    #[cold]
    fn read_queued(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        Ok(self.queues.update(|queues| {
            let count = queues.requests.front().len().min(READ_BYTES);
            buffer.extend_from_slice(&queues.requests.front()[..count]);
            queues.requests.consume(count);
            if !self.transfer.has_unsent {
                queues.read_at = Instant::now();
            }
            count
        })?)
    }

    /// Queues requests until the client has closed its side, or is closed for their memory. Cancel safe.
    pub(super) async fn queue_until_closed(&mut self) {
        poll_fn(|cx| match self.queues.update(|queues| self.transfer.receive(cx, queues)) {
            Ok(()) if !self.transfer.has_ended => Poll::Pending,
            Ok(()) | Err(_) => Poll::Ready(()),
        })
        .await;
    }

    /// Writes without waiting. If that is not enough, returns the number of written bytes, for [`Self::send_rest`].
    pub(super) async fn try_send(&mut self, out: &[u8]) -> io::Result<Option<usize>> {
        if self.transfer.has_unsent || out.is_empty() {
            return Ok(self.transfer.has_unsent.then_some(0));
        }
        let mut written = 0;
        let mut write = |cx: &mut Context<'_>| {
            let end = out.len().min(SLICE_BYTES_MAX);
            while written < end {
                written += ready!(self.transfer.poll_write(cx, &out[written..end]))?;
            }
            // TLS keeps the bytes that a full socket has not taken.
            Pin::new(&mut self.transfer.stream).poll_flush(cx)
        };
        let is_flushed = poll_fn(|cx| Poll::Ready(write(cx))).await?.is_ready();
        Ok((!is_flushed || written < out.len()).then_some(written))
    }

    /// Sends replies without their first `written` bytes, and queues the requests that arrive meanwhile.
    pub(super) async fn send_rest(
        &mut self,
        out: Vec<u8>,
        written: usize,
        until: Until,
        auth_state: AuthState,
    ) -> io::Result<()> {
        let Self { transfer, queues, client } = self;
        transfer.moved_at = Instant::now();
        queues.update(|queues| {
            queues.replies.push(out);
            queues.replies.consume(written);
            if !std::mem::replace(&mut transfer.has_unsent, true) {
                transfer.record_read(queues);
            }
        })?;
        tokio::task::yield_now().await;
        while transfer.moved_at.elapsed() < STALL_TIMEOUT {
            let exchange = poll_fn(|cx| {
                queues.update(|queues| transfer.poll_exchange(cx, queues, until, auth_state))?
            });
            if let Ok(result) = timeout(READING_TIME, exchange).await {
                return result;
            }
        }
        warn!(client = %client.addr, timeout = ?STALL_TIMEOUT, "client closed: it does not read its replies");
        Err(ErrorKind::TimedOut.into())
    }

    /// Sends the last bytes of the stream, and closes this side.
    pub(super) async fn shutdown(&mut self) {
        let (mut input, mut output) = tokio::io::split(&mut self.transfer.stream);
        let make_room = async {
            discard(&mut input).await;
            tokio::time::sleep(STALL_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            _closed_anyway = output.shutdown() => {}
            () = make_room => {}
        }
    }
}

impl Transfer {
    fn poll_exchange(
        &mut self,
        cx: &mut Context<'_>,
        queues: &mut Queues,
        until: Until,
        auth_state: AuthState,
    ) -> Poll<io::Result<()>> {
        if self.poll_send(cx, queues)?.is_ready() {
            self.has_unsent = false;
            return Poll::Ready(Ok(()));
        }
        if auth_state == AuthState::Unauthenticated {
            // Strangers must not take the memory of other clients.
            return Poll::Pending;
        }
        let may_execute = |this: &Self, queues: &Queues| {
            until == Until::MayExecute
                && !queues.requests.is_empty()
                && queues.replies.held_bytes() <= this.credit_bytes
        };
        let is_throttled = queues.read_at.elapsed()
            < READING_TIME * (queues.held_bytes() / READING_QUEUES_BYTES_MAX) as u32;
        if !is_throttled && !may_execute(self, queues) {
            self.receive(cx, queues);
        }
        if may_execute(self, queues) { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>, queues: &mut Queues) -> Poll<io::Result<()>> {
        let mut left_bytes = SLICE_BYTES_MAX;
        while !queues.replies.is_empty() {
            if left_bytes == 0 {
                wake_after_turn(cx);
                return Poll::Pending;
            }
            let front = queues.replies.front();
            let count = ready!(self.poll_write(cx, &front[..front.len().min(left_bytes)]))?;
            queues.replies.consume(count);
            left_bytes -= count;
            self.record_read(queues);
        }
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(match ready!(Pin::new(&mut self.stream).poll_write(cx, bytes)) {
            Ok(0) => Err(ErrorKind::WriteZero.into()),
            result => result,
        })
    }

    fn record_read(&mut self, queues: &mut Queues) {
        self.moved_at = Instant::now();
        self.credit_bytes = 0;
        queues.read_at = self.moved_at;
    }

    /// Queues a slice of the requests that have arrived. The task is woken for further ones.
    fn receive(&mut self, cx: &mut Context<'_>, queues: &mut Queues) {
        for _ in 0..SLICE_READS_COUNT_MAX {
            if self.has_ended {
                return;
            }
            let mut piece = Vec::new();
            match poll_append(cx, &mut self.stream, &mut piece) {
                Poll::Pending => return,
                // With TLS, a client that only closes its side causes an error.
                Poll::Ready(Ok(0) | Err(_)) => self.has_ended = true,
                Poll::Ready(Ok(count)) => {
                    queues.requests.push(piece);
                    self.credit_bytes += count;
                    self.moved_at = Instant::now();
                }
            }
        }
        wake_after_turn(cx);
    }
}

/// Discards requests until the client closes or pauses. A close with unread requests would reset the connection, and a
/// client that is still sending would never read its error.
pub(super) async fn discard(stream: &mut (impl AsyncRead + Unpin)) {
    let (mut buffer, mut bytes) = (Vec::with_capacity(READ_BYTES), 0);
    while bytes < DISCARDED_BYTES_MAX
        && let Ok(Ok(count @ 1..)) = timeout(DISCARD_TIMEOUT, stream.read_buf(&mut buffer)).await
    {
        bytes += count;
        buffer.clear();
    }
}

/// Schedules this task after the next turn of the event loop.
fn wake_after_turn(cx: &mut Context<'_>) {
    let _pending = pin!(tokio::task::yield_now()).poll(cx);
}

#[cfg(test)]
mod tests;
