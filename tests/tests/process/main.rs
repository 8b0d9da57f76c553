//! Clusters of real processes.

mod addresses;
mod admission;
mod bad_input;
mod bootstrap;
mod cache;
mod chaos;
mod client_library;
mod clients;
mod differential;
mod failover;
mod http_api;
mod introspection;
mod leaving;
mod levels;
mod limits;
mod monitoring;
mod near;
mod peer;
mod pods;
mod pubsub;
mod recovery;
mod security;
mod tracking;
mod transactions;
mod write_behind;
