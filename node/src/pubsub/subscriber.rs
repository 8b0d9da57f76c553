//! Queue of the messages for one client until its session has sent them, and its output buffer limit.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use scatterhoard_command::TopicKind;
use scatterhoard_resp::{Encoder, Protocol};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Scope;
use super::wire::Message;
use crate::runtime_config::OutputLimit;

/// Memory of a frame in addition to its bytes.
const FRAME_EXTRA_BYTES: usize = 80;

/// Memory of a place in a queue whose capacity doubles.
const PLACE_BYTES: usize = 2 * size_of::<Arc<Frame>>();

/// Bytes that a session copies from the shared frames before it writes them, and lets other tasks run.
pub(super) const SLICE_BYTES_MAX: usize = 64 << 10;

/// A message in RESP2. All subscribers of a topic share it. It counts its own memory.
pub(super) struct Frame {
    encoded: Vec<u8>,
    total_bytes: Arc<AtomicUsize>,
}

impl Frame {
    pub(super) fn new(
        kind: TopicKind,
        name: &[u8],
        message: Message<'_>,
        total_bytes: &Arc<AtomicUsize>,
    ) -> Self {
        let Message { channel, payload, .. } = message;
        let words: &[&[u8]] = match kind {
            TopicKind::Channel => &[b"message", channel, payload],
            TopicKind::Pattern => &[b"pmessage", name, channel, payload],
            TopicKind::Shard => &[b"smessage", channel, payload],
        };
        let mut encoded = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
        let mut out = Encoder::new(&mut encoded, Protocol::Resp2);
        out.array(words.len());
        words.iter().for_each(|word| out.bulk(word));
        Self::from_encoded(encoded, total_bytes)
    }

    /// An array, which is a push in RESP3, or simple strings.
    pub(super) fn from_encoded(encoded: Vec<u8>, total_bytes: &Arc<AtomicUsize>) -> Self {
        total_bytes.fetch_add(encoded.capacity() + FRAME_EXTRA_BYTES, Ordering::Relaxed);
        Self { encoded, total_bytes: Arc::clone(total_bytes) }
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.encoded.capacity() + FRAME_EXTRA_BYTES, Ordering::Relaxed);
    }
}

/// Queued frames. Counts the memory of their places.
#[derive(Default)]
struct Frames(VecDeque<Arc<Frame>>);

impl Frames {
    fn push(&mut self, frame: &Arc<Frame>) {
        frame.total_bytes.fetch_add(PLACE_BYTES, Ordering::Relaxed);
        self.0.push_back(Arc::clone(frame));
    }

    fn remove_first(&mut self) {
        if let Some(frame) = self.0.pop_front() {
            frame.total_bytes.fetch_sub(PLACE_BYTES, Ordering::Relaxed);
        }
        if self.0.capacity() > 4 * self.0.len() {
            self.0.shrink_to(2 * self.0.len());
        }
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        if let Some(frame) = self.0.front() {
            frame.total_bytes.fetch_sub(self.0.len() * PLACE_BYTES, Ordering::Relaxed);
        }
    }
}

/// The part of a client that publishers use.
pub(crate) struct Subscriber {
    pub(super) id: u64,
    sees_cluster: AtomicBool,
    killed: CancellationToken,
    /// Number of subscriptions of each kind.
    pub(super) counts: [AtomicUsize; 3],
    queue: Mutex<Queue>,
    has_frames: AtomicBool,
    /// Bytes that the session has taken, but not yet written.
    sending_bytes: AtomicUsize,
    must_check: AtomicBool,
    session: AtomicWaker,
}

#[derive(Default)]
struct Queue {
    frames: Frames,
    /// Bytes of the first frame that the session has taken.
    offset: usize,
    /// Bytes that the session has not taken.
    bytes: usize,
    above_soft_limit_since: Option<Instant>,
    is_closed: bool,
}

impl Subscriber {
    /// `killed` closes the connection of the client.
    pub(crate) fn new(id: u64, scope: Scope, killed: CancellationToken) -> Self {
        Self {
            id,
            sees_cluster: AtomicBool::new(scope == Scope::Cluster),
            killed,
            counts: Default::default(),
            queue: Mutex::default(),
            has_frames: AtomicBool::new(false),
            sending_bytes: AtomicUsize::new(0),
            must_check: AtomicBool::new(false),
            session: AtomicWaker::new(),
        }
    }

    /// The nodes whose keyspace notifications it receives.
    pub(crate) fn scope(&self) -> Scope {
        if self.sees_cluster.load(Ordering::Relaxed) { Scope::Cluster } else { Scope::Node }
    }

    /// Sets the scope of new subscriptions. Existing ones need [`PubSub::update_scope`](super::PubSub::update_scope).
    pub(crate) fn set_scope(&self, scope: Scope) {
        self.sees_cluster.store(scope == Scope::Cluster, Ordering::Relaxed);
    }

