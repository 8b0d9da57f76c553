//! Probes of the members' disks, before the controller drops surplus replicas. Otherwise, the only copy could stay on a disk that
//! has just begun to hang.
//!
//! The results only order the choice, and prevent nothing: fewer replicas are how operators free space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_ring::{
    ClusterMap, MapChange, Member, NodeId, Observed, ProbedDisk, surplus_holders,
};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::control::context::ControlContext;
use crate::partition::persistence;
use crate::peer::request::{Request as _, member_target, requests};

/// Time for a sync. A node reports its disk as failed after the same time without progress.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Time for which results are used, so that one probe serves many partitions. By its end, gossip shows the disks that hang.
const AGE_MAX: Duration = Duration::from_secs(3);

requests! { ProbeDisk on Control: ProbeRequest as Empty => ProbeResponse as Bincode; }

/// Requests a write and a sync. It is refused if they fail.
#[derive(Default)]
pub(crate) struct ProbeRequest;

/// Confirms the sync.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    /// True if a new file of the node's largest replica fits.
    pub(crate) has_room: bool,
}

impl Versioned for ProbeResponse {}

/// The probes of the controller's leader. Repairs continue while one runs.
#[derive(Default)]
pub(super) struct DiskProbes {
    running: Option<oneshot::Receiver<Probe>>,
    last: Option<Probe>,
}

struct Probe {
    results: BTreeMap<NodeId, ProbedDisk>,
    /// The setting at its start. Another number needs another probe.
    replicas: u8,
    ended_at: Instant,
}

impl DiskProbes {
    /// The results that are recent enough.
    pub(super) fn results(&mut self, map: &ClusterMap) -> BTreeMap<NodeId, ProbedDisk> {
        self.last
            .take_if(|it| it.replicas != map.settings.replicas || it.ended_at.elapsed() > AGE_MAX);
        self.last.as_ref().map(|it| it.results.clone()).unwrap_or_default()
    }

    /// Returns true if a change was planned without results that it needs. A probe runs then.
    pub(super) fn postpones(
        &mut self,
        core: &Arc<ControlContext>,
        map: &Arc<ClusterMap>,
        observed: &Observed,
        change: &MapChange,
    ) -> bool {
        let holders = surplus_holders(map, change).unwrap_or_default();
        let is_needed = map.persistence.is_on()
            && holders.iter().any(|it| !observed.probed_disks.contains_key(it));
        if is_needed && self.running.is_none() {
            let (sender, receiver) = oneshot::channel();
            let probe = probe(Arc::clone(core), Arc::clone(map), observed.alive.clone());
            core.shared.spawn(async move { drop(sender.send(probe.await)) });
            self.running = Some(receiver);
        }
        is_needed
    }

    /// Waits for the end of the running probe, or for ever if there is none. May be cancelled.
    pub(crate) async fn wait(&mut self) {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        self.last = running.await.ok();
        self.running = None;
    }
}

async fn probe(core: Arc<ControlContext>, map: Arc<ClusterMap>, nodes: BTreeSet<NodeId>) -> Probe {
    let mut probes = Vec::new();
    for node in &nodes {
        probes.extend(map.members.get(node).map(|it| probe_member(&core, it)));
    }
    let results = join_all(probes).await.into_iter().collect();
    Probe { results, replicas: map.settings.replicas, ended_at: Instant::now() }
}

async fn probe_member(core: &ControlContext, member: &Member) -> (NodeId, ProbedDisk) {
    let response = if member.node == core.shared.node {
        handle_request(core).await.ok()
    } else {
        let deadline = Instant::now() + TIMEOUT;
        ProbeRequest.call(&core.shared.peers, member_target(member), deadline).await.ok()
    };
    let result = match response {
        Some(ProbeResponse { has_room: true }) => ProbedDisk::Working,
        Some(ProbeResponse { has_room: false }) => ProbedDisk::NearlyFull,
        None => ProbedDisk::Unsynced,
    };
    (member.node, result)
}

/// Probes the disk of this node.
pub(crate) async fn handle_request(core: &ControlContext) -> Result<ProbeResponse, &'static str> {
    let folder = &core.shared.storage.as_ref().ok_or("it has no data folder")?.folder;
    // Each further probe would block a thread.
    if folder.statistics().stalled_for.is_some() {
        return Err("its disk hangs");
    }
    let needed_bytes = persistence::replica_bytes_max(&core.partitions);
    match timeout(TIMEOUT, folder.probe(needed_bytes)).await {
        Ok(Ok(has_room)) => Ok(ProbeResponse { has_room }),
        Ok(Err(_)) | Err(_) => Err("its disk has not synced"),
    }
}
