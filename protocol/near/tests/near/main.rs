//! Guarantees of near caches: single cases, and random histories.

mod model;
mod protocol;
mod random;
