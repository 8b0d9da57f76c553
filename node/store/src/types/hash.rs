//! Hashes: entries with a value. The rank of an entry is the deadline of the field.
//!
//! Reads and writes ignore expired fields, so it does not matter when active expiry removes them. A hash whose
//! fields have all expired is an expired key. Replies of the commands for deadlines are those of Redis 8.

use crate::collection::Collection;
use crate::collection::editor::{Editor, edit_item};
use crate::collection::map::{Entry, EntryPlace};
use crate::collection::op::{ElementScan, Presence, Sample};
use crate::collection::replies::{bulk, flag, integer, owned};
use crate::collection::select::{Random, Visible};
use crate::log::write_codec::logged;
use crate::observe::events::RecordedEvents;
use crate::offload::work::ReadCost;
use crate::operation::description::{WriteDescription, write_description};
use crate::table::item::{Item, ValueKind};
use crate::table::reader::Reader;
use crate::table::writer::Outcome;
use crate::text::number::parse_integer;
use crate::{ExpireCondition, Expiry, ListShape, LongDouble, OpError, Reply, TtlForm, UnixMillis};

logged! {
    /// A change to a hash. A new value of a field removes its deadline, unless it results from an addition.
    #[derive(Clone, Debug, PartialEq)]
    pub enum HashWrite<'a> {
        /// `HSET`: returns the number of new fields.
        Set { pairs: Vec<(&'a [u8], &'a [u8])> } = 0,
        /// `HMSET`: returns `Ok`.
        SetMany { pairs: Vec<(&'a [u8], &'a [u8])> } = 1,
        /// `HSETNX`.
        SetIfAbsent { field: &'a [u8], value: &'a [u8] } = 2,
        /// `HSETEX`: sets all fields if each meets the condition.
        SetWithExpiry { pairs: Vec<(&'a [u8], &'a [u8])>, expiry: Expiry, when: Presence } = 3,
        /// `HDEL`.
        Delete { fields: Vec<&'a [u8]> } = 4,
        /// `HINCRBY`.
        Add { field: &'a [u8], delta: i64 } = 5,
        /// `HINCRBYFLOAT`.
        AddFloat { field: &'a [u8], delta: LongDouble } = 6,
        /// `HEXPIRE` and related commands; `HPERSIST` with [`Expiry::Clear`].
        Expire { fields: Vec<&'a [u8]>, expiry: Expiry, when: ExpireCondition } = 7,
        /// `HGETEX`.
        GetExpire { fields: Vec<&'a [u8]>, expiry: Expiry } = 8,
        /// `HGETDEL`.
        GetDelete { fields: Vec<&'a [u8]> } = 9,
    }
}

impl<'a> HashWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Set { pairs } => write_description! {
                keys: One(key), value: Element(pairs.first().map(|pair| pair.0)), memory: Needed,
                changed: Always, events: Own, cost: Arguments(pairs.len()), version: First,
            },
            Self::SetMany { pairs } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Own, cost: Arguments(pairs.len()), version: First,
            },
            Self::SetIfAbsent { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: IfMet, events: Own, cost: Short, version: First,
            },
            Self::SetWithExpiry { pairs, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: IfMet, events: Own, cost: Arguments(pairs.len()), version: First,
            },
            Self::Delete { fields } => write_description! {
                keys: One(key), value: Element(fields.first().copied()), memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Arguments(fields.len()), version: First,
            },
            Self::Add { field, .. } => write_description! {
                keys: One(key), value: Element(Some(field)), memory: Needed,
                changed: Always, events: Own, cost: Short, version: First,
            },
            Self::AddFloat { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Own, cost: LongNumber, version: First,
            },
            Self::Expire { fields, .. }
            | Self::GetExpire { fields, .. }
            | Self::GetDelete { fields } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own,
                cost: Named { count: fields.len(), is_read: matches!(self, Self::GetExpire { .. }) }, version: First,
            },
        }
    }
}

