//! `REDIRECT` to a connection of another node.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::NodeId;
use scatterhoard_wire::layout;
use tokio::time::Instant;

use crate::invalidation::tracking::relay;
use crate::peer::forward::target_of;
use crate::peer::request::{Request as _, requests};
use crate::server::context::ServerContext;

/// Time for a request to the node of a redirection's target, and for its first poll.
const TIMEOUT: Duration = Duration::from_secs(2);

requests! { RedirectTracking on Control: RedirectRequest as Layout => RedirectResponse as Layout; }

layout! {
    /// Asks a node to receive invalidations for one of its connections.
    pub(crate) struct RedirectRequest (version 1) { client: u64 }

    pub(crate) struct RedirectResponse (version 1) { exists: bool }
}

/// Starts a redirection. Returns false if the connection does not exist, and `None` if that is unknown.
pub(super) async fn request(core: &ServerContext, node: NodeId, client: u64) -> Option<bool> {
    let (target, deadline) = (target_of(&core.shared, node)?, Instant::now() + TIMEOUT);
    Some(RedirectRequest { client }.call(&core.shared.peers, target, deadline).await.ok()?.exists)
}

/// The other side of [`request`].
pub(crate) async fn serve(
    core: &ServerContext,
    sender: NodeId,
    RedirectRequest { client }: RedirectRequest,
) -> Result<RedirectResponse, &'static str> {
    let Some(outbox) = core.clients.with_id(client).map(|it| Arc::clone(&it.outbox)) else {
        return Ok(RedirectResponse { exists: false });
    };
    match relay::accept_redirect(&core.invalidation, sender, (client, outbox)).await {
        true => Ok(RedirectResponse { exists: true }),
        false => Err("no response to the poll for invalidations"),
    }
}
