//! Requests for the receipts of a forwarded pipeline in one partition, and the answers of its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_command::encode_reply;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::RecordedReply;
use scatterhoard_wire::field::Rest;
use scatterhoard_wire::layout;
use tokio::time::Instant;

use crate::peer::fence::Fence;
use crate::peer::foreign::Foreign;
use crate::peer::forward::{VERSION, target_of};
use crate::peer::request::{Request as _, requests};
use crate::server::context::ServerContext;

/// Time for an answer. It is shorter than a failover, because the known leader may be the failed one.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

requests! { Receipts on Bulk: ReceiptsRequest as Layout => ReceiptsResponse as Layout; }

layout! {
    pub(crate) struct ReceiptsRequest (version VERSION) {
        protocol: Protocol as Foreign,
        /// Has one partition.
        fence: Fence,
    }

    pub(crate) struct ReceiptsResponse {
        certainty: Certainty,
        receipts: Vec<Receipt> as Rest,
    }

    struct Receipt {
        position: u32,
        reply: Bytes,
    }

    /// The meaning of a missing receipt.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Certainty {
        /// The write may still be logged.
        TermNotEnded = 0,
        /// The write has no effect, now or later.
        Complete = 1,
        /// The receipt may have been discarded, or lost with the quorum.
        Incomplete = 2,
    }
}

/// The receipts that a leader has.
pub(super) struct Answer {
    pub(super) certainty: Certainty,
    /// The encoded replies to the applied commands, by their position. Empty if the reply is unknown.
    pub(super) replies: BTreeMap<u32, Bytes>,
}

impl From<ReceiptsResponse> for Answer {
    fn from(ReceiptsResponse { certainty, receipts }: ReceiptsResponse) -> Self {
        Self {
            certainty,
            replies: receipts.into_iter().map(|it| (it.position, it.reply)).collect(),
        }
    }
}

/// Asks the known leader of the fence's only partition. `None`: there is no answer.
pub(super) async fn ask(core: &ServerContext, fence: &Fence, protocol: Protocol) -> Option<Answer> {
    let partition = fence.terms.first()?.0;
    if core.shared.cluster_map.newest()?.is_replaced(partition) {
        // Its children have no receipts.
        return Some(Answer { certainty: Certainty::Incomplete, replies: BTreeMap::new() });
    }
    let (node, _) = core.partitions.routing.load().leadership_of(partition)?;
    let request = ReceiptsRequest { protocol, fence: fence.clone() };
    if node == core.shared.node {
        return read_receipts(core, request).map(Answer::from);
    }
    let (target, deadline) = (target_of(&core.shared, node)?, Instant::now() + ANSWER_TIMEOUT);
    request.call(&core.shared.peers, target, deadline).await.ok().map(Answer::from)
}

/// `None`: this node does not lead the partition, or a receipt must wait for the disks like any reply. It needs no lease,
/// because it reports only committed entries.
pub(crate) fn read_receipts(
    core: &ServerContext,
    ReceiptsRequest { protocol, fence }: ReceiptsRequest,
) -> Option<ReceiptsResponse> {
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
    let mut receipts = Vec::new();
    for (position, reply) in recorded.replies {
        let mut encoded = Vec::new();
        match reply {
            RecordedReply::Step(reply) => {
                encode_reply(&mut Encoder::new(&mut encoded, protocol), reply)
            }
            RecordedReply::Encoded(reply) => encoded.extend_from_slice(reply),
            RecordedReply::Unknown => {}
        }
        receipts.push(Receipt { position, reply: encoded.into() });
    }
    drop(store);
    (receipts.is_empty() || partition.group.may_acknowledge())
        .then_some(ReceiptsResponse { certainty, receipts })
}

#[cfg(test)]
mod recorded;
