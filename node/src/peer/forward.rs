//! Command forwarding: sends commands to the node that leads their keys, as a small pipeline. The response
//! contains an outcome for each command.
//!
//! ```text
//! request:  version u8, database u8, protocol u8 (2 or 3), remaining ms u32, fence, RESP requests
//! fence:    time u64, nonce u64, count u16, (partition u16, generation u32, term u64)*
//! response: (outcome u8, length u32, RESP reply)* | 4, if it continues
//! cancel:   version u8, nonce u64
//! ```

use std::future::Future;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use scatterhoard_cluster::{ConnectionClass, Peers, RpcError, Target};
use scatterhoard_resp::{Protocol, ReplyLimits, Value};
use scatterhoard_ring::{Database, NodeId};
use scatterhoard_store::{Reply, RequestId};
use tokio::time::Instant;

pub(crate) use crate::peer::fence::{Fence, LeaderTerm};
use crate::peer::kind::RequestKind;
use crate::shared::Shared;

/// Version of the forwarding messages.
pub(crate) const VERSION: u8 = 4;

/// The whole response to a request whose actual response has to be fetched.
pub(crate) const CONTINUED: &[u8] = &[4];

/// At this size, a peer gets the replies so far. Its remaining commands were not executed.
pub(crate) const REPLIES_BYTES_MAX: usize = 4 << 20;

/// Timeout in the request to a peer that must respond by this deadline. One eighth of the remaining time is
/// reserved for the response. It is a duration because clocks differ. The time that the message waits for a
/// connection is not subtracted.
pub(crate) fn remaining_ms(deadline: Instant) -> u32 {
    let left = deadline.saturating_duration_since(Instant::now()) * 7 / 8;
    u32::try_from(left.as_millis()).unwrap_or(u32::MAX)
}

/// The deadline for a timeout from a peer's request.
pub(crate) fn deadline_after(remaining_ms: u32) -> Instant {
    Instant::now() + Duration::from_millis(remaining_ms.into())
}

/// Outcome of a command, see "Outcome of a write" in `docs/guarantees.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Served or rejected, with an encoded reply.
    Done,
    /// No effect. The command may be retried.
    NotDone,
    /// Cancelled at its deadline, before it was started. No effect, and it is not retried.
    Cancelled,
    /// A write that a later leader does not have. It may be retried. If the retry has no effect, the outcome is unknown: a
    /// recovery after quorum loss may use the log of the previous leader.
    NotCommitted,
    /// Unknown outcome.
    InDoubt,
}

/// The outcome and the reply of each command of a pipeline.
pub(crate) type Replies = Vec<(Outcome, Bytes)>;

/// The same outcome for all commands, without replies.
pub(crate) fn all_with(outcome: Outcome, count: usize) -> Replies {
    vec![(outcome, Bytes::new()); count]
}

pub(crate) fn encode_protocol(protocol: Protocol) -> u8 {
    match protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    }
}

pub(crate) fn decode_protocol(number: u8) -> Protocol {
    if number == 3 { Protocol::Resp3 } else { Protocol::Resp2 }
}

/// The time until which the sender waits for a response.
#[derive(Clone, Copy)]
pub(crate) enum ResponseDeadline {
    At(Instant),
    /// The commands are cancelled at this time if they have not started. A script may run longer, so the sender
    /// keeps waiting while the node is responsive.
    AfterScripts(Instant),
}

