//! The sending side of a stream: the proxies of another node's clients, and the queue of their invalidations.
//!
//! Order of locks: [`Feeds`], the tracking table, a queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use scatterhoard_ring::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

use super::message::{Event, Keys, Poll, Recipient};
use crate::invalidation::tracking::outbox::{Invalidation, PENDING_BYTES_MAX};
use crate::invalidation::tracking::{
    OptMode, Outbox, Scope, Tracking, TrackingClient, TrackingId, TrackingMode,
};

/// Maximum size of the unacknowledged events for one node: about 50,000 short keys. Beyond it, the stream ends.
const STREAM_BYTES_MAX: usize = 4 << 20;

/// The feeds for other nodes.
#[derive(Default)]
pub(in crate::invalidation::tracking) struct Feeds(pub(super) Mutex<BTreeMap<NodeId, Feed>>);

/// The state of the latest stream to one node.
pub(super) struct Feed {
    pub(super) queue: watch::Sender<Queue>,
    /// Arrival of the last poll, or the start of the stream.
    pub(super) polled_at: Instant,
    /// By the ids of the other node.
    proxies: BTreeMap<TrackingId, TrackingId>,
    /// The proxy of all its `BCAST` clients.
    broadcast: Option<TrackingId>,
    prefixes_version: u64,
    /// Its connections that local clients redirect to. They outlast a stream.
    pub(super) targets: BTreeMap<u64, Weak<Outbox>>,
}

/// The events that are not acknowledged.
#[derive(Debug, Default)]
pub(super) struct Queue {
    stream: u64,
    is_open: bool,
    /// Number of acknowledged events.
    pub(super) first: u64,
    pub(super) events: VecDeque<Event>,
    bytes: usize,
}

/// The way to a client of another node.
#[derive(Debug)]
pub(in crate::invalidation::tracking) struct RemoteOutbox {
    queue: watch::Sender<Queue>,
    recipient: Recipient,
}

impl RemoteOutbox {
    /// Queues an invalidation. `writer` belongs to the proxy that has caused it.
    pub(in crate::invalidation::tracking) fn put(
        &self,
        invalidation: &Invalidation,
        writer: Option<&Self>,
    ) {
        let one = |key: &[u8], prefix_bytes| match key.len() {
            ..=PENDING_BYTES_MAX => Keys::One { key: Bytes::copy_from_slice(key), prefix_bytes },
            _ => Keys::All,
        };
        let keys = match invalidation {
            Invalidation::Key(key) => one(key, None),
            Invalidation::Prefixed { key, prefix_bytes } => {
                one(key, u32::try_from(*prefix_bytes).ok())
            }
            Invalidation::All => Keys::All,
            Invalidation::Broken { .. } => return,
        };
        let writer = writer.filter(|it| it.queue.same_channel(&self.queue)).map(|it| it.recipient);
        let recipient = match (self.recipient, writer) {
            (Recipient::Broadcast { .. }, Some(Recipient::Reader { client })) => {
                Recipient::Broadcast { writer: Some(client) }
            }
            (recipient, _) => recipient,
        };
        self.queue.send_modify(|queue| queue.push(Event::Invalidate { recipient, keys }));
    }
}

impl Queue {
    /// The number of the stream, unless it has ended.
    pub(super) fn open_stream(&self) -> Option<u64> {
        self.is_open.then_some(self.stream)
    }

    /// Number of all events so far.
    pub(super) fn end(&self) -> u64 {
        self.first + self.events.len() as u64
    }

    fn push(&mut self, event: Event) {
        if !self.is_open {
            return;
        }
        self.bytes += bytes_of(&event);
        self.events.push_back(event);
        if self.bytes > STREAM_BYTES_MAX {
            self.close();
        }
    }

    fn acknowledge(&mut self, received: u64) {
        while self.first < received
            && let Some(event) = self.events.pop_front()
        {
            self.first += 1;
            self.bytes -= bytes_of(&event);
        }
    }

    fn close(&mut self) {
        *self = Self { stream: self.stream, ..Self::default() };
    }
}

fn bytes_of(event: &Event) -> usize {
    match event {
        Event::Invalidate { keys: Keys::One { key, .. }, .. } => size_of::<Event>() + key.len(),
        Event::Invalidate { .. } | Event::NewProxy { .. } => size_of::<Event>(),
    }
}

