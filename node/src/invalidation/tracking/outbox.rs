//! Queue of the push messages for one client, until its session sends them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use scatterhoard_resp::{Encoder, Protocol};

use super::relay::RemoteOutbox;

/// The only channel on which a RESP2 client receives redirected invalidations. Redis, `TrackingChannelName`.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// Maximum size in bytes of the keys queued for one client; about two thousand short keys. Beyond it the keys
/// are replaced by one "invalidate all", which takes a few bytes and is also correct.
pub(super) const PENDING_BYTES_MAX: usize = 128 * 1024;

/// Overhead per key in addition to its bytes.
const KEY_EXTRA_BYTES: usize = 32;

/// Notification for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Invalidation {
    /// This key may have changed.
    Key(Arc<[u8]>),
    /// This key may have changed. The client tracks its first bytes.
    Prefixed { key: Arc<[u8]>, prefix_bytes: usize },
    /// All keys may have changed.
    All,
    /// The client to which invalidations were redirected has disconnected.
    Broken {
        /// Id of that client.
        client: u64,
    },
}

/// Pending push messages of one client.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    has_any: AtomicBool,
    /// The client uses RESP3, which allows push messages at any time.
    takes_pushes: AtomicBool,
    /// The client has a subscription. As in Redis, it need not be to [`CHANNEL`].
    subscribed: AtomicBool,
    /// The session has ended.
    closed: AtomicBool,
    pending: Mutex<PendingPushes>,
    session: AtomicWaker,
    /// Set while invalidations for the target of a redirection must wait for a reply to this client.
    held: Mutex<Option<HeldPushes>>,
    /// Set if another node has the client. Nothing is pending here then.
    remote: Option<RemoteOutbox>,
}

#[derive(Debug, Default)]
struct HeldPushes {
    target: Option<Arc<Outbox>>,
    pushes: PendingPushes,
}

#[derive(Debug, Default)]
struct PendingPushes {
    all: bool,
    /// Each with the length of its tracked prefix, if it has one.
    keys: BTreeMap<Arc<[u8]>, Option<usize>>,
    keys_bytes: usize,
    broken: Option<u64>,
}

impl Outbox {
    pub(super) fn leading_to(remote: RemoteOutbox) -> Self {
        Self { takes_pushes: AtomicBool::new(true), remote: Some(remote), ..Self::default() }
    }

    pub(super) fn remote(&self) -> Option<&RemoteOutbox> {
        self.remote.as_ref()
    }

    /// Delays redirected invalidations until the next [`Self::drain`], so that they do not overtake the reply to a read.
    pub(crate) fn hold_redirected(&self) {
        self.held.lock().get_or_insert_default();
        self.has_any.store(true, Ordering::Release);
    }

    /// Passes an invalidation for this client to the target of its redirection.
    pub(super) fn redirect(&self, target: &Arc<Self>, invalidation: &Invalidation) {
        match &mut *self.held.lock() {
            Some(held) => {
                held.target = Some(Arc::clone(target));
                held.pushes.put(invalidation);
            }
            None => target.put_redirected(invalidation),
        }
    }

    /// Ends the delay early, because the earlier reads get no reply.
    pub(crate) fn release_redirected(&self) {
        let Some(HeldPushes { target: Some(target), pushes }) = self.held.lock().take() else {
            return;
        };
        if pushes.all {
            target.put_redirected(&Invalidation::All);
        }
        for (key, prefix_bytes) in pushes.keys {
            target.put_redirected(&match prefix_bytes {
                Some(prefix_bytes) => Invalidation::Prefixed { key, prefix_bytes },
                None => Invalidation::Key(key),
            });
        }
    }

    /// Sets the protocol that the client uses from now on.
    pub(crate) fn set_protocol(&self, protocol: Protocol) {
        self.takes_pushes.store(protocol == Protocol::Resp3, Ordering::Relaxed);
    }

