//! Certificates and keys in PEM files, their verification, and the TLS settings of clients.

mod client;
#[cfg(feature = "ring")]
mod ecdsa;
mod pem;
mod trust;

pub use client::*;
pub use pem::*;
#[cfg(any(test, fuzzing))]
pub use trust::fuzz;
pub use trust::{ClientVerifier, Trust, is_certificate_for};
