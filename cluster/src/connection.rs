//! I/O of one connection after its handshake, for both ends: a single task writes queued messages and reads
//! incoming ones. With two tasks, a reply that is ready immediately would need a second wake-up.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::{Context, Poll};

use bytes::BytesMut;
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::frame::{Decoder, Encoder, FrameError, FrameType, Message};
use crate::{BoxStream, RarelyReady};

/// Buffer space for each read.
pub(crate) const READ_BYTES: usize = 64 * 1024;

/// Reads and writes for large messages after which other tasks run: at most 2 MiB.
const LARGE_STEPS_COUNT: usize = 8;

/// Number of keep-alive ticks without received data after which a ping is sent. A tick is a fifth of that
/// time.
pub(crate) const PING_TICKS: u32 = 5;

/// Number of ticks without received data after which a connection, or a node, counts as unresponsive: twice
/// the time until a ping.
pub(crate) const UNRESPONSIVE_TICKS: u32 = 2 * PING_TICKS;

/// Interface between the I/O task and the end of the connection that it serves.
pub(crate) trait ConnectionHandler: Send + Sync {
    /// Moves queued messages to the encoder.
    fn take_queued(&self, encoder: &mut Encoder);

    /// Ready when messages are queued, or when reading may continue.
    fn poll_changed(&self, cx: &mut Context<'_>) -> Poll<()>;

    /// Releases this part of the queue limit.
    fn release_quota(&self, cost: usize);

    /// Returns true if more data may be read now.
    fn may_read(&self) -> bool;

    /// Handles a message; `false` if this end never gets such messages.
    fn handle_message(&self, message: Message) -> bool;
}

/// Reason why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseReason {
    #[error("closed by this node")]
    ClosedLocally,
    #[error("closed by the peer")]
    ClosedByPeer,
    #[error("replaced: the peer did not respond")]
    Replaced,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("invalid data from the peer: {0}")]
    Frame(#[from] FrameError),
    #[error("unexpected message type from the peer")]
    UnexpectedMessage,
}

/// Keep-alive state of a connection, and the token that closes it.
#[derive(Default)]
pub(crate) struct KeepAlive {
    has_received: AtomicBool,
    /// Reading is paused on purpose, so missing data means nothing.
    reading_paused: AtomicBool,
    missed_ticks: AtomicU32,
    ping_due: AtomicBool,
    waker: AtomicWaker,
    /// Notified at each tick at which the connection is unresponsive.
    unresponsive: Notify,
    pub(crate) closed: CancellationToken,
}

impl KeepAlive {
    pub(crate) fn new(closed: CancellationToken) -> Self {
        Self { closed, ..Self::default() }
    }

    /// Counts one tick. Sends a ping if nothing was received, and closes the connection after
    /// `missed_ticks_max` ticks without data. Ticks are counted instead of time, so that a pause of this
    /// process counts as one tick and does not make all peers look unresponsive. Returns true if data was
    /// received, or reading was paused.
    pub(crate) fn tick(&self, missed_ticks_max: u32) -> bool {
        if self.has_received.swap(false, Ordering::Relaxed)
            || self.reading_paused.load(Ordering::Relaxed)
        {
            self.missed_ticks.store(0, Ordering::Relaxed);
            return true;
        }
        let missed_ticks = self.missed_ticks.fetch_add(1, Ordering::Relaxed) + 1;
        if missed_ticks >= UNRESPONSIVE_TICKS {
            self.unresponsive.notify_one();
        }
        if missed_ticks >= missed_ticks_max {
            self.closed.cancel();
        } else if missed_ticks.is_multiple_of(PING_TICKS) {
            self.ping_due.store(true, Ordering::Relaxed);
            self.waker.wake();
        }
        false
    }

    /// Waits for the next tick at which the connection is unresponsive.
    pub(crate) async fn wait_unresponsive(&self) {
        self.unresponsive.notified().await;
    }

    /// Returns true if the connection is still unresponsive.
    pub(crate) fn is_unresponsive(&self) -> bool {
        !self.has_received.load(Ordering::Relaxed)
            && self.missed_ticks.load(Ordering::Relaxed) >= UNRESPONSIVE_TICKS
    }

