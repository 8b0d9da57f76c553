//! Replays the recordings of earlier releases through the public interfaces of the crates.

mod connection;
mod controller;
mod fallback;
mod gossip;
mod log;
mod net;
mod traffic;
mod values;
mod write_behind;
