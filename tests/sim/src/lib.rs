//! Deterministic simulation: whole clusters in simulated time, with the production nodes, on turmoil's
//! network, in one thread.
//!
//! [`Cluster`] is for scripted tests: the test triggers each event and steps the simulation until it has
//! taken effect. [`random_run`] is for random fault schedules, whose histories are checked afterwards. Equal seeds
//! give equal runs, as long as all randomness comes from the seed: turmoil seeds its own and tokio's,
//! [`getrandom`] the system's.
//!
//! The processes of a cluster have their own runtimes (`process.rs`). A runtime can be suspended as a whole
//! while its clock continues, at any time or at a failpoint, and its clock can run too fast or too slowly.
//! Processes access the network through their hosts (`kernel.rs`). In every simulation, invariants are
//! checked at each event (`invariants.rs`). A host may have a disk (`disk.rs`).
//!
//! Not simulated: TCP retransmission, and multiple threads.

mod allocator;
mod appenders;
mod application;
mod client;
mod clock;
mod cluster;
mod disk;
mod firewall;
pub mod getrandom;
mod host;
mod invariants;
mod kernel;
mod late_reader;
mod links;
mod movers;
mod net;
mod process;
pub mod random_run;
mod redis_connection;
mod state_dir;
mod status;
mod talk;
mod trace;
mod transaction_transport;

pub use appenders::Appenders;
pub use application::{App, AppContext};
pub use client::{Client, CommandResult, Port};
pub use clock::SimClock;
pub use cluster::{Cluster, ClusterBuilder, Outage, Reshaper, Task};
pub use disk::{DiskFault, SimDisk};
pub use firewall::Traffic;
pub use host::ProcessState;
pub use invariants::Coverage;
pub use net::TurmoilNet;
pub use state_dir::StateFault;
pub use talk::Connection;
pub use trace::Trace;
