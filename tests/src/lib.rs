//! Clusters of real processes, for tests.

pub mod process;

// Only the tests use it, but a dev-dependency cannot be optional.
#[cfg(feature = "long")]
use jsonschema as _;
