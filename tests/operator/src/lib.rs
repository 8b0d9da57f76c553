//! A generated operator: up to eight overlapping [acts](Act) on a cluster with a random [setup](Setup), while a client writes.
//!
//! A [`Sequence`] depends only on its seed, and runs on any [`Site`]: in the simulation, or on real processes. When all
//! faults have ended, each cluster must pass the [checks](Check). `promises.rs` states which losses and waits the acts permit.

mod deployment;
mod promises;
mod report;
mod run;
mod sequence;
mod site;
mod status;
mod stories;

pub use report::{Check, Report};
pub use sequence::{
    Act, Addresses, Identity, JoinList, Kind, Mode, Names, Outage, Sequence, Setup, Who,
};
pub use site::{Address, Cut, DiskState, Folder, Launch, Peer, Process, Signal, Site, Volume};
pub use stories::stories;
