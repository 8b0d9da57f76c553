//! `WAITAOF`: waits until leaders and followers have the earlier writes on their disks.
//!
//! A session does not record where its writes went, which would cost each `SET`. So the wait covers the current log of every
//! partition that the port can write to, whoever leads it now, and reports the lowest counts. If any partition was recovered
//! since the first of these writes, that log may lack them, and the counts are zero.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_command::{CommandSpec, DiskWait};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::{Generation, GroupId, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{DiskRequest, REQUEST_TIMEOUT, Response, call, is_append_only};
use crate::origin::Origin;
use crate::server::commands::ConnectionState;
use crate::server::context::ServerContext;

/// The pause between two polls doubles: a sync takes a millisecond in `always`, and up to a second in `everysec`.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// The replicas that have some writes on disk.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct DiskCounts {
    has_leader: bool,
    followers_count: u8,
}

impl DiskCounts {
    fn satisfy(self, wait: DiskWait) -> bool {
        (self.has_leader || !wait.needs_leader)
            && u64::from(self.followers_count) >= wait.followers_count
    }
}

/// The replicas that have the log of a partition on disk, up to an index.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Progress {
    generation: Generation,
    index: u64,
    counts: DiskCounts,
}

/// The writes of a connection that no `WAITAOF`, or no `WAIT`, has confirmed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum EarlierWrites {
    #[default]
    None,
    /// The first was sent after this number of recoveries.
    After(u64),
    /// Such a command has found that they may be lost. The next write begins anew.
    Doubtful,
}

impl EarlierWrites {
    /// Returns true if a partition was recovered after the first of them.
    pub(super) fn may_be_lost(self, core: &ServerContext) -> bool {
        self != Self::None && self != Self::After(recoveries_count(core))
    }

    /// Must precede the command.
    #[inline]
    pub(crate) fn record_command(&mut self, core: &ServerContext, spec: &CommandSpec) {
        if !matches!(self, Self::After(_)) && spec.may_write() {
            *self = Self::After(recoveries_count(core));
        }
    }
}

fn recoveries_count(core: &ServerContext) -> u64 {
    core.partitions.routing.recoveries_count.load(Ordering::SeqCst)
}

/// The state of one `WAITAOF`.
pub(crate) struct Waiter<'c> {
    core: &'c Arc<ServerContext>,
    origin: Origin,
    wait: DiskWait,
    /// Each partition of the last poll, with the last answer of its leader.
    partitions: BTreeMap<PartitionId, (Generation, Option<Progress>)>,
    writes: EarlierWrites,
    /// A partition was recovered, perhaps without the writes.
    may_have_lost_writes: bool,
}

impl<'c> Waiter<'c> {
    pub(crate) fn new(
        core: &'c Arc<ServerContext>,
        origin: Origin,
        wait: DiskWait,
        writes: EarlierWrites,
    ) -> Self {
        let may_have_lost_writes = writes == EarlierWrites::Doubtful;
        Self { core, origin, wait, partitions: BTreeMap::new(), writes, may_have_lost_writes }
    }

    /// The state of the connection's writes after the reply.
    pub(crate) fn writes_after(&self) -> EarlierWrites {
        let DiskCounts { has_leader, followers_count } = self.counts();
        if self.may_have_lost_writes {
            EarlierWrites::Doubtful
        } else if has_leader || followers_count > 0 {
            EarlierWrites::None
        } else {
            self.writes
        }
    }

    /// Waits for the requested counts, or until the timeout. Returns at once if no disk will get the writes.
    pub(crate) async fn wait(&mut self) {
        let timeout = match self.wait.timeout_ms {
            0 => Duration::MAX,
            timeout_ms => Duration::from_millis(timeout_ms),
        };
        let polls = async {
            let mut interval = POLL_INTERVAL_MIN;
            self.poll().await;
            while is_append_only(self.core)
                && !self.may_have_lost_writes
                && !self.counts().satisfy(self.wait)
            {
                tokio::time::sleep(interval).await;
                interval = POLL_INTERVAL_MAX.min(2 * interval);
                self.poll().await;
            }
        };
        let _shown_by_the_counts = tokio::time::timeout(timeout, polls).await;
    }

