//! Interface to the layer above: a listener that is notified of the changes in one replica.

use std::any::Any;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_ring::{ClusterMap, Generation, PartitionId, ReplicaId};
use scatterhoard_store::{LoggedStep, Reply};
use scatterhoard_wire::encode_as;

/// Is notified of the changes in one replica.
pub(crate) trait ReplicaListener: Any + Send + Sync {
    /// Returns true if the listener needs the applied entries. Called with the store locked.
    fn is_active(&self) -> bool;

    /// An entry is about to be proposed that contains writes of tracking clients.
    fn entry_proposed(&self, entry: ProposedEntry);

    /// An entry was applied. The store is unlocked, and the writers have no replies yet.
    fn entry_applied(&self, entry: &AppliedEntry<'_>);

    /// Returns true if the listener needs [`Self::keys_expired`].
    fn needs_expired_keys(&self) -> bool;

    /// Active expiry has removed these keys while the replica leads. The store is unlocked.
    fn keys_expired(&self, keys: &[Arc<[u8]>]);

    /// The replica is about to lead in this term.
    fn leadership_gained(&self, term: u64);

    /// The replica no longer leads.
    fn leadership_lost(&self);

    /// A snapshot has replaced the state.
    fn snapshot_installed(&self);
}

/// Creates the listener of a new replica.
pub(crate) type NewListener = Box<dyn Fn(&NewReplica) -> Arc<dyn ReplicaListener> + Send + Sync>;

/// Is called with a map that divides the slots differently, before any command is routed by it.
pub(crate) type SlotsListener = Box<dyn Fn(&ClusterMap) + Send + Sync>;

/// A replica that is being opened.
pub(crate) struct NewReplica {
    pub(crate) replica: ReplicaId,
    pub(crate) partition: PartitionId,
    pub(crate) generation: Generation,
    /// Seed of the key hashes, the same on all nodes.
    pub(crate) hash_seed: u64,
}

/// One tracking session of a client, from `ON` to `OFF`. Ids are never reused, so leftovers of an earlier
/// session have no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TrackingId(NonZeroU64);

impl TrackingId {
    pub(crate) const fn new(number: NonZeroU64) -> Self {
        Self(number)
    }
}

encode_as! {
    TrackingId => u64, |id: TrackingId| id.0.get(), |number| NonZeroU64::new(number).map(TrackingId);
}

/// An applied log entry.
pub(crate) struct AppliedEntry<'a> {
    pub(crate) index: u64,
    /// The encoded entry.
    pub(crate) bytes: &'a [u8],
    pub(crate) steps: &'a [LoggedStep<'a>],
    /// The reply to each step.
    pub(crate) replies: &'a [Reply<'static>],
}

impl AppliedEntry<'_> {
    /// The steps with their replies.
    pub(crate) fn results(&self) -> impl Iterator<Item = (&LoggedStep<'_>, &Reply<'static>)> {
        self.steps.iter().zip(self.replies)
    }
}

/// A proposed log entry with a write by a client that gets no invalidations for its own writes.
pub(crate) struct ProposedEntry {
    /// Bytes of the entry.
    pub(crate) entry: Bytes,
    /// Number of steps at the beginning that have no writer.
    pub(crate) skipped: usize,
    /// Number of steps of each write batch after them, and its writer.
    pub(crate) writers: Vec<(usize, Option<TrackingId>)>,
}

impl ProposedEntry {
    /// Writer of this step, if it is a tracking client.
    pub(crate) fn writer_of(&self, step: usize) -> Option<TrackingId> {
        let mut first_step = self.skipped;
        for &(count, writer) in &self.writers {
            if (first_step..first_step + count).contains(&step) {
                return writer;
            }
            first_step += count;
        }
        None
    }
}
