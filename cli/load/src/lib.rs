//! Load generator for servers and clusters with the Redis protocol, used by `hoard bench` and `scripts/bench`.
//!
//! [`run`] sends a [`Load`] to the nodes of a [`Topology`] from the calling thread, and returns an [`Outcome`].
#![expect(clippy::disallowed_methods, reason = "a client outside the cluster, in real time")]

mod collections;
mod connection;
mod engine;
mod error;
mod link;
mod outcome;
mod reply;
mod schedule;
mod topology;
mod workload;

pub use collections::{CollectionCommand, SMALL_ELEMENTS_COUNT, Target};
pub use connection::{Connection, Session};
pub use engine::{Control, run, run_with_timeout};
pub use error::LoadError;
pub use outcome::{Outcome, Tally};
pub use topology::Topology;
pub use workload::{Command, KeyNumber, KeyOrder, Keys, Load, Pacing, StopWhen, Workload};