    /// Asks each leader once.
    pub(crate) async fn poll(&mut self) {
        let core = self.core;
        let routes = core.partitions.routing.load();
        let Some(map) = routes.cluster_map().filter(|_| is_append_only(core)) else {
            return self.partitions.clear();
        };
        self.may_have_lost_writes |= self.writes.may_be_lost(core);
        // The children of a reshape start without an answer.
        self.partitions.retain(|id, _| map.partitions.contains_key(id));
        let mut requests = BTreeMap::<NodeId, Vec<_>>::new();
        for (&id, partition) in &map.partitions {
            if partition.is_open && (self.origin == Origin::AnyKey || id.database().is_sharded()) {
                let (_, known) = self.partitions.entry(id).or_insert((partition.generation, None));
                if let Some(leader) = routes.leader_of(GroupId::Partition(id)) {
                    requests.entry(leader).or_default().push((id, known.map(|it| it.index)));
                }
            }
        }
        let calls =
            requests.into_iter().map(|(node, it)| call(core, node, DiskRequest::Synced(it)));
        for response in join_all(calls).await {
            let Some(Response::Synced(answers)) = response else { continue };
            for (id, progress) in answers {
                if let Some((generation, known)) = self.partitions.get_mut(&id) {
                    self.may_have_lost_writes |= progress.generation != *generation;
                    *known = Some(progress);
                }
            }
        }
    }

    /// The counts that hold for all partitions.
    pub(crate) fn counts(&self) -> DiskCounts {
        let each =
            self.partitions.values().map(|(_, it)| it.map(|it| it.counts).unwrap_or_default());
        let lowest = each.reduce(|one, other| DiskCounts {
            has_leader: one.has_leader && other.has_leader,
            followers_count: one.followers_count.min(other.followers_count),
        });
        lowest.filter(|_| !self.may_have_lost_writes).unwrap_or_default()
    }
}

/// The progress of those partitions that this node leads.
pub(super) async fn report(
    core: &ServerContext,
    indexes: &[(PartitionId, Option<u64>)],
) -> Vec<(PartitionId, Progress)> {
    let (routes, deadline) = (core.partitions.routing.load(), Instant::now() + REQUEST_TIMEOUT / 2);
    let mut answers = Vec::new();
    for (id, index) in BTreeMap::from_iter(indexes.iter().copied()) {
        let Some(partition) = routes.led(id) else { continue };
        // The log of a confirmed leader has all acknowledged writes. Its applied index may be published after their replies.
        if partition.read(deadline, |_, _| ()).await.is_some()
            && let info = partition.group.replica_info()
            && let Some(end) = info.position
        {
            // The log of an earlier leader may have ended with entries that were never committed.
            let index = index.map_or(end.index, |index| index.min(end.index));
            let (has_leader, followers_count) = partition.group.synced_counts(index);
            let counts = DiskCounts { has_leader, followers_count: followers_count as u8 };
            answers.push((id, Progress { generation: info.generation, index, counts }));
        }
    }
    answers
}

impl ConnectionState {
    /// Serves `WAITAOF` without waiting, as in a transaction.
    pub(crate) async fn poll_disks(&mut self, wait: DiskWait, reply: &mut Encoder<'_>) {
        let mut waiter = Waiter::new(&self.core, self.origin, wait, self.writes);
        Box::pin(waiter.poll()).await;
        self.writes = waiter.writes_after();
        put_reply(&self.core, wait, waiter.counts(), reply);
    }
}

pub(crate) fn put_reply(
    core: &ServerContext,
    wait: DiskWait,
    counts: DiskCounts,
    reply: &mut Encoder<'_>,
) {
    if wait.needs_leader && !is_append_only(core) {
        let text = "WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
        return reply.error("ERR", text);
    }
    reply.array(2);
    reply.integer(counts.has_leader.into());
    reply.integer(counts.followers_count.into());
}
