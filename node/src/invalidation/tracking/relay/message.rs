//! Messages of tracking across nodes.

use bytes::Bytes;
use scatterhoard_ring::PartitionId;
use scatterhoard_wire::field::{Counted, Optional};
use scatterhoard_wire::layout;

use crate::invalidation::tracking::outbox::Invalidation;
use crate::partition::listener::TrackingId;
use crate::peer::fence::LeaderTerm;
use crate::peer::request::requests;

const VERSION: u8 = 1;

requests! { Tracking on Bulk: StreamRequest as Layout => PollResponse as Layout; }

layout! {
    /// Names the tracking client of the next forwarded commands, by the ids of their sender.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct Marker (version VERSION) {
        pub(super) stream: u64,
        pub(super) reader: Option<TrackingId> as Optional,
        pub(super) writer: Option<TrackingId> as Optional,
    }

    /// A request about a stream. Its sender numbers the streams, and a higher number ends all lower ones.
    #[derive(Debug, PartialEq, Eq)]
    pub(crate) struct StreamRequest (version VERSION) {
        pub(super) stream: u64,
        /// `None` closes the stream.
        pub(super) poll: Option<Poll> as Optional,
    }

    /// Requests the next events. It may be repeated, and several may be in progress.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub(super) struct Poll {
        /// Number of events that have arrived.
        pub(super) received: u64,
        /// True if the response may wait for an event.
        pub(super) may_wait: bool,
        /// Set until the sender has a response for this version.
        pub(super) prefixes: Option<Prefixes> as Optional,
        /// Clients that no longer track.
        pub(super) ended: Vec<TrackingId> as Counted<u32>,
        /// Targets of redirections that have disconnected.
        pub(super) closed: Vec<u64> as Counted<u32>,
    }

    /// The prefixes of all `BCAST` clients of a node. None starts with another.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub(super) struct Prefixes {
        pub(super) version: u64,
        pub(super) all: Vec<Bytes> as Counted<u16>,
    }

    #[derive(Debug, PartialEq, Eq)]
    pub(crate) struct PollResponse (version VERSION) {
        /// `None`: the stream has ended, and events are lost.
        pub(super) batch: Option<EventBatch> as Optional,
    }

    /// All events that are not acknowledged.
    #[derive(Debug, PartialEq, Eq)]
    pub(super) struct EventBatch {
        /// Number of earlier events.
        pub(super) first: u64,
        pub(super) events: Vec<Event> as Counted<u32>,
        /// The partitions for which the sender had a lease after the poll had arrived.
        pub(super) leases: Vec<(PartitionId, LeaderTerm)> as Counted<u16>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(super) enum Event {
        /// A delayed command may create a proxy after the end of its client. The receiver then repeats that end.
        NewProxy { client: TrackingId } = 0,
        Invalidate { recipient: Recipient, keys: Keys } = 1,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Recipient {
        Reader { client: TrackingId } = 0,
        /// The `BCAST` clients, except a writer with `NOLOOP`.
        Broadcast { writer: Option<TrackingId> as Optional } = 1,
        /// The connection with this id.
        Target { client: u64 } = 2,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(super) enum Keys {
        All = 0,
        One { key: Bytes, prefix_bytes: Option<u32> as Optional } = 1,
    }
}

impl Keys {
    pub(super) fn invalidation(&self) -> Invalidation {
        match self {
            Self::All => Invalidation::All,
            Self::One { key, prefix_bytes: None } => Invalidation::Key(key[..].into()),
            Self::One { key, prefix_bytes: Some(length) } => {
                let prefix_bytes = key.len().min(*length as usize);
                Invalidation::Prefixed { key: key[..].into(), prefix_bytes }
            }
        }
    }
}
