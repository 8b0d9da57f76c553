//! Executes the commands that other nodes forward to this one (the other side is [`crate::peer::forward`]).

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use scatterhoard_cluster::Responder;
use scatterhoard_resp::{Decoded, Decoder, Limits, Protocol};
use scatterhoard_ring::{Database, Feature, NodeId};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::batch::{Batch, Queued};
use super::forwarding::continued;
use crate::origin::Origin;
use crate::peer::forward::{
    Fence, Outcome, REPLIES_BYTES_MAX, VERSION, deadline_after, decode_protocol,
};
use crate::server::context::ServerContext;

/// A response with a larger reply is sent in pieces.
const LARGE_REPLY_BYTES: usize = 8 << 20;

/// The requests in progress, by their sender and nonce. Removing one cancels it.
#[derive(Default)]
pub(crate) struct ForwardedRequests(Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<()>>>);

impl ForwardedRequests {
    /// Handles a message that cancels a request. Writes that the proposer has claimed still take effect.
    pub(crate) fn cancel(&self, sender: NodeId, mut body: Bytes) {
        if let (Ok(VERSION), Ok(nonce)) = (body.try_get_u8(), body.try_get_u64()) {
            self.0.lock().remove(&(sender, nonce));
        }
    }
}

/// Starts to execute commands that another node has forwarded to this leader.
pub(crate) fn start(
    core: &Arc<ServerContext>,
    sender: NodeId,
    mut body: Bytes,
    responder: Responder,
) {
    let (Ok(VERSION), Ok(database), Ok(protocol), Ok(remaining_ms), Some(fence)) = (
        body.try_get_u8(),
        body.try_get_u8(),
        body.try_get_u8(),
        body.try_get_u32(),
        Fence::decode(&mut body),
    ) else {
        return responder.refuse("unsupported version of a forwarded request");
    };
    let Some(database) = Database::new(database) else {
        return responder.refuse("unknown database in a forwarded request");
    };
    let protocol = decode_protocol(protocol);
    let (key, (registration, cancelled)) = ((sender, fence.request.nonce), oneshot::channel());
    core.forwarded.0.lock().insert(key, registration);
    let (core, deadline) = (Arc::clone(core), deadline_after(remaining_ms));
    core.shared.tasks.clone().spawn(async move {
        let mut batch = Batch::new(&core, Origin::Peer);
        batch.set_forwarded(fence, deadline);
        batch.select(database);
        let execution = execute(&core, batch, (protocol, deadline), &body);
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
    let is_late = async {
        sleep_until(respond_by).await;
        if !core.shared.allows(Feature::LongCommands) {
            std::future::pending().await
        }
    };
    let mut parts = tokio::select! {
        biased;
        parts = &mut execution => parts,
        () = is_late => return Box::pin(continued::serve(core, (key, responder), execution)).await,
    };
    if parts.len() == 1 {
        responder.send(parts.remove(0));
    } else if core.shared.allows(Feature::LongCommands) {
        Box::pin(continued::serve(core, (key, responder), std::future::ready(parts))).await;
    } else {
        responder.send(parts.concat().into());
    }
}

/// Executes the requests in order, and returns the parts of the response: one, unless it has a large reply.
async fn execute(
    core: &ServerContext,
    mut batch: Batch,
    (protocol, deadline): (Protocol, Instant),
    body: &[u8],
) -> Vec<Bytes> {
    // No limit here: the size of the message was limited already.
    let mut decoder = Decoder::new(Limits {
        // The payload of `RESTORE` is a little longer than its value.
        bulk_bytes_max: core.shared.value_bytes_max() + 64,
        request_bytes_max: usize::MAX,
        ..Limits::DEFAULT
    });
    let mut replies = ForwardedReplies::default();
    let mut at = 0;
    batch.begin(protocol);
    while let Ok(Decoded::Request(request)) = decoder.decode(&body[at..]) {
        let range = at..at + request.bytes_consumed();
        at = range.end;
        let args = request.args();
        let Ok(command) = scatterhoard_command::parse(args, batch.wall()) else { break };
        if let Queued::FinishFirst = batch.add(args, &command, range.clone()) {
            replies.finish(&mut batch, body, protocol).await;
            if replies.must_stop(deadline) {
                break;
            }
            // An empty batch accepts every command that this node can execute.
            if let Queued::FinishFirst = batch.add(args, &command, range) {
                break;
            }
        }
        if batch.is_full() {
            replies.finish(&mut batch, body, protocol).await;
            if replies.must_stop(deadline) {
                break;
            }
        }
    }
    replies.finish(&mut batch, body, protocol).await;
    replies.parts.push(replies.bytes.freeze());
    replies.parts
}

#[derive(Default)]
struct ForwardedReplies {
    /// The response up to the end of the last large reply, which is not copied.
    parts: Vec<Bytes>,
    /// The rest of the response.
    bytes: BytesMut,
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
            || self.bytes.len() >= REPLIES_BYTES_MAX
            || !self.parts.is_empty()
            || !self.has_failed && Instant::now() >= deadline
    }

    async fn finish(&mut self, batch: &mut Batch, buffer: &[u8], protocol: Protocol) {
        let (mut replies, mut outcomes) = (Vec::new(), Vec::new());
        batch
            .finish(buffer, &mut replies, |outcome, length| outcomes.push((outcome, length)))
            .await;
        let mut replies = Bytes::from(replies);
        for (outcome, length) in outcomes {
            self.refused |= matches!(outcome, Outcome::NotDone);
            self.has_failed |= outcome != Outcome::Done;
            self.bytes.put_u8(match outcome {
                Outcome::Done => 0,
                Outcome::NotDone => 1,
                Outcome::InDoubt | Outcome::NotCommitted => 2,
                Outcome::Cancelled => 3,
            });
            self.bytes.put_u32(u32::try_from(length).expect("replies are limited below 4 GiB"));
            if length > LARGE_REPLY_BYTES {
                self.parts.extend([self.bytes.split().freeze(), replies.split_to(length)]);
            } else {
                self.bytes.put_slice(&replies[..length]);
                replies.advance(length);
            }
        }
        batch.begin(protocol);
    }
}
