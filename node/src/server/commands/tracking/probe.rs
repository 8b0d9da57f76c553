//! `HOARD.PROBE`: the partitions for which a client has all invalidations so far.
//!
//! Each had a leader with a lease at a moment after the probe arrived. That leader has queued the invalidations of all
//! writes that were acknowledged before, and they precede the reply. The probe is served alone, so it is a fence between the
//! reads of a pipeline.
//!
//! The generation in the reply is 1 until a partition with that slot is recovered. A merge passes a higher one on to
//! the other slots of the new partition.

use scatterhoard_command::CommandError;
use scatterhoard_resp::{Encoder, Protocol};
use tokio::time::Instant;

use super::ConnectionState;
use crate::invalidation::tracking::relay::{self, ProvenPartition};
use crate::origin::Origin;
use crate::partition::routing_table::RoutingTable;
use crate::peer::fence::LeaderTerm;

impl ConnectionState {
    /// On the cluster port, lists the partitions that this node leads; otherwise those of the selected database.
    pub(in crate::server::commands) async fn probe(&mut self, out: &mut Vec<u8>) {
        let (routes, start) = (self.core.partitions.routing.load(), Instant::now());
        let proven = if self.tracker.is_some() && self.protocol == Protocol::Resp2 {
            // The reply would vouch for invalidations that are never sent.
            let error = CommandError::Unsupported(
                "HOARD.PROBE with CLIENT TRACKING needs pushes on this connection: send HELLO 3 first",
            );
            return self.put_error(&mut Encoder::new(out, self.protocol), &error);
        } else if self.origin == Origin::Cluster {
            led_shards(&routes, start)
        } else {
            let database = routes.database(self.client.origin, self.database);
            let proven = relay::prove(&self.core.invalidation, &routes, database).await;
            // The wait for other nodes does not count as time of the command.
            self.began += start.elapsed();
            proven
        };
        // If the client wants no replies, everything written here is dropped. Invalidations are not replies,
        // so they stay in the outbox then.
        if !self.suppresses_replies() {
            self.client.outbox.drain(self.protocol, out);
        }
        let mut reply = Encoder::new(out, self.protocol);
        reply.array(proven.len());
        proven.iter().for_each(|partition| put_partition(&mut reply, &routes, partition));
    }
}

fn led_shards(routes: &RoutingTable, now: Instant) -> Vec<ProvenPartition> {
    let proven = routes.led_shards().into_iter().filter_map(|it| {
        let term = LeaderTerm { generation: it.group.spec().generation, term: it.term(now)? };
        Some(ProvenPartition { id: it.id, slots: it.slots, term })
    });
    proven.collect()
}

fn put_partition(reply: &mut Encoder<'_>, routes: &RoutingTable, partition: &ProvenPartition) {
    let &ProvenPartition { id, slots, term: LeaderTerm { generation, term } } = partition;
    let follows_recovery =
        routes.cluster_map().is_none_or(|map| map.follows_recovery(id, generation));
    let (generation, term) = probed_leadership(generation.number(), term, follows_recovery);
    reply.array(5);
    reply.integer(slots.first().number().into());
    reply.integer(slots.last().number().into());
    reply.integer(generation.into());
    reply.unsigned(term);
    // The response to a poll has no log index.
    reply.unsigned(routes.led(id).map_or(0, |it| it.group.applied_index()));
}

/// Generation and term in the reply to a probe. Clients take a generation above 1 for a recovery, so the generations
/// from reshapes are reported in the upper half of the term. For each slot, the pair still grows with each new leader.
fn probed_leadership(generation: u32, term: u64, follows_recovery: bool) -> (u32, u64) {
    if follows_recovery {
        return (generation, term);
    }
    (1, (u64::from(generation.saturating_sub(1)) << u32::BITS).saturating_add(term))
}
