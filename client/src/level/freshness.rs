//! Freshness of cached values, for cluster levels over servers with client tracking. The rules are those of
//! [`scatterhoard_near`].
//!
//! A level reports to its [`FreshnessMap`] what it learns from connections, pushes, replies and probes. The
//! map issues a [`Validator`] for each reply that may be cached, and answers
//! [`ClusterLevel::may_serve`](super::ClusterLevel::may_serve).
//!
//! Slots that are tracked together are a *region*: the slots that one Redis server leads, or a partition of a
//! Scatterhoard cluster. A region has one [`PartitionFreshness`] for the lifetime of the level, and is
//! tracked over at most one connection at a time. All regions share their change counters, and a slot is
//! invalidated when it moves to another region, so the current region of a slot can check any validator.
//!
//! **A validator is issued** only for replies over the connection that tracked the region when the load
//! began. A change of that connection resets the region, under the lock that a load takes to begin, so a load
//! sees both or neither.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_near::{
    ChangeCounters, FreshnessProver, KeyHash, LeaderTerm, LoadTicket, LogIndex, PartitionFreshness,
    Probe,
};
use scatterhoard_slots::{Generation, Slot, SlotRange};
use tokio::sync::broadcast;

use super::{Invalidation, MonotonicNanos, Validator};
use crate::NodeAddr;
use crate::tracking::ConnectionId;

mod probing;

use probing::Activity;
pub use probing::{ProbeReply, ProbeTask};

/// Maximum number of regions. A Scatterhoard cluster has at most 1,024 partitions at a time. If the addresses of
/// Redis servers change, each new address needs a region for the lifetime of the process; values of servers beyond
/// the limit are not cached.
const REGIONS_COUNT_MAX: usize = 4096;

/// The slot belongs to no region.
const NO_REGION: u16 = u16::MAX;

/// Number of change counters, as a power of two: 65,536, in 512 KiB. With a million cached values, each
/// change invalidates about 16.
const COUNTER_BITS: u32 = 16;

/// Maximum number of invalidations that a receiver may lag behind before it loses some.
const CHANGES_COUNT_MAX: usize = 4096;

/// The servers send the keys themselves; the seed has to be the same only within this process.
const SEED: u64 = 0;

/// Below this, no cached value would ever be served.
const STALENESS_MIN: Duration = Duration::from_millis(4);

/// Above this, a time to live has the same effect with fewer requests.
const STALENESS_MAX: Duration = Duration::from_secs(60 * 60);

/// Freshness of the cached values of one cluster level. Shared by the level and its
/// [`TrackingHandler`](crate::tracking::TrackingHandler).
pub struct FreshnessMap {
    staleness_max: Duration,
    counters: Arc<ChangeCounters>,
    /// Covers all slots: invalidates keys in any region. Serves nothing.
    all_slots: PartitionFreshness,
    region_of_slot: Box<[AtomicU16]>,
    region_freshness: Box<[OnceLock<Arc<PartitionFreshness>>]>,
    tracked: Mutex<Tracked>,
    changes: broadcast::Sender<Invalidation>,
    activity: Activity,
}

/// The connection that tracks each region.
#[derive(Default)]
struct Tracked {
    connections: BTreeMap<ConnectionId, NodeAddr>,
    regions: Vec<Region>,
    /// In a cluster of Redis servers: the region of each server.
    by_server: BTreeMap<NodeAddr, u16>,
}

struct Region {
    prover: FreshnessProver,
    slots: SlotRange,
    connection_id: Option<ConnectionId>,
}

/// A load that has begun. Its result may be cached if [`FreshnessMap::complete_load`] returns a validator.
#[derive(Clone, Copy, Debug)]
pub struct LookupTicket {
    ticket: LoadTicket,
    region: u16,
    connection_id: ConnectionId,
}

impl LookupTicket {
    /// Returns true if both loads are tracked over the same connection, which then delivers the invalidations
    /// of both.
    #[must_use]
    pub fn has_same_connection(&self, other: &Self) -> bool {
        self.connection_id == other.connection_id && self.region == other.region
    }
}

