//! The appends to one follower: when each is sent. Their results return in order.
//!
//! A fast link has one append in flight, so that entries that arrive meanwhile are sent together. On a
//! [slow link](crate::round_trips), small appends overlap. A large one travels alone, because it uses another connection,
//! and a small one would overtake it. So does a marked one, which the follower may hold.

use std::pin::Pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{Fuse, FuturesOrdered};
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::AnyError;
use openraft::error::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::{Instant, Sleep};

use super::{CONTROL_BYTES_MAX, RaftClient, Rpc};
use crate::codec;
use crate::commit_delay::CommitDelay;
use crate::failpoints::{self, GroupIncarnation, Overlap, TraceEvent};
use crate::log::Log;
use crate::message_kind::RaftMessageKind;
use crate::raft::Types;

/// Limits of the time that a new commit index waits for the next entry. A message without entries costs as much
/// as one with an entry. The delay affects only followers, which serve no requests.
const COMMIT_DELAY_MIN: Duration = Duration::from_millis(10);
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(50);

/// Number of requests at the start of a session that do not wait for entries. A probe is a single request,
/// and its session must end at once; the second request sends the commit index from before the session.
const PROMPT_REQUESTS_COUNT: u64 = 2;

/// Maximum number of appends in flight: one for each entry that a leader overlaps.
const IN_FLIGHT_COUNT_MAX: usize = 8;

type Request = AppendEntriesRequest<Types>;
type Response = Rpc<AppendResult<Types>>;

/// Sends the requests of openraft, and returns their results.
pub(super) fn run<'s>(
    sender: &'s RaftClient,
    input: impl Stream<Item = Request> + Send + Unpin + 's,
) -> impl Stream<Item = Response> + Send + 's {
    let requests = Requests {
        log: &sender.log,
        input: input.fuse(),
        count: 0,
        sent_index: 0,
        sent_at: Instant::now(),
        commit_timer: Box::pin(tokio::time::sleep(COMMIT_DELAY_MIN)),
        commit_delay: CommitDelay::new(Instant::now()),
    };
    let session =
        Session { sender, requests, unsent: None, in_flight: FuturesOrdered::new(), bytes: 0 };
    futures_util::stream::unfold(Box::new(session), async |mut session| {
        Some((session.next().await?, session))
    })
}

struct Session<'s, S> {
    sender: &'s RaftClient,
    requests: Requests<'s, S>,
    /// A request that waits for those in flight.
    unsent: Option<Request>,
    /// Each returns its size, too.
    in_flight: FuturesOrdered<BoxFuture<'s, (Response, usize)>>,
    /// Their total size.
    bytes: usize,
}

impl<S: Stream<Item = Request> + Unpin> Session<'_, S> {
    async fn next(&mut self) -> Option<Response> {
        loop {
            if self.unsent.is_none() && self.in_flight.is_empty() {
                self.unsent = Some(self.requests.next().await?);
            }
            match self.unsent.take() {
                Some(request) if self.may_overlap(&request) => self.start(request),
                Some(request) if self.in_flight.is_empty() => {
                    return Some(self.send_alone(&request).await);
                }
                unsent => self.unsent = unsent,
            }
            let has_room = self.unsent.is_none() && self.in_flight.len() < IN_FLIGHT_COUNT_MAX;
            // The first poll of an append sends it, so they leave in order.
            tokio::select! {
                biased;
                Some((response, bytes)) = self.in_flight.next() => {
                    self.bytes -= bytes;
                    return Some(response);
                }
                Some(request) = self.requests.next_with_entry(), if has_room => self.unsent = Some(request),
            }
        }
    }

    fn is_probing(&self) -> bool {
        self.requests.count == 1
    }

    /// Heartbeats wait behind all appends in flight, so these have the size limit of one.
    fn may_overlap(&self, request: &Request) -> bool {
        let is_slow = self.sender.round_trips.lock().is_slow(self.sender.header.target);
        is_slow
            && !self.is_probing()
            && self.bytes + codec::append_size(request) <= CONTROL_BYTES_MAX
            && self.sender.append_kind() == RaftMessageKind::Append
    }

    fn start(&mut self, request: Request) {
        let sender = self.sender;
        if !self.in_flight.is_empty() {
            let codec::Header { group, generation, .. } = sender.header;
            let group = GroupIncarnation { group, generation };
            failpoints::emit(|| TraceEvent::Overlaps { group, what: Overlap::Append });
        }
        let bytes = codec::append_size(&request);
        self.bytes += bytes;
        let append = async move {
            let append = || sender.append_as(RaftMessageKind::Append, &request);
            (while_kept(&sender.log, &request, append).await, bytes)
        };
        self.in_flight.push_back(append.boxed());
    }

    async fn send_alone(&mut self, request: &Request) -> Response {
        let sender = self.sender;
        if self.is_probing() {
            Box::pin(while_kept(&sender.log, request, || sender.probe(request))).await
        } else {
            while_kept(&sender.log, request, || sender.append(request)).await
        }
    }
}

/// Sends a request, and fails as soon as the log has released its entries. They have then lost their payload, and
/// openraft does not purge them until the session ends.
async fn while_kept<F: Future<Output = Response>>(
    log: &Log,
    request: &Request,
    send: impl FnOnce() -> F,
) -> Response {
    let before = request.prev_log_id.map_or(0, |log_id| log_id.index);
    let has_entries = !request.entries.is_empty();
    if !has_entries || log.is_kept_after(before) {
        tokio::select! {
            biased;
            response = send() => return response,
            () = log.wait_released_after(before), if has_entries => {}
        }
    }
    let error = AnyError::error("the log no longer has the entries that the follower needs");
    Err(RPCError::Unreachable(Unreachable::new(&error)))
}

/// The requests of openraft. Each has the entries that exist when it is taken.
struct Requests<'s, S> {
    log: &'s Log,
    input: Fuse<S>,
    count: u64,
    /// Index of the last entry that was taken.
    sent_index: u64,
    /// The time at which that request was taken.
    sent_at: Instant,
    commit_timer: Pin<Box<Sleep>>,
    commit_delay: CommitDelay,
}

impl<S: Stream<Item = Request> + Unpin> Requests<'_, S> {
    /// Waits for an entry to send, but not longer than a new commit index may wait.
    ///
    /// The next write of a client at another node arrives one round trip later, and can take the commit index along.
    async fn next(&mut self) -> Option<Request> {
        if self.count >= PROMPT_REQUESTS_COUNT {
            let now = Instant::now();
            let round_trip = now.saturating_duration_since(self.sent_at);
            let delay = (round_trip + round_trip / 4).clamp(COMMIT_DELAY_MIN, COMMIT_DELAY_MAX);
            self.commit_timer.as_mut().reset(now + delay);
            tokio::select! {
                biased;
                () = self.log.wait_for_entry_after(self.sent_index) => {}
                () = self.commit_timer.as_mut() => {}
            }
        }
        self.take().await
    }

    /// Waits for an entry to send. Dropping the future loses no request.
    async fn next_with_entry(&mut self) -> Option<Request> {
        self.log.wait_for_entry_after(self.sent_index).await;
        self.take().await
    }

    async fn take(&mut self) -> Option<Request> {
        let mut request = self.input.next().await?;
        (self.count, self.sent_at) = (self.count + 1, Instant::now());
        request.leader_commit = self.commit_delay.commit_for(&request, self.sent_at);
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        self.sent_index = last.map_or(0, |log_id| log_id.index);
        Some(request)
    }
}
