//! Session of one client connection: reads commands, executes them, and writes the replies in order.

mod atomic;
mod blocking;
mod disk_wait;
mod recheck;
mod sync;
mod transactions;
mod waits;

use std::future::poll_fn;
use std::io::ErrorKind;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use scatterhoard_cluster::{BoxStream, PREFAULT_BYTES_MIN, RarelyReady};
use scatterhoard_command::{Command, CommandError, CommandSpec, LeaseCommand, resolve};
use scatterhoard_resp::{Args, Decoded, Decoder, Encoder};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tracing::warn;

use crate::server::buffer::{self, BudgetShare, IDLE_BYTES_MAX};
use crate::server::clients::Client;
use crate::server::commands::{ConnectionState, NextAction};
use crate::server::commands::{copy, wait};
use crate::server::context::ServerContext;
use crate::server::dispatch::batch::{Batch, Queued};
use crate::server::execute::job_request::Request;
use crate::server::request::RequestContext;

/// Bytes read at once. Pipelines of small commands fill it; larger values grow the buffer in steps.
const READ_BYTES: usize = 16 * 1024;

/// A session executes its commands when this many bytes have arrived, even if more are ready.
const PIPELINE_BYTES_MAX: usize = 112 * 1024;

/// Maximum growth of a buffer before the data arrives. A client can announce any length.
const READ_BYTES_MAX: usize = 1 << 20;

/// Replies are sent at this size even if the pipeline continues: a short request can have a long reply.
const OUT_BYTES_MAX: usize = 1 << 20;

/// Timeout for a client that does not read its replies.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves a client until it disconnects, violates the protocol, or is killed. `user` is the name in its certificate.
pub(crate) async fn serve(
    core: Arc<ServerContext>,
    client: Arc<Client>,
    stream: BoxStream,
    user: Option<Vec<u8>>,
) {
    let origin = client.origin;
    let control = ConnectionState::new(Arc::clone(&core), Arc::clone(&client), origin);
    let mut session = Session {
        batch: Batch::for_session(&core, control.context()),
        control,
        out: Vec::new(),
        share: BudgetShare::new(&core.clients.buffers),
        input_bytes: 0,
        read_ahead: Vec::new(),
        stream,
    };
    let killed = pin!(client.killed.cancelled());
    tokio::select! {
        biased;
        () = RarelyReady::new(killed) => {}
        () = session.run(user) => {}
    }
    session.control.close();
    core.clients.remove(client.id);
    if client.killed.is_cancelled() {
        // Only the socket waits: other clients may need the memory of this one.
        let _stream = session.into_stream();
        core.clients.push_turns.wait().await;
    }
}

struct Session {
    control: ConnectionState,
    batch: Batch,
    out: Vec<u8>,
    /// This client's share of the memory budget for requests and replies.
    share: BudgetShare,
    /// Capacity of the request buffer.
    input_bytes: usize,
    /// Requests that have arrived during a blocking command. They follow those in the request buffer.
    read_ahead: Vec<u8>,
    stream: BoxStream,
}

impl Session {
    async fn run(&mut self, user: Option<Vec<u8>>) {
        if let Some(name) = user
            && !Box::pin(self.control.log_in_by_certificate(&name)).await
        {
            return;
        }
        let mut decoder = Decoder::new(self.control.limits());
        let (mut buffer, mut read_at) = (Vec::new(), None);
        loop {
            // Messages that were published before a command arrived precede its reply.
            if self.control.client().subscriber.queued_bytes() > 0 {
                read_at = None;
                if self.flush().await.is_err() {
                    return;
                }
            }
            let now = read_at.take().unwrap_or_else(Instant::now);
            let (consumed, needed, next) = self.serve_buffered(&mut decoder, &buffer, now).await;
            self.control.end_batch(0);
            self.control.log_slow_commands(&buffer);
            buffer.drain(..consumed);
            if self.flush().await.is_err() {
                return;
            }
            if next == NextAction::Close {
                return self.close().await;
            }
            if buffer.is_empty() && buffer.capacity() > IDLE_BYTES_MAX {
                buffer = Vec::new();
            }
            // A client can announce any length, so the announcement alone must not allocate memory.
            let more = needed.clamp(READ_BYTES, READ_BYTES_MAX).max(self.read_ahead.len());
            if !self.make_room(&mut buffer, more).await {
                return;
            }
            if !self.read_ahead.is_empty() {
                buffer.extend(std::mem::take(&mut self.read_ahead));
                continue;
            }
            self.control.begin_wait();
            loop {
                let read = tokio::select! {
                    biased;
                    read = self.stream.read_buf(&mut buffer) => read,
                    () = self.control.wait_for_pushes() => {
                        self.control.core().clients.push_turns.wait().await;
                        if self.flush().await.is_err() {
                            return;
                        }
                        continue;
                    }
                };
                // With TLS, a client that only closes its side causes an error.
                let Ok(count @ 1..) = read else { return self.close().await };
                let more = if count < READ_BYTES { 0 } else { self.read_arrived(&mut buffer) };
                read_at = Some(self.control.begin_batch(count + more));
                break;
            }
        }
    }

