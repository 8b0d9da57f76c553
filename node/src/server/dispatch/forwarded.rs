//! Executes the commands that other nodes forward to this one (the other side is [`crate::peer::forward`]).

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_cluster::Responder;
use scatterhoard_command::Command;
use scatterhoard_resp::{Decoded, Decoder, Limits};
use scatterhoard_ring::NodeId;
use scatterhoard_wire::field::Field;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::batch::{Batch, Queued};
use crate::invalidation::replica_reads::position_of;
use crate::invalidation::tracking::relay;
use crate::origin::Origin;
use crate::outcome::Outcome;
use crate::peer::forward::message::{CancelRequest, ForwardRequest, ForwardResponse};
use crate::peer::forward::{CommandTime, ForwardKind, REPLIES_BYTES_MAX, deadline_after};
use crate::server::context::ServerContext;
use crate::server::execute::job_request::{JobRequest, Request};
use crate::server::forward::continued;
use crate::server::forward::options::{self, ReceivedOptions};
use crate::server::request::{Effect, Forwarder, RequestContext};
use crate::stats::Lookups;

/// The requests in progress, by their sender and nonce. Removing one cancels it.
#[derive(Default)]
pub(crate) struct ForwardedRequests(Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<()>>>);

impl ForwardedRequests {
    /// Handles a message that cancels a request. Writes that the proposer has claimed still take effect.
    pub(crate) fn cancel(&self, sender: NodeId, body: Bytes) {
        if let Some(CancelRequest { nonce }) = CancelRequest::decode(&body) {
            self.0.lock().remove(&(sender, nonce));
        }
    }
}

/// Starts to execute commands that another node has forwarded to this leader.
pub(crate) fn start(
    core: &Arc<ServerContext>,
    (sender, ForwardKind { senders, wants_positions }): (NodeId, ForwardKind),
    body: Bytes,
    responder: Responder,
) {
    let Some(ForwardRequest { database, protocol, remaining_ms, fence, commands }) =
        ForwardRequest::decode(&body)
    else {
        return responder.refuse("malformed forwarded request, or an unsupported version");
    };
    let (fence, body) = (fence.into_owned(), body.slice_ref(commands));
    let (key, (registration, cancelled)) = ((sender, fence.request.nonce), oneshot::channel());
    core.forwarded.0.lock().insert(key, registration);
    let (core, deadline) = (Arc::clone(core), deadline_after(remaining_ms));
    core.shared.tasks.clone().spawn(async move {
        let peer = Some(Arc::new(Forwarder {
            fence,
            senders,
            wants_positions,
            deadline,
            lookups: Mutex::default(),
        }));
        let context =
            RequestContext { peer, ..RequestContext::new(Origin::Peer, database, protocol) };
        let batch = Batch::new(&core, context);
        let execution = execute(&core, (sender, batch), deadline, &body);
        // Between the deadline of the commands and that of the sender.
        let respond_by = deadline + Duration::from_millis((remaining_ms / 16).into());
        tokio::select! {
            biased;
            _ = cancelled => {}
            () = respond(&core, (key, responder), execution, respond_by) => {
                core.forwarded.0.lock().remove(&key);
            }
        }
    });
}

/// Sends the parts of a response as one message, unless they are late or too large.
async fn respond(
    core: &ServerContext,
    (key, responder): ((NodeId, u64), Responder),
    execution: impl Future<Output = Vec<Bytes>>,
    respond_by: Instant,
) {
    let mut execution = pin!(execution);
    let mut parts = tokio::select! {
        biased;
        parts = &mut execution => parts,
        () = sleep_until(respond_by) => return Box::pin(continued::serve(core, (key, responder), execution)).await,
    };
    if parts.len() == 1 {
        responder.send(parts.remove(0));
    } else {
        Box::pin(continued::serve(core, (key, responder), std::future::ready(parts))).await;
    }
}

