//! Publishing by a client. In a batch, a message is sent when the replies to all earlier commands are known.

use scatterhoard_command::ChannelKind;
use scatterhoard_ring::{Database, DatabaseSlot, Slot};
use scatterhoard_store::Reply;
use tokio::time::Instant;

use super::leader::{LEADER_TIMEOUT, LeaderSearch};
use crate::origin::Origin;
use crate::pubsub::Scope;
use crate::server::clients::scope_of;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;
use crate::server::execute::result::CommandResult;

pub(crate) async fn publish(
    (core, origin): (&ServerContext, Origin),
    kind: ChannelKind,
    (channel, message): (&[u8], &[u8]),
) -> CommandResult {
    let (pubsub, scope) = (&core.partitions.pubsub, scope_of(origin));
    if (kind, scope) == (ChannelKind::Shard, Scope::Node)
        && let Err(error) = check_route(core, channel).await
    {
        return CommandResult::Failed(error);
    }
    if !pubsub.is_ready() && !pubsub.throttle().await {
        return CommandResult::Failed(ErrorReply::ClusterDown);
    }
    // Subscribers of a shard channel stay on its earlier leaders.
    let scope = if kind == ChannelKind::Shard { Scope::Cluster } else { scope };
    let count = match (pubsub.publish(kind, channel, message), scope) {
        (Some(receivers), Scope::Node) => receivers.node_count,
        (Some(receivers), Scope::Cluster) => receivers.cluster_count,
        (None, Scope::Node) => pubsub.local_receivers_count(kind, channel),
        (None, Scope::Cluster) => pubsub.receivers_count(kind, channel),
    };
    CommandResult::Plain(Reply::Int(count as i64))
}

/// Checks that this node serves a shard channel.
pub(crate) async fn check_route(core: &ServerContext, channel: &[u8]) -> Result<(), ErrorReply> {
    let location = slot_of(channel);
    let mut search = LeaderSearch::new(core, Origin::Cluster, Instant::now() + LEADER_TIMEOUT);
    search.next(location).await.map(drop).map_err(|it| it.reply(core, location.slot))
}

pub(crate) fn slot_of(channel: &[u8]) -> DatabaseSlot {
    DatabaseSlot { database: Database::ZERO, slot: Slot::for_key(channel) }
}
