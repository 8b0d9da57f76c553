//! Node-wide eviction: a node that lacks memory finds the coldest keys of all its replicas, and has them evicted.
//!
//! Only a leader knows how recently keys were used, and only a leader evicts. So the node works in rounds while it
//! exceeds its limit. It sends a [`Demand`] to the leader of each replica, and gets a sample of the scores of the keys.
//! The samples give the minimum score for the next demand ([`threshold`]). A partition without such keys evicts nothing.
//! Each leader turns its demands into slices ([`decision`]). Fast writes use up a demand before a timer could renew it, so
//! writers also run the rounds that are due.
//!
//! A protected database has the policy `noeviction`, so its samples are empty, and no demand makes it evict.
//!
//! A leader evicts for a new replica only after its snapshot. Its cold keys still count for the threshold, and stay above the
//! limit until then. Otherwise the other partitions would give up their hot keys for them.
//!
//! Two rules keep the memory bounded. A partition that has cold keys but evicts none is left out of the next
//! thresholds, so that the others free the memory. And while writes are faster than the evictions in other
//! partitions, the growing partitions delay them.

pub(super) mod decision;
pub(crate) mod demand;
mod threshold;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use scatterhoard_ring::{NodeId, ReplicaId};
use scatterhoard_store::Policy;
use tokio::time::Instant;

use self::decision::{AGING_SCORE_TIMEOUT, ROUND_INTERVAL};
use self::demand::{Demand, EvictRequest, EvictResponse, Shortage};
use self::threshold::Sample;
use crate::partition::Partition;
use crate::partition::context::PartitionContext;
use crate::peer::forward::target_of;
use crate::peer::request::Request as _;

/// Interval between rounds while nothing can be evicted.
const IDLE_ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// A round is also due after the eviction of this part of the keys: half of those that its demand allows.
const ROUND_EVICTED_PARTS: u64 = 8;

/// Timeout of a request to a leader, and the maximum age of its sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time that a shortage waits for the first samples of the leaders. Then the local replicas replace the missing
/// ones, although they know only the writes.
const SAMPLE_WAIT_MAX: Duration = Duration::from_millis(100);

/// A partition is left out after it has evicted none of its cold keys for this time. A failover is usually shorter.
const STALL_TIME_MAX: Duration = Duration::from_secs(1);

/// The same while the excess is small. A long command must not cost other partitions their busy keys.
const SMALL_EXCESS_STALL_TIME_MAX: Duration = Duration::from_secs(30);

/// After this time, it has to show that it can evict. Busy partitions may always have been faster.
const OVERDUE_TIME: Duration = Duration::from_millis(100);

/// Writes are delayed after the excess has grown by this part of the limit, and at least by these bytes.
const GROWTH_PARTS: u64 = 32;
const GROWTH_BYTES_MIN: u64 = 256 << 10;

/// The writes of a partition that has grown less are never delayed.
const REPLICA_GROWTH_BYTES_MAX: u64 = 64 << 10;

/// Runs until shutdown.
pub(crate) async fn serve(core: Arc<PartitionContext>) {
    let evict = async {
        loop {
            core.memory.over_limit.notified().await;
            while let Some(next_round) = run_due_round(&core) {
                tokio::time::sleep_until(next_round).await;
            }
            core.evictor.lock().shortage_started = None;
            core.memory.awaits_snapshots.store(false, Ordering::Relaxed);
        }
    };
    tokio::select! {
        biased;
        () = core.shared.shutdown.cancelled() => {}
        () = evict => {}
    }
}

/// Runs a round if one is due, and returns the latest time of the next. `None`: this node lacks no memory. The caller must
/// have locked no store.
#[inline]
pub(super) fn run_due_round(core: &PartitionContext) -> Option<Instant> {
    let excess_bytes = core.memory.excess_bytes();
    (excess_bytes > 0).then(|| core.evictor.lock().run_if_due(core, excess_bytes))
}

/// The state of the rounds.
#[derive(Default)]
pub(super) struct Evictor {
    /// The policy of all samples.
    policy: Policy,
    replicas: BTreeMap<ReplicaId, ReplicaState>,
    /// The lowest excess of the current shortage.
    excess_bytes_min: u64,
    shortage_started: Option<Instant>,
    last_round: Option<LastRound>,
    /// The nodes with a request in progress: at most one each.
    asked: BTreeSet<NodeId>,
    responses: FuturesUnordered<BoxFuture<'static, Response>>,
}

#[derive(Clone, Copy)]
struct LastRound {
    at: Instant,
    /// Maximum time until the next one.
    interval: Duration,
    excess_bytes: u64,
    /// Keys that this node had evicted.
    evicted_count: u64,
    /// Keys in the partitions that were sampled.
    keys_count: u64,
}

struct Response {
    node: NodeId,
    sent_at: Instant,
    samples: Option<EvictResponse>,
}

