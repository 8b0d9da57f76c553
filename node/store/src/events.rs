//! Events for keyspace notifications: their classes, and the events of each write.
//!
//! Events are not part of the replicated state. They are derived from the state of the keys before and after
//! a write, so writes have no additional work while nothing is recorded. Writes to collections add their own.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::str::FromStr;
use std::sync::Arc;

use crate::item::Item;
use crate::key_hash::KeyHash;
use crate::rehearsal::Effect;
use crate::writer::Writer;
use crate::{
    CollectionWrite, CorruptEntry, Expiry, ListWrite, ReplaceCause, Reply, SetCondition, Store,
    UnixMillis, Write,
};

/// The letters of `notify-keyspace-events`, in the order of their bits, which are sent to peers.
const LETTERS: &str = "g$lshzxetdnKEm";

/// The classes that the letter `A` stands for: the first ten.
const ALL_CLASSES: u16 = (1 << 10) - 1;

/// Value of `notify-keyspace-events`: classes of events, and kinds of channels. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventFilter(u16);

/// A letter is not valid in an [`EventFilter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")]
pub struct UnknownEventClass;

impl EventFilter {
    /// The inverse of [`Self::bits`].
    #[must_use]
    pub const fn from_bits(bits: u16) -> Self {
        Self(bits)
    }

    /// One bit for each letter.
    #[must_use]
    pub const fn bits(self) -> u16 {
        self.0
    }

    /// Returns true if the filter contains this letter.
    #[must_use]
    pub fn has(self, letter: char) -> bool {
        self.0 != 0 && LETTERS.find(letter).is_some_and(|at| self.0 & (1 << at) != 0)
    }
}

impl FromStr for EventFilter {
    type Err = UnknownEventClass;

    fn from_str(text: &str) -> Result<Self, UnknownEventClass> {
        text.chars().try_fold(Self(0), |Self(bits), letter| match letter {
            'A' => Ok(Self(bits | ALL_CLASSES)),
            _ => LETTERS.find(letter).map(|at| Self(bits | (1 << at))).ok_or(UnknownEventClass),
        })
    }
}

impl fmt::Display for EventFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if self.0 & ALL_CLASSES == ALL_CLASSES {
            f.write_char('A')?;
            rest.0 &= !ALL_CLASSES;
        }
        LETTERS.chars().filter(|&it| rest.has(it)).try_for_each(|it| f.write_char(it))
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// Name of the event in Redis.
    pub name: &'static str,
    /// The key.
    pub key: Box<[u8]>,
}

