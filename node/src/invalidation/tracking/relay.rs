//! Tracking across nodes: relays invalidations from the leader of a key to the node of the client.
//!
//! 1. A forwarded command names its tracking client ([`Marker`]). The leader tracks its keys for a *proxy* of that client,
//!    like those of its own clients: with their deadlines and tags, and until the end of its leadership.
//! 2. The invalidations of all proxies of one node go into a numbered *stream* (`feed.rs`). That node polls the stream
//!    through its *link* (`links.rs`, `poller.rs`), and fills the outboxes of its clients. A session sends its outbox
//!    only between batches, so no invalidation overtakes a reply.
//! 3. A response proves that nothing was missed up to the send time of its poll. Without such a proof for
//!    [`PROOF_TIMEOUT`], or if the leader has dropped the stream, the clients of the link must drop everything.
//! 4. The response to a forwarded write waits until its sender has acknowledged the stream so far.
//!
//! For `BCAST`, a node links to all members, and needs a proof for each partition (`coverage.rs`). The node of a
//! `REDIRECT` target links to the node of the tracking client. `HOARD.PROBE` sends additional polls (`proofs.rs`).
//!
//! Rejected: the streams of the near cache. They have hashes instead of keys, and neither deadlines nor writers.

mod coverage;
mod feed;
mod links;
mod message;
mod poller;
mod proofs;
#[cfg(test)]
mod recorded;
mod server;

use std::time::Duration;

pub(super) use self::feed::{Feeds, RemoteOutbox};
pub(super) use self::links::{Links, check_links};
pub(crate) use self::links::{accept_redirect, mark, subscribe};
pub(crate) use self::message::Marker;
pub(crate) use self::poller::catch_up;
pub(super) use self::proofs::SharedPolls;
pub(crate) use self::proofs::{ProvenPartition, prove};
pub(crate) use self::server::{handle_request, redirect_to, requester_for, wait_for_delivery};

/// Maximum age of a proof. It is long enough for the delays of a busy machine, because the alternative empties caches.
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);
