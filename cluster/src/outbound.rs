//! Outbound connection to one peer, for one connection class: its send queue, pending calls and state.
//! Connects on demand. If connecting fails, queued messages are dropped, not sent later.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use crate::auth::Role;
use crate::connection::{CloseReason, ConnectionHandler, KeepAlive, SizeLimits, run_connection};
use crate::frame::{Encoder, FrameType, Message};
use crate::handshake::{self, DialTarget, HandshakeError, Hello};
use crate::peer_tls::Authenticated;
use crate::pending::{CallResult, PendingCalls};
use crate::registry::{LinkKey, Registry};
use crate::{BoxStream, ConnectionClass, RarelyReady, RpcError};

/// Maximum number of pending calls of one connection. Reached only if a caller ignores its replies.
const CALLS_COUNT_MAX: usize = 65_536;

/// Time in which an unresponsive connection may still receive data after another one was opened: if this
/// process or the peer was paused, both have data to read now.
const REPLACE_DELAY: Duration = Duration::from_millis(20);

/// Outbound connection to one peer, for one connection class.
pub(crate) struct Outbound {
    key: LinkKey,
    /// If true, the handshake names no cluster, so that a member of any cluster accepts it.
    pub(crate) omits_cluster: bool,
    queue_bytes_max: usize,
    message_bytes_max: usize,
    state: Mutex<State>,
    closed: CancellationToken,
}

#[derive(Default)]
struct State {
    phase: Phase,
    queue: VecDeque<Message>,
    queue_bytes: usize,
    /// Largest message that the other end accepts; known once connected.
    sent_bytes_max: usize,
    pending: PendingCalls,
    waker: Option<Waker>,
}

#[derive(Default)]
enum Phase {
    /// Never tried, or the last connection was stable.
    #[default]
    Idle,
    /// The last attempt failed.
    Failed { error: RpcError, retry_at: Instant, failures: u32 },
    /// The connection's task is running.
    Running { failures: u32 },
}

/// A pending call. If dropped, the call is removed: it is not sent if it has not been, and its reply is
/// ignored otherwise.
pub(crate) struct PendingCall {
    outbound: Arc<Outbound>,
    request: u64,
    receiver: oneshot::Receiver<CallResult>,
}

impl Outbound {
    pub(crate) fn new(key: LinkKey, shared: &Registry) -> Self {
        let limits = &shared.limits;
        let queue_bytes_max = match key.class {
            ConnectionClass::Control => limits.control_queue_bytes_max,
            ConnectionClass::Bulk => limits.bulk_queue_bytes_max,
        };
        Self {
            key,
            omits_cluster: false,
            queue_bytes_max,
            message_bytes_max: limits.message_bytes_max,
            state: Mutex::default(),
            closed: shared.shutdown.child_token(),
        }
    }

