//! The HTTP interface of a node as types: nodes write the responses, and `hoard` reads them.
//!
//! The reader may have another release than the node. So unknown fields are ignored, each enum has a variant for unknown
//! words, and a field that the last release lacks is an `Option` or has a default. `hoard import` reads the status of every release.
//!
//! The doc comments of the types, their fields and the operations are the descriptions in `openapi.json`. After a change,
//! run `cargo run -p scatterhoard-api --example openapi`.

mod backup;
mod balancing;
mod compression;
mod database_settings;
mod hit_ratio;
mod keys;
#[cfg(feature = "openapi")]
pub mod openapi;
mod operations;
mod persistence;
mod reports;
mod status;

pub use backup::{BackupPartition, BackupPlan, ESTIMATED_BYTES_HEADER};
pub use balancing::{
    Change, Eviction, MemberPreview, Partitioning, Preview, Reshape, Ring, RingMember,
    RingPartition, Step, StepKind, Transfer,
};
pub use compression::{CompressionEstimate, CompressionStatus, compression_ratio};
pub use database_settings::DatabaseSettings;
pub use hit_ratio::{HitRatioEstimate, HitRatioPoint};
pub use keys::{
    Invalidation, Key, KeyType, Queue, Queues, Removal, RemovalCause, StoredKey, TopKey, TopKeys,
};
pub use operations::{DOCUMENT, Operation, Parameter};
pub use persistence::{DataFolder, PersistenceStatus};
pub use reports::{
    Client, ClientGroup, Event, EventKind, Events, LiveUpdate, MemberReport, Outcome, Sample,
    SlotUsage, SlowCommand, Statistics,
};
pub use status::{
    ClusterStatus, Controller, DatabaseUsage, FailedReplica, LaggingFollower, Level, LostGroup,
    Member, MemberState, Partition, Problem, ReplicaCopy, Replication, Scaling, Status, Summary,
    VersionStatus,
};

/// The fields that a member of a later release has added to an object. The node that answers passes them on.
pub type UnknownFields = serde_json::Map<String, serde_json::Value>;
