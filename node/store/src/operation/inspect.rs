//! Information about single keys, for operators.

use scatterhoard_ring::Slot;

use crate::collection::tree::Tree;
use crate::observe::removals::{Removal, RemovalCause};
use crate::reclaim::candidates::{Candidates, Eligible};
use crate::table::item::{Item, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::{Cursor, Store, Tag, UnixMillis};

/// Number of keys from which the mean time to live is estimated: some ten microseconds.
const TTL_SAMPLE_COUNT: usize = 256;

/// Information about an existing key. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyInfo {
    /// The reply of `TYPE`, but `filter` for a Bloom filter and `negative` for a negative entry.
    pub kind: &'static str,
    /// Size of the value.
    pub value_bytes: usize,
    /// Memory of the key with its value.
    pub memory_bytes: usize,
    /// Time at which the key expires.
    pub deadline: Option<UnixMillis>,
    /// Time from which on the value needs a reload.
    pub soft_deadline: Option<UnixMillis>,
    /// Number of tags.
    pub tags_count: usize,
    /// Seconds without a use, as in `OBJECT IDLETIME`.
    pub idle_secs: u64,
    /// Counter of uses, as in `OBJECT FREQ`.
    pub frequency: u8,
}

impl KeyInfo {
    fn of(item: &Item, store: &Store, now: UnixMillis) -> Self {
        let (meta, access) = (item.meta(), item.access());
        Self {
            kind: match item.kind() {
                ValueKind::Negative => "negative",
                ValueKind::Filter => "filter",
                kind => kind.value_type().name(),
            },
            value_bytes: item.tree().map_or(item.value_len(), Tree::bytes),
            memory_bytes: item.expanded_bytes(),
            deadline: item.deadline(),
            soft_deadline: meta.soft_deadline(),
            tags_count: meta.tags().count(),
            idle_secs: store.uses.idle_secs(item, store.seed, now),
            frequency: store.counting().uses(access, now),
        }
    }
}

impl Store {
    /// Information about a key of this store, or the recorded removal if it does not exist. Not a use of the key.
    ///
    /// # Errors
    /// The key does not exist. `None`: its removal was not recorded, or too long ago, or the key belongs to another store.
    pub fn key_info(
        &self,
        slot: Slot,
        key: &[u8],
        now: UnixMillis,
    ) -> Result<KeyInfo, Option<Removal>> {
        let hash = KeyHash::new(key, self.seed);
        let table = &self.slots[self.slot_index(slot).ok_or(None)?];
        match table.find(hash, key) {
            Some(item) if table.is_live(item, now) => Ok(KeyInfo::of(item, self, now)),
            // Not freed yet.
            Some(item) => Err(match item.expired_at(now) {
                Some(time) => Some(Removal { time, cause: RemovalCause::Expired }),
                None => Some(Removal { time: self.stamp, cause: RemovalCause::TagInvalidated }),
            }),
            None => Err(self.removals.find(slot, hash, key)),
        }
    }

    /// Examines about `count` keys from the cursor on. Returns how many of them have the tag, and the next cursor.
    #[must_use]
    pub fn count_tagged(
        &self,
        tag: Tag,
        cursor: Cursor,
        count: usize,
        now: UnixMillis,
    ) -> (u64, Cursor) {
        let mut tagged_count = 0;
        let visited = self.visit(cursor, count, now, |item| {
            tagged_count += u64::from(item.meta().tags().any(|it| it == tag));
        });
        (tagged_count, visited.0)
    }

    /// Examines about `count` keys from the cursor on, and passes those that exist to `each`. Returns the next cursor, as
    /// [`Store::scan`].
    pub fn visit_keys(
        &self,
        cursor: Cursor,
        count: usize,
        now: UnixMillis,
        mut each: impl FnMut(&[u8], KeyInfo),
    ) -> Cursor {
        self.visit(cursor, count, now, |item| each(item.key(), KeyInfo::of(item, self, now))).0
    }

    /// As [`Self::visit_keys`], within the slot of the cursor. Returns the next cursor if that slot has further keys.
    pub fn visit_keys_of_slot(
        &self,
        cursor: Cursor,
        count: usize,
        now: UnixMillis,
        mut each: impl FnMut(&[u8], KeyInfo),
    ) -> Option<Cursor> {
        let end = self.slot_index(cursor.slot()?)? + 1;
        let each = |item: &Item| each(item.key(), KeyInfo::of(item, self, now));
        let (next, _) = self.visit_until(cursor, end, count, now, each);
        (next != Cursor::START && next.slot() == cursor.slot()).then_some(next)
    }

    /// Number of hashes with a deadline of a field. It reads each slot, so that writes need not maintain a total.
    #[must_use]
    pub fn expiring_hashes_count(&self) -> u64 {
        self.slots.iter().map(|it| u64::from(it.expiring_hashes_count())).sum()
    }

    /// Estimates the mean time to live of the keys with a deadline, in milliseconds; 0 if there are none. It is exact for a
    /// few keys.
    pub fn mean_ttl_ms(&self, random: &mut dyn FnMut() -> u64, now: UnixMillis) -> u64 {
        let sample = Candidates::new(self, Eligible::Volatile).pool(TTL_SAMPLE_COUNT, random);
        let keys = sample.into_iter().filter(|&(at, item)| self.slots[at].is_visible(item, now));
        let deadlines = keys.filter_map(|(_, item)| item.deadline());
        let ttls = Vec::from_iter(deadlines.map(|it| u128::from(it.millis() - now.millis())));
        ttls.iter().sum::<u128>().checked_div(ttls.len() as u128).unwrap_or(0) as u64
    }

    /// Draws this many items at random, and passes those that exist to `each`. A key may be drawn several times. Not a use of
    /// the keys.
    pub fn draw_keys(
        &self,
        count: usize,
        random: &mut dyn FnMut() -> u64,
        now: UnixMillis,
        mut each: impl FnMut(&[u8], KeyInfo),
    ) {
        for (at, item) in Candidates::new(self, Eligible::All).sample(count, random) {
            if self.slots[at].is_visible(item, now) {
                each(item.key(), KeyInfo::of(item, self, now));
            }
        }
    }
}