/// A read of a hash.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum HashRead<'a> {
    /// `HGET`.
    Get { field: &'a [u8] },
    /// `HMGET`.
    GetMany { fields: Vec<&'a [u8]> },
    /// `HGETALL`.
    All,
    /// `HKEYS`.
    Fields,
    /// `HVALS`.
    Values,
    /// `HLEN`.
    Count,
    /// `HEXISTS`.
    Exists { field: &'a [u8] },
    /// `HSTRLEN`.
    Length { field: &'a [u8] },
    /// `HTTL` and related commands.
    Deadlines { fields: Vec<&'a [u8]>, form: TtlForm },
    /// `HRANDFIELD`.
    Random(Sample),
    /// `HSCAN`.
    Scan(ElementScan<'a>),
}

impl HashRead<'_> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::Get { .. }
            | Self::All
            | Self::Fields
            | Self::Values
            | Self::Count
            | Self::Exists { .. }
            | Self::Length { .. }
            | Self::Random(_) => ReadCost::Elements,
            Self::GetMany { fields } | Self::Deadlines { fields, .. } => {
                ReadCost::Named(fields.len())
            }
            Self::Scan(scan) => scan.cost(),
        }
    }
}

/// Results for one field.
const NO_FIELD: Reply<'static> = Reply::Int(-2);
const NO_DEADLINE: Reply<'static> = Reply::Int(-1);
const NOT_MET: Reply<'static> = Reply::Int(0);
const UPDATED: Reply<'static> = Reply::Int(1);
const DELETED: Reply<'static> = Reply::Int(2);

pub(crate) fn is_live(field: &Entry<'_>, now: UnixMillis) -> bool {
    field.rank.is_none_or(|deadline| deadline > now.millis())
}

impl<'s> Collection<'s> {
    pub(crate) fn field(self, name: &[u8], now: UnixMillis) -> Option<Entry<'s>> {
        self.get(name).filter(|field| is_live(field, now))
    }

    /// Number of fields that have expired, but are not removed yet.
    fn expired_count(self, now: UnixMillis) -> usize {
        match self.kind {
            ValueKind::ExpiringHash => {
                self.ranking().count_before(now.millis().saturating_add(1), b"")
            }
            _ => 0,
        }
    }
}

/// Deadlines of fields. They do not depend on the seed.
impl Item {
    fn expiring_hash(&self) -> Option<Collection<'_>> {
        (self.kind() == ValueKind::ExpiringHash).then(|| Collection::new(self, 0))
    }

    /// The earliest deadline of a field, which may have passed.
    pub(crate) fn first_field_deadline(&self) -> Option<UnixMillis> {
        self.expiring_hash()?.ranking().get(0)?.rank.map(UnixMillis::new)
    }

    /// The earliest deadline of a field that has not expired.
    pub(crate) fn next_field_deadline(&self, now: UnixMillis) -> Option<UnixMillis> {
        let hash = self.expiring_hash()?;
        hash.ranking().get(hash.expired_count(now))?.rank.map(UnixMillis::new)
    }

    /// The latest deadline of a field, if all fields have one.
    pub(crate) fn last_field_deadline(&self) -> Option<UnixMillis> {
        let hash = self.expiring_hash()?;
        let ranking = hash.ranking();
        let last = ranking
            .count()
            .checked_sub(1)
            .filter(|_| 2 * ranking.count() == hash.records.count())?;
        ranking.get(last)?.rank.map(UnixMillis::new)
    }

    /// Removes at most `count_max` expired fields, and returns their number. The item must not be expired.
    pub(crate) fn remove_expired_fields(
        &mut self,
        (seed, stamp): (u64, UnixMillis),
        count_max: usize,
        events: &mut RecordedEvents,
    ) -> usize {
        let count = self.expiring_hash().map_or(0, |hash| hash.expired_count(stamp)).min(count_max);
        if count > 0 {
            events.add_field_expiry(self.key());
        }
        edit_item(self, (seed, stamp), events, |editor| {
            editor.remove_ranked(0..count);
            editor.notify("hexpired");
        });
        count
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn read_hash(
        &self,
        hash: Collection<'s>,
        op: &HashRead<'_>,
    ) -> Result<Reply<'s>, OpError> {
        let now = self.now;
        let is_live = |field: &Entry<'_>| is_live(field, now);
        let count = || hash.entries_count().saturating_sub(hash.expired_count(now));
        let visible = || Visible {
            collection: hash,
            count: count(),
            is_live: &is_live,
            value_of: |it| bulk(it.value),
        };
        let value =
            |name: &&[u8]| hash.field(name, now).map_or(Reply::Nil, |field| bulk(field.value));
        let fields = || {
            self.limits.check_read(hash.entries_count()).map(|()| hash.entries().filter(is_live))
        };
        Ok(match op {
            HashRead::Get { field } => value(field),
            HashRead::GetMany { fields } => Reply::Tuple(fields.iter().map(value).collect()),
            HashRead::All => ListShape::Entries.limited(visible().with_values(fields()?))?,
            HashRead::Fields => ListShape::Tuple.limited(fields()?.map(|it| bulk(it.name)))?,
            HashRead::Values => ListShape::Tuple.limited(fields()?.map(|it| bulk(it.value)))?,
            HashRead::Count => integer(count()),
            HashRead::Exists { field } => flag(hash.field(field, now).is_some()),
            HashRead::Length { field } => {
                integer(hash.field(field, now).map_or(0, |field| field.value.len()))
            }
            HashRead::Deadlines { fields, form } => Reply::Tuple(
                fields
                    .iter()
                    .map(|name| deadline_reply(hash.field(name, now), *form, now))
                    .collect(),
            ),
            HashRead::Random(sample) => {
                visible().sample(*sample, Random::new(self.random_seed()), self.limits)?
            }
            HashRead::Scan(scan) => visible().scan(*scan, self.limits)?,
        })
    }
}

