//! `WAIT`: the number of followers that have the earlier writes in memory.
//!
//! Each commit proves a majority. For a higher number, the leaders of all partitions of the port wait for their followers, as for
//! [`WAITAOF`](super::disk_wait). That wait is short, because a slow follower must not block writers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_resp::Encoder;
use scatterhoard_ring::{Generation, GroupId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::disk_wait::EarlierWrites;
use super::{DiskRequest, Response, call};
use crate::origin::Origin;
use crate::partition::Partition;
use crate::peer::forward::{deadline_after, remaining_ms};
use crate::server::commands::ConnectionState;
use crate::server::context::ServerContext;

const WAIT_MAX: Duration = Duration::from_millis(100);

/// Asks a leader to wait until this many followers have the logs of its partitions.
#[derive(Serialize, Deserialize)]
pub(crate) struct FollowerWait {
    partitions: BTreeMap<PartitionId, Generation>,
    followers_count: u8,
    remaining_ms: u32,
}

impl FollowerWait {
    /// The lowest number among the partitions; 0 if this node does not lead all of them.
    pub(super) async fn execute(&self, core: &ServerContext) -> u8 {
        let routes = &core.partitions.routing.load();
        let deadline = deadline_after(self.remaining_ms).min(Instant::now() + WAIT_MAX);
        let is_responsive = &|node| !core.shared.peers.is_unresponsive(node);
        let wait = |(id, generation): (PartitionId, Generation)| async move {
            let partition = routes.led(id).filter(|it| it.group.spec().generation == generation)?;
            // The log of a confirmed leader has all acknowledged writes.
            partition.read(deadline, |_, _| ()).await?;
            let count = partition.group.wait_for_followers(
                self.followers_count.into(),
                is_responsive,
                deadline,
            );
            u8::try_from(count.await).ok()
        };
        let counts = join_all(self.partitions.clone().into_iter().map(wait)).await;
        counts.into_iter().min().flatten().unwrap_or(0)
    }
}

impl ConnectionState {
    /// Serves a `WAIT` for more than [`Self::acked_replicas_min`], outside of scripts and transactions.
    pub(crate) async fn wait_for_followers(
        &mut self,
        count: i64,
        timeout_ms: u64,
        out: &mut Vec<u8>,
    ) {
        let start = Instant::now();
        let deadline = match timeout_ms {
            0 => start + WAIT_MAX,
            _ => start + WAIT_MAX.min(Duration::from_millis(timeout_ms)),
        };
        let asked = self.ask_leaders(u8::try_from(count).unwrap_or(u8::MAX), deadline);
        let proven = timeout_at(deadline, asked).await.ok().flatten().unwrap_or(0);
        let mut count = self.acked_replicas_min();
        if self.writes_since_wait.may_be_lost(&self.core) {
            self.writes_since_wait = EarlierWrites::Doubtful;
        } else if proven > 0 {
            self.writes_since_wait = EarlierWrites::None;
            count = count.max(proven.into());
        }
        // The wait does not count as time of the command.
        self.began += start.elapsed();
        Encoder::new(out, self.protocol).integer(count);
    }

    /// The lowest answer. `None`: a leader is unknown, or does not answer.
    async fn ask_leaders(&self, followers_count: u8, deadline: Instant) -> Option<u8> {
        let core = &self.core;
        let routes = core.partitions.routing.load();
        let mut leaders = BTreeMap::<NodeId, BTreeMap<_, _>>::new();
        for (&id, partition) in &routes.cluster_map()?.partitions {
            if partition.is_open && (self.origin == Origin::AnyKey || id.database().is_sharded()) {
                let leader = routes.leader_of(GroupId::Partition(id))?;
                leaders.entry(leader).or_default().insert(id, partition.generation);
            }
        }
        let calls = leaders.into_iter().map(|(node, partitions)| {
            let wait =
                FollowerWait { partitions, followers_count, remaining_ms: remaining_ms(deadline) };
            call(core, node, DiskRequest::Followers(wait))
        });
        let counts = join_all(calls).await.into_iter().map(|response| match response {
            Some(Response::Followers(count)) => Some(count),
            Some(_) | None => None,
        });
        counts.min()?
    }

    /// Number of other replicas that certainly have every write acknowledged on this port: a majority of each
    /// partition's voters, without the leader. With three replicas that is 1.
    pub(crate) fn acked_replicas_min(&self) -> i64 {
        let routes = self.core.partitions.routing.load();
        let acked = |partition: &Partition| partition.group.members().voters.len() / 2;
        let minimum = match self.origin {
            Origin::Cluster | Origin::Peer => routes.led_shards().iter().map(|it| acked(it)).min(),
            Origin::AnyKey => self.core.shared.cluster_map.newest().and_then(|map| {
                let counts =
                    map.partitions.iter().filter(|(_, it)| it.is_open).map(|(&id, partition)| {
                        let placed = partition.placement.replicas.len() / 2;
                        routes.local(id).map_or(placed, |routes| acked(routes).min(placed))
                    });
                counts.min()
            }),
        };
        i64::try_from(minimum.unwrap_or(0)).unwrap_or(0)
    }
}
