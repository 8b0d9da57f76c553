//! Arguments of the commands for publish and subscribe.

use crate::Glob;

/// Namespace of a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    /// `PUBLISH`.
    Global,
    /// `SPUBLISH`: the channel belongs to a slot, and no pattern matches it.
    Shard,
}

/// Kind of a topic, which is the name or the pattern in a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicKind {
    /// `SUBSCRIBE`.
    Channel,
    /// `PSUBSCRIBE`.
    Pattern,
    /// `SSUBSCRIBE`.
    Shard,
}

impl TopicKind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// `PUBSUB …`
#[derive(Clone, Debug, PartialEq)]
pub enum PubSubQuery<'a> {
    /// `CHANNELS` and `SHARDCHANNELS`: the channels that have subscribers.
    Channels {
        /// Kind of the channels.
        kind: TopicKind,
        /// `None`: all channels.
        pattern: Option<Glob<'a>>,
    },
    /// `NUMSUB` and `SHARDNUMSUB`: each channel, and the number of its subscribers.
    SubscribersCounts {
        /// Kind of the channels.
        kind: TopicKind,
        /// May be empty.
        channels: Vec<&'a [u8]>,
    },
    /// `NUMPAT`: the number of different patterns.
    PatternsCount,
}
