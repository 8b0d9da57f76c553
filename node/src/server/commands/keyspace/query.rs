//! Routes a keyspace request to the leaders of the partitions, with retries.
//!
//! A request is made for a range of slots. If a reshape gives these slots to other partitions meanwhile, it is planned
//! again: one child alone would report success for a part of the keys.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use scatterhoard_cluster::Target;
use scatterhoard_ring::{
    ClusterMap, Database, DatabaseSlot, GroupId, PartitionId, Slot, SlotRange,
};
use tokio::time::Instant;

use super::message::PartitionRequest;
use super::{
    KeyspaceClient, KeyspaceError, KeyspaceReply, KeyspaceRequest, TIMEOUT, message, partition,
};
use crate::admin::readiness;
use crate::origin::Origin;
use crate::partition::persistence;
use crate::peer::forward;
use crate::peer::request::{CallError, Request as _};
use crate::server::dispatch::leader::{Destination, LeaderSearch, NoLeader, RETRY_INTERVAL};

/// Maximum number of partitions that are queried concurrently.
const REQUESTS_COUNT_MAX: usize = 16;

/// Additional time for a change at another leader, which may wait for slow disks before each of its entries.
const DISK_WAIT_MAX: Duration = Duration::from_mins(10);

/// The result for each range of slots.
type Responses = Vec<(SlotRange, Result<KeyspaceReply, KeyspaceError>)>;

impl KeyspaceRequest {
    /// The form of this request for a range, at a partition with these slots.
    fn for_partition(&self, range: SlotRange, slots: SlotRange) -> Result<Self, KeyspaceError> {
        let is_inside = slots.intersection(range) == Some(range);
        match self {
            _ if range == slots => Ok(self.clone()),
            Self::Inspect { .. } if is_inside => Ok(self.clone()),
            Self::Flush | Self::Invalidate(_) if is_inside => {
                Ok(Self::Limited { slots: range, change: Box::new(self.clone()) })
            }
            _ => Err(KeyspaceError::Reshaped),
        }
    }
}

impl KeyspaceClient {
    /// The partition that has this slot.
    pub(super) fn partition_of(&self, map: &ClusterMap, slot: Slot) -> PartitionId {
        self.database.partition().unwrap_or_else(|| map.partition_of(slot))
    }

    /// The slots of the partition that has this slot now.
    pub(super) fn slots_around(&self, slot: Slot) -> SlotRange {
        let routes = self.core.partitions.routing.load();
        let route = routes.partition_of(DatabaseSlot { database: self.database, slot });
        route.map_or(SlotRange::ALL, |route| route.slots)
    }

    /// Slots of the partitions that a command on this port covers, in order.
    pub(super) fn ranges(&self) -> Result<Vec<SlotRange>, KeyspaceError> {
        match self.origin {
            Origin::Cluster | Origin::Peer => {
                // Otherwise a flush would succeed, and the keys would return a moment later.
                if persistence::is_loading(&self.core.partitions, Database::is_sharded) {
                    return Err(KeyspaceError::NotDone);
                }
                let led = self.core.partitions.routing.load().led_shards();
                Ok(led.iter().map(|partition| partition.slots).collect())
            }
            Origin::AnyKey => self.all_ranges(),
        }
    }

    /// Slots of all partitions of the database, in order.
    fn all_ranges(&self) -> Result<Vec<SlotRange>, KeyspaceError> {
        if !self.database.is_sharded() {
            return Ok(vec![SlotRange::ALL]);
        }
        let map = self.core.shared.cluster_map.newest().ok_or(KeyspaceError::NotDone)?;
        let mut ranges: Vec<_> = map.partitions_of(self.database).map(|(_, it)| it.slots).collect();
        ranges.sort_unstable();
        Ok(ranges)
    }

    /// On the cluster port, waits for the leaders of the local partitions that are being reshaped. Otherwise a command
    /// that a client sends to all nodes would be executed for their slots by none.
    pub(super) async fn wait_for_reshapes(&self) {
        let is_paused = |_: &u64| {
            let routes = self.core.partitions.routing.load();
            let Some(map) = routes.cluster_map() else { return false };
            map.replicas_on(self.core.shared.node).any(|(group, ..)| {
                let GroupId::Partition(id) = group else { return false };
                let is_new = || {
                    map.partitioning.origins.contains_key(&id)
                        && routes
                            .local(id)
                            .is_none_or(|it| it.group.leadership().borrow().term <= 1)
                };
                // Followers still name a sealed leader, and may lead a child a moment later.
                (map.partitioning.reshape_of(id).is_some()
                    || routes.leader_of(group).is_none() && is_new())
                    && !readiness::is_leaderless(&self.core.admin, id)
            })
        };
        if self.origin != Origin::AnyKey {
            let mut routes = self.core.partitions.routing.subscribe();
            let _late =
                tokio::time::timeout(TIMEOUT, routes.wait_for(|it| !is_paused(it))).await.is_err();
        }
    }

