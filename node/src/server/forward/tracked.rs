//! Requests to the node of the target of `CLIENT TRACKING … REDIRECT`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::ConnectionClass;
use scatterhoard_ring::NodeId;
use scatterhoard_wire::field::Field;
use scatterhoard_wire::layout;
use tokio::time::Instant;

use crate::invalidation::tracking::relay;
use crate::peer::forward::target_of;
use crate::peer::kind::RequestKind;
use crate::server::context::ServerContext;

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
