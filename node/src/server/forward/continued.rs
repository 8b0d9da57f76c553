//! Responses to forwarded commands that take longer than the sender's timeout, or do not fit into a message.
//!
//! The leader responds with [`CONTINUED`] instead, and the sender polls for the actual response, piece by piece. It waits
//! as long as the leader answers, so a long command runs only once.

use std::collections::VecDeque;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::Responder;
use scatterhoard_ring::NodeId;
use scatterhoard_wire::field::{Rest, Trailing};
use scatterhoard_wire::layout;
use tokio::time::Instant;

use crate::peer::forward::{CONTINUED, VERSION, target_of};
use crate::peer::incoming::Reply;
use crate::peer::paged::{PagedResponses, PagingLimits};
use crate::peer::request::{Request as _, requests};
use crate::server::buffer::{BudgetShare, SHARED_BYTES_MAX};
use crate::server::context::ServerContext;
use crate::server::execute::long_replies::SPARE_BYTES;

/// A piece is copied in about a millisecond.
const PIECE_BYTES: usize = 2 << 20;

/// The leader answers a poll after this time at the latest.
const POLL_TIME_MAX: Duration = Duration::from_millis(500);

/// The commands of a continued request are already running, so it is never refused for the number of others.
const LIMITS: PagingLimits =
    PagingLimits { count_max: usize::MAX, idle_time_max: Duration::from_secs(10) };

requests! { ContinueForward on Bulk: ContinueRequest as Layout => ContinueResponse as Layout; }

layout! {
    /// A poll for the response to the forwarded request with this nonce.
    pub(crate) struct ContinueRequest (version VERSION) {
        nonce: u64,
    }

    pub(crate) struct ContinueResponse {
        /// `None`: the commands are still running.
        piece: Option<Piece> as Trailing,
    }

    struct Piece {
        /// Length of the whole response.
        response_bytes: u64,
        /// Its next bytes. The receiver gets them as one part.
        parts: Vec<Bytes> as Rest<Rest>,
    }
}

/// The continued requests of other nodes.
#[derive(Default)]
pub(crate) struct ContinuedRequests(PagedResponses<ContinueRequest>);

impl ContinuedRequests {
    /// Handles a poll. One for an unknown request gets no answer.
    pub(crate) fn poll(&self, from: NodeId, poll: ContinueRequest, reply: Reply<ContinueRequest>) {
        let _unanswered = self.0.pass((from, poll.nonce), poll, reply);
    }
}

/// Responds that a request continues, and answers its polls with the parts that `response` returns.
pub(crate) async fn serve(
    core: &ServerContext,
    (key, responder): ((NodeId, u64), Responder),
    response: impl Future<Output = Vec<Bytes>>,
) {
    let Some(mut polls) = core.continued.0.open(key, LIMITS) else { return };
    responder.send(Bytes::from_static(CONTINUED));

    let mut waiting = None;
    let answer_empty = async {
        while let Some(poll) = polls.next().await {
            waiting = Some(poll);
            tokio::time::sleep(POLL_TIME_MAX).await;
            if let Some((_, reply)) = waiting.take() {
                reply.send(&ContinueResponse { piece: None });
            }
        }
    };
    let mut parts: VecDeque<_> = tokio::select! {
        biased;
        parts = response => parts.into(),
        () = answer_empty => return,
    };
    let length = parts.iter().map(Bytes::len).sum();
    let mut share = BudgetShare::new(&core.clients.buffers);
    if share.resize(length).is_err() {
        return;
    }
    loop {
        if waiting.is_none() {
            waiting = polls.next().await;
        }
        let Some((_, reply)) = waiting.take() else { return };
        let piece = Piece { response_bytes: length as u64, parts: next_parts(&mut parts) };
        reply.send(&ContinueResponse { piece: Some(piece) });
        if parts.is_empty() {
            return;
        }
    }
}

/// Removes the parts of the next piece.
fn next_parts(parts: &mut VecDeque<Bytes>) -> Vec<Bytes> {
    let (mut next, mut room) = (Vec::new(), PIECE_BYTES);
    while let Some(part) = parts.front_mut().filter(|_| room > 0) {
        let piece = part.split_to(part.len().min(room));
        room -= piece.len();
        next.push(piece);
        parts.pop_front_if(|part| part.is_empty());
    }
    next
}

/// Fetches the response to a continued request. `None`: it is lost, or there is no memory for it.
pub(super) async fn fetch(core: &ServerContext, node: NodeId, nonce: u64) -> Option<Bytes> {
    let (mut response, mut share) = (Vec::new(), BudgetShare::new(&core.clients.buffers));
    loop {
        let target = target_of(&core.shared, node)?;
        let deadline = Instant::now() + POLL_TIME_MAX + core.shared.config.write_timeout;
        let call = ContinueRequest { nonce }.call(&core.shared.peers, target, deadline);
        let Some(piece) = call.await.ok()?.piece else { continue };
        let length = usize::try_from(piece.response_bytes).ok()?;
        share.resize(length).ok().filter(|()| length <= SHARED_BYTES_MAX)?;
        response.reserve_exact(length.checked_sub(response.len())? + SPARE_BYTES);
        piece.parts.iter().for_each(|part| response.extend_from_slice(part));
        if response.len() >= length {
            return Some(response.into());
        }
    }
}

#[cfg(test)]
mod recorded;
