//! The client of the Redis protocol that all commands of `hoard` use: sockets, TLS, timeouts, and the framing of requests
//! and replies. Logins and retries are left to the callers, whose rules differ.
//!
//! After Ctrl-Z and `fg`, a call on a socket with a timeout fails with `EINTR` (signal(7), "Interruption of system calls
//! and library functions by stop signals"). All calls here are then repeated.

mod client;
mod nonblocking;
mod pipeline;
mod socket;

pub use client::Client;
pub use nonblocking::Nonblocking;
pub use pipeline::Pipeline;
pub use socket::{connect_tcp, connect_unix, from_unix};
