//! Table of channels and patterns, and the search for those that match a message.
//!
//! *Work* is an estimate of CPU time in nanoseconds. It is counted, not measured, so that simulations are
//! repeatable.

use std::collections::BTreeMap;
use std::ops::{Bound, Index, IndexMut};
use std::sync::Arc;

use scatterhoard_command::{Glob, TopicKind};

use super::wire::MessageKind;

/// Work after which other tasks get the thread.
pub(crate) const SLICE_WORK_MAX: usize = 2_000_000;

/// Maximum work for matching one channel with the patterns of one node. Clients choose both, and the worst
/// case is the product of their lengths.
const MATCH_WORK_MAX: usize = 16_000_000;

/// Work that each pattern may use even after that, so that the expensive patterns of one client do not hide
/// the cheap ones of others. For the maximum number of patterns, this doubles the total.
const CHEAP_WORK_MAX: usize = 1024;

/// Work for a pattern in addition to its bytes.
const PATTERN_WORK: usize = 10;

/// Approximate memory of a subscription in all tables, without its name.
const TOPIC_EXTRA_BYTES: usize = 512;

/// A channel or a pattern.
pub(crate) type Name = Arc<[u8]>;

/// Memory that is counted for a subscription.
pub(super) fn topic_bytes(name: &[u8]) -> usize {
    name.len() + TOPIC_EXTRA_BYTES
}

/// Matches patterns with limited work.
#[derive(Default)]
pub(crate) struct Matcher {
    pub(crate) work: usize,
    /// A pattern was treated as not matching, because of the limit.
    pub(crate) has_skipped: bool,
}

impl Matcher {
    pub(crate) fn matches(&mut self, pattern: &[u8], channel: &[u8]) -> bool {
        let is_literal = |byte: &u8| !matches!(byte, b'*' | b'?' | b'[' | b'\\');
        let work_max = MATCH_WORK_MAX.saturating_sub(self.work).max(CHEAP_WORK_MAX);
        let pairs = pattern.iter().zip(channel).take(work_max + 1);
        let common = pairs.take_while(|(a, b)| a == b && is_literal(a)).count();
        let (pattern, channel) = (&pattern[common..], &channel[common..]);
        self.work += PATTERN_WORK + common;
        if common <= work_max && pattern.first().is_some_and(is_literal) {
            return false;
        }
        let work =
            if pattern == b"*" { 0 } else { pattern.len().saturating_mul(channel.len() + 1) };
        if work.saturating_add(common) > work_max {
            self.has_skipped = true;
            return false;
        }
        self.work += work;
        Glob::new(pattern).matches(channel)
    }
}

/// A value for each topic.
#[derive(Default)]
pub(super) struct Topics<T>([BTreeMap<Name, T>; 3]);

impl<T> Topics<T> {
    /// Visits the topics that receive a message: its channel first, then the patterns.
    pub(super) fn visit_matching(
        &self,
        kind: MessageKind,
        channel: &[u8],
        mut visit: impl FnMut(TopicKind, &[u8], &T),
    ) -> Matcher {
        let exact = match kind {
            MessageKind::Global | MessageKind::Notification => TopicKind::Channel,
            MessageKind::Shard => TopicKind::Shard,
        };
        if let Some(value) = self[exact].get(channel) {
            visit(exact, channel, value);
        }
        let mut matcher = Matcher::default();
        if exact == TopicKind::Channel {
            for (pattern, value) in &self[TopicKind::Pattern] {
                if matcher.matches(pattern, channel) {
                    visit(TopicKind::Pattern, pattern, value);
                }
            }
        }
        matcher
    }

    pub(super) fn names_after(
        &self,
        kind: TopicKind,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = &Name> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self[kind].range::<[u8], _>((start, Bound::Unbounded)).map(|(name, _)| name)
    }
}

impl<T> Index<TopicKind> for Topics<T> {
    type Output = BTreeMap<Name, T>;

    fn index(&self, kind: TopicKind) -> &Self::Output {
        &self.0[kind as usize]
    }
}

impl<T> IndexMut<TopicKind> for Topics<T> {
    fn index_mut(&mut self, kind: TopicKind) -> &mut Self::Output {
        &mut self.0[kind as usize]
    }
}
