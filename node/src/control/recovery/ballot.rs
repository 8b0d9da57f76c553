//! Promises for the recovery of the controller: at most one node re-creates it.
//!
//! Several nodes may conclude that they are responsible. Each of them requests a promise from every node that
//! answered: to support no lower ballot. It re-creates the controller only if all have promised and it has
//! not promised a higher ballot itself. If two such nodes know each other, each needs the other's promise,
//! and a node that has begun to re-create the controller gives none.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_cluster::Target;
use scatterhoard_replication::ControllerStateMachine;
use scatterhoard_ring::{ClusterMap, Generation, NodeId};
use scatterhoard_wire::encode;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::collect::ReplicaInfoCollection;
use super::next_generation;
use crate::control::context::ControlContext;
use crate::control::controller_client;
use crate::control::messages::PromiseRequest;
use crate::partition::replicas;
use crate::peer::kind::RequestKind;

/// Timeout of a request for a promise.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// A ballot for one generation. Of two ballots for the same generation, the higher one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) generation: Generation,
    pub(crate) round: u64,
    pub(crate) node: NodeId,
}

/// The promise of this node.
#[derive(Default)]
pub(crate) struct PromiseState(Mutex<Promise>);

#[derive(Default)]
struct Promise {
    highest: Ballot,
    /// The ballot is from this node, which is creating its generation.
    is_creating: bool,
}

impl PromiseState {
    /// The next ballot of this node for a generation. `None`: this node is already creating it, or has
    /// promised a later generation.
    pub(super) fn next_ballot(&self, generation: Generation, node: NodeId) -> Option<Ballot> {
        let mut promise = self.0.lock();
        let highest = promise.highest;
        if promise.is_creating && highest.generation >= generation {
            return None;
        }
        let round = if highest.generation == generation { highest.round + 1 } else { 1 };
        let ballot = Ballot { generation, round, node };
        *promise = Promise { highest: ballot.max(highest), is_creating: false };
        (promise.highest == ballot).then_some(ballot)
    }

    /// Promises to support this ballot and no lower one. Returns false if that is not possible.
    fn promise(&self, ballot: Ballot) -> bool {
        let mut promise = self.0.lock();
        let is_busy = promise.is_creating && promise.highest.generation >= ballot.generation;
        if is_busy || ballot < promise.highest {
            return false;
        }
        *promise = Promise { highest: ballot, is_creating: false };
        true
    }

    pub(super) fn highest(&self) -> Ballot {
        self.0.lock().highest
    }

    /// Makes the next ballot of this node higher than one that another node has promised.
    pub(super) fn observe(&self, ballot: Ballot) {
        self.promise(ballot);
    }

    /// The node that may have created this generation, or a later one, with the promise of this node.
    pub(super) fn given(&self, generation: Generation) -> Option<NodeId> {
        let highest = self.0.lock().highest;
        (highest.generation >= generation).then_some(highest.node)
    }

    /// Records that nothing was created under this ballot.
    pub(super) fn abandon(&self, ballot: Ballot) {
        let mut promise = self.0.lock();
        promise.is_creating &= promise.highest != ballot;
    }

    /// Begins to create the generation, unless this node has promised a higher ballot. After this, it gives
    /// no promise for the same generation.
    pub(super) fn begin(&self, ballot: Ballot) -> bool {
        let mut promise = self.0.lock();
        promise.is_creating = promise.highest == ballot;
        promise.is_creating
    }
}

/// Requests promises from all nodes that answered, and re-creates the controller if all of them promise.
pub(super) async fn request_promises(
    core: &Arc<ControlContext>,
    collection: &ReplicaInfoCollection,
) {
    let map = &collection.cluster_map;
    let Some(generation) = next_generation(Some(map.epoch.generation)) else { return };
    let Some(ballot) = core.recovery.promise.next_ballot(generation, core.shared.node) else {
        return;
    };
    core.shared.cluster_map.record_promise(generation);
    let body = Bytes::from(encode(&PromiseRequest { ballot, epoch: map.epoch }));
    let by = Instant::now() + TIMEOUT;
    let request = |node: NodeId| {
        let member = map.members.get(&node).map(|it| it.endpoints.peer);
        let addr = member.or_else(|| map.removed_members.get(&node).map(|it| it.peer));
        let call = addr
            .map(|addr| core.call(Target { node, addr }, RequestKind::Promise, body.clone(), by));
        async move { call?.await.ok() }
    };
    let nodes = collection.replica_info.replicas_by_node.keys().copied();
    let promises = join_all(nodes.filter(|&node| node != core.shared.node).map(request)).await;
    if promises.iter().any(Option::is_none) {
        return info!("controller not recovered: not all nodes gave their promise");
    }
    if !core.recovery.promise.begin(ballot) {
        return info!("controller not recovered here: another node has a higher ballot");
    }
    if !create_generation(core).await {
        core.recovery.promise.abandon(ballot);
    }
}

