//! Keyspace notifications: the setting `notify-keyspace-events`, and the messages for the events of a store.

use std::sync::atomic::Ordering;

use scatterhoard_ring::PartitionId;
use scatterhoard_store::{EventFilter, KeyEvent};

use super::broker::Source;
use super::wire::{EventsSetting, Message, MessageKind};
use super::{PubSub, Scope, Version};
use crate::clock::WallClock as _;
use crate::origin::Origin;

impl PubSub {
    /// The events that the leaders on this node publish.
    pub(crate) fn event_filter(&self) -> EventFilter {
        EventFilter::from_bits(self.event_filter.load(Ordering::Relaxed))
    }

    /// Changes the filter of this node, or of all current and future members.
    pub(crate) fn set_event_filter(&self, scope: Scope, filter: EventFilter) -> Version {
        let mut broker = self.broker.lock();
        self.event_filter.store(filter.bits(), Ordering::Relaxed);
        if scope == Scope::Cluster {
            let stamp = self.shared.wall.now().millis().max(broker.setting.stamp.saturating_add(1));
            broker.adopt(EventsSetting { stamp, filter_bits: filter.bits() });
        }
        broker.local.version
    }

    /// Publishes the events of a partition that this node leads. Its store must be locked: this keeps the
    /// events of writes and of active expiry in order.
    pub(crate) fn notify(&self, partition: PartitionId, events: &[KeyEvent]) {
        if events.is_empty() {
            return;
        }
        let filter = self.event_filter();
        let database = self.shared.database_number(Origin::AnyKey, partition.database());
        let prefix = |letter, word| filter.has(letter).then(|| format!("__{word}@{database}__:"));
        let (keyspace, keyevent) = (prefix('K', "keyspace"), prefix('E', "keyevent"));
        let mut broker = self.broker.lock();
        for event in events {
            let (name, key) = (event.name.as_bytes(), &*event.key);
            for (prefix, suffix, payload) in [(&keyspace, key, name), (&keyevent, name, key)] {
                let Some(prefix) = prefix else { continue };
                let channel = &[prefix.as_bytes(), suffix].concat();
                broker.submit(
                    Source::Local,
                    Message { kind: MessageKind::Notification, channel, payload },
                );
            }
        }
    }
}
