//! The node process: partition state machines, the Redis protocol, sessions, commands, routing and
//! membership. [`Node::start`] starts one. It uses only the network, the clock and the random numbers that it
//! is given, so a simulation can run many nodes.

// The nested futures of a session need more than the default limit of 128.
#![recursion_limit = "256"]

mod admin;
mod bind;
mod clock;
mod config;
mod control;
mod invalidation;
mod node;
mod origin;
mod outcome;
mod partition;
mod peer;
mod pubsub;
mod rng;
mod runtime_config;
mod server;
mod shared;
mod start_error;
mod stats;
pub mod storage;
mod tls;
mod users;

pub use clock::{SystemClock, WallClock};
pub use config::{
    AnyKeyOrder, AnyKeyReads, ClientListener, NodeOptions, PreferredEndpoint, Requirement, Roles,
    TlsClientUser,
};
pub use control::discovery::state_file::{StateDir, SystemStateDir};
#[cfg(any(test, fuzzing))]
pub use control::messages::fuzz;
pub use node::{Addresses, Environment, Node};
#[doc(hidden)]
pub use partition::defrag::{Allocator, AllocatorUsage};
pub use scatterhoard_cluster::{Secret, SecretError};
pub use scatterhoard_ring::{
    ClusterVersion, DatabaseSet, InvalidDatabaseSet, LostMajority, PartitionCount, PersistenceMode,
    Sharding, Weight,
};
#[doc(hidden)]
pub use scatterhoard_ring::{LAST_RELEASE, cmp_last_release};
#[doc(hidden)]
pub use scatterhoard_script::REDIS_VERSION;
pub use scatterhoard_store::{Compression, EventFilter, Policy, UnknownEventClass, UnknownPolicy};
pub use start_error::StartError;

/// All settings, also as text, for programs that read them from flags or files.
pub mod settings {
    pub use crate::config::{
        Config, Flag, KeptSettings, Marks, NamedPorts, RedisPaths, SETTINGS, Section, Setting,
        TextKind, parse_partition_count, units, unused_directives,
    };
}
