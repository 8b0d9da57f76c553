//! Command forwarding: sends commands to the node that leads their keys, as a small pipeline. The response
//! contains an outcome for each command.
//!
//! ```text
//! request:  version u8, database u8, protocol u8 (2 or 3), remaining ms u32, RESP requests
//! response: (outcome u8, length u32, RESP reply)*
//! ```

use std::future::Future;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use scatterhoard_cluster::{ConnectionClass, Peers, RpcError, Target};
use scatterhoard_resp::{Protocol, ReplyLimits, Value};
use scatterhoard_ring::{Database, NodeId};
use scatterhoard_store::Reply;
use tokio::time::Instant;

use crate::peer::kind::RequestKind;
use crate::shared::Shared;

/// Version of the forwarding messages.
pub(crate) const VERSION: u8 = 3;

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
pub(crate) enum Outcome {
    /// Served or rejected, with an encoded reply.
    Done,
    /// No effect. The command may be retried.
    NotDone,
    /// Cancelled at its deadline, before it was started. No effect, and it is not retried.
    Cancelled,
    /// Unknown outcome.
    InDoubt,
}

/// Result of a forwarded pipeline.
pub(crate) enum Forwarded {
    /// Each command has an outcome and a reply.
    Answered(Vec<(Outcome, Bytes)>),
    /// No command was executed: nothing was sent, or the peer rejected the request.
    NotSent,
    /// Unknown outcome: the request may have arrived.
    InDoubt,
}

impl Forwarded {
    /// Total size of the replies in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Answered(replies) => replies.iter().map(|(_, reply)| reply.len()).sum(),
            Self::NotSent | Self::InDoubt => 0,
        }
    }
}

/// The time until which the sender waits for a response.
#[derive(Clone, Copy)]
pub(crate) enum ResponseDeadline {
    At(Instant),
    /// The commands are cancelled at this time if they have not started. A script may run longer, so the sender
    /// keeps waiting while the node is responsive.
    AfterScripts(Instant),
}

/// Sends commands to the node that leads their keys.
pub(crate) fn send(
    core: &Shared,
    (node, database): (NodeId, Database),
    protocol: Protocol,
    count: usize,
    requests: Bytes,
    deadline: ResponseDeadline,
) -> impl Future<Output = Forwarded> + Send + use<> {
    let (deadline, respond_by, peers) = match deadline {
        ResponseDeadline::At(at) => (at, at, None),
        ResponseDeadline::AfterScripts(at) => (
            at,
            at + core.config.script_timeout + core.config.write_timeout,
            Some(core.peers.clone()),
        ),
    };
    let member = core.cluster_map.newest().and_then(|map| Some(map.members.get(&node)?.endpoints));
    let call = member.map(|endpoints| {
        let mut body = BytesMut::with_capacity(requests.len() + 8);
        body.put_u8(VERSION);
        body.put_u8(database.number());
        body.put_u8(match protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        });
        body.put_u32(remaining_ms(deadline));
        body.put_slice(&requests);
        let target = Target { node, addr: endpoints.peer };
        core.peers.call(
            target,
            ConnectionClass::Bulk,
            RequestKind::Forward.number(),
            body.freeze(),
            respond_by,
        )
    });
    async move {
        let Some(call) = call else { return Forwarded::NotSent };
        let response = tokio::select! {
            biased;
            response = call => response,
            () = wait_until_unresponsive(peers, node, deadline) => Err(RpcError::NoReply),
        };
        match response {
            Ok(mut response) => match decode_replies(&mut response, count) {
                Some(replies) => Forwarded::Answered(replies),
                None => Forwarded::InDoubt,
            },
            Err(
                RpcError::NotSent(_)
                | RpcError::Refused(_)
                | RpcError::DeadlineExceeded { sent: false },
            ) => Forwarded::NotSent,
            Err(RpcError::NoReply | RpcError::DeadlineExceeded { sent: true }) => {
                Forwarded::InDoubt
            }
        }
    }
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
fn decode_replies(response: &mut Bytes, count: usize) -> Option<Vec<(Outcome, Bytes)>> {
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
    while replies.len() < count {
        replies.push((Outcome::NotDone, Bytes::new()));
    }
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