/// A probe that is about to be sent, with the state of each region at that time.
#[derive(Clone, Debug)]
pub struct SentProbe(Vec<Probe>);

/// A Scatterhoard node's claim that this partition has a leader in this term. The log index is 0 if another node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderClaim {
    pub(super) slots: SlotRange,
    pub(super) leader_term: LeaderTerm,
    pub(super) log_index: LogIndex,
}

impl FreshnessMap {
    /// Creates a map without connections. `max_staleness` is the bound of
    /// [`LevelConfig::max_staleness`](super::LevelConfig::max_staleness); it is limited to 4 ms to one hour.
    #[must_use]
    pub fn new(max_staleness: Duration) -> Self {
        let counters = Arc::new(ChangeCounters::new(COUNTER_BITS));
        Self {
            staleness_max: max_staleness.clamp(STALENESS_MIN, STALENESS_MAX),
            all_slots: PartitionFreshness::new(SlotRange::ALL, Arc::clone(&counters)),
            counters,
            region_of_slot: (0..Slot::COUNT).map(|_| AtomicU16::new(NO_REGION)).collect(),
            region_freshness: (0..REGIONS_COUNT_MAX).map(|_| OnceLock::new()).collect(),
            tracked: Mutex::default(),
            changes: broadcast::Sender::new(CHANGES_COUNT_MAX),
            activity: Activity::default(),
        }
    }

    /// See [`ClusterLevel::may_serve`](super::ClusterLevel::may_serve).
    #[must_use]
    pub fn may_serve(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.activity.record_use();
        self.freshness_of(validator.slot()).is_some_and(|region| region.may_serve(validator, now))
    }

    /// See [`ClusterLevel::is_dead`](super::ClusterLevel::is_dead).
    #[must_use]
    pub fn is_dead(&self, validator: &Validator, now: MonotonicNanos) -> bool {
        self.freshness_of(validator.slot()).is_none_or(|region| region.is_dead(validator, now))
    }

    /// See [`ClusterLevel::changes`](super::ClusterLevel::changes).
    #[must_use]
    pub fn changes(&self) -> broadcast::Receiver<Invalidation> {
        self.changes.subscribe()
    }

    /// Begins a load from a Scatterhoard cluster, before it is sent; `None` if the result cannot be cached.
    pub(super) fn begin_load(&self, key: &[u8], now: MonotonicNanos) -> Option<LookupTicket> {
        let slot = Slot::for_key(key);
        let tracked = self.tracked.lock();
        let region = self.region_of_slot[slot_index(slot)].load(Ordering::Relaxed);
        self.begin_load_in_region(&tracked, region, slot, key, now)
    }

    /// Begins a load of a key from this Redis server, at the time `now` before it is sent; `None` if the
    /// result cannot be cached. The slot of the key belongs to this server from now on.
    pub fn begin_load_from(
        &self,
        server: &NodeAddr,
        key: &[u8],
        now: MonotonicNanos,
    ) -> Option<LookupTicket> {
        let slot = Slot::for_key(key);
        let tracked = self.tracked.lock();
        let Some(&region) = tracked.by_server.get(server) else {
            return self.wake_probes_if_none(None);
        };
        self.assign(slot, region);
        self.begin_load_in_region(&tracked, region, slot, key, now)
    }

    fn begin_load_in_region(
        &self,
        tracked: &Tracked,
        region: u16,
        slot: Slot,
        key: &[u8],
        now: MonotonicNanos,
    ) -> Option<LookupTicket> {
        let begin = || {
            let connection_id = tracked.regions.get(usize::from(region))?.connection_id?;
            let freshness = self.region_freshness[usize::from(region)].get()?;
            let ticket = freshness.begin_load(slot, KeyHash::from_key(key, SEED), now)?;
            Some(LookupTicket { ticket, region, connection_id })
        };
        self.wake_probes_if_none(begin())
    }

