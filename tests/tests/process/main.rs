//! Clusters of real processes.

#[cfg(feature = "full")]
mod addresses;
#[cfg(feature = "full")]
mod admission;
#[cfg(feature = "full")]
mod backup;
#[cfg(feature = "full")]
mod bad_input;
#[cfg(feature = "full")]
mod balancing;
#[cfg(feature = "full")]
mod bootstrap;
#[cfg(feature = "full")]
mod cache;
#[cfg(feature = "full")]
mod chaos;
#[cfg(feature = "full")]
mod client_library;
#[cfg(feature = "full")]
mod clients;
#[cfg(feature = "full")]
mod compression_gain;
mod defrag;
#[cfg(feature = "full")]
mod deprecated;
mod differential;
#[cfg(feature = "full")]
mod encrypted_peers;
#[cfg(feature = "full")]
mod export;
mod failover;
#[cfg(feature = "full")]
mod http_api;
#[cfg(feature = "full")]
mod idle_clients;
#[cfg(feature = "full")]
mod ids;
#[cfg(feature = "full")]
mod import;
#[cfg(feature = "full")]
mod introspection;
#[cfg(feature = "full")]
mod late_readers;
#[cfg(feature = "full")]
mod leaving;
#[cfg(feature = "full")]
mod levels;
#[cfg(feature = "full")]
mod limits;
#[cfg(feature = "full")]
mod listeners;
#[cfg(feature = "full")]
mod migrate;
#[cfg(feature = "full")]
mod monitoring;
#[cfg(feature = "full")]
mod near;
#[cfg(feature = "full")]
mod peer;
#[cfg(feature = "full")]
mod persistence;
#[cfg(feature = "full")]
mod pipelines;
#[cfg(feature = "full")]
mod pods;
#[cfg(feature = "full")]
mod pubsub;
#[cfg(feature = "full")]
mod queues;
#[cfg(feature = "full")]
mod recovery;
#[cfg(feature = "full")]
mod redis_conf;
#[cfg(feature = "full")]
mod refusals;
#[cfg(feature = "full")]
mod release;
#[cfg(feature = "full")]
mod released_names;
#[cfg(feature = "full")]
mod replicas;
mod reshapes;
#[cfg(feature = "full")]
mod security;
#[cfg(feature = "full")]
mod sentinel;
#[cfg(feature = "full")]
mod takeover;
#[cfg(feature = "full")]
mod tls;
#[cfg(feature = "full")]
mod tls_clients;
#[cfg(feature = "full")]
mod tracking;
#[cfg(feature = "full")]
mod transactions;
#[cfg(feature = "full")]
mod upgrade;
#[cfg(feature = "full")]
mod users;
#[cfg(feature = "full")]
mod write_behind;
