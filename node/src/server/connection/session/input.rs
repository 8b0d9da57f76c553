//! The request buffer of a session: waiting for requests, growing for large ones, and freeing memory afterwards.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use scatterhoard_cluster::{PREFAULT_BYTES_MIN, RarelyReady};
use scatterhoard_command::resolve;
use scatterhoard_resp::{Args, Decoder, Limits};
use tokio::time::{Instant, Sleep, sleep};

use super::{READ_BYTES, Session};
use crate::server::buffer::{self, BudgetExceeded, IDLE_BYTES_MAX};

/// A session executes its commands when this many bytes have arrived, even if more are ready.
const PIPELINE_BYTES_MAX: usize = 112 * 1024;

/// Maximum growth of a buffer before the data arrives. A client can announce any length.
const READ_BYTES_MAX: usize = 1 << 20;

/// Buffers are freed at the first wait after this time. Also those of a busy session: a timer that each request resets
/// would cost more than to allocate them again, and health checks would keep them for ever.
const BUFFERS_LIFETIME: Duration = Duration::from_secs(2);

pub(super) struct Input {
    pub(super) buffer: Vec<u8>,
    pub(super) decoder: Decoder,
    /// `None` while the buffers are freed.
    lifetime: Option<RarelyReady<Pin<Box<Sleep>>>>,
}

impl Input {
    pub(super) fn new(limits: Limits) -> Self {
        Self { buffer: Vec::new(), decoder: Decoder::new(limits), lifetime: None }
    }

    fn held_bytes(&self) -> usize {
        self.buffer.capacity() + self.decoder.held_bytes()
    }

    fn start_lifetime(&mut self) {
        self.lifetime.get_or_insert_with(|| RarelyReady::new(Box::pin(sleep(BUFFERS_LIFETIME))));
    }
}

impl Session {
    /// Waits for requests, and sends pushes meanwhile. Returns a time after their arrival, or `None` at the end of the
    /// connection.
    pub(super) async fn receive(&mut self, input: &mut Input) -> Option<Instant> {
        if self.socket.has_queued() {
            tokio::task::yield_now().await;
        }
        input.start_lifetime();
        loop {
            self.control.begin_wait();
            let expiry =
                poll_fn(|cx| input.lifetime.as_mut().map_or(Poll::Pending, |it| it.poll_unpin(cx)));
            tokio::select! {
                biased;
                read = self.socket.read(&mut input.buffer) => {
                    // With TLS, a client that only closes its side causes an error.
                    let count = read.ok().filter(|&count| count > 0)?;
                    let is_all = count < READ_BYTES && !self.socket.has_queued();
                    let more = if is_all { 0 } else { self.read_arrived(&mut input.buffer) };
                    self.input_bytes = input.held_bytes();
                    return Some(self.control.begin_batch(count + more));
                }
                () = self.control.wait_for_pushes() => {
                    self.control.core().clients.push_turns.wait().await;
                    self.flush().await.ok()?;
                    input.start_lifetime();
                }
                () = expiry => {
                    input.lifetime = None;
                    self.shrink_input(input);
                    self.free_output();
                }
            }
        }
    }

    /// Reads the rest of a long pipeline as far as it has arrived, so that it joins the same round. Returns its length.
    fn read_arrived(&mut self, buffer: &mut Vec<u8>) -> usize {
        let before = buffer.len();
        while buffer.len() < PIPELINE_BYTES_MAX {
            buffer.reserve(READ_BYTES);
            let Some(Ok(1..)) = self.socket.read(buffer).now_or_never() else { break };
        }
        buffer.len() - before
    }

    /// Grows the buffer for a request that lacks this many bytes.
    pub(super) async fn make_room(
        &mut self,
        input: &mut Input,
        needed_bytes: usize,
    ) -> Result<(), BudgetExceeded> {
        let buffer = &mut input.buffer;
        if buffer.is_empty() && buffer.capacity() > IDLE_BYTES_MAX {
            *buffer = Vec::new();
        }
        let more = needed_bytes.clamp(READ_BYTES, READ_BYTES_MAX);
        let capacity = buffer::grown_capacity(buffer.capacity(), buffer.len(), more);
        self.input_bytes = capacity + input.decoder.held_bytes();
        self.update_share()?;
        if capacity >= PREFAULT_BYTES_MIN {
            tokio::task::yield_now().await;
            if capacity > buffer.capacity() {
                self.control.core().clients.buffers.prefault(capacity).await;
            }
        }
        buffer.reserve_exact(capacity - buffer.len());
        Ok(())
    }

    /// Returns true if a short request may block, and would keep a large buffer meanwhile.
    pub(super) fn must_shrink_for(&self, args: Args<'_>, bytes: usize) -> bool {
        self.input_bytes >= 2 * READ_BYTES
            && bytes <= READ_BYTES / 4
            && resolve(args).is_ok_and(|spec| spec.block_timeout(args).is_some())
    }

    /// Frees the spare capacity, unless a large request is arriving.
    pub(super) fn shrink_input(&mut self, input: &mut Input) {
        if input.buffer.len() <= IDLE_BYTES_MAX {
            input.buffer.shrink_to_fit();
            input.decoder.shrink_to_fit();
        }
        self.input_bytes = input.held_bytes();
    }
}
