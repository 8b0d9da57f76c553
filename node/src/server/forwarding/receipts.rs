//! Requests for the receipts of a forwarded pipeline in one partition, and the answers of its leader.
//!
//! ```text
//! request:  version u8, protocol u8, fence with one partition
//! response: certainty u8, (position u32, length u32, RESP reply)*
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use scatterhoard_cluster::ConnectionClass;
use scatterhoard_command::encode_reply;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::RecordedReply;
use tokio::time::Instant;

use crate::peer::forward::{Fence, VERSION, decode_protocol, encode_protocol, target_of};
use crate::peer::kind::RequestKind;
use crate::server::context::ServerContext;

/// Time for an answer. It is shorter than a failover, because the known leader may be the failed one.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// The meaning of a missing receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Certainty {
    /// The write may still be logged.
    TermNotEnded,
    /// The write has no effect, now or later.
    Complete,
    /// The receipt may have been discarded, or lost with the quorum.
    Incomplete,
}

impl Certainty {
    const ALL: [Self; 3] = [Self::TermNotEnded, Self::Complete, Self::Incomplete];
}

/// The receipts that a leader has.
pub(super) struct Answer {
    pub(super) certainty: Certainty,
    /// The encoded replies to the applied commands, by their position. Empty if the reply is unknown.
    pub(super) replies: BTreeMap<u32, Bytes>,
}

/// Asks the known leader of the fence's only partition. `None`: there is no answer.
pub(super) async fn ask(core: &ServerContext, fence: &Fence, protocol: Protocol) -> Option<Answer> {
    let (node, _) = core.partitions.routing.load().leadership_of(fence.terms.first()?.0)?;
    if node == core.shared.node {
        return decode_answer(encode_answer(core, fence, protocol)?.into());
    }
    let mut body = vec![VERSION, encode_protocol(protocol)];
    fence.encode(&mut body);
    let target = target_of(&core.shared, node)?;
    let (kind, deadline) = (RequestKind::Receipts.number(), Instant::now() + ANSWER_TIMEOUT);
    let response =
        core.shared.peers.call(target, ConnectionClass::Bulk, kind, body.into(), deadline);
    decode_answer(response.await.ok()?)
}

/// Answers the request of another node.
pub(crate) fn serve_receipts(core: &ServerContext, mut body: Bytes) -> Result<Vec<u8>, String> {
    let (Ok(VERSION), Ok(protocol), Some(fence)) =
        (body.try_get_u8(), body.try_get_u8(), Fence::decode(&mut body))
    else {
        return Err("malformed request for receipts".to_owned());
    };
    encode_answer(core, &fence, decode_protocol(protocol))
        .ok_or_else(|| "not the leader".to_owned())
}

/// `None`: this node does not lead the partition. It needs no lease, because it reports only committed entries.
fn encode_answer(core: &ServerContext, fence: &Fence, protocol: Protocol) -> Option<Vec<u8>> {
    let (&(partition, fenced), routes) = (fence.terms.first()?, core.partitions.routing.load());
    let partition = routes.led(partition)?;
    // Read before the store: a leader that is ready has applied all entries of earlier terms.
    let term = partition.group.leader_term()?;
    let store = partition.store.lock();
    let mut recorded = store.recorded_replies(fence.request);
    let certainty = if partition.group.spec().generation != fenced.generation {
        recorded.replies.clear();
        Certainty::Incomplete
    } else if term <= fenced.term {
        Certainty::TermNotEnded
    } else if recorded.is_complete {
        Certainty::Complete
    } else {
        Certainty::Incomplete
    };
    let mut out = vec![certainty as u8];
    for (position, reply) in recorded.replies {
        let mut encoded = Vec::new();
        match reply {
            RecordedReply::Step(reply) => {
                encode_reply(&mut Encoder::new(&mut encoded, protocol), reply)
            }
            RecordedReply::Encoded(reply) => encoded.extend_from_slice(reply),
            RecordedReply::Unknown => {}
        }
        out.put_u32(position);
        out.put_u32(u32::try_from(encoded.len()).expect("receipts are limited far below 4 GiB"));
        out.extend(encoded);
    }
    Some(out)
}

fn decode_answer(mut response: Bytes) -> Option<Answer> {
    let certainty = *Certainty::ALL.get(usize::from(response.try_get_u8().ok()?))?;
    let mut replies = BTreeMap::new();
    while response.has_remaining() {
        let (position, length) =
            (response.try_get_u32().ok()?, response.try_get_u32().ok()? as usize);
        replies.insert(position, (length <= response.len()).then(|| response.split_to(length))?);
    }
    Some(Answer { certainty, replies })
}
