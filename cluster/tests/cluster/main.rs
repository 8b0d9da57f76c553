//! Tests of the communication between nodes, over real sockets and over in-memory networks.

#![expect(clippy::unwrap_used, reason = "a test that cannot be set up has failed")]

mod crowd;
mod encryption;
mod gossip;
mod peers;
mod seam;
