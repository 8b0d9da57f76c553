//! Tests of a partition's store through its public API.

mod adaptive;
mod changed_keys;
mod collections;
mod commands;
mod compact;
mod defrag;
mod dumps;
mod entries;
mod eviction;
mod filters;
mod geo;
mod lex;
mod load_model;
mod loads;
mod many_keys;
mod partition;
mod pending;
mod properties;
mod receipts;
mod receiver;
mod reshapes;
mod scans;
mod snapshots;
mod sort;
mod sweeps;
mod time;
