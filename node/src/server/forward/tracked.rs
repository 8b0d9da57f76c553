//! Requests that a tracking client causes at other nodes.
//!
//! Its forwarded commands follow the request `HOARD.TRACK marker`, which has no reply. It is not in the command table, so
//! no client can send it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::ConnectionClass;
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{NodeId, PartitionId};
use scatterhoard_wire::field::Field;
use scatterhoard_wire::layout;
use tokio::time::Instant;

use crate::invalidation::tracking::Requester;
use crate::invalidation::tracking::relay::{self, Marker};
use crate::peer::forward::target_of;
use crate::peer::kind::RequestKind;
use crate::server::context::ServerContext;

const PREAMBLE: &[u8] = b"HOARD.TRACK";

/// Time for a request to the node of a redirection's target, and for its first poll.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(2);

layout! {
    /// Asks a node to receive invalidations for one of its connections.
    struct RedirectRequest (version 1) {
        client: u64,
    }

    struct RedirectResponse (version 1) {
        exists: bool,
    }
}

/// Appends the marker for the next command, unless it equals the last one of the request. Returns the marker.
pub(crate) fn put_marker(
    core: &ServerContext,
    (leader, requester): ((PartitionId, NodeId), Requester),
    last: Option<Marker>,
    requests: &mut Vec<u8>,
) -> Marker {
    let marker = relay::mark(&core.invalidation, leader, requester);
    if marker != last.unwrap_or_default() {
        Encoder::new(requests, Protocol::Resp2).request(Args::from(&[PREAMBLE, &marker.encode()]));
    }
    marker
}

/// Reverses [`put_marker`]. `None`: this is another request.
pub(crate) fn marker_of(args: Args<'_>) -> Option<Marker> {
    Marker::decode(args.get(1).filter(|_| args.get(0) == Some(PREAMBLE))?)
}

/// Starts a redirection to a connection of another node. Returns false if it does not exist, and `None` if that is unknown.
pub(crate) async fn request_redirect(
    core: &ServerContext,
    node: NodeId,
    client: u64,
) -> Option<bool> {
    let (kind, body) =
        (RequestKind::RedirectTracking.number(), RedirectRequest { client }.encode());
    let (target, deadline) = (target_of(&core.shared, node)?, Instant::now() + REDIRECT_TIMEOUT);
    let response = core.shared.peers.call(target, ConnectionClass::Control, kind, body, deadline);
    Some(RedirectResponse::decode(&response.await.ok()?)?.exists)
}

/// The other side of [`request_redirect`].
pub(crate) async fn serve_redirect(
    core: Arc<ServerContext>,
    sender: NodeId,
    body: Bytes,
) -> Result<Vec<u8>, String> {
    let RedirectRequest { client } =
        RedirectRequest::decode(&body).ok_or("malformed redirection")?;
    let outbox = core.clients.with_id(client).map(|it| Arc::clone(&it.outbox));
    let exists = outbox.is_some();
    if let Some(outbox) = outbox
        && !relay::accept_redirect(&core.invalidation, sender, (client, outbox)).await
    {
        return Err("no response to the poll for invalidations".to_owned());
    }
    Ok(RedirectResponse { exists }.encode().into())
}