    /// Reads the rest of a long pipeline as far as it has arrived, so that it joins the same round. Returns its length.
    fn read_arrived(&mut self, buffer: &mut Vec<u8>) -> usize {
        let before = buffer.len();
        while buffer.len() < PIPELINE_BYTES_MAX {
            buffer.reserve(READ_BYTES);
            let Some(Ok(1..)) = self.stream.read_buf(buffer).now_or_never() else { break };
        }
        self.input_bytes = buffer.capacity();
        buffer.len() - before
    }

    fn into_stream(self) -> BoxStream {
        self.stream
    }

    /// Sends the last replies, and closes the connection.
    async fn close(&mut self) {
        self.control.core().clients.push_turns.wait().await;
        let _ignored = Box::pin(tokio::time::timeout(WRITE_TIMEOUT, self.stream.shutdown())).await;
    }

    /// Grows the buffer by this many bytes. Returns false if the memory budget of all clients is exhausted:
    /// the client has received an error, and its connection has to be closed.
    async fn make_room(&mut self, buffer: &mut Vec<u8>, more: usize) -> bool {
        let capacity = buffer::grown_capacity(buffer.capacity(), buffer.len(), more);
        self.input_bytes = capacity;
        if let Err(error) = self.share.resize(self.held_bytes()) {
            self.put_fatal(&error);
            if self.flush().await.is_ok() {
                self.close().await;
            }
            return false;
        }
        if capacity >= PREFAULT_BYTES_MIN {
            tokio::task::yield_now().await;
            if capacity > buffer.capacity() {
                self.control.core().clients.buffers.prefault(capacity).await;
            }
        }
        buffer.reserve_exact(capacity - buffer.len());
        true
    }

    /// Serves all complete commands in the buffer. Returns the number of consumed bytes, and the minimum
    /// number of missing bytes.
    async fn serve_buffered(
        &mut self,
        decoder: &mut Decoder,
        buffer: &[u8],
        now: Instant,
    ) -> (usize, usize, NextAction) {
        let (mut at, mut prefetched) = (0, 0);
        // These pushes concern earlier reads. If they are sent first, the client need not drop the values
        // that it reads next.
        self.put_pushes();
        self.begin_batch_at(now);
        loop {
            decoder.set_limits(self.control.limits());
            let request = match decoder.decode(&buffer[at..]) {
                Ok(Decoded::Request(request)) => request,
                Ok(Decoded::Incomplete { bytes_consumed, bytes_needed }) => {
                    self.finish_batch(buffer).await;
                    return (at + bytes_consumed, bytes_needed, NextAction::Continue);
                }
                Err(error) => {
                    self.finish_batch(buffer).await;
                    self.put_fatal(&error);
                    return (buffer.len(), READ_BYTES, NextAction::Close);
                }
            };
            let range = at..at + request.bytes_consumed();
            if at >= prefetched && range.end < buffer.len() {
                prefetched = at + self.batch.prefetch(&buffer[at..]);
            }
            at = range.end;
            if self.serve(request.args(), range, buffer).await == NextAction::Close {
                self.finish_batch(buffer).await;
                return (at, READ_BYTES, NextAction::Close);
            }
            if self.batch.is_full() || self.out.len() >= OUT_BYTES_MAX {
                let long_since = self.batch.round.has_long_command.then(Instant::now);
                self.finish_batch(buffer).await;
                if let Some(began) = long_since {
                    self.control.record_single(began);
                }
                if self.flush().await.is_err() {
                    return (at, READ_BYTES, NextAction::Close);
                }
                self.begin_batch();
            }
        }
    }