    /// Queues a call.
    pub(crate) fn call(
        self: &Arc<Self>,
        shared: &Arc<Registry>,
        kind: u8,
        body: Bytes,
    ) -> Result<PendingCall, RpcError> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        let must_start = self.admit(&mut state, &body)?;
        if state.pending.count() >= CALLS_COUNT_MAX {
            return Err(RpcError::NotSent("too many calls in flight".to_owned()));
        }
        let request = state.pending.insert(sender);
        let message = Message { frame_type: FrameType::Call, kind, request, body };
        self.enqueue(state, message, must_start, shared);
        Ok(PendingCall { outbound: Arc::clone(self), request, receiver })
    }

    /// Queues a one-way message.
    pub(crate) fn send(
        self: &Arc<Self>,
        shared: &Arc<Registry>,
        kind: u8,
        body: Bytes,
    ) -> Result<(), RpcError> {
        let request = shared.next_one_way();
        let mut state = self.state.lock();
        let must_start = self.admit(&mut state, &body)?;
        let message = Message { frame_type: FrameType::OneWay, kind, request, body };
        self.enqueue(state, message, must_start, shared);
        Ok(())
    }

    /// Closes the connection and fails all calls when the guard is dropped.
    pub(crate) fn close_on_drop(&self) -> DropGuard {
        self.closed.clone().drop_guard()
    }

    /// Returns true if it is not connected and no retry delay is active.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        match self.state.lock().phase {
            Phase::Idle => true,
            Phase::Failed { retry_at, .. } => retry_at < now,
            Phase::Running { .. } => false,
        }
    }

    /// Checks if a message may be queued. Returns true if a task must be started for it.
    fn admit(&self, state: &mut State, body: &Bytes) -> Result<bool, RpcError> {
        if body.len() > self.message_bytes_max {
            let (bytes, bytes_max) = (body.len(), self.message_bytes_max);
            return Err(RpcError::NotSent(format!("message of {bytes} bytes, limit {bytes_max}")));
        }
        if self.closed.is_cancelled() {
            return Err(RpcError::NotSent("the connection was closed".to_owned()));
        }
        if state.queue_bytes + body.len() > self.queue_bytes_max {
            return Err(RpcError::NotSent("send queue full".to_owned()));
        }
        match &state.phase {
            Phase::Running { .. } => Ok(false),
            Phase::Failed { error, retry_at, .. } if Instant::now() < *retry_at => {
                Err(error.clone())
            }
            Phase::Idle | Phase::Failed { .. } => Ok(true),
        }
    }

    fn enqueue(
        self: &Arc<Self>,
        mut state: parking_lot::MutexGuard<'_, State>,
        message: Message,
        must_start: bool,
        shared: &Arc<Registry>,
    ) {
        state.queue_bytes += message.cost();
        state.queue.push_back(message);
        if must_start {
            let failures = match state.phase {
                Phase::Failed { failures, .. } => failures,
                Phase::Idle | Phase::Running { .. } => 0,
            };
            state.phase = Phase::Running { failures };
        }
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        if must_start {
            shared.spawn(Arc::clone(self).run(Arc::clone(shared)));
        }
    }

    /// Runs one connection after the other, from the first attempt until one is closed without a replacement.
    async fn run(self: Arc<Self>, shared: Arc<Registry>) {
        let started_at = Instant::now();
        let connected = tokio::select! {
            biased;
            () = self.closed.cancelled() => Err(RpcError::NotSent("closed".to_owned())),
            connected = self.connect(&shared) => connected,
        };
        let mut next = match connected {
            Ok(connected) => Some(connected),
            Err(error) => return self.handle_connect_error(error, started_at, &shared),
        };
        while let Some(connected) = next {
            next = self.run_one(connected, &shared).await;
        }
    }

    /// Runs one connection until it is closed. Returns its replacement if it was unresponsive.
    async fn run_one(
        &self,
        (stream, peer): (BoxStream, Hello),
        shared: &Registry,
    ) -> Option<(BoxStream, Hello)> {
        let since = Instant::now();
        let sizes = SizeLimits {
            received_bytes_max: self.message_bytes_max,
            sent_bytes_max: self
                .message_bytes_max
                .min(usize::try_from(peer.message_bytes_max).unwrap_or(usize::MAX)),
        };
        self.state.lock().sent_bytes_max = sizes.sent_bytes_max;
        let keep_alive = Arc::new(KeepAlive::new(self.closed.child_token()));
        let number =
            shared.add_connection(Role::Caller, &peer, self.key.addr, Arc::clone(&keep_alive));
        shared.record_callee(self.key.addr, &peer);
        debug!(node = %peer.node, addr = %self.key.addr, class = ?self.key.class, "peer connected");
        let replacement = RarelyReady::new(Box::pin(self.open_replacement(&keep_alive, shared)));
        let (reason, next) = tokio::select! {
            biased;
            reason = run_connection(stream, self, &keep_alive, sizes) => (reason, None),
            next = replacement => (CloseReason::Replaced, Some(next)),
        };
        shared.remove_connection(number);
        shared.log_close(peer.node, self.key.addr, self.key.class, &reason);
        let error = RpcError::NotSent(format!("connection closed: {reason}"));
        if next.is_some() {
            self.state.lock().clear(&error);
        } else {
            self.handle_close(&error, since.elapsed() >= shared.limits.backoff_max, shared);
        }
        next
    }

    /// Opens another connection once the present one is unresponsive and the peer can be reached.
    ///
    /// After a network partition, TCP retransmits only after its retransmission timeout, which doubles with
    /// each attempt (RFC 6298): up to the duration of the partition. A new connection takes one round trip.
    async fn open_replacement(
        &self,
        keep_alive: &KeepAlive,
        shared: &Registry,
    ) -> (BoxStream, Hello) {
        loop {
            keep_alive.wait_unresponsive().await;
            if let Ok(next) = self.connect(shared).await {
                sleep(REPLACE_DELAY).await;
                if keep_alive.is_unresponsive() {
                    return next;
                }
            }
        }
    }

    async fn connect(&self, shared: &Registry) -> Result<(BoxStream, Hello), RpcError> {
        let unsent = |reason: &str| RpcError::NotSent(format!("{}: {reason}", self.key.addr));
        let limits = &shared.limits;
        let connected = timeout(limits.connect_timeout, shared.net.connect(self.key.addr)).await;
        let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "connect timed out");
        let connected = connected.unwrap_or_else(|_| Err(timed_out()));
        shared.record_connect(self.key.addr, &connected);
        let mut stream = connected.map_err(|error| unsent(&error.to_string()))?;
        let mut own = shared.hello();
        if self.omits_cluster {
            own.cluster = scatterhoard_ring::ClusterId::new(0);
        }
        let target = DialTarget { node: self.key.node, class: self.key.class };
        let handshake = async {
            let peer = handshake::connect(&mut stream, &own, target, shared.credentials()).await?;
            let (role, addr) = (Role::Caller, self.key.addr);
            let connection = Authenticated { stream, role, own: &own, peer: &peer, addr };
            Ok((shared.negotiate_tls(connection).await?, peer))
        };
        match timeout(limits.handshake_timeout, handshake).await {
            Err(_) => Err(unsent("handshake timed out")),
            Ok(Err(HandshakeError::Io(error))) => Err(unsent(&error.to_string())),
            Ok(Err(
                HandshakeError::RefusedByPeer(reason)
                | HandshakeError::RefusedLocally(reason)
                | HandshakeError::IncompatibleMember(reason),
            )) => {
                if let Some(suppressed) = shared.log_limiter.allow() {
                    warn!(addr = %self.key.addr, reason, suppressed, "peer refused");
                }
                Err(RpcError::Refused(reason))
            }
            Ok(Ok(connected)) => Ok(connected),
        }
    }

    /// Handles a failed attempt: waiting calls fail, and so do new ones for some time. That time counts from the
    /// start of the attempt: a pause after a timeout would only prolong a network partition.
    fn handle_connect_error(&self, error: RpcError, started_at: Instant, shared: &Registry) {
        let mut state = self.state.lock();
        let failures = match state.phase {
            Phase::Running { failures } => failures,
            Phase::Idle | Phase::Failed { .. } => 0,
        };
        let pause = shared.limits.backoff_min * 2_u32.saturating_pow(failures);
        let retry_at = started_at + pause.min(shared.limits.backoff_max);
        state.clear(&error);
        state.phase =
            Phase::Failed { error, retry_at, failures: failures.saturating_add(1).min(16) };
    }

    /// Handles a closed connection. If it broke early, the next attempt is delayed.
    fn handle_close(&self, error: &RpcError, was_stable: bool, shared: &Registry) {
        let mut state = self.state.lock();
        state.clear(error);
        let retry_at = Instant::now() + shared.limits.backoff_min;
        state.phase = if was_stable {
            Phase::Idle
        } else {
            Phase::Failed { error: error.clone(), retry_at, failures: 0 }
        };
    }

    fn cancel(&self, request: u64) -> Option<bool> {
        self.state.lock().pending.cancel(request)
    }
}