    fn poll_ping(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.waker.register(cx.waker());
        if self.ping_due.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Size limits that both ends agreed on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeLimits {
    /// Largest message that this end accepts.
    pub(crate) received_bytes_max: usize,
    /// Largest message that the other end accepts.
    pub(crate) sent_bytes_max: usize,
}

/// Runs one connection until it is closed.
pub(crate) async fn run_connection(
    mut stream: BoxStream,
    handler: &impl ConnectionHandler,
    keep_alive: &KeepAlive,
    sizes: SizeLimits,
) -> CloseReason {
    let mut encoder = Encoder::new(sizes.sent_bytes_max);
    let mut decoder = Decoder::new(sizes.received_bytes_max);
    let mut input = BytesMut::with_capacity(READ_BYTES);
    // One pong answers all earlier pings: a peer that sends pings but does not read must not fill our memory.
    let mut pong_due = false;
    let closed = pin!(keep_alive.closed.cancelled());
    let mut closed = RarelyReady::new(closed);
    let mut large_steps_count = 0_usize;
    loop {
        if decoder.unfinished_bytes > 0 || encoder.has_unfinished() {
            large_steps_count += 1;
            if large_steps_count.is_multiple_of(LARGE_STEPS_COUNT) {
                tokio::task::yield_now().await;
            }
        }
        if !encoder.is_filled() {
            if keep_alive.ping_due.swap(false, Ordering::Relaxed) {
                encoder.put(Message::empty(FrameType::Ping));
            }
            if std::mem::take(&mut pong_due) {
                encoder.put(Message::empty(FrameType::Pong));
            }
            handler.take_queued(&mut encoder);
            handler.release_quota(encoder.fill());
        }
        let may_read = handler.may_read();
        keep_alive.reading_paused.store(!may_read, Ordering::Relaxed);
        let progress = poll_fn(|cx| {
            if Pin::new(&mut closed).poll(cx).is_ready() {
                return Poll::Ready(Err(CloseReason::ClosedLocally));
            }
            let mut has_progress = poll_write(&mut stream, &mut encoder, cx)?;
            if may_read && poll_read(&mut stream, &mut input, cx)? {
                keep_alive.has_received.store(true, Ordering::Relaxed);
                has_progress = true;
            }
            if !encoder.is_filled() {
                // TLS keeps the bytes that did not fit into the socket. Reading must not wait for them.
                let _is_flushed = Pin::new(&mut stream).poll_flush(cx)?;
                has_progress |=
                    keep_alive.poll_ping(cx).is_ready() | handler.poll_changed(cx).is_ready();
            }
            if has_progress { Poll::Ready(Ok(())) } else { Poll::Pending }
        });
        if let Err(reason) = progress.await {
            return reason;
        }
        match dispatch_messages(&mut input, &mut decoder, handler) {
            Ok(pinged) => pong_due |= pinged,
            Err(reason) => return reason,
        }
    }
}

fn poll_write(
    stream: &mut BoxStream,
    encoder: &mut Encoder,
    cx: &mut Context<'_>,
) -> Result<bool, CloseReason> {
    if !encoder.is_filled() {
        return Ok(false);
    }
    let written = match encoder.only_slice() {
        // `send` is a shorter path through the kernel than `writev`.
        Some(slice) => Pin::new(stream).poll_write(cx, slice),
        None => {
            let (slices, count) = encoder.slices();
            Pin::new(stream).poll_write_vectored(cx, &slices[..count])
        }
    };
    let Poll::Ready(written) = written else { return Ok(false) };
    match written? {
        0 => Err(CloseReason::ClosedByPeer),
        bytes => {
            encoder.advance(bytes);
            Ok(true)
        }
    }
}

fn poll_read(
    stream: &mut BoxStream,
    input: &mut BytesMut,
    cx: &mut Context<'_>,
) -> Result<bool, CloseReason> {
    // The start of the buffer is still in the processor's caches.
    let is_reset = input.is_empty() && input.try_reclaim(READ_BYTES);
    if !is_reset && input.capacity() - input.len() < READ_BYTES / 4 {
        input.reserve(READ_BYTES);
    }
    match pin!(stream.read_buf(input)).poll(cx) {
        Poll::Pending => Ok(false),
        // Peers do not announce the end of a TLS session: frames have lengths, so truncation is harmless.
        Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(CloseReason::ClosedByPeer)
        }
        Poll::Ready(read) => match read? {
            0 => Err(CloseReason::ClosedByPeer),
            _ => Ok(true),
        },
    }
}

/// Passes on the received messages, as far as reading is allowed. Returns true if a ping was received.
fn dispatch_messages(
    input: &mut BytesMut,
    decoder: &mut Decoder,
    handler: &impl ConnectionHandler,
) -> Result<bool, CloseReason> {
    let mut pinged = false;
    while !input.is_empty()
        && handler.may_read()
        && let Some(message) = decoder.decode(input)?
    {
        match message.frame_type {
            FrameType::Ping => pinged = true,
            FrameType::Pong => {}
            FrameType::Call
            | FrameType::OneWay
            | FrameType::Reply
            | FrameType::Refusal
            | FrameType::NoReply => {
                if !handler.handle_message(message) {
                    return Err(CloseReason::UnexpectedMessage);
                }
            }
        }
    }
    Ok(pinged)
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, Bytes};
    use parking_lot::Mutex;
    use tokio::io::{AsyncWriteExt, DuplexStream};