/// The letter of an event's class, and its name.
type Event = (char, &'static str);

pub(crate) const NEW: Event = ('n', "new");
pub(crate) const DEL: Event = ('g', "del");
const EXPIRE: Event = ('g', "expire");
const PERSIST: Event = ('g', "persist");
const RENAME_FROM: Event = ('g', "rename_from");
const SET: Event = ('$', "set");
const PFADD: Event = ('$', "pfadd");
const EXPIRED: Event = ('x', "expired");

/// The events since [`Store::record_events`].
#[derive(Default)]
pub(crate) struct RecordedEvents {
    filter: EventFilter,
    events: Vec<KeyEvent>,
    /// `Some` after [`Store::record_expired_keys`].
    expired_keys: Option<Vec<Arc<[u8]>>>,
    /// The source of a derived rename, until the next step removes it.
    renamed_key: Option<Box<[u8]>>,
}

impl RecordedEvents {
    pub(crate) fn with_filter(filter: EventFilter) -> Self {
        Self { filter, ..Self::default() }
    }

    pub(crate) fn into_events(self) -> Vec<KeyEvent> {
        self.events
    }

    /// Adds events that were recorded with the same filter.
    pub(crate) fn extend(&mut self, events: Vec<KeyEvent>) {
        if self.is_enabled() {
            self.events.extend(events);
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.filter.0 != 0
    }

    pub(crate) fn add(&mut self, (class, name): Event, key: &[u8]) {
        if self.filter.has(class) {
            self.events.push(KeyEvent { name, key: key.into() });
        }
    }

    /// Adds the events for the removal of an item, if it has expired.
    pub(crate) fn add_expiry(&mut self, item: &Item, now: UnixMillis) {
        if let Some(keys) = &mut self.expired_keys {
            keys.extend(item.expired_at(now).map(|_| item.key().into()));
        }
        match item.expired_at(now).filter(|_| self.is_enabled() && !item.is_negative()) {
            None => {}
            deadline if deadline == item.deadline() => self.add(EXPIRED, item.key()),
            Some(_) => {
                self.add(('h', "hexpired"), item.key());
                self.add(DEL, item.key());
            }
        }
    }
}

impl Store {
    /// Records the events of writes and of active expiry, until [`Self::take_events`].
    pub fn record_events(&mut self, filter: EventFilter) {
        if filter.has('K') || filter.has('E') {
            self.removals.events.filter = filter;
        }
    }

    /// Records the keys that active expiry removes, until [`Self::take_expired_keys`].
    pub fn record_expired_keys(&mut self) {
        self.removals.events.expired_keys = Some(Vec::new());
    }

    /// Stops recording expired keys, and returns them. Call it before [`Self::take_events`].
    pub fn take_expired_keys(&mut self) -> Vec<Arc<[u8]>> {
        self.removals.events.expired_keys.take().unwrap_or_default()
    }

    /// Stops recording, and returns the events in their order.
    #[inline]
    pub fn take_events(&mut self) -> Vec<KeyEvent> {
        let recorded = &self.removals.events;
        if !recorded.is_enabled()
            && recorded.expired_keys.is_none()
            && recorded.renamed_key.is_none()
        {
            return Vec::new();
        }
        let RecordedEvents { events, renamed_key, .. } = std::mem::take(&mut self.removals.events);
        // The next slice may have the second step of a `RENAME`.
        self.removals.events.renamed_key = renamed_key.filter(|_| self.is_between_slices());
        events
    }
}

/// Condition of an event. A write that returns an error has no events, except `expired`.
#[derive(Clone, Copy)]
enum When {
    /// No event. The write looks up the key, and may find it expired.
    Never,
    /// The key exists after the write.
    Exists,
    /// The key exists after the write, and the reply is not 0.
    Confirmed,
    /// The key existed before the write, and no longer does.
    Removed,
    /// The key exists after the write, and the write has added no event of its own.
    Unreported,
}

impl When {
    fn only_if(self, condition: bool) -> Self {
        if condition { self } else { Self::Never }
    }
}

/// An event that a write may cause.
type Candidate<'a> = (&'a [u8], Event, When);

impl Writer<'_> {
    /// As [`Self::write_or_repeat`], and records the events.
    #[cold]
    pub(crate) fn write_with_events(
        &mut self,
        write: &Write<'_>,
        effect: Option<Box<Effect>>,
    ) -> Result<Reply<'static>, CorruptEntry> {
        let candidates = self.candidates(write);
        let keys = candidates.iter().map(|&(key, ..)| key);
        let mut existing: BTreeSet<_> = keys.filter(|key| self.exists(key)).collect();
        let events_count = self.events.events.len();
        let reply = self.write_or_repeat(write, effect)?;
        if reply.is_error() {
            return Ok(reply);
        }
        for (key, event, when) in candidates {
            let exists = self.exists(key);
            let has_happened = match when {
                When::Never => false,
                When::Exists => exists,
                When::Confirmed => exists && reply != Reply::Int(0),
                When::Removed => !exists && existing.remove(key),
                When::Unreported => exists && self.events.events.len() == events_count,
            };
            if has_happened {
                if exists && existing.insert(key) && event != NEW {
                    self.events.add(NEW, key);
                }
                self.events.add(event, key);
            }
        }
        Ok(reply)
    }

    /// The possible events of a write in the order of Redis, without `expired`, and without `new` for absent
    /// keys. Called before the write. Every key that the write looks up must be included.
    fn candidates<'a>(&mut self, write: &Write<'a>) -> Vec<Candidate<'a>> {
        use When::{Confirmed, Exists, Never, Removed};
        match *write {
            Write::Set { key, expiry, when, .. } => {
                set(key, expiry, Exists.only_if(self.is_met(key, when)))
            }
            Write::SetWithOptions { key, ref options, when, .. } => {
                set(key, options.expiry, Exists.only_if(self.is_met(key, when)))
            }
            Write::Fill { key, ref options, .. } => set(key, options.expiry, Confirmed),
            Write::SetMany { ref pairs } | Write::SetManyIfAbsent { ref pairs } => {
                pairs.iter().map(|&(key, _)| (key, SET, Confirmed)).collect()
            }
            Write::GetExpire { key, expiry: Expiry::Clear } | Write::Persist { key } => {
                vec![(key, PERSIST, Exists.only_if(self.has_deadline(key)))]
            }
            Write::GetExpire { key, expiry } | Write::Expire { key, expiry, .. } => {
                vec![(key, EXPIRE, Confirmed.only_if(sets_deadline(expiry))), (key, DEL, Removed)]
            }
            Write::GetDelete { key }
            | Write::DeleteIfEqual { key, .. }
            | Write::DeleteIf { key, .. } => vec![(key, DEL, Removed)],
            Write::Delete { ref keys } => keys.iter().map(|&key| (key, DEL, Removed)).collect(),
            Write::Evict { ref keys } => {
                keys.iter().map(|&key| (key, ('e', "evicted"), Removed)).collect()
            }
            Write::Add { key, .. } => vec![(key, ('$', "incrby"), Exists)],
            Write::AddFloat { key, .. } => vec![(key, ('$', "incrbyfloat"), Exists)],
            Write::Append { key, .. } => vec![(key, ('$', "append"), Exists)],
            Write::SetRange { key, value, .. } => {
                vec![(key, ('$', "setrange"), Exists.only_if(!value.is_empty()))]
            }
            Write::Rename { from, to, .. } => renamed(from, to),
            Write::Copy { from, to, .. } => {
                vec![(from, DEL, Never), (to, NEW, Confirmed), (to, ('g', "copy_to"), Confirmed)]
            }
            Write::SetManyWithExpiry { ref pairs, expiry, .. } => {
                pairs.iter().flat_map(|&(key, _)| set(key, expiry, Confirmed)).collect()
            }
            Write::Restore { key, .. } => {
                vec![(key, ('g', "restore"), Exists), (key, DEL, Removed)]
            }
            Write::SetBit { key, .. } | Write::UpdateFields { key, .. } => {
                vec![(key, ('$', "setbit"), Exists)]
            }
            Write::CombineBits { to, ref sources, .. } => combined(to, sources, SET),
            Write::AddToHyperLogLog { key, .. } => vec![(key, PFADD, Confirmed)],
            Write::MergeHyperLogLogs { to, ref sources } => combined(to, sources, PFADD),
            Write::Replace { key, cause, .. } => self.replaced(write, key, cause),
            Write::ReserveFilter { key, .. } => vec![(key, ('d', "bf.reserve"), Exists)],
            Write::AddToFilter { key, .. } => vec![(key, ('d', "bf.add"), Exists)],
            Write::AcquireLease { key, .. } | Write::SetTags { key, .. } => vec![(key, SET, Never)],
            // As in Redis, even if it removes nothing.
            Write::Collection { key, op: CollectionWrite::List { op: ListWrite::Trim { .. } } } => {
                vec![(key, ('l', "ltrim"), When::Unreported)]
            }
            Write::Collection { key, .. } => vec![(key, DEL, Never)],
            Write::MultiKey(ref op) => op.all_keys().map(|key| (key, DEL, Never)).collect(),
            Write::ReleaseLease { .. } | Write::UpdatePending { .. } => Vec::new(),
        }
    }

    fn replaced<'a>(
        &mut self,
        write: &Write<'_>,
        key: &'a [u8],
        cause: ReplaceCause,
    ) -> Vec<Candidate<'a>> {
        if cause == ReplaceCause::Rename {
            // The source of a derived value is removed by the next step, but its event comes first.
            if let Ok(Some(Write::Copy { from, .. })) = write.derivation() {
                self.events.add(RENAME_FROM, from);
                self.events.renamed_key = Some(from.into());
            } else if self.events.renamed_key.take().is_some_and(|renamed| *renamed == *key) {
                return vec![(key, DEL, When::Never)];
            }
        }
        replaced(key, cause)
    }

    /// Returns true if the key has a value. Removes it if it is expired, and records that.
    fn exists(&mut self, key: &[u8]) -> bool {
        let Some(at) = self.table.locate(KeyHash::new(key, self.seed), key) else { return false };
        self.events.add_expiry(self.table.item(at), self.stamp);
        self.find_key(key).value_at.is_some()
    }

    fn has_deadline(&self, key: &[u8]) -> bool {
        let at = self.table.locate(KeyHash::new(key, self.seed), key);
        at.is_some_and(|at| self.table.item(at).deadline().is_some())
    }

    fn is_met(&mut self, key: &[u8], when: SetCondition<'_>) -> bool {
        // `find_key` would remove an expired key without an event.
        self.exists(key);
        let key_slot = self.find_key(key);
        self.is_condition_met(key_slot, when) == Ok(true)
    }
}

