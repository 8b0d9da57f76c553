//! Subscriptions of this node's clients: delivery to them, and the change log from which peers are updated.
//!
//! The log has only the last change of each topic. So it is also the complete state for a new peer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use scatterhoard_cluster::LogLimiter;
use scatterhoard_command::TopicKind;
use tracing::warn;

use super::Scope;
use super::subscriber::{Frame, Subscriber};
use super::topics::{Matcher, Name, Topics, topic_bytes};
use super::wire::{Counts, Message, Update};
use crate::runtime_config::OutputLimit;

/// Memory for the subscriptions of one node: about 250,000. All other nodes store their names, too.
pub(super) const SUBSCRIPTIONS_BYTES_MAX: usize = 128 << 20;

/// Maximum length of a subscribed channel or pattern, so that requests to peers stay small.
const NAME_BYTES_MAX: usize = 64 << 10;

/// Maximum number of different patterns of one node. Every message is compared with each.
const PATTERNS_COUNT_MAX: usize = 16_384;

/// Memory for the queued messages of all subscribers: several times the default limit of one.
pub(super) const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// Maximum size of all frames of one message, except the first. Each matching pattern needs a copy.
const COPIES_BYTES_MAX: usize = 64 << 20;

/// Work for queueing a message for one subscriber.
const PUSH_WORK: usize = 50;

/// Position in the change log. The default is before the first change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(u64);

/// Reason why a subscription was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SubscribeError {
    #[error("a subscribed channel or pattern may have at most {NAME_BYTES_MAX} bytes")]
    NameTooLong,
    #[error("the clients of a node may subscribe to at most {PATTERNS_COUNT_MAX} patterns")]
    TooManyPatterns,
    #[error("too many subscriptions on this node, use another node")]
    TooManySubscriptions,
}

#[derive(Default)]
pub(super) struct LocalTopic {
    subscribers: BTreeMap<u64, (Arc<Subscriber>, Scope)>,
    pub(super) counts: Counts,
    changed: Version,
}

#[derive(Default)]
pub(super) struct LocalSubscriptions {
    pub(super) topics: Topics<LocalTopic>,
    subscribers: BTreeMap<u64, Arc<Subscriber>>,
    bytes: usize,
    pub(super) version: Version,
    log: BTreeMap<Version, (TopicKind, Name)>,
    /// Entries of the log for removed topics. They stay until all peers have them.
    tombstones: VecDeque<Version>,
    pub(super) tombstones_bytes: usize,
    pub(super) output_limit: OutputLimit,
    output_bytes: Arc<AtomicUsize>,
    closed_count: AtomicU64,
    log_limiter: LogLimiter,
}