    /// Number of subscriptions of this kind.
    pub(crate) fn count(&self, kind: TopicKind) -> usize {
        self.counts[kind as usize].load(Ordering::Relaxed)
    }

    /// Size of the messages that are not yet written to the connection.
    pub(crate) fn output_bytes(&self) -> usize {
        self.queue.lock().bytes + self.sending_bytes.load(Ordering::Relaxed)
    }

    /// Queues a frame. Returns false if this would exceed the limit: then the client must be closed.
    pub(super) fn push(&self, frame: &Arc<Frame>, limit: OutputLimit) -> bool {
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return true;
        }
        let bytes = queue.bytes + frame.encoded.len() + self.sending_bytes.load(Ordering::Relaxed);
        let reaches = |limit_bytes| limit_bytes > 0 && bytes as u64 >= limit_bytes;
        let since = reaches(limit.soft_bytes)
            .then(|| queue.above_soft_limit_since.unwrap_or_else(Instant::now));
        if reaches(limit.hard_bytes) || since.is_some_and(|it| it.elapsed() > limit.soft_time) {
            return false;
        }
        queue.above_soft_limit_since = since;
        queue.bytes += frame.encoded.len();
        queue.frames.push(frame);
        if queue.frames.0.len() == 1 {
            self.has_frames.store(true, Ordering::Release);
            self.session.wake();
        }
        true
    }

    /// Drops the queue and closes the connection. Returns false if this was done before.
    pub(crate) fn close(&self) -> bool {
        let closed = Queue { is_closed: true, ..Queue::default() };
        let queue = std::mem::replace(&mut *self.queue.lock(), closed);
        self.has_frames.store(false, Ordering::Release);
        self.killed.cancel();
        !queue.is_closed
    }

    /// Size of the queued messages. Costs one atomic load if there are none.
    pub(crate) fn queued_bytes(&self) -> usize {
        if self.has_frames.load(Ordering::Acquire) { self.queue.lock().bytes } else { 0 }
    }

    /// Appends all queued messages to `out`, or none if the subscriber is closed in the meantime.
    pub(crate) async fn drain(&self, protocol: Protocol, out: &mut Vec<u8>) {
        let (start, mut left_bytes) = (out.len(), self.queued_bytes());
        out.reserve(left_bytes);
        while let Some(bytes) = self.drain_slice(left_bytes, protocol, out) {
            left_bytes -= bytes;
            if left_bytes == 0 {
                return;
            }
            tokio::task::yield_now().await;
        }
        out.truncate(start);
    }

    /// Appends a slice of the next `left_bytes` to `out`, and returns its size, or `None` if they were dropped.
    /// A slice may end inside a message: nothing else may be sent until all [`Self::queued_bytes`] are taken.
    pub(crate) fn drain_slice(
        &self,
        left_bytes: usize,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Option<usize> {
        let bytes = left_bytes.min(SLICE_BYTES_MAX);
        if bytes == 0 {
            return Some(0);
        }
        out.reserve(bytes);
        let (mut queue, end) = (self.queue.lock(), out.len() + bytes);
        while out.len() < end {
            let (start, offset) = (out.len(), queue.offset);
            let rest = &queue.frames.0.front()?.encoded[offset..];
            let (part, rest) = rest.split_at(rest.len().min(end - start));
            out.extend_from_slice(part);
            // A push differs from an array only in its first byte.
            if offset == 0 && protocol == Protocol::Resp3 && out[start] == b'*' {
                out[start] = b'>';
            }
            if rest.is_empty() {
                queue.offset = 0;
                queue.frames.remove_first();
            } else {
                queue.offset += end - start;
            }
        }
        queue.bytes -= bytes;
        self.sending_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.has_frames.store(queue.bytes > 0, Ordering::Release);
        Some(bytes)
    }

    /// Records that the session has written all drained messages.
    pub(crate) fn record_written(&self) {
        if self.sending_bytes.load(Ordering::Relaxed) > 0 {
            self.sending_bytes.store(0, Ordering::Relaxed);
            let mut queue = self.queue.lock();
            if queue.bytes == 0 {
                queue.above_soft_limit_since = None;
            }
        }
    }

    /// Makes the session check its subscriptions before it sends more messages.
    pub(crate) fn request_check(&self) {
        self.must_check.store(true, Ordering::Release);
        self.session.wake();
    }

    pub(crate) fn must_check(&self) -> bool {
        self.must_check.load(Ordering::Acquire)
    }

    /// Returns true once after [`Self::request_check`].
    pub(crate) fn take_check(&self) -> bool {
        self.must_check.swap(false, Ordering::AcqRel)
    }

    /// Waits for messages or for a request to check. Only for the client's own session.
    pub(crate) async fn wait_for_work(&self) {
        poll_fn(|cx| {
            self.session.register(cx.waker());
            let has_work = self.has_frames.load(Ordering::Acquire) || self.must_check();
            if has_work { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