    /// Sends the same request to all partitions, some at a time. Returns the responses in the order of the slots.
    pub(super) async fn query_all(
        &self,
        request: KeyspaceRequest,
    ) -> Result<Responses, KeyspaceError> {
        self.wait_for_reshapes().await;
        let (mut ranges, mut responses) = (self.ranges()?, Responses::new());
        let mut deadline = None;
        loop {
            let queries = std::mem::take(&mut ranges).into_iter().map(|range| {
                let (client, request) = (self.clone(), request.clone());
                async move { (range, client.query(range, &request).await) }
            });
            responses.extend(
                stream::iter(queries).buffered(REQUESTS_COUNT_MAX).collect::<Responses>().await,
            );
            let is_reshaped = |(_, it): &(_, Result<_, _>)| *it == Err(KeyspaceError::Reshaped);
            if !responses.iter().any(is_reshaped)
                || Instant::now() >= *deadline.get_or_insert(Instant::now() + TIMEOUT)
            {
                responses.sort_by_key(|&(range, _)| range);
                return Ok(responses);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            if request.is_change() {
                // No slot is changed twice: that would remove keys that were written in between.
                let all = self.all_ranges()?;
                for (range, _) in responses.extract_if(.., |it| is_reshaped(it)) {
                    ranges.extend(all.iter().filter_map(|slots| slots.intersection(range)));
                }
            } else {
                self.wait_for_reshapes().await;
                (ranges, responses) = (self.ranges()?, Responses::new());
            }
        }
    }

    /// Sends a request to a partition, and retries until the timeout.
    pub(super) async fn query(
        &self,
        range: SlotRange,
        request: &KeyspaceRequest,
    ) -> Result<KeyspaceReply, KeyspaceError> {
        let deadline = Instant::now() + TIMEOUT;
        let attempt = |destination| async move {
            let result = self.attempt(destination, range, request, deadline).await;
            (result != Err(KeyspaceError::NotDone)).then_some(result)
        };
        let first = DatabaseSlot { database: self.database, slot: range.first() };
        let search = LeaderSearch::new(&self.core, self.origin, deadline);
        search.at_leader(first, attempt).await.map_err(|error| match error {
            NoLeader::Elsewhere(_) => KeyspaceError::OtherLeader,
            NoLeader::Down | NoLeader::Late => KeyspaceError::NotDone,
        })?
    }

    async fn attempt(
        &self,
        destination: Destination,
        range: SlotRange,
        request: &KeyspaceRequest,
        deadline: Instant,
    ) -> Result<KeyspaceReply, KeyspaceError> {
        // Reads wait as long as for a leader, changes as long as any write.
        let write_deadline = Instant::now() + self.core.shared.config.write_timeout;
        let respond_by = if request.is_change() { write_deadline } else { deadline };
        match destination {
            Destination::Local(partition) => {
                let request = request.for_partition(range, partition.slots)?;
                partition::execute(&self.core, &partition, &request, respond_by).await
            }
            Destination::Remote(target) => {
                self.query_remote(target, range, request, respond_by).await
            }
            Destination::Absent => {
                let empty = self.core.confirm_absent(self.database, deadline).await;
                empty.map(|it| request.absent_reply(it)).ok_or(KeyspaceError::NotDone)
            }
        }
    }

    /// Waits until the deadline has passed, and this node has stopped leading or responding.
    async fn wait_until_lost(&self, leader: Target, id: PartitionId, deadline: Instant) {
        let core = &self.core;
        let still_leads = || {
            core.partitions.routing.load().leader_of(GroupId::Partition(id)) == Some(leader.node)
                && !core.shared.peers.is_unresponsive(leader.node)
        };
        tokio::time::sleep_until(deadline).await;
        while Instant::now() < core.shared.postpone(deadline) || still_leads() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn query_remote(
        &self,
        leader: Target,
        range: SlotRange,
        request: &KeyspaceRequest,
        deadline: Instant,
    ) -> Result<KeyspaceReply, KeyspaceError> {
        let map = self.core.shared.cluster_map.newest().ok_or(KeyspaceError::NotDone)?;
        let id = self.partition_of(&map, range.first());
        // The id names the slots: those of a partition never change, and no other one gets its id.
        let slots = map.partitions.get(&id).ok_or(KeyspaceError::NotDone)?.slots;
        let request = request.for_partition(range, slots)?;
        let lost_error =
            if request.is_change() { KeyspaceError::InDoubt } else { KeyspaceError::NotDone };
        let remaining_ms = forward::remaining_ms(deadline);
        let sent = PartitionRequest { partition: id, remaining_ms, request };
        let may_wait = sent.request.is_change() && self.core.shared.is_persistent();
        let respond_by = if may_wait { deadline + DISK_WAIT_MAX } else { deadline };
        let response = tokio::select! {
            biased;
            response = sent.call(&self.core.shared.peers, leader, respond_by) => response,
            () = self.wait_until_lost(leader, id, deadline), if may_wait => return Err(lost_error),
        };
        match response {
            Ok(body) => message::decode_response(body, &sent.request).unwrap_or(Err(lost_error)),
            Err(CallError::NotExecuted(_)) => Err(KeyspaceError::NotDone),
            Err(CallError::Unanswered(_) | CallError::Malformed(_)) => Err(lost_error),
        }
    }
}