    use super::*;

    const SIZES: SizeLimits = SizeLimits { received_bytes_max: 1 << 20, sent_bytes_max: 1 << 20 };

    /// Accepts calls and sends nothing.
    #[derive(Default)]
    struct SilentHandler(Mutex<Vec<Bytes>>);

    impl ConnectionHandler for SilentHandler {
        fn take_queued(&self, _encoder: &mut Encoder) {}

        fn poll_changed(&self, _cx: &mut Context<'_>) -> Poll<()> {
            Poll::Pending
        }

        fn release_quota(&self, _cost: usize) {}

        fn may_read(&self) -> bool {
            true
        }

        fn handle_message(&self, message: Message) -> bool {
            self.0.lock().push(message.body);
            message.frame_type == FrameType::Call
        }
    }

    fn frame(frame_type: FrameType, body: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        frame.put_u32(u32::try_from(10 + body.len()).unwrap());
        frame.put_slice(&[1, frame_type as u8, 0, 0, 0, 0, 0, 0, 0, 0]);
        frame.put_slice(body);
        frame
    }

    /// Writes these bytes to a connection. Returns its close reason and the number of messages before that.
    async fn close_reason_after(written: &[u8]) -> (String, usize) {
        let (handler, keep_alive) = (SilentHandler::default(), KeepAlive::default());
        let (mut local, remote) = tokio::io::duplex(1 << 20);
        local.write_all(written).await.unwrap();
        local.shutdown().await.unwrap();
        let reason = run_connection(Box::new(remote), &handler, &keep_alive, SIZES).await;
        (reason.to_string(), handler.0.into_inner().len())
    }

    #[tokio::test]
    async fn invalid_data_closes_the_connection() {
        let call = frame(FrameType::Call, b"hello");
        let check = async |written: Vec<u8>, reason: &str, received: usize| {
            assert_eq!(close_reason_after(&written).await, (reason.to_owned(), received));
        };
        check([&call[..], &call[..9]].concat(), "closed by the peer", 1).await;
        check(call[..2].to_vec(), "closed by the peer", 0).await;
        let garbage = [&call[..], &b"*1\r\n$4\r\nPING\r\n"[..]].concat();
        check(
            garbage,
            "invalid data from the peer: frame of 707857674 bytes is outside the limits",
            1,
        )
        .await;
        let reply = frame(FrameType::Reply, b"to nothing");
        check(reply, "unexpected message type from the peer", 1).await;
    }

    #[tokio::test]
    async fn pings_are_answered_and_sent_after_missed_ticks() {
        let (handler, keep_alive) = (SilentHandler::default(), KeepAlive::default());
        let (mut local, remote) = tokio::io::duplex(1 << 20);
        let next = async |local: &mut DuplexStream| {
            let mut frame = [0; 14];
            local.read_exact(&mut frame).await.unwrap();
            frame[5]
        };
        let peer = async {
            local.write_all(&frame(FrameType::Ping, b"")).await.unwrap();
            assert_eq!(next(&mut local).await, FrameType::Pong as u8);
            // The first tick has received data; the fourth tick after it sends a ping.
            assert!(keep_alive.tick(12));
            assert!((0..PING_TICKS).all(|_| !keep_alive.tick(12)));
            assert_eq!(next(&mut local).await, FrameType::Ping as u8);
            assert!((0..12).all(|_| !keep_alive.tick(12)));
        };
        let connection = run_connection(Box::new(remote), &handler, &keep_alive, SIZES);
        let (reason, ()) = tokio::join!(connection, peer);
        assert!(matches!(reason, CloseReason::ClosedLocally), "{reason}");
    }
}
