//! Encoding of the request with which a node sends subscriptions and messages to a peer.
//!
//! ```text
//! request:  version u8 | sequence u64 | is_first u8 | is_complete u8 | setting | count u32 | updates | messages
//! setting:  stamp u64 | filter u16
//! update:   kind u8 | all u32 | any_key u32 | name
//! message:  kind u8 | channel | payload
//! response: version u8 | is_unused u8
//! ```
//!
//! Numbers are big-endian. Byte strings start with their length as `u32`.

use bytes::{BufMut, Bytes};
use scatterhoard_command::{ChannelKind, TopicKind};

const VERSION: u8 = 1;

/// Maximum number of updates, and of messages, in one request: it is handled without interruption.
pub(super) const RECORDS_COUNT_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    Global,
    Shard,
    /// A keyspace notification. On other nodes, only clients of the any-key port receive it.
    Notification,
}

impl From<ChannelKind> for MessageKind {
    fn from(kind: ChannelKind) -> Self {
        match kind {
            ChannelKind::Global => Self::Global,
            ChannelKind::Shard => Self::Shard,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message<'a> {
    pub(super) kind: MessageKind,
    pub(super) channel: &'a [u8],
    pub(super) payload: &'a [u8],
}

/// Numbers of the subscribers of a topic on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) all: u32,
    pub(super) any_key: u32,
}

/// The current subscribers of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Update<'a> {
    pub(super) kind: TopicKind,
    pub(super) name: &'a [u8],
    pub(super) counts: Counts,
}

/// `notify-keyspace-events` of the cluster. The greatest value wins; the default means that it was never set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EventsSetting {
    pub(super) stamp: u64,
    pub(super) filter_bits: u16,
}

/// A request without its messages.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Header<'a> {
    /// Increases with each request to a peer, except for retries.
    pub(super) sequence: u64,
    /// The updates replace all earlier ones.
    pub(super) is_first: bool,
    /// The sender has no further updates.
    pub(super) is_complete: bool,
    pub(super) setting: EventsSetting,
    pub(super) updates: Vec<Update<'a>>,
}

impl<'a> Message<'a> {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(9 + self.channel.len() + self.payload.len());
        out.put_u8(self.kind as u8);
        put_string(&mut out, self.channel);
        put_string(&mut out, self.payload);
        out.into()
    }

    /// Decodes the next message of the input.
    pub(super) fn decode(input: &mut &'a [u8]) -> Option<Self> {
        let kinds = [MessageKind::Global, MessageKind::Shard, MessageKind::Notification];
        let kind = take_one_of(input, &kinds)?;
        Some(Self { kind, channel: take_string(input)?, payload: take_string(input)? })
    }
}

impl Header<'_> {
    /// The caller appends the encoded messages.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        out.put_u64(self.sequence);
        out.put_slice(&[self.is_first.into(), self.is_complete.into()]);
        out.put_u64(self.setting.stamp);
        out.put_u16(self.setting.filter_bits);
        out.put_u32(self.updates.len() as u32);
        for update in &self.updates {
            out.put_u8(update.kind as u8);
            out.put_u32(update.counts.all);
            out.put_u32(update.counts.any_key);
            put_string(&mut out, update.name);
        }
        out
    }
}

/// Returns `None` if the request is malformed or has another version.
pub(super) fn decode_request(mut body: &[u8]) -> Option<(Header<'_>, Vec<Message<'_>>)> {
    let input = &mut body;
    take(input).filter(|&version| version == [VERSION])?;
    let sequence = u64::from_be_bytes(take(input)?);
    let [is_first, is_complete] = take(input)?.map(|flag| flag != 0);
    let stamp = u64::from_be_bytes(take(input)?);
    let setting = EventsSetting { stamp, filter_bits: u16::from_be_bytes(take(input)?) };
    let count = take_u32(input).filter(|&count| count as usize <= RECORDS_COUNT_MAX)?;
    let (mut updates, mut messages) = (Vec::new(), Vec::new());
    for _ in 0..count {
        let kind = take_one_of(input, &TopicKind::ALL)?;
        let counts = Counts { all: take_u32(input)?, any_key: take_u32(input)? };
        updates.push(Update { kind, counts, name: take_string(input)? });
    }
    while !input.is_empty() && messages.len() < RECORDS_COUNT_MAX {
        messages.push(Message::decode(input)?);
    }
    let header = Header { sequence, is_first, is_complete, setting, updates };
    input.is_empty().then_some((header, messages))
}

/// Response of a node that has never had a subscription. It sends no request that would tell so.
pub(super) const RESPONSE_UNUSED: &[u8] = &[VERSION, 1];

/// Response of all other nodes.
pub(super) const RESPONSE_USED: &[u8] = &[VERSION, 0];

fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    out.put_u32(u32::try_from(string.len()).expect("arguments are smaller than 4 GiB"));
    out.put_slice(string);
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn take_u32(input: &mut &[u8]) -> Option<u32> {
    take(input).map(u32::from_be_bytes)
}

fn take_one_of<T: Copy>(input: &mut &[u8], values: &[T]) -> Option<T> {
    let [number] = take(input)?;
    values.get(usize::from(number)).copied()
}

fn take_string<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_u32(input)? as usize;
    input.split_off(..length)
}
