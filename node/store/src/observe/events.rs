//! Events for keyspace notifications: their classes, and their derivation from the description of a write.
//!
//! Events are not part of the replicated state. They are derived from the state of the keys before and after
//! a write, so writes have no additional work while nothing is recorded. Writes to collections add their own.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::str::FromStr;
use std::sync::Arc;

use crate::offload::rehearsal::Effect;
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::writer::Writer;
use crate::{
    CorruptEntry, Expiry, Keys, RemovalCause, ReplaceCause, Reply, SetCondition, Store, UnixMillis,
    ValueType, Write, keys_of_write,
};

/// The letters of `notify-keyspace-events`, in the order of their bits, which are sent to peers.
const LETTERS: &str = "g$lshzxetdnKEmoc";

/// Further letters of Redis 8.8, which select nothing here: the events of arrays, and the channels for fields.
const IGNORED_LETTERS: &str = "aSTIV";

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
            _ if IGNORED_LETTERS.contains(letter) => Ok(Self(bits)),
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
pub(crate) type Event = (char, &'static str);

pub(crate) const NEW: Event = ('n', "new");
pub(crate) const DEL: Event = ('g', "del");
pub(crate) const EXPIRE: Event = ('g', "expire");
pub(crate) const PERSIST: Event = ('g', "persist");
const RENAME_FROM: Event = ('g', "rename_from");
pub(crate) const SET: Event = ('$', "set");
pub(crate) const INCRBY: Event = ('$', "incrby");
pub(crate) const INCRBYFLOAT: Event = ('$', "incrbyfloat");
pub(crate) const PFADD: Event = ('$', "pfadd");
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

    /// Adds the event of a key that had a value before, and those for a replacement of it, in the order of Redis.
    pub(crate) fn add_to_existing(&mut self, event: Event, key: &[u8], has_other_type: bool) {
        if !self.is_enabled() {
            return;
        }
        let (class, name) = event;
        let replaces = matches!(name, "set" | "rename_to" | "copy_to") || name.ends_with("store");
        let overwritten = replaces.then_some(('o', "overwritten"));
        let changed = (replaces && has_other_type).then_some(('c', "type_changed"));
        let all = if class == 'g' {
            [Some(event), overwritten, changed]
        } else {
            [overwritten, changed, Some(event)]
        };
        all.into_iter().flatten().for_each(|it| self.add(it, key));
    }

    /// Records a key that has lost fields by expiry.
    pub(crate) fn add_field_expiry(&mut self, key: &[u8]) {
        if let Some(keys) = &mut self.expired_keys {
            keys.push(key.into());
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

/// The events of a write for each of its keys. They also determine which [removals](crate::Removal) are recorded.
#[derive(Clone, Copy)]
pub(crate) enum Events<'r, 'a> {
    /// None, because the write does not look up its key.
    Nothing,
    /// Only those that the write adds itself, if any.
    Own,
    /// As `Own`, and this one if it adds none and the key exists.
    OwnOr(Event),
    /// This one, if the key exists after the write.
    Written(Event),
    /// As `Written`, unless the reply is 0.
    Confirmed(Event),
    /// For the first key this one, or `del` if it is removed. The other keys are only read.
    Computed(Event),
    /// Those of `SET`, if the key meets the condition.
    SetIf(&'r SetCondition<'a>, &'r Expiry),
    /// Those of `SET`, unless the reply is 0.
    SetConfirmed(&'r Expiry),
    /// Those of `EXPIRE`.
    Deadline(&'r Expiry),
    /// Those of `PERSIST`.
    Persisted,
    /// `del`, if the key existed.
    Deleted,
    /// `evicted`, if the key existed.
    Evicted,
    /// Those of `RENAME`.
    Renamed { from: &'a [u8], to: &'a [u8] },
    /// Those of `COPY`.
    Copied { from: &'a [u8], to: &'a [u8] },
    /// Those that the cause has for this key.
    Replaced { key: &'a [u8], cause: ReplaceCause, is_removal: bool },
}

impl<'a> Write<'a> {
    /// The keys that the write removes if it takes effect, and the cause to record for them.
    #[inline]
    pub(crate) fn removed_keys(&self) -> Option<(Keys<'_, 'a>, RemovalCause)> {
        match self.describe().events {
            Events::Deleted => Some((keys_of_write(self), RemovalCause::Deleted)),
            Events::Evicted => Some((keys_of_write(self), RemovalCause::Evicted)),
            Events::Renamed { from: key, .. }
            | Events::Replaced { key, cause: ReplaceCause::Rename, is_removal: true } => {
                Some((Keys::one(key), RemovalCause::Renamed))
            }
            Events::Nothing
            | Events::Own
            | Events::OwnOr(_)
            | Events::Written(_)
            | Events::Confirmed(_)
            | Events::Computed(_)
            | Events::SetIf(..)
            | Events::SetConfirmed(_)
            | Events::Deadline(_)
            | Events::Persisted
            | Events::Copied { .. }
            | Events::Replaced { .. } => None,
        }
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
        let mut existing: BTreeMap<_, _> =
            keys.filter_map(|key| Some((key, self.type_of(key)?))).collect();
        let events_count = self.events.events.len();
        let reply = self.write_or_repeat(write, effect)?;
        if reply.is_error() {
            return Ok(reply);
        }
        let mut is_announced = false;
        for (key, event, when) in candidates {
            let value_type = self.type_of(key);
            let exists = value_type.is_some();
            let has_happened = match when {
                When::Never => false,
                When::Exists => exists,
                When::Confirmed => exists && reply != Reply::Int(0),
                When::Removed => !exists && existing.remove(key).is_some(),
                When::Unreported => exists && self.events.events.len() == events_count,
            };
            match value_type {
                _ if !has_happened => {}
                // An event of `RENAME` or `COPY` follows, which must still see the earlier value.
                Some(_) if event == NEW => {
                    self.events.add(NEW, key);
                    is_announced = true;
                }
                Some(after) => match existing.insert(key, after) {
                    Some(before) => self.events.add_to_existing(event, key, before != after),
                    None if is_announced => self.events.add(event, key),
                    None => [NEW, event].into_iter().for_each(|it| self.events.add(it, key)),
                },
                None => self.events.add(event, key),
            }
        }
        Ok(reply)
    }

    /// The possible events of a write in the order of Redis, without `expired`, and without `new` for absent
    /// keys. Called before the write. Every key that the write looks up must be included.
    fn candidates<'a>(&mut self, write: &Write<'a>) -> Vec<Candidate<'a>> {
        use When::{Confirmed, Exists, Never, Removed, Unreported};
        let keys = || keys_of_write(write);
        let each = |event, when| keys().map(|key| (key, event, when)).collect();
        match write.describe().events {
            Events::Nothing => Vec::new(),
            Events::Own => each(DEL, Never),
            Events::OwnOr(event) => each(event, Unreported),
            Events::Written(event) => each(event, Exists),
            Events::Confirmed(event) => each(event, Confirmed),
            Events::Computed(event) => {
                let target =
                    keys().take(1).flat_map(|to| [(to, event, Exists), (to, DEL, Removed)]);
                keys().skip(1).map(|source| (source, DEL, Never)).chain(target).collect()
            }
            Events::SetIf(&when, &expiry) => keys()
                .flat_map(|key| set(key, expiry, Exists.only_if(self.is_met(key, when))))
                .collect(),
            Events::SetConfirmed(&expiry) => {
                keys().flat_map(|key| set(key, expiry, Confirmed)).collect()
            }
            Events::Deadline(&expiry) => {
                let when = Confirmed.only_if(sets_deadline(expiry));
                keys().flat_map(|key| [(key, EXPIRE, when), (key, DEL, Removed)]).collect()
            }
            Events::Persisted => {
                keys().map(|key| (key, PERSIST, Exists.only_if(self.has_deadline(key)))).collect()
            }
            Events::Deleted => each(DEL, Removed),
            Events::Evicted => each(('e', "evicted"), Removed),
            Events::Renamed { from, to } => renamed(from, to),
            Events::Copied { from, to } => {
                vec![(from, DEL, Never), (to, NEW, Confirmed), (to, ('g', "copy_to"), Confirmed)]
            }
            Events::Replaced { key, cause, .. } => self.replaced(write, key, cause),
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

    /// The type of the value of the key, if it has one. Removes it if it is expired, and records that.
    fn type_of(&mut self, key: &[u8]) -> Option<ValueType> {
        let at = self.table.locate(KeyHash::new(key, self.seed), key)?;
        self.events.add_expiry(self.table.item(at), self.stamp);
        let at = self.find_key(key).value_at?;
        Some(self.table.item(at).kind().value_type())
    }

    fn has_deadline(&self, key: &[u8]) -> bool {
        let at = self.table.locate(KeyHash::new(key, self.seed), key);
        at.is_some_and(|at| self.table.item(at).deadline().is_some())
    }

    fn is_met(&mut self, key: &[u8], when: SetCondition<'_>) -> bool {
        // `find_key` would remove an expired key without an event.
        self.type_of(key);
        let key_slot = self.find_key(key);
        self.is_condition_met(key_slot, when) == Ok(true)
    }
}

/// A deadline in the past deletes the key.
fn set(key: &[u8], expiry: Expiry, when: When) -> [Candidate<'_>; 3] {
    let expires = when.only_if(sets_deadline(expiry));
    [(key, SET, when), (key, EXPIRE, expires), (key, DEL, When::Removed)]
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
        ReplaceCause::Move => (('g', "move_to"), ('g', "move_from")),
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
        for (text, printed) in
            [("", ""), ("KEA", "AKE"), ("Exg", "gxE"), ("mg$lshzxetd", "Am"), ("coKaSTIV", "Koc")]
        {
            assert_eq!(text.parse::<EventFilter>().unwrap().to_string(), printed);
        }
        assert_eq!("Kq".parse::<EventFilter>(), Err(UnknownEventClass));
    }
}
