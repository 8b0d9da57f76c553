//! Clusters of real processes, for tests.

pub mod process;
