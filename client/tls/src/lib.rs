//! Certificates and keys in PEM files, and the TLS settings of clients.

mod client;
mod pem;

pub use client::*;
pub use pem::*;
