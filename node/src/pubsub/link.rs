//! State for one peer: its subscriptions, its progress in the local change log, and the messages for it.
//!
//! One request is in progress at a time; the next one contains everything that was queued meanwhile. The
//! receiver ignores a request unless its sequence number is new. So messages arrive in order and at most
//! once, also after retries and over different connections or routes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_wire::field::Field;
use tokio::sync::Notify;

use super::local::{LocalSubscriptions, SUBSCRIPTIONS_BYTES_MAX, Version};
use super::route::Route;
use super::topics::{Matcher, Topics, topic_bytes};
use super::wire::{
    Counts, EventsSetting, MessageKind, PubSubRequest, PubSubResponse, RECORDS_COUNT_MAX, Update,
};

/// Size at which the queue for a peer is full. The same as the default limit of a subscriber.
pub(super) const QUEUE_BYTES_MAX: usize = 32 << 20;

/// Publishers wait if a queue is longer than this, until it fits into one request.
const THROTTLE_BYTES: usize = 4 << 20;

/// Size at which no further update, or no further message, is added to a request.
const REQUEST_BYTES_MAX: usize = 1 << 20;

/// Memory that is counted for an encoded message in a queue.
pub(super) fn queued_bytes(message: &Bytes) -> usize {
    message.len() + 96
}

#[derive(Default)]
pub(super) struct Link {
    /// Subscriptions of the peer.
    pub(super) topics: Topics<Counts>,
    topics_bytes: usize,
    /// False until all subscriptions of the peer have arrived. Until then it gets all messages.
    pub(super) is_known: bool,
    received_sequence: u64,
    sent_sequence: u64,
    /// The peer has the entries of the log up to this version.
    cursor: Version,
    /// The peer has all changes up to this version. The cursor can be further: a change that is not sent yet
    /// moves to the end of the log when its topic changes again.
    confirmed: Version,
    /// Version at which the transfer of all subscriptions began. The peer needs no earlier tombstones.
    started: Version,
    /// Subscribers do not wait for the peer.
    pub(super) is_lagging: bool,
    /// Publishers do not wait for the peer.
    is_congested: bool,
    /// Includes the messages of the request in progress.
    queue: VecDeque<Bytes>,
    pub(super) queue_bytes: usize,
    /// Wakes the task that sends the requests.
    pub(super) sender: Arc<Notify>,
    pub(super) route: Arc<Route>,
    /// There was something to send at the last check, and no response has arrived since.
    was_pending: bool,
}

/// A request in progress.
pub(super) struct Request {
    pub(super) body: Bytes,
    messages_count: usize,
    started: Version,
    cursor: Version,
    is_complete: bool,
}

impl Link {
    /// Sends all subscriptions again, instead of the changes before this version.
    pub(super) fn restart(&mut self, version: Version) {
        (self.cursor, self.started) = (Version::default(), version);
    }

    /// The last version whose tombstones the peer does not need.
    pub(super) fn needs_tombstones_after(&self) -> Version {
        self.cursor.max(self.started)
    }

    /// Returns true if a subscriber has to wait for this peer.
    pub(super) fn delays(&self, version: Version) -> bool {
        !self.is_lagging && self.confirmed < version
    }

    pub(super) fn starts_throttling(&self) -> bool {
        !self.is_congested && self.queue_bytes > THROTTLE_BYTES
    }

    pub(super) fn is_throttling(&self) -> bool {
        !self.is_congested && self.queue_bytes > REQUEST_BYTES_MAX
    }

    pub(super) fn stop_throttling(&mut self) {
        self.is_congested |= self.is_throttling();
    }

    /// Number of the peer's subscriptions that receive a message, and the work.
    pub(super) fn receivers_count(&self, kind: MessageKind, channel: &[u8]) -> (u64, Matcher) {
        let mut count = 0;
        let matcher = self.topics.visit_matching(kind, channel, |_, _, counts| {
            count += u64::from(match kind {
                MessageKind::Global | MessageKind::Shard => counts.all,
                MessageKind::Notification => counts.any_key,
            });
        });
        (count, matcher)
    }

