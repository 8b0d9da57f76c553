//! The complete content of a stream: see [`crate::snapshot::stored`].

use super::id::StreamId;
use super::layout::{Key, Stream};
use crate::End;
use crate::collection::Collection;

/// A stream with its groups.
#[derive(Clone, Copy)]
pub struct StoredStream<'s> {
    stream: Stream<'s>,
    /// The highest ID that was ever added.
    pub last_id: StreamId,
    /// The highest ID that `XDEL` has removed.
    pub max_deleted_id: StreamId,
    /// Number of entries that were ever added.
    pub entries_added: u64,
}

/// A consumer group.
pub struct StoredGroup<'s> {
    /// The name.
    pub name: Vec<u8>,
    /// The highest ID that was delivered.
    pub last_delivered_id: StreamId,
    /// Number of entries up to that ID, if it is known.
    pub entries_read: Option<u64>,
    /// The names of the consumers.
    pub consumers: Vec<Vec<u8>>,
    /// The entries that are not acknowledged.
    pub pending: Vec<StoredDelivery<'s>>,
}

/// A pending entry of a group.
pub struct StoredDelivery<'s> {
    /// The ID of the entry, which may be deleted.
    pub id: StreamId,
    /// The name of its owner.
    pub consumer: &'s [u8],
    /// Unix time of the last delivery.
    pub delivered_at_ms: u64,
    /// Number of deliveries.
    pub deliveries_count: u64,
}

impl<'s> StoredStream<'s> {
    pub(crate) fn of(collection: Collection<'s>) -> Self {
        let stream = collection.stream();
        let header = stream.header();
        Self {
            stream,
            last_id: header.last_id,
            max_deleted_id: header.max_deleted,
            entries_added: header.entries_added,
        }
    }

    /// The entries in order, each with its names and values in turn.
    pub fn entries(self) -> impl Iterator<Item = (StreamId, Vec<Vec<u8>>)> {
        let entries = self.stream.entries_at(self.stream.all(Key::entries()), End::Front);
        entries.map(|entry| (entry.id, entry.fields.map(|it| it.text().to_vec()).collect()))
    }

    /// The consumer groups.
    pub fn groups(self) -> impl Iterator<Item = StoredGroup<'s>> {
        let stream = self.stream;
        stream.groups().map(move |(name, group)| StoredGroup {
            name,
            last_delivered_id: group.last_id,
            entries_read: group.entries_read,
            consumers: stream.consumers(group).map(|(name, _)| name).collect(),
            pending: stream
                .pending_from(group, None, StreamId::MIN)
                .map(|(id, pending)| StoredDelivery {
                    id,
                    consumer: stream.consumer_name(group, pending.consumer),
                    delivered_at_ms: pending.delivered_at,
                    deliveries_count: pending.deliveries_count,
                })
                .collect(),
        })
    }
}