/// Unlike those of keys, seconds are rounded up.
fn deadline_reply(field: Option<Entry<'_>>, form: TtlForm, now: UnixMillis) -> Reply<'static> {
    let Some(field) = field else { return NO_FIELD };
    let Some(deadline) = field.rank else { return NO_DEADLINE };
    Reply::Int(match form {
        TtlForm::SecondsLeft => (deadline - now.millis()).div_ceil(1000),
        TtlForm::MillisLeft => deadline - now.millis(),
        TtlForm::AtSecond => deadline.div_ceil(1000),
        TtlForm::AtMilli => deadline,
    } as i64)
}

pub(crate) fn write(editor: &mut Editor<'_>, op: &HashWrite<'_>) -> Outcome {
    match *op {
        HashWrite::Set { ref pairs } => editor.set_fields(pairs, Expiry::Clear).map(integer),
        HashWrite::SetMany { ref pairs } => {
            editor.set_fields(pairs, Expiry::Clear).map(|_| Reply::Ok)
        }
        HashWrite::SetIfAbsent { field, value } => {
            editor.set_fields_if(&[(field, value)], Expiry::Clear, Presence::Absent)
        }
        HashWrite::SetWithExpiry { ref pairs, expiry, when } => {
            editor.set_fields_if(pairs, expiry, when)
        }
        HashWrite::Delete { ref fields } => {
            let deleted_count = fields.iter().filter(|name| editor.delete_field(name)).count();
            editor.notify("hdel");
            Ok(integer(deleted_count))
        }
        HashWrite::Add { field, delta } => {
            let before =
                parse_integer(editor.number_text(field)).ok_or(OpError::FieldNotAnInteger)?;
            let sum = before.checked_add(delta).ok_or(OpError::Overflow)?;
            editor.set_number(field, itoa::Buffer::new().format(sum), "hincrby");
            Ok(Reply::Int(sum))
        }
        HashWrite::AddFloat { field, delta } => {
            let before =
                LongDouble::parse(editor.number_text(field)).ok_or(OpError::FieldNotAFloat)?;
            let sum = before.checked_add(delta).ok_or(OpError::NanOrInfinity)?.to_string();
            editor.set_number(field, &sum, "hincrbyfloat");
            Ok(owned(sum.as_bytes()))
        }
        HashWrite::Expire { ref fields, expiry, when } => {
            editor.expire_fields(fields, expiry, when)
        }
        HashWrite::GetExpire { ref fields, expiry } => {
            let values = editor.values_of(fields)?;
            editor.expire_fields(fields, expiry, ExpireCondition::Always)?;
            Ok(Reply::Tuple(values))
        }
        HashWrite::GetDelete { ref fields } => {
            let mut values = editor.values_of(fields)?;
            for (name, value) in fields.iter().zip(&mut values) {
                if !editor.delete_field(name) {
                    *value = Reply::Nil;
                }
            }
            editor.notify("hdel");
            Ok(Reply::Tuple(values))
        }
    }
}

impl Editor<'_> {
    /// The place of a field, and the field if it has not expired.
    fn find_field(&self, name: &[u8]) -> (EntryPlace, Option<Entry<'_>>) {
        let found = self.collection().find(name);
        (found.place(), found.entry.filter(|field| is_live(field, self.stamp)))
    }

    fn values_of(&self, names: &[&[u8]]) -> Result<Vec<Reply<'static>>, OpError> {
        let values: Vec<_> =
            names.iter().map(|name| self.find_field(name).1.map(|field| field.value)).collect();
        self.check_repeated(values.iter().flatten().copied())?;
        Ok(values.into_iter().map(|value| value.map_or(Reply::Nil, owned)).collect())
    }

    fn number_text(&self, name: &[u8]) -> &[u8] {
        self.find_field(name).1.map_or(b"0", |field| field.value)
    }

    fn set_number(&mut self, name: &[u8], text: &str, event: &'static str) {
        let (place, field) = self.find_field(name);
        self.put(
            place,
            Entry { name, rank: field.and_then(|field| field.rank), value: text.as_bytes() },
        );
        self.notify(event);
    }

    fn set_fields_if(
        &mut self,
        pairs: &[(&[u8], &[u8])],
        expiry: Expiry,
        when: Presence,
    ) -> Outcome {
        let is_met = pairs.iter().all(|(name, _)| when.allows(self.find_field(name).1.is_some()));
        if is_met {
            self.set_fields(pairs, expiry)?;
        }
        Ok(flag(is_met))
    }

    /// Returns the number of new fields.
    fn set_fields(&mut self, pairs: &[(&[u8], &[u8])], expiry: Expiry) -> Result<usize, OpError> {
        let deadline = expiry.deadline(self.stamp, None)?;
        if deadline.is_some_and(|deadline| deadline <= self.stamp) {
            pairs.iter().for_each(|(name, _)| _ = self.delete_field(name));
            self.notify("hdel");
            return Ok(0);
        }
        let mut added_count = 0;
        for &(name, value) in pairs {
            let (place, field) = self.find_field(name);
            let kept = field.and_then(|field| field.rank).filter(|_| expiry == Expiry::Keep);
            added_count += usize::from(field.is_none());
            self.put(place, Entry { name, rank: deadline.map(UnixMillis::millis).or(kept), value });
        }
        self.notify("hset");
        if deadline.is_some() {
            self.notify("hexpire");
        }
        Ok(added_count)
    }

    /// Returns true if the field existed. An expired one is left to active expiry: on another replica it may be gone.
    fn delete_field(&mut self, name: &[u8]) -> bool {
        let (place, field) = self.find_field(name);
        let exists = field.is_some();
        if exists {
            self.remove_entry(place, name);
        }
        exists
    }

    fn expire_fields(&mut self, names: &[&[u8]], expiry: Expiry, when: ExpireCondition) -> Outcome {
        let after = expiry.deadline(self.stamp, None)?;
        // The values are copied.
        let values =
            names.iter().filter_map(|name| self.find_field(name).1).map(|field| field.value);
        self.check_repeated(values).map_err(|_| OpError::ResultTooLarge)?;
        let has_passed = after.is_some_and(|deadline| deadline <= self.stamp);
        let expire = |name: &&[u8]| {
            let (place, Some(field)) = self.find_field(name) else { return NO_FIELD };
            if expiry == Expiry::Keep || !when.is_met(field.rank.map(UnixMillis::new), after) {
                return if after.is_none() { NO_DEADLINE } else { NOT_MET };
            }
            if has_passed {
                self.remove_entry(place, name);
                return DELETED;
            }
            let value = field.value.to_vec();
            self.count_examined(value.len() / 16);
            self.put(place, Entry { name, rank: after.map(UnixMillis::millis), value: &value });
            UPDATED
        };
        let results = names.iter().map(expire).collect();
        self.notify(match after {
            None => "hpersist",
            Some(_) if has_passed => "hdel",
            Some(_) => "hexpire",
        });
        Ok(Reply::Tuple(results))
    }
}
