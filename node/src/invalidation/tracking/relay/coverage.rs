//! Decides whether the `BCAST` clients of this node may have missed a change of any partition.
//!
//! They may read through any connection, and through other nodes. So they drop everything again and again while a
//! partition has no proof. A failed node that leads nothing does not cause this.

use std::collections::BTreeMap;

use scatterhoard_ring::PartitionId;
use tokio::time::Instant;

use super::PROOF_TIMEOUT;
use crate::partition::routing_table::RoutingTable;
use crate::peer::fence::LeaderTerm;

/// The partitions for which a node has a lease.
pub(super) type Leases = Vec<(PartitionId, LeaderTerm)>;

/// The latest proof for each partition.
#[derive(Default)]
pub(super) struct Coverage(BTreeMap<PartitionId, Proof>);

struct Proof {
    term: Option<LeaderTerm>,
    at: Instant,
}

impl Coverage {
    /// Starts for clients that have no values yet.
    pub(super) fn new(routes: &RoutingTable, at: Instant) -> Self {
        let proof = |id| (id, Proof { term: routes.leadership_of(id).map(|it| it.1), at });
        Self(open_partitions(routes).map(proof).collect())
    }

    /// Records the leases of a node that reports all its changes. Returns true if another node may have led one of the
    /// partitions unnoticed. For a new partition, that needs a link with a gap.
    pub(super) fn record(
        &mut self,
        leases: &[(PartitionId, LeaderTerm)],
        at: Instant,
        has_gap: impl Fn() -> bool,
    ) -> bool {
        let mut may_have_missed = false;
        for &(id, term) in leases {
            let proof = self.0.entry(id).or_insert(Proof { term: None, at });
            may_have_missed |= proof.term.map_or_else(&has_gap, |known| known != term);
            *proof = Proof { term: Some(term), at: proof.at.max(at) };
        }
        may_have_missed
    }

    /// Returns true if a proof is too old. The clients must then drop everything, which renews all proofs.
    pub(super) fn take_expired(&mut self, routes: &RoutingTable, now: Instant) -> bool {
        self.0.retain(|&id, _| routes.cluster_map().is_some_and(|map| !map.is_replaced(id)));
        let has_expired = open_partitions(routes).any(|id| {
            self.0.entry(id).or_insert(Proof { term: None, at: now }).at + PROOF_TIMEOUT <= now
        });
        if has_expired {
            self.0.values_mut().for_each(|proof| proof.at = now);
        }
        has_expired
    }
}

fn open_partitions(routes: &RoutingTable) -> impl Iterator<Item = PartitionId> {
    let all = routes.cluster_map().into_iter().flat_map(|map| &map.partitions);
    all.filter(|(_, partition)| partition.is_open).map(|(&id, _)| id)
}

/// The partitions for which this node has a lease. No lock of tracking may be held: a new leader waits for them.
pub(super) fn local_leases(routes: &RoutingTable, now: Instant) -> Leases {
    let leases = routes.all_local().filter_map(|it| {
        Some((it.id, LeaderTerm { term: it.term(now)?, generation: it.group.spec().generation }))
    });
    leases.collect()
}