impl Feed {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            queue: watch::Sender::default(),
            polled_at: now,
            proxies: BTreeMap::new(),
            broadcast: None,
            prefixes_version: 0,
            targets: BTreeMap::new(),
        }
    }

    /// Starts a stream if it is new. Returns false if it has ended.
    pub(super) fn open(&mut self, tracking: &Tracking, stream: u64, now: Instant) -> bool {
        if stream > self.queue.borrow().stream {
            self.close(tracking);
            self.polled_at = now;
            self.queue.send_replace(Queue { stream, is_open: true, ..Queue::default() });
        }
        self.queue.borrow().open_stream() == Some(stream)
    }

    /// Ends the stream, and removes its proxies.
    pub(super) fn close(&mut self, tracking: &Tracking) {
        self.queue.send_modify(Queue::close);
        self.prefixes_version = 0;
        let proxies = std::mem::take(&mut self.proxies).into_values();
        proxies.chain(self.broadcast.take()).for_each(|id| tracking.remove_from_table(id));
    }

    /// Returns the local id for a client of the other node.
    pub(super) fn proxy_of(&mut self, tracking: &Tracking, client: TrackingId) -> TrackingId {
        if let Some(&id) = self.proxies.get(&client) {
            return id;
        }
        let (id, mode) = (tracking.next_id(), TrackingMode::Reads(OptMode::All));
        tracking.add_tracker(self.proxy(id, mode, Recipient::Reader { client }));
        self.proxies.insert(client, id);
        self.queue.send_modify(|queue| queue.push(Event::NewProxy { client }));
        id
    }

    /// Returns the outbox for a connection of the other node.
    pub(super) fn target(&mut self, client: u64) -> Arc<Outbox> {
        let known = self.targets.get(&client).and_then(Weak::upgrade);
        let outbox = known.unwrap_or_else(|| self.outbox(Recipient::Target { client }));
        self.targets.insert(client, Arc::downgrade(&outbox));
        outbox
    }

    /// Applies a poll of the open stream.
    pub(super) fn accept(&mut self, tracking: &Tracking, poll: &Poll, now: Instant) {
        self.polled_at = now;
        self.queue.send_modify(|queue| queue.acknowledge(poll.received));
        for id in poll.ended.iter().filter_map(|client| self.proxies.remove(client)) {
            tracking.remove_from_table(id);
        }
        for outbox in poll.closed.iter().filter_map(|it| self.targets.remove(it)?.upgrade()) {
            outbox.close();
        }
        let Some(prefixes) = poll.prefixes.as_ref().filter(|it| it.version > self.prefixes_version)
        else {
            return;
        };
        self.prefixes_version = prefixes.version;
        if !prefixes.all.is_empty() {
            let id = *self.broadcast.get_or_insert_with(|| tracking.next_id());
            let mode =
                TrackingMode::Broadcast(prefixes.all.iter().map(|it| it[..].into()).collect());
            tracking.add_tracker(self.proxy(id, mode, Recipient::Broadcast { writer: None }));
        } else if let Some(id) = self.broadcast.take() {
            tracking.remove_from_table(id);
        }
    }

    fn proxy(
        &self,
        id: TrackingId,
        mode: TrackingMode,
        recipient: Recipient,
    ) -> Arc<TrackingClient> {
        Arc::new(TrackingClient {
            id,
            mode,
            scope: Scope::Proxy,
            // A marker names a writer only if it has `NOLOOP`.
            no_loop: true,
            redirect: None,
            broken: AtomicBool::new(false),
            outbox: self.outbox(recipient),
        })
    }

    fn outbox(&self, recipient: Recipient) -> Arc<Outbox> {
        Arc::new(Outbox::leading_to(RemoteOutbox { queue: self.queue.clone(), recipient }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_ends_when_it_is_full_or_replaced_and_never_opens_again() {
        let (tracking, now) = (Tracking::default(), Instant::now());
        let mut feed = Feed::new(now);
        assert!(feed.open(&tracking, 1, now));
        feed.proxy_of(&tracking, tracking.next_id());
        let (outbox, key) = (feed.target(7), Invalidation::Key([0; 1024].into()));
        for received in 0..5000 {
            outbox.put_redirected(&key);
            feed.accept(&tracking, &Poll { received, ..Poll::default() }, now);
        }
        assert!(feed.open(&tracking, 1, now), "acknowledged events do not count");
        (0..5000).for_each(|_| outbox.put_redirected(&key));
        assert!(!feed.open(&tracking, 1, now) && feed.queue.borrow().events.is_empty());
        assert!(feed.open(&tracking, 2, now) && !feed.open(&tracking, 1, now));
        assert!(!tracking.is_active(), "the proxy is removed");
    }
}