#[derive(Default)]
struct ReplicaState {
    /// The latest sample of a leader on another node, and the time of its request.
    leader_sample: Option<(Instant, Sample)>,
    evicted_count: u64,
    /// Time for which it has had cold keys and evicted nothing.
    stalled: Duration,
    /// Its size and its last entry when the excess was lowest.
    base_bytes: u64,
    base_index: u64,
}

impl Evictor {
    fn run_if_due(&mut self, core: &PartitionContext, excess_bytes: u64) -> Instant {
        let is_current = |last: &LastRound| {
            let evicted_count = core.shared.stats.evicted_count().abs_diff(last.evicted_count);
            last.at.elapsed() < last.interval
                && evicted_count <= last.keys_count / ROUND_EVICTED_PARTS
                && excess_bytes < last.excess_bytes + growth_bytes_max(core) / 2
        };
        let round = self
            .last_round
            .filter(is_current)
            .unwrap_or_else(|| self.run_round(core, excess_bytes));
        self.last_round = Some(round);
        round.at + round.interval
    }

    /// Sends a demand to all leaders.
    fn run_round(&mut self, core: &PartitionContext, excess_bytes: u64) -> LastRound {
        let (routes, now) = (core.routing.load(), Instant::now());
        if self.shortage_started.is_none() {
            self.excess_bytes_min = u64::MAX;
        }
        let started = *self.shortage_started.get_or_insert(now);
        let partitions: Vec<_> = routes.all_local().collect();
        self.update_replicas(core, &partitions, excess_bytes);
        let samples: Vec<_> =
            partitions.iter().map(|it| self.leader_sample(core, it, started, now)).collect();
        let keys_count =
            samples.iter().flatten().map(|it| it.keys_count).fold(0, u64::saturating_add);
        let awaits_samples =
            !self.is_random() && samples.contains(&None) && now - started < SAMPLE_WAIT_MAX;
        let (demand, may_evict) = if awaits_samples {
            (Demand::Cold { score_min: u64::MAX }, true)
        } else {
            let or_local = |(sample, partition): (Option<Sample>, &&Arc<Partition>)| {
                sample.unwrap_or_else(|| demand::sample(core, partition, self.policy))
            };
            let samples: Vec<_> = samples.into_iter().zip(&partitions).map(or_local).collect();
            self.next_demand(core, &partitions, &samples, excess_bytes)
        };
        core.memory.is_stalled.store(!may_evict, Ordering::Relaxed);
        let is_growing = may_evict
            && !core.memory.awaits_snapshots.load(Ordering::Relaxed)
            && excess_bytes - self.excess_bytes_min > growth_bytes_max(core);
        let mut shortages = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            if let Some((node, _)) = routes.leadership_of(partition.id) {
                let mut shortage = Shortage::of(partition);
                shortage.must_wait = is_growing && self.has_grown(partition);
                shortage.is_overdue = self.replicas[&partition.replica()].stalled >= OVERDUE_TIME;
                shortages.entry(node).or_default().push(shortage);
            }
        }
        for (node, shortages) in shortages {
            self.send(
                core,
                node,
                &EvictRequest { policy: self.policy.to_string(), demand, shortages },
            );
        }
        let interval = if may_evict { ROUND_INTERVAL } else { IDLE_ROUND_INTERVAL };
        let evicted_count = core.shared.stats.evicted_count();
        LastRound { at: now, interval, excess_bytes, evicted_count, keys_count }
    }

    /// Records the state of the local replicas, and the responses that have arrived.
    fn update_replicas(
        &mut self,
        core: &PartitionContext,
        partitions: &[&Arc<Partition>],
        excess_bytes: u64,
    ) {
        let policy = core.shared.settings.policy();
        if std::mem::replace(&mut self.policy, policy) != policy {
            (self.replicas, self.asked, self.responses) = Default::default();
        }
        self.replicas.retain(|&id, _| partitions.iter().any(|it| it.replica() == id));
        for partition in partitions {
            let state = self.replicas.entry(partition.replica()).or_default();
            let store = partition.store.lock();
            if state.evicted_count != store.evicted_count() {
                (state.evicted_count, state.stalled) = (store.evicted_count(), Duration::ZERO);
            }
            if excess_bytes <= self.excess_bytes_min {
                (state.base_bytes, state.base_index) = (store.bytes(), store.applied_index());
            }
        }
        self.excess_bytes_min = self.excess_bytes_min.min(excess_bytes);
        while let Some(Some(response)) = self.responses.next().now_or_never() {
            self.asked.remove(&response.node);
            for (replica, sample) in response.samples.into_iter().flat_map(|it| it.samples) {
                if let Some(state) = self.replicas.get_mut(&replica) {
                    state.leader_sample = Some((response.sent_at, sample));
                }
            }
        }
    }

    const fn is_random(&self) -> bool {
        matches!(self.policy, Policy::AllKeysRandom | Policy::VolatileRandom)
    }

    /// A sample of the leader, for the shortage that has `started` then.
    fn leader_sample(
        &self,
        core: &PartitionContext,
        partition: &Partition,
        started: Instant,
        now: Instant,
    ) -> Option<Sample> {
        if partition.leads() {
            return Some(demand::sample(core, partition, self.policy));
        }
        let (at, sample) = self.replicas.get(&partition.replica())?.leader_sample.as_ref()?;
        // Its keys would seem warmer than those in the samples of this shortage.
        let has_aged = self.policy.has_aging_scores() && *at + AGING_SCORE_TIMEOUT < started;
        (now - *at < SAMPLE_TIMEOUT && !has_aged).then(|| sample.clone())
    }

    /// Returns the demand, and true if a partition that is not stalled has keys to evict.
    fn next_demand(
        &mut self,
        core: &PartitionContext,
        partitions: &[&Arc<Partition>],
        samples: &[Sample],
        excess_bytes: u64,
    ) -> (Demand, bool) {
        let is_small = excess_bytes <= growth_bytes_max(core);
        let stall_time_max = if is_small { SMALL_EXCESS_STALL_TIME_MAX } else { STALL_TIME_MAX };
        let is_current = |(partition, sample): &(&&Arc<Partition>, &Sample)| {
            !sample.scores.is_empty()
                && self.replicas[&partition.replica()].stalled < stall_time_max
        };
        let (voting, added): (Vec<_>, Vec<_>) =
            partitions.iter().zip(samples).filter(is_current).partition(|(it, _)| votes(it));
        // Only the part that has arrived takes memory.
        let arrived = Vec::from_iter(added.iter().map(|&(partition, sample)| Sample {
            bytes: sample.bytes.min(partition.store.lock().bytes()),
            ..sample.clone()
        }));
        let mut working = Vec::from_iter(voting.iter().map(|it| it.1).chain(&arrived));
        let may_evict = !voting.is_empty() || is_small && !added.is_empty();
        if working.is_empty() {
            working.extend(samples);
        }
        let mut score_min = threshold::score_min(&working, excess_bytes);
        // The voters alone must stay within the limit.
        let arrived_bytes = arrived.iter().map(|it| it.bytes).sum();
        if (1..excess_bytes).contains(&arrived_bytes) && !voting.is_empty() {
            let own = threshold::score_min(&working[..voting.len()], excess_bytes - arrived_bytes);
            score_min = score_min.min(own);
        }
        let (demand, score_min) = match self.is_random() {
            true => (Demand::Random { part: threshold::random_part(&working, excess_bytes) }, 0),
            false => (Demand::Cold { score_min }, score_min),
        };
        let elapsed =
            self.last_round.map_or(Duration::ZERO, |it| it.at.elapsed().min(ROUND_INTERVAL));
        let has_cold_keys = |it: &Sample| it.scores.last().is_some_and(|&score| score >= score_min);
        for (partition, sample) in partitions.iter().zip(samples) {
            let state = self.replicas.entry(partition.replica()).or_default();
            let is_due = has_cold_keys(sample) && votes(partition);
            state.stalled = if is_due { state.stalled + elapsed } else { Duration::ZERO };
        }
        let awaits_snapshots = !added.is_empty() && !voting.iter().any(|it| has_cold_keys(it.1));
        core.memory.awaits_snapshots.store(awaits_snapshots, Ordering::Relaxed);
        (demand, may_evict)
    }

    /// Returns true if writes have enlarged a replica. A snapshot has its own backpressure, and must delay no writer.
    fn has_grown(&self, partition: &Partition) -> bool {
        let (state, leads) = (&self.replicas[&partition.replica()], partition.leads());
        let store = partition.store.lock();
        store.bytes() > state.base_bytes + REPLICA_GROWTH_BYTES_MAX
            && (leads || store.applied_index() > state.base_index)
    }

    fn send(&mut self, core: &PartitionContext, node: NodeId, request: &EvictRequest) {
        if node == core.shared.node {
            demand::handle_request(core, node, request);
        } else if let Some(target) = target_of(&core.shared, node)
            && self.asked.insert(node)
        {
            let sent_at = Instant::now();
            let call = request.call(&core.shared.peers, target, sent_at + SAMPLE_TIMEOUT);
            self.responses.push(Box::pin(async move {
                Response { node, sent_at, samples: call.await.ok() }
            }));
        }
    }
}

fn votes(partition: &Partition) -> bool {
    partition.group.members().voters.contains(&partition.replica())
}

fn growth_bytes_max(core: &PartitionContext) -> u64 {
    GROWTH_BYTES_MIN.max(core.shared.settings.maxmemory() / GROWTH_PARTS)
}
