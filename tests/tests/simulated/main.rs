//! Whole clusters in simulated time.

mod bootstrap;
mod clock;
mod cluster;
mod collections;
mod cores;
mod databases;
mod determinism;
mod expiry;
mod forwarding;
mod library;
mod loads;
mod memory;
mod near;
mod pauses;
mod pending;
mod pods;
mod pubsub;
mod random;
mod recovery;
mod scans;
mod slow;
mod transactions;
mod upgrades;
mod write_behind;
