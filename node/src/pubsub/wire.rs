//! The request with which a node sends subscriptions and messages to a peer, and its response.

use scatterhoard_command::{ChannelKind, TopicKind};
use scatterhoard_ring::NodeId;
use scatterhoard_wire::field::{Counted, Plain, Rest};
use scatterhoard_wire::layout;

use crate::peer::foreign::Foreign;

const VERSION: u8 = 1;

/// Maximum number of updates, and of messages, in one request: it is handled without interruption.
pub(super) const RECORDS_COUNT_MAX: usize = 4096;

layout! {
    #[derive(Debug, PartialEq, Eq)]
    pub(super) struct PubSubRequest<'a> (version VERSION) {
        /// Increases with each request to a peer, except for retries.
        pub(super) sequence: u64,
        /// The updates replace all earlier ones.
        pub(super) is_first: bool,
        /// The sender has no further updates.
        pub(super) is_complete: bool,
        pub(super) setting: EventsSetting,
        pub(super) updates: Vec<Update<'a>> as Counted<u32, Plain, RECORDS_COUNT_MAX>,
        /// Must be the last field: a sender encodes each message once for all peers, and appends it.
        pub(super) messages: Vec<Message<'a>> as Rest<Plain, RECORDS_COUNT_MAX>,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum PubSubResponse (version VERSION) {
        Used = 0,
        /// The node has never had a subscription. It sends no request that would tell so.
        Unused = 1,
    }

    /// The envelope of a request on both hops of its route. The response is that of its target.
    #[derive(Debug, PartialEq, Eq)]
    pub(super) struct RelayedRequest<'a> (version VERSION) {
        pub(super) from: NodeId,
        pub(super) to: NodeId,
        /// An encoded [`PubSubRequest`]. Empty in a probe, whose response is empty too.
        pub(super) body: &'a [u8] as Rest,
    }

    /// `notify-keyspace-events` of the cluster. The greatest value wins; the default means that it was never set.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
    pub(super) struct EventsSetting {
        pub(super) stamp: u64,
        pub(super) filter_bits: u16,
    }

    /// The current subscribers of a topic.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) struct Update<'a> {
        pub(super) kind: TopicKind as Foreign,
        pub(super) counts: Counts,
        pub(super) name: &'a [u8],
    }

    impl enum TopicKind as Foreign { Channel = 0, Pattern = 1, Shard = 2 }

    /// Numbers of the subscribers of a topic on one node.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(super) struct Counts {
        pub(super) all: u32,
        pub(super) any_key: u32,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) struct Message<'a> {
        pub(super) kind: MessageKind,
        pub(super) channel: &'a [u8],
        pub(super) payload: &'a [u8],
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum MessageKind {
        Global = 0,
        Shard = 1,
        /// A keyspace notification. On other nodes, only clients of the any-key port receive it.
        Notification = 2,
    }
}

impl From<ChannelKind> for MessageKind {
    fn from(kind: ChannelKind) -> Self {
        match kind {
            ChannelKind::Global => Self::Global,
            ChannelKind::Shard => Self::Shard,
        }
    }
}