    /// Completes a load that was answered over this connection. Returns the validator of the result; `None`
    /// if it must not be cached. `lives_for`: remaining time to live of the value.
    pub fn complete_load(
        &self,
        load: &LookupTicket,
        connection_id: ConnectionId,
        lives_for: Option<Duration>,
    ) -> Option<Validator> {
        self.wake_probes_if_none((load.connection_id == connection_id).then_some(()))?;
        let freshness = self.region_freshness[usize::from(load.region)].get()?;
        freshness.complete_load(load.ticket, lives_for)
    }

    /// Activates the probes if the value cannot be cached: they find the connection to track. If it can be
    /// cached, its later use activates them; a cache may store no values at all.
    fn wake_probes_if_none<T>(&self, load: Option<T>) -> Option<T> {
        if load.is_none() {
            self.activity.record_use();
        }
        load
    }

    /// Processes a change of a key: invalidates its cached values and its loads in progress, and notifies the
    /// receivers of [`Self::changes`].
    pub fn key_changed(&self, key: Bytes) {
        self.invalidate_key(&key);
        // Fails if there is no receiver.
        let _ = self.changes.send(Invalidation::Key(key));
    }

    /// As [`Self::key_changed`], but without a notification: for keys that the level itself needs.
    pub fn invalidate_key(&self, key: &[u8]) {
        self.all_slots.invalidate_key(KeyHash::from_key(key, SEED));
    }

    /// Invalidates all cached values and all loads in progress: any key may have changed.
    pub fn all_keys_changed(&self) {
        self.all_slots.reset();
        self.notify_all_changed();
    }

    fn notify_all_changed(&self) {
        // Fails if there is no receiver.
        let _ = self.changes.send(Invalidation::Everything);
    }

    /// Begins a write by this process. Invalidates the key's cached values and loads in progress now, and
    /// again when the returned guard is dropped: a value that is loaded in between may be stale.
    #[must_use]
    pub fn begin_write<'a>(&'a self, key: &'a [u8]) -> WriteBarrier<'a> {
        self.invalidate_key(key);
        WriteBarrier { freshness: self, key }
    }

    /// Registers a new connection to a Scatterhoard node. Probes find the partitions that the node leads.
    pub(super) fn connection_opened(&self, node: &NodeAddr, connection_id: ConnectionId) {
        self.tracked.lock().connections.insert(connection_id, node.clone());
    }

    /// Registers a new connection to a Redis server. The server is tracked over it from now on.
    pub fn server_connected(&self, server: &NodeAddr, connection_id: ConnectionId) {
        let mut tracked = self.tracked.lock();
        tracked.connections.insert(connection_id, server.clone());
        let region = match tracked.by_server.get(server) {
            Some(region) => *region,
            None => {
                let Some(region) = self.add_region(&mut tracked, SlotRange::ALL) else { return };
                tracked.by_server.insert(server.clone(), region);
                region
            }
        };
        tracked.regions[usize::from(region)].track(connection_id, server_term(connection_id));
        drop(tracked);
        self.all_keys_changed();
    }

    /// Removes a lost connection, and invalidates the cached values that were tracked over it.
    pub fn connection_lost(&self, connection_id: ConnectionId) {
        self.tracked.lock().connections.remove(&connection_id);
        self.stop_tracking(connection_id);
    }

    /// Stops tracking over a connection: its cached values are invalidated, and new loads over it are not
    /// cached.
    pub fn stop_tracking(&self, connection_id: ConnectionId) {
        self.keep_only_confirmed(connection_id, &[]);
    }

    /// The newest connection to a node, if any.
    #[must_use]
    pub fn connection_to(&self, node: &NodeAddr) -> Option<ConnectionId> {
        let tracked = self.tracked.lock();
        tracked.connections.iter().rev().find(|(_, to)| *to == node).map(|(&id, _)| id)
    }

    /// All connections, with the address of their node.
    pub(super) fn connections(&self) -> Vec<(ConnectionId, NodeAddr)> {
        let tracked = self.tracked.lock();
        tracked.connections.iter().map(|(&id, node)| (id, node.clone())).collect()
    }