impl LocalSubscriptions {
    pub(super) fn add(
        &mut self,
        subscriber: &Arc<Subscriber>,
        kind: TopicKind,
        name: &Name,
    ) -> Result<(), SubscribeError> {
        let topics = &mut self.topics[kind];
        if name.len() > NAME_BYTES_MAX {
            return Err(SubscribeError::NameTooLong);
        }
        if kind == TopicKind::Pattern
            && topics.len() >= PATTERNS_COUNT_MAX
            && !topics.contains_key(name)
        {
            return Err(SubscribeError::TooManyPatterns);
        }
        if self.bytes + topic_bytes(name) > SUBSCRIPTIONS_BYTES_MAX {
            return Err(SubscribeError::TooManySubscriptions);
        }
        let topic = topics.entry(Arc::clone(name)).or_default();
        let scope = subscriber.scope();
        if topic.subscribers.insert(subscriber.id, (Arc::clone(subscriber), scope)).is_none() {
            topic.counts.all += 1;
            topic.counts.any_key += u32::from(scope == Scope::Cluster);
            subscriber.counts[kind as usize].fetch_add(1, Ordering::Relaxed);
            self.subscribers.insert(subscriber.id, Arc::clone(subscriber));
            self.bytes += topic_bytes(name);
            self.log_change(kind, name);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, subscriber: &Subscriber, kind: TopicKind, name: &Name) {
        let Some(topic) = self.topics[kind].get_mut(name) else { return };
        if let Some((_, scope)) = topic.subscribers.remove(&subscriber.id) {
            topic.counts.all -= 1;
            topic.counts.any_key -= u32::from(scope == Scope::Cluster);
            subscriber.counts[kind as usize].fetch_sub(1, Ordering::Relaxed);
            if TopicKind::ALL.iter().all(|&kind| subscriber.count(kind) == 0) {
                self.subscribers.remove(&subscriber.id);
            }
            self.bytes -= topic_bytes(name);
            self.log_change(kind, name);
        }
    }

    pub(super) fn update_scope(&mut self, subscriber: &Subscriber, kind: TopicKind, name: &Name) {
        let Some(topic) = self.topics[kind].get_mut(name) else { return };
        let Some((_, scope)) = topic.subscribers.get_mut(&subscriber.id) else { return };
        topic.counts.any_key -= u32::from(*scope == Scope::Cluster);
        *scope = subscriber.scope();
        topic.counts.any_key += u32::from(*scope == Scope::Cluster);
        self.log_change(kind, name);
    }

    fn log_change(&mut self, kind: TopicKind, name: &Name) {
        self.advance();
        let topic = self.topics[kind].get_mut(name).expect("it was just changed");
        self.log.remove(&std::mem::replace(&mut topic.changed, self.version));
        self.log.insert(self.version, (kind, Arc::clone(name)));
        if topic.subscribers.is_empty() {
            self.topics[kind].remove(name);
            self.tombstones.push_back(self.version);
            self.tombstones_bytes += topic_bytes(name);
        }
    }

    /// Starts a new version, which all peers have to confirm.
    pub(super) fn advance(&mut self) {
        self.version.0 += 1;
    }

    /// The current state of the topics that changed after this version, in the order of the changes.
    pub(super) fn updates_after(
        &self,
        after: Version,
    ) -> impl Iterator<Item = (Version, Update<'_>)> {
        self.log.range(Version(after.0 + 1)..).map(|(&version, &(kind, ref name))| {
            let counts = self.topics[kind].get(name).map(|it| it.counts).unwrap_or_default();
            (version, Update { kind, name, counts })
        })
    }

    pub(super) fn drop_tombstones_up_to(&mut self, last: Version) {
        let count = self.tombstones.partition_point(|&version| version <= last);
        for version in self.tombstones.drain(..count) {
            let (_, name) = self.log.remove(&version).expect("a tombstone is in the log");
            self.tombstones_bytes -= topic_bytes(&name);
        }
    }

    fn subscribers(&self) -> impl Iterator<Item = &Arc<Subscriber>> {
        self.subscribers.values()
    }

    /// Queues a message for its subscribers, or only for those with this scope. Returns their number, and
    /// the work.
    pub(super) fn deliver(&self, message: Message<'_>, only: Option<Scope>) -> (u64, Matcher) {
        let (mut count, mut copied_bytes, mut has_skipped) = (0, 0, false);
        let matcher =
            self.topics.visit_matching(message.kind, message.channel, |kind, name, topic| {
                if copied_bytes > COPIES_BYTES_MAX {
                    has_skipped = true;
                    return;
                }
                copied_bytes += name.len() + message.channel.len() + message.payload.len();
                let frame = Arc::new(Frame::new(kind, name, message, &self.output_bytes));
                for (subscriber, scope) in topic.subscribers.values() {
                    count += 1;
                    if only.is_none_or(|it| it == *scope)
                        && !subscriber.push(&frame, self.output_limit)
                    {
                        self.close(subscriber);
                    }
                }
            });
        if self.output_bytes() > OUTPUT_BYTES_MAX {
            self.close_slowest();
        }
        let work = matcher.work + copied_bytes + count * PUSH_WORK;
        (count as u64, Matcher { work, has_skipped: has_skipped || matcher.has_skipped })
    }

    /// Frees a quarter of the memory, so that the subscribers are not sorted for each message.
    fn close_slowest(&self) {
        let mut slowest: Vec<_> = self.subscribers().filter(|it| it.output_bytes() > 0).collect();
        slowest.sort_by_cached_key(|it| Reverse(it.output_bytes()));
        for subscriber in slowest {
            if self.output_bytes() > OUTPUT_BYTES_MAX / 4 * 3 {
                self.close(subscriber);
            }
        }
    }

    fn close(&self, subscriber: &Subscriber) {
        if subscriber.close() {
            self.closed_count.fetch_add(1, Ordering::Relaxed);
            if let Some(suppressed) = self.log_limiter.allow() {
                warn!(client = subscriber.id, suppressed, "subscriber closed: output buffer limit");
            }
        }
    }

    /// Memory of the queued messages of all subscribers.
    pub(super) fn output_bytes(&self) -> usize {
        self.output_bytes.load(Ordering::Relaxed)
    }

    /// Number of subscribers that were closed because of a limit.
    pub(super) fn closed_count(&self) -> u64 {
        self.closed_count.load(Ordering::Relaxed)
    }
}