impl State {
    fn clear(&mut self, unsent: &RpcError) {
        self.queue.clear();
        self.queue_bytes = 0;
        self.pending.fail_all(unsent);
        self.waker = None;
    }
}

impl ConnectionHandler for Outbound {
    fn take_queued(&self, encoder: &mut Encoder) {
        let mut state = self.state.lock();
        let state = &mut *state;
        while let Some(message) = state.queue.pop_front() {
            if message.body.len() > state.sent_bytes_max {
                let bytes_max = state.sent_bytes_max;
                let error =
                    RpcError::Refused(format!("the peer accepts at most {bytes_max} bytes"));
                state.pending.complete(message.request, Err(error));
                state.queue_bytes -= message.cost();
                continue;
            }
            let is_pending =
                message.frame_type == FrameType::OneWay || state.pending.mark_sent(message.request);
            if is_pending {
                encoder.put(message);
            } else {
                state.queue_bytes -= message.cost();
            }
        }
    }

    fn poll_changed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if !state.queue.is_empty() {
            return Poll::Ready(());
        }
        if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    fn release_quota(&self, cost: usize) {
        if cost > 0 {
            let mut state = self.state.lock();
            // Pings and pongs have a cost but are not queued here.
            state.queue_bytes = state.queue_bytes.saturating_sub(cost);
        }
    }

    fn may_read(&self) -> bool {
        true
    }

    fn handle_message(&self, message: Message) -> bool {
        let result = match message.frame_type {
            FrameType::Reply => Ok(message.body),
            FrameType::Refusal => {
                Err(RpcError::Refused(String::from_utf8_lossy(&message.body).into_owned()))
            }
            FrameType::NoReply => Err(RpcError::NoReply),
            FrameType::Call | FrameType::OneWay | FrameType::Ping | FrameType::Pong => {
                return false;
            }
        };
        self.state.lock().pending.complete(message.request, result);
        true
    }
}

impl PendingCall {
    /// Waits for the reply until the deadline.
    pub(crate) async fn reply(mut self, deadline: Instant) -> CallResult {
        tokio::select! {
            biased;
            result = &mut self.receiver => result.unwrap_or(Err(RpcError::NoReply)),
            () = tokio::time::sleep_until(deadline) => match self.outbound.cancel(self.request) {
                Some(sent) => Err(RpcError::DeadlineExceeded { sent }),
                // The call completed at the same moment.
                None => self.receiver.try_recv().unwrap_or(Err(RpcError::NoReply)),
            },
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.outbound.cancel(self.request);
    }
}
