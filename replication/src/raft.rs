//! openraft's type parameters and configuration. Only this crate uses openraft's types.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, Entry, InlineBatch, ProgressResponder, leader_id_adv};
use openraft::{EntryPayload, RaftTypeConfig};
use scatterhoard_ring::{Epoch, NodeId, ReplicaId};

use crate::state_machine::{Applier, SnapshotHandle};

/// Type parameters of all Raft groups, including the controller: openraft's generic code is compiled once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Types;

impl RaftTypeConfig for Types {
    type D = Payload;
    type R = ApplyResult;
    type NodeId = ReplicaId;
    type Node = ReplicaNode;
    type Term = u64;
    // A term can have several leaders, distinguished by their replica id, so split votes resolve themselves.
    // Do not assume one leader per term number.
    type LeaderId = leader_id_adv::LeaderId<u64, ReplicaId>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = crate::joint_change::NextMembership;
    type Payload = EntryPayload<Payload, Membership>;
    type Entry = Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = crate::runtime::Runtime;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    // Most results of openraft contain an error, and are copied often.
    type ErrorSource = BoxedErrorSource;
}

pub(crate) type Raft = openraft::Raft<Types, Applier>;
pub(crate) type LeaderId = leader_id_adv::LeaderId<u64, ReplicaId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type LogEntry = Entry<LeaderId, EntryPayload<Payload, Membership>>;
pub(crate) type Membership = openraft::Membership<ReplicaId, ReplicaNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotHandle>;

/// The node of a replica, and the epoch of a placement. A membership implements the [newest of these](epoch_of).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicaNode {
    pub(crate) node: NodeId,
    pub(crate) epoch: Epoch,
}

/// Payload of an entry: opaque here, and shared between the log, the network and the state machine.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Payload(pub(crate) Bytes);

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The state machine's result for one entry. The proposer knows the inner type.
#[derive(Default)]
pub struct ApplyResult(Option<Box<dyn Any + Send + Sync>>);

impl ApplyResult {
    /// No result: the entry did not change the state machine, or no caller waits for a result.
    pub const NONE: Self = Self(None);

    /// Wraps a result.
    #[must_use]
    pub fn new<T: Any + Send + Sync>(result: T) -> Self {
        Self(Some(Box::new(result)))
    }

    /// Returns the result if it has this type.
    #[must_use]
    pub fn downcast<T: Any>(self) -> Option<T> {
        self.0?.downcast().ok().map(|result| *result)
    }
}

impl fmt::Debug for ApplyResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "answer" } else { "no answer" })
    }
}

/// The newest placement epoch in a membership.
pub(crate) fn epoch_of(membership: &Membership) -> Epoch {
    membership.nodes().map(|(_, node)| node.epoch).max().unwrap_or_default()
}

/// openraft's configuration for a Raft group, derived from the cluster-wide settings in the cluster map.
pub(crate) fn config(timers: crate::RaftTimers) -> Arc<openraft::Config> {
    let config = openraft::Config {
        cluster_name: "scatterhoard".to_owned(),
        heartbeat_interval: timers.heartbeat_ms.into(),
        election_timeout_min: timers.election_ms_min.into(),
        election_timeout_max: timers.election_ms_max.into(),
        // An entry is a batch of up to 512 commands, so a few entries make a large message.
        max_payload_entries: 32,
        replication_lag_threshold: u64::MAX,
        // This crate controls snapshots and purging, because their limits are in bytes, which openraft does
        // not count.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        install_snapshot_timeout: 60_000,
        // Sent by `replica/heartbeats.rs`, for all groups at the same time.
        enable_heartbeat: false,
        enable_tick: false,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        removed_leader_step_down: openraft::StepDownPolicy::After(0),
        api_channel_size: Some(1024),
        // The core waits if this queue is full, and then answers no heartbeats. While a follower applies a long entry, its
        // leader may commit many more. The queue allocates its memory on demand.
        state_machine_channel_size: Some(1 << 24),
        notification_channel_size: Some(4096),
        ..openraft::Config::default()
    };
    Arc::new(
        config.validate().expect("the timers of a cluster map are validated when it is created"),
    )
}
