//! A cache without values. Keys are their positions in [`super::tracked::TrackedKeys`].

use crate::UnixMillis;
use crate::table::access::{Access, Counting, pseudo_random};

/// As in a store, about one key in this many is cold enough for eviction.
const CANDIDATES_COUNT: u64 = 16;

/// The middle of the range within which the adaptive policy varies it.
const HIT_WEIGHT: u64 = 2;

/// The order of eviction.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Order {
    #[default]
    Recency,
    Frequency,
    Deadline,
    Random,
    /// As the adaptive policy, with a fixed weight of the hits.
    Adaptive,
}

#[derive(Default)]
pub(super) struct Miniature {
    pub(super) order: Order,
    /// A doubly linked list, by the positions of the keys.
    nodes: Vec<Node>,
    newest: Option<u16>,
    oldest: Option<u16>,
    bytes: u64,
    /// The keys in no order, for random choices.
    members: Vec<u16>,
    draws_count: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Node {
    deadline_ms: u64,
    /// 0: the key is not in the cache.
    bytes: u32,
    /// Undefined for the newest and the oldest key.
    newer: u16,
    older: u16,
    /// Index in the members.
    member: u16,
    access: Access,
}

const ABSENT: Node =
    Node { deadline_ms: 0, bytes: 0, newer: 0, older: 0, member: 0, access: Access(0) };

impl Miniature {
    pub(super) const fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn contains(&self, at: u16) -> bool {
        self.node(at).is_some()
    }

    /// Makes a key the newest one. Returns false if it is missing or expired.
    pub(super) fn promote(&mut self, at: u16, now_ms: u64) -> bool {
        let Some(node) = self.node(at).filter(|it| it.deadline_ms > now_ms) else { return false };
        self.put(at, node.bytes.into(), node.deadline_ms, now_ms);
        true
    }

    /// Changes the size of a key, without a use of it. Returns false if it is missing.
    pub(super) fn resize(&mut self, at: u16, bytes: u64) -> bool {
        let Some(node) = self.node(at) else { return false };
        self.bytes = self.bytes - u64::from(node.bytes) + u64::from(narrow(bytes));
        self.nodes[usize::from(at)].bytes = narrow(bytes);
        true
    }

    /// Adds or replaces a key, as the newest one.
    pub(super) fn put(&mut self, at: u16, bytes: u64, deadline_ms: u64, now_ms: u64) {
        let now = UnixMillis::new(now_ms);
        let counting =
            if self.order == Order::Adaptive { Counting::Hits } else { Counting::Frequency };
        let (member, access) = match self.unlink(at) {
            Some(node) => (node.member, counting.touched(node.access, at.into(), now)),
            None => {
                self.members.push(at);
                let evicted = self.nodes.get(usize::from(at)).map(|node| node.access);
                let access = match evicted.filter(|it| *it != ABSENT.access) {
                    Some(it) if counting == Counting::Hits => counting.touched(it, 0, now),
                    _ => counting.fresh(now),
                };
                ((self.members.len() - 1) as u16, access)
            }
        };
        if self.nodes.len() <= usize::from(at) {
            self.nodes.reserve_exact((usize::from(at) + 1).next_power_of_two() - self.nodes.len());
            self.nodes.resize(usize::from(at) + 1, ABSENT);
        }
        let bytes = narrow(bytes);
        let older = self.newest.replace(at).unwrap_or(at);
        self.nodes[usize::from(at)] = Node { deadline_ms, bytes, newer: at, older, member, access };
        self.nodes[usize::from(older)].newer = at;
        self.oldest.get_or_insert(at);
        self.bytes += u64::from(bytes);
    }

    pub(super) fn remove(&mut self, at: u16) {
        let Some(Node { member, .. }) = self.unlink(at) else { return };
        self.members.swap_remove(member.into());
        if let Some(&moved) = self.members.get(usize::from(member)) {
            self.nodes[usize::from(moved)].member = member;
        }
    }

    /// Removes a key, and the hits that it would get back.
    pub(super) fn forget(&mut self, at: u16) {
        self.remove(at);
        if let Some(node) = self.nodes.get_mut(usize::from(at)) {
            *node = ABSENT;
        }
    }

    /// Removes a key, except from the members.
    fn unlink(&mut self, at: u16) -> Option<Node> {
        let node = self.node(at)?;
        let newer = (self.newest != Some(at)).then_some(node.newer);
        let older = (self.oldest != Some(at)).then_some(node.older);
        match newer {
            Some(newer) => self.nodes[usize::from(newer)].older = node.older,
            None => self.newest = older,
        }
        match older {
            Some(older) => self.nodes[usize::from(older)].newer = node.newer,
            None => self.oldest = newer,
        }
        self.nodes[usize::from(at)].bytes = 0;
        self.bytes -= u64::from(node.bytes);
        Some(node)
    }

    /// The key to evict, if the cache has more bytes than this.
    pub(super) fn victim(&mut self, capacity: u64, now_ms: u64) -> Option<u16> {
        let oldest = self.oldest.filter(|_| self.bytes > capacity)?;
        let now = UnixMillis::new(now_ms);
        let first_draw = self.draws_count;
        self.draws_count += CANDIDATES_COUNT;
        let mut candidates = (first_draw..self.draws_count).map(|it| self.draw(it, now));
        let victim = match self.order {
            Order::Recency => return Some(oldest),
            Order::Frequency => candidates.max_by_key(|(_, Node { access, .. })| {
                (u8::MAX - access.frequency(now), access.idle_secs(now))
            }),
            Order::Deadline => candidates.min_by_key(|(_, node)| node.deadline_ms),
            Order::Adaptive => candidates.max_by_key(|(_, Node { access, .. })| {
                (access.idle_ms(now) << 8) / (1 + HIT_WEIGHT * u64::from(access.hits()))
            }),
            Order::Random => candidates.next(),
        };
        victim.map(|(at, _)| at)
    }

    /// A random key. There must be one.
    fn draw(&self, number: u64, now: UnixMillis) -> (u16, &Node) {
        let random = u64::from(pseudo_random(number, now) as u32);
        let at = self.members[((random * self.members.len() as u64) >> u32::BITS) as usize];
        (at, &self.nodes[usize::from(at)])
    }

    pub(super) fn expired(&self, now_ms: u64) -> Vec<u16> {
        let nodes = self.nodes.iter().zip(0..);
        nodes.filter(|(it, _)| it.bytes > 0 && it.deadline_ms <= now_ms).map(|it| it.1).collect()
    }

    fn node(&self, at: u16) -> Option<Node> {
        self.nodes.get(usize::from(at)).copied().filter(|node| node.bytes > 0)
    }
}

fn narrow(bytes: u64) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX).max(1)
}
