//! Nodes inside the test, for what neither the simulation nor the flags of the binary can set up.

mod addresses;
mod interrupted_start;
mod listeners;
mod settings;
