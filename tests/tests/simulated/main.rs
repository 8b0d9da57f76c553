//! Whole clusters in simulated time.

mod blocked_clients;
mod bootstrap;
mod clock;
mod cluster;
mod collections;
mod combined;
mod compression;
mod connections;
mod cores;
mod databases;
mod determinism;
mod eviction;
mod expiry;
mod follower_waits;
mod forwarding;
mod full_memory;
mod hit_ratio;
mod key_moves;
mod keyspace_hits;
mod library;
mod links;
mod loads;
#[cfg(feature = "full")]
mod long_commands;
mod memory;
mod message_counts;
mod near;
mod near_hits;
mod operator;
mod overlap;
mod pauses;
mod pending;
mod persistence;
mod pipelines;
#[cfg(feature = "full")]
mod pods;
mod protected_databases;
mod pubsub;
mod random;
mod recovery;
mod replicas;
mod reshapes;
mod restarts;
mod rewritten;
mod roles;
mod scans;
mod sharded_database;
mod shared_policy;
mod slot_stats;
mod slow;
mod snapshots;
mod status;
mod tracking;
mod transactions;
mod transfers;
#[cfg(feature = "full")]
mod upgrades;
mod users;
#[cfg(feature = "full")]
mod write_behind;