    pub(crate) fn takes_pushes(&self) -> bool {
        self.takes_pushes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_subscribed(&self, subscribed: bool) {
        self.subscribed.store(subscribed, Ordering::Relaxed);
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscribed.load(Ordering::Relaxed)
    }

    /// Marks the session as ended. Later notifications are dropped.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.release_redirected();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Queues a notification for keys that the client itself tracks. A RESP2 client cannot distinguish a push
    /// from a reply, so it receives nothing, as in Redis.
    pub(super) fn put_own(&self, invalidation: &Invalidation) {
        if self.takes_pushes.load(Ordering::Relaxed) {
            self.put(invalidation);
        }
    }

    /// Queues a notification for keys that another client tracks. As in Redis it is dropped if this client
    /// uses RESP2 and has not subscribed.
    pub(super) fn put_redirected(&self, invalidation: &Invalidation) {
        if self.takes_pushes.load(Ordering::Relaxed) || self.is_subscribed() {
            self.put(invalidation);
        }
    }

    fn put(&self, invalidation: &Invalidation) {
        if let Some(remote) = &self.remote {
            return remote.put(invalidation, None);
        }
        {
            let mut pending = self.pending.lock();
            pending.put(invalidation);
            self.has_any.store(true, Ordering::Release);
        }
        self.session.wake();
    }

    /// Waits until the queue is not empty. Only for the client's own session.
    pub(crate) async fn wait_until_filled(&self) {
        poll_fn(|cx| {
            self.session.register(cx.waker());
            if self.has_any.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Appends all pending push messages to `out`. Costs one atomic load if there are none.
    #[inline]
    pub(crate) fn drain(&self, protocol: Protocol, out: &mut Vec<u8>) {
        if self.has_any.load(Ordering::Acquire) {
            self.drain_pending(protocol, out);
        }
    }

    #[inline(never)]
    fn drain_pending(&self, protocol: Protocol, out: &mut Vec<u8>) {
        self.release_redirected();
        let pending = {
            let mut pending = self.pending.lock();
            self.has_any.store(false, Ordering::Release);
            std::mem::take(&mut *pending)
        };
        let mut out = Encoder::new(out, protocol);
        if pending.all && self.put_head(protocol, &mut out) {
            out.null();
        }
        // As in Redis: one message for each prefix, and one for each other key.
        let keys = pending.keys.iter().map(|(key, prefix)| (key, prefix.map(|end| &key[..end])));
        let keys: Vec<_> = keys.collect();
        for message in keys.chunk_by(|(_, one), (_, next)| one.is_some() && one == next) {
            if self.put_head(protocol, &mut out) {
                out.array(message.len());
                message.iter().for_each(|(key, _)| out.bulk(key));
            }
        }
        if let (Some(client), Protocol::Resp3) = (pending.broken, protocol) {
            out.push(2);
            out.bulk(b"tracking-redir-broken");
            out.integer(i64::try_from(client).unwrap_or(i64::MAX));
        }
    }

    /// Writes the header before the keys. Returns false if the client no longer receives invalidations.
    fn put_head(&self, protocol: Protocol, out: &mut Encoder<'_>) -> bool {
        match protocol {
            Protocol::Resp3 => {
                out.push(2);
                out.bulk(b"invalidate");
                true
            }
            Protocol::Resp2 if self.is_subscribed() => {
                out.push(3);
                out.bulk(b"message");
                out.bulk(CHANNEL);
                true
            }
            Protocol::Resp2 => false,
        }
    }
}

impl PendingPushes {
    fn put(&mut self, invalidation: &Invalidation) {
        match invalidation {
            Invalidation::Key(key) => self.add(key, None),
            Invalidation::Prefixed { key, prefix_bytes } => self.add(key, Some(*prefix_bytes)),
            Invalidation::All => self.add_all(),
            Invalidation::Broken { client } => self.broken = Some(*client),
        }
    }

    fn add(&mut self, key: &Arc<[u8]>, prefix_bytes: Option<usize>) {
        if self.all || self.keys.insert(Arc::clone(key), prefix_bytes).is_some() {
            return;
        }
        self.keys_bytes += key.len() + KEY_EXTRA_BYTES;
        if self.keys_bytes > PENDING_BYTES_MAX {
            self.add_all();
        }
    }

    fn add_all(&mut self) {
        self.all = true;
        self.keys = BTreeMap::new();
        self.keys_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(key: &str) -> Invalidation {
        Invalidation::Key(key.as_bytes().into())
    }

    fn drained(outbox: &Outbox, protocol: Protocol) -> String {
        let mut out = Vec::new();
        outbox.drain(protocol, &mut out);
        String::from_utf8(out).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn pending_keys_are_sent_once_in_one_message_for_each_key_or_prefix() {
        let outbox = Outbox::default();
        outbox.put_own(&key("lost"));
        outbox.set_protocol(Protocol::Resp3);
        ["b", "a", "b"].iter().for_each(|name| outbox.put_own(&key(name)));
        assert_eq!(
            drained(&outbox, Protocol::Resp3),
            ">2 $10 invalidate *1 $1 a >2 $10 invalidate *1 $1 b "
        );
        for name in ["a1", "b1", "a2"] {
            outbox
                .put_own(&Invalidation::Prefixed { key: name.as_bytes().into(), prefix_bytes: 1 });
        }
        assert_eq!(
            drained(&outbox, Protocol::Resp3),
            ">2 $10 invalidate *2 $2 a1 $2 a2 >2 $10 invalidate *1 $2 b1 "
        );
        assert_eq!(drained(&outbox, Protocol::Resp3), "");
        outbox.put_own(&Invalidation::Broken { client: 7 });
        outbox.put_own(&key("a"));
        assert_eq!(
            drained(&outbox, Protocol::Resp3),
            ">2 $10 invalidate *1 $1 a >2 $21 tracking-redir-broken :7 "
        );
    }

    #[test]
    fn a_resp2_client_receives_redirected_keys_only_if_subscribed() {
        let outbox = Outbox::default();
        outbox.put_redirected(&key("a"));
        assert_eq!(drained(&outbox, Protocol::Resp2), "");
        outbox.set_subscribed(true);
        outbox.put_own(&key("a"));
        assert_eq!(drained(&outbox, Protocol::Resp2), "");
        outbox.put_redirected(&key("a"));
        assert_eq!(
            drained(&outbox, Protocol::Resp2),
            "*3 $7 message $20 __redis__:invalidate *1 $1 a "
        );
        outbox.put_redirected(&Invalidation::All);
        assert_eq!(
            drained(&outbox, Protocol::Resp2),
            "*3 $7 message $20 __redis__:invalidate $-1 "
        );
    }

    #[test]
    fn a_redirected_invalidation_waits_for_the_reply_to_a_read() {
        let (reader, target) = (Outbox::default(), Arc::new(Outbox::default()));
        target.set_protocol(Protocol::Resp3);
        reader.hold_redirected();
        reader.redirect(&target, &key("a"));
        assert_eq!(drained(&target, Protocol::Resp3), "");
        assert_eq!(drained(&reader, Protocol::Resp3), "");
        assert_eq!(drained(&target, Protocol::Resp3), ">2 $10 invalidate *1 $1 a ");
    }

    #[test]
    fn a_full_outbox_is_replaced_by_invalidate_all() {
        let outbox = Outbox::default();
        outbox.set_protocol(Protocol::Resp3);
        for number in 0..10_000 {
            outbox.put_own(&key(&format!("key:{number}")));
            let pending = outbox.pending.lock();
            let bytes: usize = pending.keys.keys().map(|key| key.len() + KEY_EXTRA_BYTES).sum();
            assert!(bytes <= PENDING_BYTES_MAX, "{bytes}");
        }
        assert_eq!(drained(&outbox, Protocol::Resp3), ">2 $10 invalidate _ ");
        outbox.put_own(&key("later"));
        assert_eq!(drained(&outbox, Protocol::Resp3), ">2 $10 invalidate *1 $5 later ");
    }
}
