//! Executes the commands that other nodes forward to this one (the other side is [`crate::peer::forward`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use scatterhoard_cluster::Responder;
use scatterhoard_resp::{Decoded, Decoder, Limits, Protocol};
use scatterhoard_ring::{Database, NodeId};
use tokio::sync::oneshot;

use super::batch::{Batch, Queued};
use crate::origin::Origin;
use crate::peer::forward::{
    Fence, Outcome, REPLIES_BYTES_MAX, VERSION, deadline_after, decode_protocol,
};
use crate::server::context::ServerContext;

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
    core.tasks.clone().spawn(async move {
        let mut batch = Batch::new(&core, Origin::Peer);
        batch.set_forwarded(fence, deadline);
        batch.select(database);
        tokio::select! {
            biased;
            _ = cancelled => {}
            response = execute(&core, batch, protocol, &body) => {
                core.forwarded.0.lock().remove(&key);
                responder.send(response);
            }
        }
    });
}

/// Executes the requests in order, and returns the response.
async fn execute(core: &ServerContext, mut batch: Batch, protocol: Protocol, body: &[u8]) -> Bytes {
    // No limit here: the size of the message was limited already.
    let mut decoder = Decoder::new(Limits {
        // The payload of `RESTORE` is a little longer than its value.
        bulk_bytes_max: core.value_bytes_max() + 64,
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
            if replies.must_stop() {
                break;
            }
            // An empty batch accepts every command that this node can execute.
            if let Queued::FinishFirst = batch.add(args, &command, range) {
                break;
            }
        }
        if batch.is_full() {
            replies.finish(&mut batch, body, protocol).await;
            if replies.must_stop() {
                break;
            }
        }
    }
    replies.finish(&mut batch, body, protocol).await;
    replies.bytes.freeze()
}

#[derive(Default)]
struct ForwardedReplies {
    bytes: BytesMut,
    /// True if a command was not executed. Then no later command may be executed, to keep the order.
    refused: bool,
}

impl ForwardedReplies {
    /// Returns true if no more commands may be executed, because of the order or of the size of the response.
    fn must_stop(&self) -> bool {
        self.refused || self.bytes.len() >= REPLIES_BYTES_MAX
    }

    async fn finish(&mut self, batch: &mut Batch, buffer: &[u8], protocol: Protocol) {
        let (mut replies, mut outcomes) = (Vec::new(), Vec::new());
        batch
            .finish(buffer, &mut replies, |outcome, length| outcomes.push((outcome, length)))
            .await;
        let mut start = 0;
        for (outcome, length) in outcomes {
            self.refused |= matches!(outcome, Outcome::NotDone);
            self.bytes.put_u8(match outcome {
                Outcome::Done => 0,
                Outcome::NotDone => 1,
                Outcome::InDoubt | Outcome::NotCommitted => 2,
                Outcome::Cancelled => 3,
            });
            self.bytes.put_u32(u32::try_from(length).expect("replies are limited below 4 GiB"));
            self.bytes.put_slice(&replies[start..start + length]);
            start += length;
        }
        batch.begin(protocol);
    }
}