/// Creates the controller's next generation from the newest cluster map, with this node as its only voter.
/// Returns false if that is not possible.
async fn create_generation(core: &Arc<ControlContext>) -> bool {
    if let Some(old) = core.partitions.replicas.controller() {
        // The old log may contain acknowledged changes. They are applied to the cluster map before the old
        // replica is closed.
        replicas::close_and_apply_log(&core.partitions, &old).await;
    }
    let Some(map) = core.shared.cluster_map.newest() else { return false };
    let new_map = match map.recover_controller(core.shared.node, 0) {
        Ok(new_map) => Arc::new(new_map),
        Err(error) => {
            warn!(%error, "controller recovery failed");
            return false;
        }
    };
    let generation = new_map.epoch.generation;
    error!(
        %generation, from = %map.epoch,
        "controller quorum permanently lost, recovering from this node's cluster map; changes that only the lost nodes had are lost"
    );
    start_generation(core, new_map).await;
    core.shared.stats.count_recovered_group();
    true
}

/// Starts the controller from the first map of its generation.
pub(crate) async fn start_generation(core: &Arc<ControlContext>, new_map: Arc<ClusterMap>) {
    let (generation, epoch) = (new_map.epoch.generation, new_map.epoch);
    let replica = new_map.controller.replicas[0].id;
    let machine = ControllerStateMachine::with_cluster_map(
        Arc::clone(&new_map),
        core.shared.cluster_map.clone(),
    );
    let group =
        replicas::open_controller(&core.partitions, &new_map, generation, replica, machine).await;
    // Adopted only now, because other tasks then open the replicas in the cluster map that are not open yet.
    core.shared.cluster_map.adopt(Arc::clone(&new_map));
    group.bootstrap(epoch).await;
    controller_client::broadcast_map(core, &new_map);
}

/// Gives a promise if that is possible.
///
/// # Errors
/// The reason for rejecting the request, as text.
pub(crate) fn handle_request(
    core: &ControlContext,
    request: &PromiseRequest,
) -> Result<(), String> {
    let PromiseRequest { ballot, epoch } = *request;
    let is_leader = controller_client::is_leader(core);
    if !is_leader {
        core.shared.cluster_map.record_promise(ballot.generation);
    }
    let newest = core.shared.cluster_map.newest().map(|map| map.epoch).unwrap_or_default();
    if newest > epoch || newest.generation >= ballot.generation {
        return Err(format!("this node has cluster map {newest}"));
    }
    if is_leader || !core.recovery.promise.promise(ballot) {
        return Err("the controller has a leader, or a higher ballot was promised".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const G2: Generation = Generation::new(2);
    const G3: Generation = Generation::new(3);

    fn node(number: u64) -> NodeId {
        NodeId::new(number)
    }

    #[test]
    fn at_most_one_of_two_nodes_recovers_the_controller() {
        let (a, b) = (PromiseState::default(), PromiseState::default());
        let ballot_a = a.next_ballot(G2, node(1)).unwrap();
        let ballot_b = b.next_ballot(G2, node(2)).unwrap();
        assert!(!b.promise(ballot_a), "b has promised its own higher ballot");
        assert!(a.promise(ballot_b));
        assert!(!a.begin(ballot_a), "a has promised the higher ballot");
        assert!(b.begin(ballot_b));
        assert!(!b.promise(Ballot { round: 9, ..ballot_a }), "b has begun the recovery");
        assert_eq!(b.next_ballot(G2, node(2)), None);
    }

    #[test]
    fn the_next_ballot_is_higher_than_any_promised_one() {
        let (a, b) = (PromiseState::default(), PromiseState::default());
        let first = b.next_ballot(G2, node(2)).unwrap();
        assert!(a.promise(first));
        let second = a.next_ballot(G2, node(1)).unwrap();
        assert!(b.promise(second) && a.begin(second));
        assert!(!b.begin(first));
    }

    #[test]
    fn a_promise_does_not_bind_for_a_later_generation() {
        let a = PromiseState::default();
        let ballot = a.next_ballot(G2, node(1)).unwrap();
        assert!(a.begin(ballot));
        assert!(a.promise(Ballot { generation: G3, round: 1, node: node(2) }));
        assert!(!a.promise(ballot), "the earlier generation is closed");
    }
}
