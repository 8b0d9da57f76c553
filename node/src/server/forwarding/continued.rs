//! Responses to forwarded commands that take longer than the sender's timeout, or do not fit into a message.
//!
//! The leader responds with [`CONTINUED`] instead, and the sender polls for the actual response, piece by piece. It waits
//! as long as the leader answers, so a long command runs only once.
//!
//! ```text
//! poll:   version u8, nonce u64
//! answer: nothing yet | length of the response u64, its next piece
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use scatterhoard_cluster::{ConnectionClass, Responder};
use scatterhoard_ring::NodeId;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use crate::peer::forward::{CONTINUED, VERSION, target_of};
use crate::peer::kind::RequestKind;
use crate::server::buffer::{BudgetShare, SHARED_BYTES_MAX};
use crate::server::context::ServerContext;
use crate::server::long_replies::SPARE_BYTES;

/// A piece is copied in about a millisecond.
const PIECE_BYTES: usize = 2 << 20;

/// The leader answers a poll after this time at the latest.
const POLL_TIME_MAX: Duration = Duration::from_millis(500);

/// Without a poll for this long, the leader drops the request.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// The polls for the continued requests of other nodes, by their sender and nonce.
#[derive(Default)]
pub(crate) struct ContinuedRequests(Mutex<BTreeMap<(NodeId, u64), mpsc::Sender<Responder>>>);

impl ContinuedRequests {
    /// Handles a poll. One for an unknown request gets no answer.
    pub(crate) fn poll(&self, sender: NodeId, mut body: Bytes, responder: Responder) {
        if let (Ok(VERSION), Ok(nonce)) = (body.try_get_u8(), body.try_get_u64())
            && let Some(polls) = self.0.lock().get(&(sender, nonce))
        {
            let _unanswered = polls.try_send(responder);
        }
    }
}

/// Removes a request when it is dropped.
struct Registration<'c>(&'c ContinuedRequests, (NodeId, u64));

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

/// Responds that a request continues, and answers its polls with the parts that `response` returns.
pub(in crate::server) async fn serve(
    core: &ServerContext,
    (key, responder): ((NodeId, u64), Responder),
    response: impl Future<Output = Vec<Bytes>>,
) {
    let (sender, mut polls) = mpsc::channel(1);
    core.continued.0.lock().insert(key, sender);
    let _registration = Registration(&core.continued, key);
    responder.send(Bytes::from_static(CONTINUED));

    let mut waiting = None;
    let answer_empty = async {
        while let Ok(Some(poll)) = timeout(IDLE_TIME_MAX, polls.recv()).await {
            waiting = Some(poll);
            tokio::time::sleep(POLL_TIME_MAX).await;
            waiting.take().into_iter().for_each(|poll| poll.send(Bytes::new()));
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
            waiting = timeout(IDLE_TIME_MAX, polls.recv()).await.ok().flatten();
        }
        let Some(poll) = waiting.take() else { return };
        poll.send(next_answer(length, &mut parts));
        if parts.is_empty() {
            return;
        }
    }
}

fn next_answer(length: usize, parts: &mut VecDeque<Bytes>) -> Bytes {
    let mut answer = BytesMut::with_capacity(size_of::<u64>() + length.min(PIECE_BYTES));
    answer.put_u64(length as u64);
    let mut room = PIECE_BYTES;
    while let Some(part) = parts.front_mut().filter(|_| room > 0) {
        let piece = part.split_to(part.len().min(room));
        room -= piece.len();
        answer.put_slice(&piece);
        parts.pop_front_if(|part| part.is_empty());
    }
    answer.freeze()
}

/// Fetches the response to a continued request. `None`: it is lost, or there is no memory for it.
pub(super) async fn fetch(core: &ServerContext, node: NodeId, nonce: u64) -> Option<Bytes> {
    let poll = Bytes::from([&[VERSION][..], &nonce.to_be_bytes()].concat());
    let (mut response, mut share) = (Vec::new(), BudgetShare::new(&core.clients.buffers));
    loop {
        let (target, kind) =
            (target_of(&core.shared, node)?, RequestKind::ContinueForward.number());
        let deadline = Instant::now() + POLL_TIME_MAX + core.shared.config.write_timeout;
        let call =
            core.shared.peers.call(target, ConnectionClass::Bulk, kind, poll.clone(), deadline);
        let mut answer = call.await.ok()?;
        if answer.is_empty() {
            continue;
        }
        let length = usize::try_from(answer.try_get_u64().ok()?).ok()?;
        share.resize(length).ok().filter(|()| length <= SHARED_BYTES_MAX)?;
        response.reserve_exact(length.checked_sub(response.len())? + SPARE_BYTES);
        response.extend_from_slice(&answer);
        if response.len() >= length {
            return Some(response.into());
        }
    }
}