    /// Writes the error before the connection is closed.
    fn put_fatal(&mut self, error: &dyn std::fmt::Display) {
        let before = self.out.len();
        Encoder::new(&mut self.out, self.control.protocol()).error("ERR", error);
        self.control.count_error_reply(&self.out[before..]);
    }

    async fn serve(&mut self, args: Args<'_>, range: Range<usize>, buffer: &[u8]) -> NextAction {
        if !self.control.begin_skipped_reply() {
            return self.serve_one(args, range, buffer).await;
        }
        // The command after CLIENT REPLY SKIP. It is served alone, so that its reply can be separated from
        // the others.
        let next = self.serve_one(args, range, buffer).await;
        self.finish_batch(buffer).await;
        self.begin_batch();
        self.control.end_skipped_reply();
        next
    }

    async fn serve_one(
        &mut self,
        args: Args<'_>,
        range: Range<usize>,
        buffer: &[u8],
    ) -> NextAction {
        let spec = match self.resolve(args, range.clone()) {
            Ok(spec) => spec,
            Err(_) if is_http(args) => {
                self.log_http();
                return NextAction::Close;
            }
            Err(error) => {
                self.control.skip_caching(args);
                self.reject(args, range, &error);
                return NextAction::Continue;
            }
        };
        if self.control.transaction.is_open && spec.is_queued_in_transaction() {
            self.queue(spec, args, range);
            return NextAction::Continue;
        }
        let command = match spec.parse(args, self.batch.round.wall) {
            Ok(command) => command,
            Err(error) => {
                self.control.skip_caching(args);
                self.control.count_failed(spec);
                self.batch.put_error(range, &error);
                return NextAction::Continue;
            }
        };
        if self.control.must_pause(&command)
            && let Some(next) = Box::pin(self.pause((args, &command), range.clone(), buffer)).await
        {
            return next;
        }
        if let Command::Transaction(command) = command {
            return Box::pin(self.serve_transaction(command, range, buffer)).await;
        }
        if let Some(timeout) = spec.block_timeout(args) {
            return Box::pin(self.serve_blocking((args, command), timeout, buffer)).await;
        }
        self.batch.round.context.requester = self.control.requester(&command);
        if let Command::Atomic(atomic) = &command {
            Box::pin(self.serve_atomic((args, atomic), range, buffer)).await;
            return NextAction::Continue;
        }
        let request = Request::Command(args, &command);
        let queued = match self.batch.add(request, range.clone()) {
            Queued::FinishFirst => {
                Box::pin(self.add_to_next_batch(request, range.clone(), buffer)).await
            }
            queued => queued,
        };
        if queued == Queued::Added {
            return NextAction::Continue;
        }
        Box::pin(self.serve_unbatched((args, command), range, buffer)).await
    }

    /// Finishes batches until one takes a command, or it has to be served alone.
    async fn add_to_next_batch(
        &mut self,
        request: Request<'_>,
        range: Range<usize>,
        buffer: &[u8],
    ) -> Queued {
        loop {
            self.finish_batch(buffer).await;
            self.begin_batch();
            match self.batch.add(request, range.clone()) {
                Queued::FinishFirst => {}
                queued => return queued,
            }
        }
    }

    /// The context of the current command.
    fn context(&self) -> RequestContext {
        self.control.context().with_requester(self.batch.round.context.requester)
    }

    fn begin_batch(&mut self) {
        self.begin_batch_at(Instant::now());
    }

    fn begin_batch_at(&mut self, now: Instant) {
        let context = &mut self.batch.round.context;
        (context.origin, context.selected) = (self.control.origin(), self.control.database());
        context.protocol = self.control.protocol();
        self.batch.begin_at(now);
    }

    #[cold]
    fn log_http(&self) {
        if let Some(suppressed) = self.control.core().clients.http_log_limiter.allow() {
            warn!(
                client = %self.control.client().addr, suppressed,
                "client closed: it sent HTTP; a web page may be trying to run commands"
            );
        }
    }

