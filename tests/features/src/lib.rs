//! Gives dependencies the features that they have in the whole workspace. It has no code.
//!
//! Cargo derives features from the selected packages, and compiles a dependency again for each set of them, with all that
//! uses it. `scripts/cluster`, the tutorial and each level of `scripts/test` select this package too, so they share one
//! build. Releases and programs that use the libraries never depend on it.