/// Executes the requests in order, and returns the parts of the response: one, unless it has a large reply.
async fn execute(
    core: &ServerContext,
    (sender, mut batch): (NodeId, Batch),
    deadline: Instant,
    body: &[u8],
) -> Vec<Bytes> {
    let mut decoder = decoder(core);
    let mut replies = ForwardedReplies::default();
    let mut options = ReceivedOptions { sender, user: None };
    let (mut at, mut prefetched, mut has_writes) = (0, 0, false);
    batch.begin();
    while let Ok(Decoded::Request(request)) = decoder.decode(&body[at..]) {
        let range = at..at + request.bytes_consumed();
        if at >= prefetched && range.end < body.len() {
            prefetched = at + batch.prefetch(&body[at..]);
        }
        at = range.end;
        let args = request.args();
        let parsed = scatterhoard_command::parse(args, batch.round.wall);
        let Some(command) = parsed.ok().filter(|it| !options::is_marker(it)) else {
            match Box::pin(options.apply(core, &mut batch.round.context, args)).await {
                Some(()) => continue,
                None => break,
            }
        };
        has_writes |= Effect::of(&command) == Effect::Writes;
        let atomic = match &command {
            Command::Atomic(atomic) => {
                match JobRequest::of_atomic(core, (args, atomic), options.user.take()).await {
                    Ok(request) => Some(request),
                    Err(error) => {
                        batch.put_rejection(range, &error);
                        break;
                    }
                }
            }
            _ => None,
        };
        let request = atomic.as_ref().map_or(Request::Command(args, &command), Request::Atomic);
        let mut queued = batch.add(request, range.clone());
        while queued == Queued::FinishFirst {
            replies.finish(&mut batch).await;
            if replies.must_stop(deadline) {
                break;
            }
            queued = batch.add(request, range.clone());
        }
        if queued != Queued::Added {
            break;
        }
        if batch.is_full() {
            replies.finish(&mut batch).await;
            if replies.must_stop(deadline) {
                break;
            }
        }
    }
    replies.finish(&mut batch).await;
    if has_writes && let Some(wait) = relay::wait_for_delivery(&core.invalidation, sender, deadline)
    {
        wait.await;
    }
    replies.into_parts(&batch)
}

/// A decoder without a limit for requests: the size of their message was limited already.
fn decoder(core: &ServerContext) -> Decoder {
    Decoder::new(Limits {
        // The payload of `RESTORE` is a little longer than its value.
        bulk_bytes_max: core.shared.value_bytes_max() + 64,
        args_count_max: usize::MAX,
        request_bytes_max: usize::MAX,
        ..Limits::DEFAULT
    })
}

#[derive(Default)]
struct ForwardedReplies {
    response: ForwardResponse,
    /// True if a command was not executed. Then no later command may be executed, to keep the order.
    refused: bool,
    /// True if a command has no reply.
    has_failed: bool,
}

impl ForwardedReplies {
    /// Returns true if no more commands may be executed, because of the order or of the size of the response. After a
    /// long command, the sender retries the others with a new deadline.
    fn must_stop(&self, deadline: Instant) -> bool {
        self.refused
            || self.response.is_full(REPLIES_BYTES_MAX)
            || !self.has_failed && Instant::now() >= deadline
    }

    fn into_parts(mut self, batch: &Batch) -> Vec<Bytes> {
        match batch.round.context.peer.as_ref().map(|peer| *peer.lookups.lock()) {
            None | Some(Lookups::NONE) => {}
            Some(lookups) => self.response.push_lookups(lookups),
        }
        if let Some(peer) = batch.round.context.peer.as_ref().filter(|it| it.wants_positions) {
            let routes = batch.round.core.partitions.routing.load();
            for &(partition, _) in &peer.fence.terms {
                if let Some(position) = routes.led(partition).and_then(|it| position_of(it)) {
                    self.response.push_position(partition, position);
                }
            }
        }
        self.response.into_parts()
    }

    async fn finish(&mut self, batch: &mut Batch) {
        let (mut replies, mut outcomes) = (Vec::new(), Vec::new());
        let times = batch
            .finish_for_peer(&mut replies, |outcome, length| outcomes.push((outcome, length)))
            .await;
        let mut replies = Bytes::from(replies);
        self.response.reserve(outcomes.len(), replies.len());
        for (request, (outcome, length)) in (0..).zip(outcomes) {
            self.refused |= matches!(outcome, Outcome::NotDone);
            self.has_failed |= !matches!(outcome, Outcome::Done(_) | Outcome::Redirect(_));
            self.response.push(outcome, &mut replies, length);
            if !times.is_empty() && outcome != Outcome::NotDone {
                CommandTime::of_request(&times, request)
                    .iter()
                    .for_each(|&it| self.response.push_time(it));
            }
        }
        batch.begin();
    }
}
