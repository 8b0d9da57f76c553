//! Tests of the cache guarantees, with a test double of the cluster level and simulated time.

mod cancellation;
mod double;
mod events;
mod filter;
mod freshness;
mod lifetimes;
mod loads;
mod log;
mod near;
mod nested;
mod random;
mod refresh;
mod runtimes;
mod source;
mod spans;
mod threads;
mod trouble;
mod types;
mod verify;
mod world;
mod writes;