/// Sends commands to the node that leads their keys. The future returns `None` for [`CONTINUED`].
pub(crate) fn send(
    core: &Shared,
    (node, database): (NodeId, Database),
    protocol: Protocol,
    (count, requests): (usize, &[u8]),
    fence: &Fence,
    deadline: ResponseDeadline,
) -> impl Future<Output = Option<Replies>> + Send + use<> {
    let (deadline, respond_by, peers) = match deadline {
        ResponseDeadline::At(at) => (at, at, None),
        ResponseDeadline::AfterScripts(at) => (
            at,
            at + core.config.script_timeout + core.config.write_timeout,
            Some(core.peers.clone()),
        ),
    };
    let call = target_of(core, node).map(|target| {
        let mut body = BytesMut::with_capacity(requests.len() + 32 + 16 * fence.terms.len());
        body.put_u8(VERSION);
        body.put_u8(database.number());
        body.put_u8(encode_protocol(protocol));
        body.put_u32(remaining_ms(deadline));
        fence.encode(&mut body);
        body.put_slice(requests);
        core.peers.call(
            target,
            ConnectionClass::Bulk,
            RequestKind::Forward.number(),
            body.freeze(),
            respond_by,
        )
    });
    async move {
        let Some(call) = call else { return Some(all_with(Outcome::NotDone, count)) };
        let response = tokio::select! {
            biased;
            response = call => response,
            () = wait_until_unresponsive(peers, node, deadline) => Err(RpcError::NoReply),
        };
        Some(match response {
            Ok(response) if response == CONTINUED => return None,
            Ok(response) => replies_of(Some(response), count),
            Err(
                RpcError::NotSent(_)
                | RpcError::Refused(_)
                | RpcError::DeadlineExceeded { sent: false },
            ) => all_with(Outcome::NotDone, count),
            Err(RpcError::NoReply | RpcError::DeadlineExceeded { sent: true }) => {
                all_with(Outcome::InDoubt, count)
            }
        })
    }
}

/// The replies in a response. If it is lost or malformed, all outcomes are unknown.
pub(crate) fn replies_of(response: Option<Bytes>, count: usize) -> Replies {
    let replies = response.and_then(|mut response| decode_replies(&mut response, count));
    replies.unwrap_or_else(|| all_with(Outcome::InDoubt, count))
}

/// Asks a node to cancel the commands of a request that are still queued.
pub(crate) fn cancel(core: &Shared, node: NodeId, request: RequestId) {
    if let Some(target) = target_of(core, node) {
        let body = [&[VERSION][..], &request.nonce.to_be_bytes()].concat();
        core.peers.send(
            target,
            ConnectionClass::Bulk,
            RequestKind::CancelForward.number(),
            body.into(),
        );
    }
}

/// The address of a member.
pub(crate) fn target_of(core: &Shared, node: NodeId) -> Option<Target> {
    Some(Target { node, addr: core.cluster_map.newest()?.members.get(&node)?.endpoints.peer })
}

/// Waits until a node is unresponsive at or after this time; without `peers`, forever.
async fn wait_until_unresponsive(peers: Option<Peers>, node: NodeId, earliest: Instant) {
    const CHECK_INTERVAL: Duration = Duration::from_millis(100);
    let Some(peers) = peers else { return std::future::pending().await };
    tokio::time::sleep_until(earliest).await;
    while !peers.is_unresponsive(node) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// One outcome per command; commands without an outcome in the response were not executed.
fn decode_replies(response: &mut Bytes, count: usize) -> Option<Replies> {
    let mut replies = Vec::with_capacity(count);
    while response.has_remaining() {
        let outcome = match response.try_get_u8().ok()? {
            0 => Outcome::Done,
            1 => Outcome::NotDone,
            2 => Outcome::InDoubt,
            3 => Outcome::Cancelled,
            _ => return None,
        };
        let length = response.try_get_u32().ok()? as usize;
        if length > response.len() {
            return None;
        }
        replies.push((outcome, response.split_to(length)));
    }
    replies.resize(count, (Outcome::NotDone, Bytes::new()));
    Some(replies)
}

/// Decodes a reply to that of the store. `None` for an error, which is passed on unchanged.
pub(crate) fn reply_of(encoded: &[u8]) -> Option<Reply<'static>> {
    fn of(value: Value) -> Option<Reply<'static>> {
        Some(match value {
            Value::Null => Reply::Nil,
            Value::Integer(number) => Reply::Int(number),
            Value::Bulk(bytes) => Reply::Bulk(bytes.into()),
            Value::Simple(_) => Reply::Ok,
            Value::Array(items) => Reply::Array(items.into_iter().map(of).collect::<Option<_>>()?),
            _ => return None,
        })
    }
    of(decode_reply(encoded)?)
}

/// Decodes a reply of this node or a peer.
pub(crate) fn decode_reply(encoded: &[u8]) -> Option<Value> {
    let limits = ReplyLimits { bulk_bytes_max: usize::MAX, ..ReplyLimits::DEFAULT };
    Some(Value::decode(encoded, limits).ok()??.0)
}