    /// Records that a probe is about to be sent.
    fn probe_sent(&self, now: MonotonicNanos) -> SentProbe {
        let tracked = self.tracked.lock();
        SentProbe(tracked.regions.iter().map(|region| region.prover.probe_sent(now)).collect())
    }

    /// Processes the answer of a Redis master to a probe, over this connection: all invalidations of writes
    /// that were acknowledged before the probe was sent have arrived.
    pub fn server_probe_answered(&self, probe: &SentProbe, connection_id: ConnectionId) {
        let mut tracked = self.tracked.lock();
        for (region, &probe) in tracked.regions.iter_mut().zip(&probe.0) {
            if region.connection_id == Some(connection_id) {
                let leader_term = server_term(connection_id);
                region.prover.probe_answered(probe, leader_term, LogIndex::default());
            }
        }
    }

    /// Processes a probe answer of a Scatterhoard node over this connection: it leads exactly these
    /// partitions. Resets all other regions that this connection tracked.
    pub(super) fn node_probe_answered(
        &self,
        probe: &SentProbe,
        connection_id: ConnectionId,
        claims: &[LeaderClaim],
    ) {
        self.apply_claims((probe, connection_id), claims, |region| {
            region.connection_id == Some(connection_id)
                && !claims.iter().any(|claim| claim.slots == region.slots)
        });
    }

    /// Processes a probe answer of an any-key port, whose connection tracks all partitions from now on. One that is left
    /// out only has no proof this time: its values are served again if a later answer has the same term.
    pub(super) fn relay_probe_answered(
        &self,
        probe: &SentProbe,
        connection_id: ConnectionId,
        claims: &[LeaderClaim],
    ) {
        self.apply_claims((probe, connection_id), claims, |region| {
            let replaces =
                |it: &LeaderClaim| it.slots != region.slots && it.slots.overlaps(region.slots);
            region.connection_id != Some(connection_id) || claims.iter().any(replaces)
        });
    }

    /// Resets the regions of this connection that a probe answer does not confirm with their term: their invalidations
    /// may be missing.
    pub(super) fn keep_only_confirmed(&self, connection_id: ConnectionId, claims: &[LeaderClaim]) {
        let was_tracked = self.tracked.lock().untrack_where(|region| {
            let term = region.prover.leader_term();
            region.connection_id == Some(connection_id)
                && !claims.iter().any(|it| it.slots == region.slots && Some(it.leader_term) == term)
        });
        if was_tracked {
            self.notify_all_changed();
        }
    }

    fn apply_claims(
        &self,
        (probe, connection_id): (&SentProbe, ConnectionId),
        claims: &[LeaderClaim],
        is_ended: impl Fn(&Region) -> bool,
    ) {
        let mut tracked = self.tracked.lock();
        if !tracked.connections.contains_key(&connection_id) {
            return;
        }
        let mut is_invalidated = tracked.untrack_where(is_ended);
        for claim in claims {
            is_invalidated |= self.apply_leader_claim(&mut tracked, probe, connection_id, *claim);
        }
        drop(tracked);
        if is_invalidated {
            self.notify_all_changed();
        }
    }

    /// Returns true if the cached values of the partition were invalidated.
    fn apply_leader_claim(
        &self,
        tracked: &mut Tracked,
        probe: &SentProbe,
        connection_id: ConnectionId,
        claim: LeaderClaim,
    ) -> bool {
        let position = tracked.regions.iter().position(|region| region.slots == claim.slots);
        let number = position.and_then(|position| u16::try_from(position).ok());
        let number = number.or_else(|| self.reuse_region(tracked, claim.slots));
        let Some(number) = number.or_else(|| self.add_region(tracked, claim.slots)) else {
            return false;
        };
        for slot in claim.slots.iter() {
            self.assign(slot, number);
        }
        let position = usize::from(number);
        let region = &mut tracked.regions[position];
        if region.connection_id == Some(connection_id) {
            let resets_before = region.prover.resets();
            if let Some(&probe) = probe.0.get(position) {
                region.prover.probe_answered(probe, claim.leader_term, claim.log_index);
            }
            region.prover.reached(claim.leader_term, claim.log_index);
            return region.prover.resets() != resets_before;
        }
        // A delayed answer may come from a previous leader.
        let is_newer = region.prover.leader_term().is_none_or(|term| term < claim.leader_term);
        if region.connection_id.is_none() || is_newer {
            region.track(connection_id, claim.leader_term);
            return true;
        }
        false
    }