    pub(super) fn push(&mut self, message: Bytes) {
        self.queue_bytes += queued_bytes(&message);
        self.queue.push_back(message);
        if self.queue.len() == 1 {
            self.sender.notify_one();
        }
    }

    /// Drops all messages, and returns their number.
    pub(super) fn drop_queue(&mut self) -> u64 {
        self.queue_bytes = 0;
        std::mem::take(&mut self.queue).len() as u64
    }

    fn is_pending(&self, version: Version) -> bool {
        !self.queue.is_empty() || self.cursor != version
    }

    /// Returns true if a request has been without a response since the previous call.
    pub(super) fn check_stalled(&mut self, version: Version) -> bool {
        let is_pending = self.is_pending(version);
        std::mem::replace(&mut self.was_pending, is_pending) && is_pending
    }

    /// Returns `None` if there is nothing to send.
    pub(super) fn next_request(
        &mut self,
        local: &LocalSubscriptions,
        setting: EventsSetting,
    ) -> Option<Request> {
        if !self.is_pending(local.version) {
            return None;
        }
        let (mut updates, mut bytes, mut cursor) = (Vec::new(), 0, local.version);
        for (version, update) in local.updates_after(self.cursor) {
            updates.push(update);
            bytes += update.name.len();
            if updates.len() == RECORDS_COUNT_MAX || bytes >= REQUEST_BYTES_MAX {
                cursor = version;
                break;
            }
        }
        self.sent_sequence += 1;
        let (is_first, is_complete) = (self.cursor == Version::default(), cursor == local.version);
        let (sequence, messages) = (self.sent_sequence, Vec::new());
        let request = PubSubRequest { sequence, is_first, is_complete, setting, updates, messages };
        let mut body = Vec::from(request.encode());
        let mut messages_count = 0;
        for message in self.queue.iter().take(RECORDS_COUNT_MAX) {
            body.extend_from_slice(message);
            messages_count += 1;
            if body.len() >= bytes + REQUEST_BYTES_MAX {
                break;
            }
        }
        Some(Request {
            body: body.into(),
            messages_count,
            started: self.started,
            cursor,
            is_complete,
        })
    }

    /// Handles the response to the last request.
    pub(super) fn acknowledge(&mut self, request: &Request, response: &[u8]) {
        self.was_pending = false;
        let sent = self.queue.drain(..request.messages_count);
        self.queue_bytes -= sent.map(|message| queued_bytes(&message)).sum::<usize>();
        self.is_congested &= self.queue_bytes > REQUEST_BYTES_MAX;
        if self.queue.is_empty() {
            self.queue.shrink_to(RECORDS_COUNT_MAX);
        }
        self.is_known |= PubSubResponse::decode_exact(response) == Some(PubSubResponse::Unused);
        if request.started == self.started {
            self.cursor = request.cursor;
            if request.is_complete {
                self.confirmed = request.cursor;
            }
        }
    }

    /// Applies the updates of the peer. Returns false if the request is a duplicate, or was overtaken.
    pub(super) fn receive(&mut self, request: &PubSubRequest<'_>) -> bool {
        if request.sequence <= self.received_sequence {
            return false;
        }
        self.received_sequence = request.sequence;
        if request.is_first {
            (self.topics, self.topics_bytes, self.is_known) = (Topics::default(), 0, false);
        }
        for &Update { kind, name, counts } in &request.updates {
            if self.topics[kind].remove(name).is_some() {
                self.topics_bytes -= topic_bytes(name);
            }
            // A correct peer stays below this limit, even before its tombstones have arrived.
            if counts.all > 0 && self.topics_bytes < 2 * SUBSCRIPTIONS_BYTES_MAX {
                self.topics[kind].insert(name.into(), counts);
                self.topics_bytes += topic_bytes(name);
            }
        }
        self.is_known |= request.is_complete;
        true
    }
}