    /// Serves a command while the batch is empty.
    async fn serve_alone(&mut self, args: Args<'_>, command: Command<'_>) -> NextAction {
        self.control.publish_command();
        let before = self.out.len();
        let next = match command {
            // It has waited for the earlier commands.
            _ if self.put_denial(args) => NextAction::Continue,
            Command::Lease(LeaseCommand::Wait { key, timeout_ms }) => {
                let requester = self.batch.round.context.requester;
                let waits = wait::Wait { key, timeout: Duration::from_millis(timeout_ms) };
                let context = || self.control.lookup_context(requester);
                self.control.client().set_blocked(true);
                waits.serve(self.control.core(), context, &mut self.out).await;
                self.control.count_error_reply(&self.out[before..]);
                let reply = before..self.out.len();
                if self.put_denial(args) {
                    self.out.drain(reply);
                }
                self.control.client().set_blocked(false);
                NextAction::Continue
            }
            Command::Database(command) => {
                let (core, context) = (self.control.core(), self.context());
                Box::pin(copy::serve(core, context, (args, command), &mut self.out)).await;
                self.control.count_error_reply(&self.out[before..]);
                NextAction::Continue
            }
            Command::Read(_) | Command::Write(_) | Command::Lease(_) | Command::Atomic(_) => {
                unreachable!("batches and leaders take all commands with keys")
            }
            // Only a queued `UNWATCH`, which has nothing left to do.
            Command::Transaction(_) => {
                Encoder::new(&mut self.out, self.control.protocol()).ok();
                NextAction::Continue
            }
            Command::Keyspace(command) => {
                self.control.serve_keyspace(command, &mut self.out).await;
                NextAction::Continue
            }
            Command::Session(command) => {
                self.control.serve_connection(command, &mut self.out).await
            }
            Command::Server(command) => self.control.serve_server(command, &mut self.out).await,
        };
        self.control.count_call_error(args, &self.out[before..]);
        next
    }