    /// Assigns a slot to a region.
    fn assign(&self, slot: Slot, region: u16) {
        let of_slot = &self.region_of_slot[slot_index(slot)];
        if of_slot.load(Ordering::Relaxed) != region {
            // Before the store: a reader that sees the new region must see that values of the old region are
            // invalid.
            self.all_slots.invalidate_slot(slot);
            of_slot.store(region, Ordering::Release);
        }
    }

    /// Gives other slots to the region of a partition that a reshape has replaced, if there is one.
    fn reuse_region(&self, tracked: &mut Tracked, slots: SlotRange) -> Option<u16> {
        let is_unused = |(number, region): &(u16, &mut Region)| {
            let is_own =
                |slot| self.region_of_slot[slot_index(slot)].load(Ordering::Relaxed) == *number;
            region.connection_id.is_none() && !region.slots.iter().any(is_own)
        };
        let (number, region) = (0..).zip(&mut tracked.regions).find(is_unused)?;
        self.region_freshness[usize::from(number)].get()?.reassign(slots);
        region.slots = slots;
        Some(number)
    }

    fn add_region(&self, tracked: &mut Tracked, slots: SlotRange) -> Option<u16> {
        let position = tracked.regions.len();
        let number = u16::try_from(position).ok()?;
        let freshness = Arc::new(PartitionFreshness::new(slots, Arc::clone(&self.counters)));
        self.region_freshness
            .get(position)?
            .set(Arc::clone(&freshness))
            .expect("each position is assigned once");
        let prover = FreshnessProver::new(freshness, self.staleness_max);
        tracked.regions.push(Region { prover, slots, connection_id: None });
        Some(number)
    }

    fn freshness_of(&self, slot: Slot) -> Option<&PartitionFreshness> {
        let region = self.region_of_slot[slot_index(slot)].load(Ordering::Acquire);
        self.region_freshness.get(usize::from(region))?.get().map(|freshness| &**freshness)
    }
}

impl std::fmt::Debug for FreshnessMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FreshnessMap")
            .field("staleness_max", &self.staleness_max)
            .finish_non_exhaustive()
    }
}

impl Tracked {
    /// Stops tracking all regions that match. Returns true if there were any.
    fn untrack_where(&mut self, matches: impl Fn(&Region) -> bool) -> bool {
        let is_tracked = |region: &&mut Region| region.connection_id.is_some();
        let mut count = 0;
        for region in self.regions.iter_mut().filter(is_tracked).filter(|region| matches(region)) {
            region.prover.reset();
            region.connection_id = None;
            count += 1;
        }
        count > 0
    }
}

impl Region {
    /// Tracks the region over this connection from now on.
    fn track(&mut self, connection_id: ConnectionId, leader_term: LeaderTerm) {
        self.prover.reset();
        self.connection_id = Some(connection_id);
        self.prover.reached(leader_term, LogIndex::default());
    }
}

/// A write by this process in progress. See [`FreshnessMap::begin_write`].
#[derive(Debug)]
pub struct WriteBarrier<'a> {
    freshness: &'a FreshnessMap,
    key: &'a [u8],
}

impl Drop for WriteBarrier<'_> {
    fn drop(&mut self) {
        self.freshness.key_changed(Bytes::copy_from_slice(self.key));
    }
}

/// Redis servers have no terms: each connection counts as a new one.
fn server_term(connection_id: ConnectionId) -> LeaderTerm {
    LeaderTerm { generation: Generation::new(0), term: connection_id.number() }
}

fn slot_index(slot: Slot) -> usize {
    usize::from(slot.number())
}

#[cfg(test)]
mod tests;