/// A deadline in the past deletes the key.
fn set(key: &[u8], expiry: Expiry, when: When) -> Vec<Candidate<'_>> {
    let expires = when.only_if(sets_deadline(expiry));
    vec![(key, SET, when), (key, EXPIRE, expires), (key, DEL, When::Removed)]
}

/// The sources are only looked up.
fn combined<'a>(to: &'a [u8], sources: &[&'a [u8]], event: Event) -> Vec<Candidate<'a>> {
    let sources = sources.iter().map(|&key| (key, DEL, When::Never));
    sources.chain([(to, event, When::Exists), (to, DEL, When::Removed)]).collect()
}

/// As in Redis, the target is `new` even if it existed.
fn renamed<'a>(from: &'a [u8], to: &'a [u8]) -> Vec<Candidate<'a>> {
    let when = When::Confirmed.only_if(from != to);
    vec![(to, NEW, when), (from, RENAME_FROM, When::Removed), (to, ('g', "rename_to"), when)]
}

fn replaced(key: &[u8], cause: ReplaceCause) -> Vec<Candidate<'_>> {
    let (written, removed) = match cause {
        ReplaceCause::Set => (SET, DEL),
        ReplaceCause::Rename => (('g', "rename_to"), RENAME_FROM),
        ReplaceCause::Store { command } => (command.event(), DEL),
        ReplaceCause::Copy => (('g', "copy_to"), DEL),
        ReplaceCause::MergeHyperLogLogs => (PFADD, DEL),
    };
    vec![(key, written, When::Exists), (key, removed, When::Removed)]
}

fn sets_deadline(expiry: Expiry) -> bool {
    matches!(expiry, Expiry::At(_) | Expiry::After(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_printed_in_a_fixed_order() {
        for (text, printed) in [("", ""), ("KEA", "AKE"), ("Exg", "gxE"), ("mg$lshzxetd", "Am")] {
            assert_eq!(text.parse::<EventFilter>().unwrap().to_string(), printed);
        }
        assert_eq!("Kq".parse::<EventFilter>(), Err(UnknownEventClass));
    }
}