    /// Finds a command, checks that the client may use it, and counts it.
    fn resolve(
        &mut self,
        args: Args<'_>,
        range: Range<usize>,
    ) -> Result<&'static CommandSpec, CommandError> {
        let allowed =
            resolve(args).and_then(|spec| self.control.check_allowed(spec, args).map(|()| spec));
        let spec = allowed.inspect_err(|_| self.control.count_rejected(args))?;
        self.control.count_call(spec, range);
        self.control.feed_monitors(spec, args);
        self.batch.spec = Some(spec);
        Ok(spec)
    }

    /// Capacity of all buffers of this session.
    fn held_bytes(&self) -> usize {
        self.input_bytes
            + self.read_ahead.capacity()
            + self.out.capacity()
            + self.batch.held_bytes()
            + self.control.transaction.held_bytes()
    }

    async fn finish_batch(&mut self, buffer: &[u8]) {
        if !self.batch.is_empty() {
            if self.batch.has_to_wait() {
                self.control.publish_command();
            }
            if self.batch.has_to_wait() && self.share.resize(self.held_bytes()).is_err() {
                let client = self.control.client();
                warn!(client = %client.addr, "client closed: no memory for its replies");
                // Takes effect as soon as the batch waits.
                client.killed.cancel();
            }
            loop {
                let before = self.out.len();
                let is_finished = self.batch.finish(buffer, &mut self.out).await;
                self.drop_suppressed(before);
                if is_finished {
                    return;
                }
                // Without pushes: they must follow the replies that the batch still has.
                if Box::pin(self.write_out()).await.is_err() {
                    // The client is killed, which ends this session.
                    return std::future::pending().await;
                }
            }
        }
    }

    /// Drops the replies after this position, if the client does not want them.
    fn drop_suppressed(&mut self, before: usize) {
        let pushes = self.control.take_kept_pushes();
        if self.control.suppresses_replies() {
            self.out.truncate(before);
            self.out.extend_from_slice(&pushes);
        }
    }

    /// Pushes are sent after the replies to all earlier reads. If a client received the invalidation of a key
    /// first and its old value later, it would cache that value forever.
    fn put_pushes(&mut self) {
        debug_assert!(self.batch.is_empty(), "all commands of the batch have replies");
        self.control.client().outbox.drain(self.control.protocol(), &mut self.out);
    }

    /// Sends the replies and the pending pushes.
    async fn flush(&mut self) -> std::io::Result<()> {
        if self.control.must_sync_subscriptions() {
            self.share.resize(self.held_bytes()).map_err(|_| ErrorKind::OutOfMemory)?;
            Box::pin(self.control.sync_subscriptions()).await;
        }
        self.put_pushes();
        let mut left_bytes = self.control.client().subscriber.queued_bytes();
        loop {
            let subscriber = &self.control.client().subscriber;
            let taken = subscriber.drain_slice(left_bytes, self.control.protocol(), &mut self.out);
            left_bytes -= taken.ok_or(ErrorKind::OutOfMemory)?;
            if let Err(error) = self.write_out().await {
                // A later flush must not continue after the lost slice.
                self.control.client().subscriber.close();
                return Err(error);
            }
            if left_bytes == 0 {
                return Ok(());
            }
            self.control.core().clients.push_turns.wait().await;
        }
    }

    async fn write_out(&mut self) -> std::io::Result<()> {
        self.control.end_batch(self.out.len());
        if self.out.is_empty() {
            return Ok(());
        }
        let mut written = 0;
        let at_once = poll_fn(|cx| {
            Poll::Ready(poll_write_all(cx, &mut self.stream, &self.out, &mut written))
        });
        let result = match at_once.await {
            Poll::Ready(result) => result,
            Poll::Pending => self.flush_slowly(written).await,
        };
        self.out.clear();
        self.control.client().subscriber.record_written();
        if self.out.capacity() > IDLE_BYTES_MAX {
            self.out = Vec::new();
        }
        if result.is_err() {
            // Its close must not wait for the client again.
            self.control.client().killed.cancel();
        }
        result
    }

    /// Sends the rest to a client that reads slowly.
    async fn flush_slowly(&mut self, mut written: usize) -> std::io::Result<()> {
        let held_bytes = self.held_bytes();
        let client = self.control.client();
        let Ok(stall) = self.share.stall(client, held_bytes, std::mem::take(&mut self.out)) else {
            warn!(client = %client.addr, "client closed: no memory for its replies");
            return Err(ErrorKind::OutOfMemory.into());
        };
        let writing = poll_fn(|cx| {
            let polled =
                stall.with_replies(|out| poll_write_all(cx, &mut self.stream, out, &mut written));
            polled.unwrap_or(Poll::Ready(Err(ErrorKind::OutOfMemory.into())))
        });
        let result = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
        result.unwrap_or(Err(ErrorKind::TimedOut.into()))
    }
}

/// Returns true for the first line of an HTTP POST request, and for the `Host` header of any HTTP request.
/// Any web page can make a browser send them, and the rest would be executed as inline commands. Redis,
/// `processCommand`.
#[cold]
fn is_http(args: Args<'_>) -> bool {
    const HOST: &[u8] = b"host:";
    args.get(0).is_some_and(|word| {
        word.eq_ignore_ascii_case(b"post")
            || word.get(..HOST.len()).is_some_and(|word| word.eq_ignore_ascii_case(HOST))
    })
}

/// Writes the rest of `out`, without the first `written` bytes. Other tasks run between the slices of a large
/// reply.
fn poll_write_all(
    cx: &mut Context<'_>,
    stream: &mut BoxStream,
    out: &[u8],
    written: &mut usize,
) -> Poll<std::io::Result<()>> {
    let end = out.len().min(*written + 2 * OUT_BYTES_MAX);
    while *written < end {
        match ready!(Pin::new(&mut *stream).poll_write(cx, &out[*written..end]))? {
            0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
            count => *written += count,
        }
    }
    if end == out.len() {
        // TLS keeps the bytes that a full socket has not taken.
        return Pin::new(stream).poll_flush(cx);
    }
    // Its first poll schedules this task after the next turn of the event loop.
    let _pending = pin!(tokio::task::yield_now()).poll(cx);
    Poll::Pending
}

#[cfg(test)]
mod tests;
