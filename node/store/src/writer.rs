//! Execution of writes on a slot. The formats of the replies and the order of checks are those of Redis 7.0.

use std::borrow::Cow;

use crate::access::{Access, pseudo_random};
use crate::codec::FieldReader;
use crate::entry_meta::EntryMeta;
use crate::events::RecordedEvents;
use crate::item::{Item, ItemParts, ValueKind};
use crate::key_hash::KeyHash;
use crate::limits::Limits;
use crate::number::parse_integer;
use crate::reader::{Reader, Tables};
use crate::rehearsal::Effect;
use crate::slot_table::{EntryRef, SlotTable};
use crate::snapshot::decode_item;
use crate::store::EntryScope;
use crate::types::string::conditional::has_digest;
use crate::{
    CorruptEntry, ExpireCondition, Expiry, LongDouble, OpError, Reply, SetCondition, SetReply,
    UnixMillis, Write,
};

/// Writes to one slot at one timestamp. A key is absent if its deadline is not after the timestamp or if a
/// tag made it stale; a write that finds such an item removes it. Every change of a key's value or deadline,
/// and every delete of the key, voids its load lease.
pub(crate) struct Writer<'s> {
    pub(crate) table: &'s mut SlotTable,
    pub(crate) seed: u64,
    /// Position of the write relative to invalidations of tags, derived from the log index.
    pub(crate) index: u64,
    /// Version of the write, for the reply.
    pub(crate) version: u64,
    pub(crate) stamp: UnixMillis,
    pub(crate) value_bytes_max: usize,
    pub(crate) limits: Limits,
    /// Is called for each key whose value or deadline changes.
    pub(crate) on_change: &'s mut dyn FnMut(&[u8], KeyHash),
    pub(crate) events: &'s mut RecordedEvents,
    /// Cost of the writes to collections so far: see [`crate::work`].
    pub(crate) work_bytes: usize,
    /// The key that a write to a collection has removed, if any.
    pub(crate) emptied_key: Option<KeyHash>,
}

/// A key, its hash, and its position if it exists.
#[derive(Clone, Copy)]
pub(crate) struct KeySlot<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) hash: KeyHash,
    /// Position of the value. `None` for a negative entry.
    pub(crate) value_at: Option<EntryRef>,
    /// Position of the item, including a negative entry.
    pub(crate) item_at: Option<EntryRef>,
}

/// New content of a key.
#[derive(Clone, Copy)]
pub(crate) struct NewEntry<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) deadline: Option<UnixMillis>,
    pub(crate) kind: ValueKind,
    pub(crate) meta: EntryMeta<'a>,
}

impl<'a> NewEntry<'a> {
    pub(crate) fn plain(value: &'a [u8], deadline: Option<UnixMillis>) -> Self {
        Self { value, deadline, kind: ValueKind::Plain, meta: EntryMeta::NONE }
    }
}

pub(crate) type Outcome = Result<Reply<'static>, OpError>;

impl<'s> Writer<'s> {
    /// A writer for one step, in a store with this seed and this maximum size of a value.
    #[inline]
    pub(crate) fn new(
        table: &'s mut SlotTable,
        (seed, value_bytes_max): (u64, usize),
        scope: EntryScope,
        events: &'s mut RecordedEvents,
        on_change: &'s mut dyn FnMut(&[u8], KeyHash),
    ) -> Self {
        Self {
            table,
            seed,
            index: scope.order(),
            version: scope.version,
            stamp: scope.stamp,
            value_bytes_max,
            limits: scope.entry_version.limits(),
            on_change,
            events,
            work_bytes: 0,
            emptied_key: None,
        }
    }
}

impl Writer<'_> {
    /// As [`Self::write`], unless the effect of the write is known.
    #[inline]
    pub(crate) fn write_or_repeat(
        &mut self,
        write: &Write<'_>,
        effect: Option<Box<Effect>>,
    ) -> Result<Reply<'static>, CorruptEntry> {
        match effect {
            Some(effect) => Ok(self.repeat(*effect)),
            None => self.write(write),
        }
    }

    /// # Errors
    /// An encoded part of the write is invalid.
    pub(crate) fn write(&mut self, write: &Write<'_>) -> Result<Reply<'static>, CorruptEntry> {
        let outcome = match write {
            Write::Set { key, value, expiry, when, reply } => {
                self.set(key, value, *expiry, *when, *reply)
            }
            Write::SetMany { pairs } => Ok(self.set_many(pairs)),
            Write::SetManyIfAbsent { pairs } => Ok(self.set_many_if_absent(pairs)),
            Write::GetExpire { key, expiry } => self.get_and_expire(key, *expiry),
            Write::GetDelete { key } => self.get_and_delete(key),
            Write::Add { key, delta } => self.add(key, *delta),
            Write::AddFloat { key, delta } => self.add_float(key, *delta),
            Write::Append { key, value } => self.append(key, value),
            Write::SetRange { key, offset, value } => self.set_range(key, *offset as usize, value),
            Write::DeleteIfEqual { key, value } => {
                self.delete_if(key, SetCondition::Equal(value), OpError::WrongType)
            }
            Write::DeleteIf { key, when } => self.delete_if(key, *when, OpError::DeleteWrongType),
            Write::SetManyWithExpiry { pairs, expiry, when } => {
                self.set_many_with_expiry(pairs, *expiry, *when)
            }
            Write::Restore { key, payload, expiry, replace, access } => {
                self.restore(key, payload, *expiry, *replace, *access)
            }
            Write::SetBit { key, offset, bit } => self.set_bit(key, *offset, *bit),
            Write::UpdateFields { key, ops } => self.update_fields(key, ops).map(Reply::Tuple),
            Write::CombineBits { operator, to, sources } => {
                self.combine_bits(*operator, to, sources)
            }
            Write::AddToHyperLogLog { key, elements } => self.add_to_hyperloglog(key, elements),
            Write::MergeHyperLogLogs { to, sources } => self.merge_hyperloglogs(to, sources),
            Write::Delete { keys } | Write::Evict { keys } => Ok(self.delete(keys)),
            Write::Expire { key, expiry, when } => self.expire(key, *expiry, *when),
            Write::Persist { key } => self.expire(key, Expiry::Clear, ExpireCondition::Always),
            Write::Rename { from, to, only_if_absent } => self.rename(from, to, *only_if_absent),
            Write::Copy { from, to, replace } => self.copy(from, to, *replace),
            Write::SetWithOptions { key, content, options, when, reply } => {
                self.set_with_options(key, (*content, options), *when, *reply)
            }
            Write::AcquireLease { key, token, lease_ms, mode } => {
                self.acquire_lease(key, *token, *lease_ms, *mode)
            }
            Write::Fill { key, token, content, options } => {
                self.fill(key, *token, *content, options)
            }
            Write::ReleaseLease { key, token } => Ok(self.release_lease(key, *token)),
            Write::SetTags { key, tags } => Ok(self.set_tags(key, tags)),
            Write::ReserveFilter { key, layout } => self.reserve_filter(key, *layout),
            Write::AddToFilter { key, items, arity } => self.add_to_filter(key, items, *arity),
            Write::Collection { key, op } => self.write_collection(key, op),
            Write::MultiKey(op) => self.write_multi_key(op),
            Write::Replace { key, image, .. } => {
                return match write.derivation()? {
                    Some(derivation) => self.replace_by_derivation(key, &derivation),
                    None => self.replace(key, image),
                };
            }
            Write::UpdatePending { bucket, request, bytes_max } => {
                return self.update_pending(bucket, request, *bytes_max);
            }
        };
        Ok(outcome.unwrap_or_else(Reply::Error))
    }

    fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        expiry: Expiry,
        when: SetCondition<'_>,
        reply_kind: SetReply,
    ) -> Outcome {
        let key_slot = self.find_key(key);
        let deadline = self.deadline_after(key_slot, expiry)?;
        let is_met = self.is_condition_met(key_slot, when)?;
        let reply = self.set_reply(key_slot, is_met, reply_kind)?;
        if is_met {
            self.put(key_slot, NewEntry::plain(value, deadline));
        }
        Ok(reply)
    }

    /// The reply to a set of this key. Must be called before the set.
    pub(crate) fn set_reply(&self, key_slot: KeySlot<'_>, is_met: bool, kind: SetReply) -> Outcome {
        Ok(match kind {
            SetReply::Done if is_met => Reply::Ok,
            SetReply::Version if is_met => {
                Reply::Int(i64::try_from(self.version).unwrap_or(i64::MAX))
            }
            SetReply::Done | SetReply::Version => Reply::Nil,
            SetReply::OldValue => self.value_reply(key_slot)?,
            SetReply::Count => Reply::Int(i64::from(is_met)),
        })
    }

    pub(crate) fn is_condition_met(
        &self,
        key_slot: KeySlot<'_>,
        when: SetCondition<'_>,
    ) -> Result<bool, OpError> {
        let current = || self.string_at(key_slot).map(|at| Some(self.table.item(at?).value()));
        Ok(match when {
            SetCondition::Always => true,
            SetCondition::Absent => key_slot.value_at.is_none(),
            SetCondition::Present => key_slot.value_at.is_some(),
            SetCondition::Equal(value) => current()? == Some(value),
            SetCondition::NotEqual(value) => current()? != Some(value),
            SetCondition::DigestEqual(digest) => has_digest(current()?, digest)?,
            SetCondition::DigestNotEqual(digest) => !has_digest(current()?, digest)?,
        })
    }

    fn set_many(&mut self, pairs: &[(&[u8], &[u8])]) -> Reply<'static> {
        for (key, value) in pairs {
            let key_slot = self.find_key(key);
            self.put(key_slot, NewEntry::plain(value, None));
        }
        Reply::Ok
    }

    fn set_many_if_absent(&mut self, pairs: &[(&[u8], &[u8])]) -> Reply<'static> {
        if pairs.iter().any(|(key, _)| self.find_key(key).value_at.is_some()) {
            return Reply::Int(0);
        }
        self.set_many(pairs);
        Reply::Int(1)
    }

    fn get_and_expire(&mut self, key: &[u8], expiry: Expiry) -> Outcome {
        let key_slot = self.find_key(key);
        let deadline = self.deadline_after(key_slot, expiry)?;
        let reply = self.value_reply(key_slot)?;
        self.put_deadline(key_slot, deadline);
        Ok(reply)
    }

    fn get_and_delete(&mut self, key: &[u8]) -> Outcome {
        let key_slot = self.find_key(key);
        let reply = self.value_reply(key_slot)?;
        self.remove(key_slot);
        Ok(reply)
    }

    fn add(&mut self, key: &[u8], delta: i64) -> Outcome {
        let key_slot = self.find_key(key);
        let before = match self.string_at(key_slot)? {
            Some(at) => parse_integer(self.table.item(at).value()).ok_or(OpError::NotAnInteger)?,
            None => 0,
        };
        let sum = before.checked_add(delta).ok_or(OpError::Overflow)?;
        self.put_value(key_slot, itoa::Buffer::new().format(sum).as_bytes());
        Ok(Reply::Int(sum))
    }

    fn add_float(&mut self, key: &[u8], delta: LongDouble) -> Outcome {
        let key_slot = self.find_key(key);
        let at = self.string_at(key_slot)?;
        let before = at.map_or(&b"0"[..], |at| self.table.item(at).value());
        let before = LongDouble::parse(before).ok_or(OpError::NotAFloat)?;
        let sum = before.checked_add(delta).ok_or(OpError::NanOrInfinity)?.to_string();
        self.put_value(key_slot, sum.as_bytes());
        Ok(Reply::Bulk(Cow::Owned(sum.into_bytes())))
    }

    fn append(&mut self, key: &[u8], value: &[u8]) -> Outcome {
        let key_slot = self.find_key(key);
        let Some(at) = self.string_at(key_slot)? else {
            self.put_value(key_slot, value);
            return Ok(length_reply(value.len()));
        };
        let before = self.table.item(at).value_len();
        self.check_length(before, value.len())?;
        self.modify(key_slot, at, |item| item.write_value(before, value));
        Ok(length_reply(before + value.len()))
    }

    fn set_range(&mut self, key: &[u8], offset: usize, value: &[u8]) -> Outcome {
        let key_slot = self.find_key(key);
        let at = self.string_at(key_slot)?;
        let before = at.map_or(0, |at| self.table.item(at).value_len());
        if value.is_empty() {
            return Ok(length_reply(before));
        }
        self.check_length(offset, value.len())?;
        match at {
            Some(at) => self.modify(key_slot, at, |item| item.write_value(offset, value)),
            None => {
                let mut item = self.new_item(key, NewEntry::plain(b"", None));
                item.write_value(offset, value);
                self.replace_item(key_slot, item);
            }
        }
        Ok(length_reply(before.max(offset + value.len())))
    }

    fn delete(&mut self, keys: &[&[u8]]) -> Reply<'static> {
        let existed = keys.iter().filter(|key| {
            let key_slot = self.find_key(key);
            self.remove(key_slot);
            key_slot.value_at.is_some()
        });
        length_reply(existed.count())
    }

    fn expire(&mut self, key: &[u8], expiry: Expiry, when: ExpireCondition) -> Outcome {
        let key_slot = self.find_key(key);
        let after = self.deadline_after(key_slot, expiry)?;
        let Some(at) = key_slot.value_at else {
            return Ok(Reply::Int(0));
        };
        let before = self.table.item(at).deadline();
        let is_met = when.is_met(before, after);
        if is_met {
            self.put_deadline(key_slot, after);
        }
        Ok(Reply::Int(i64::from(is_met)))
    }

    fn rename(&mut self, from: &[u8], to: &[u8], only_if_absent: bool) -> Outcome {
        // The target first: removing an expired item there would move the source.
        let target_exists = self.find_key(to).value_at.is_some();
        let source = self.find_key(from).value_at.ok_or(OpError::NoSuchKey)?;
        if from != to && !(only_if_absent && target_exists) {
            self.table.revoke_lease(from);
            (self.on_change)(from, KeyHash::new(from, self.seed));
            let source = self.table.take(source);
            self.put_parts(to, source.parts());
        }
        Ok(if only_if_absent { Reply::Int(i64::from(!target_exists)) } else { Reply::Ok })
    }

    fn copy(&mut self, from: &[u8], to: &[u8], replace: bool) -> Outcome {
        if from == to {
            return Err(OpError::SameKey);
        }
        let target = self.find_key(to);
        let Some(source) = self.find_key(from).value_at else {
            return Ok(Reply::Int(0));
        };
        if target.value_at.is_some() && !replace {
            return Ok(Reply::Int(0));
        }
        let source = Item::new(self.table.item(source).parts());
        self.put_parts(to, source.parts());
        Ok(Reply::Int(1))
    }

    fn replace(&mut self, key: &[u8], image: &[u8]) -> Result<Reply<'static>, CorruptEntry> {
        let key_slot = self.find_key(key);
        if image.is_empty() {
            self.remove(key_slot);
            return Ok(Reply::Ok);
        }
        let item = decode_item(&mut FieldReader(image), Some(key)).ok();
        let item = item.filter(|item| item.tree().is_none_or(|tree| tree.count() > 0));
        let mut item = item.ok_or(CorruptEntry("invalid image of a key"))?;
        // The value was valid before this entry. A later step of the entry may invalidate one of its tags.
        item.set_written_index(self.index.saturating_sub(1));
        self.replace_item(key_slot, item);
        Ok(Reply::Ok)
    }

    /// Reads the slot without removing expired keys.
    pub(crate) fn reader(&self) -> Reader<'_> {
        let Self { seed, stamp: now, value_bytes_max, limits, .. } = *self;
        let tables = Tables::Slot(self.table);
        Reader { tables, seed, now, value_bytes_max, limits, draws_count: None }
    }

    /// Looks up a key. Removes it if it is expired or stale.
    pub(crate) fn find_key<'k>(&mut self, key: &'k [u8]) -> KeySlot<'k> {
        let hash = KeyHash::new(key, self.seed);
        let at = self.table.locate(hash, key);
        let live = at.filter(|&at| self.table.is_live(self.table.item(at), self.stamp));
        if let (Some(obsolete), None) = (at, live) {
            self.table.remove(obsolete);
        }
        let at = live.filter(|&at| !self.table.item(at).is_negative());
        KeySlot { key, hash, value_at: at, item_at: live }
    }

    /// Position of the value. Returns an error if it is not a string.
    pub(crate) fn string_at(&self, key_slot: KeySlot<'_>) -> Result<Option<EntryRef>, OpError> {
        match key_slot.value_at {
            Some(at) if !self.table.item(at).kind().is_string() => Err(OpError::WrongType),
            at => Ok(at),
        }
    }

    /// The deadline of the key after the write.
    pub(crate) fn deadline_after(
        &self,
        key_slot: KeySlot<'_>,
        expiry: Expiry,
    ) -> Result<Option<UnixMillis>, OpError> {
        let kept = key_slot.value_at.filter(|_| expiry == Expiry::Keep);
        expiry.deadline(self.stamp, kept.and_then(|at| self.table.item(at).deadline()))
    }

    fn check_length(&self, start: usize, more: usize) -> Result<(), OpError> {
        let fits = start.checked_add(more).is_some_and(|length| length <= self.value_bytes_max);
        if fits { Ok(()) } else { Err(OpError::TooLong) }
    }

    fn value_reply(&self, key_slot: KeySlot<'_>) -> Outcome {
        Ok(match self.string_at(key_slot)? {
            Some(at) => Reply::Bulk(Cow::Owned(self.table.item(at).value().to_vec())),
            None => Reply::Nil,
        })
    }

    /// Sets the content of the key, whether it exists or not.
    pub(crate) fn put(&mut self, key_slot: KeySlot<'_>, entry: NewEntry<'_>) {
        if entry.deadline.is_some_and(|deadline| deadline <= self.stamp) {
            self.remove(key_slot);
            return;
        }
        // A tree is not changed in place, because it must be freed in slices.
        match key_slot.item_at.filter(|&at| self.table.item(at).tree().is_none()) {
            Some(at) => self.modify(key_slot, at, |item| {
                let fits = item.deadline().is_some() == entry.deadline.is_some()
                    && item.meta() == entry.meta;
                if fits {
                    item.set_value(entry.value, entry.kind);
                    item.set_deadline(entry.deadline);
                } else {
                    let access = item.access();
                    *item = Item::new(entry.parts(item.key(), access));
                }
            }),
            None => {
                let item = self.new_item(key_slot.key, entry);
                self.replace_item(key_slot, item);
            }
        }
    }

    /// Sets the value and keeps the deadline and the tags.
    fn put_value(&mut self, key_slot: KeySlot<'_>, value: &[u8]) {
        let Some(at) = key_slot.value_at else {
            return self.put(key_slot, NewEntry::plain(value, None));
        };
        self.modify(key_slot, at, |item| item.set_value(value, ValueKind::Plain));
    }

    fn put_deadline(&mut self, key_slot: KeySlot<'_>, deadline: Option<UnixMillis>) {
        let Some(at) = key_slot.value_at else { return };
        if deadline.is_some_and(|deadline| deadline <= self.stamp) {
            self.remove(key_slot);
        } else {
            self.modify(key_slot, at, |item| item.set_deadline(deadline));
        }
    }

    /// Replaces everything except the key.
    fn put_parts(&mut self, key: &[u8], parts: ItemParts<'_>) {
        let key_slot = self.find_key(key);
        self.replace_item(key_slot, Item::new(ItemParts { key, ..parts }));
    }

    /// Replaces the item of this key.
    pub(crate) fn replace_item(&mut self, key_slot: KeySlot<'_>, item: Item) {
        self.remove(key_slot);
        (self.on_change)(key_slot.key, key_slot.hash);
        self.table.insert(key_slot.hash, item);
    }

    pub(crate) fn modify(
        &mut self,
        key_slot: KeySlot<'_>,
        at: EntryRef,
        change: impl FnOnce(&mut Item),
    ) {
        self.modify_if_changed(key_slot, at, |item| {
            change(item);
            true
        });
    }

    /// As [`Self::modify`]. If `change` returns false, the value is as before, and `WATCH` does not notice the write.
    pub(crate) fn modify_if_changed(
        &mut self,
        key_slot: KeySlot<'_>,
        at: EntryRef,
        change: impl FnOnce(&mut Item) -> bool,
    ) {
        let stamp = self.stamp;
        self.table.revoke_lease(key_slot.key);
        let is_changed = self.table.modify(at, |item| {
            let is_changed = change(item);
            item.set_access(item.access().touched(stamp, pseudo_random(key_slot.hash.0, stamp)));
            is_changed
        });
        if is_changed {
            (self.on_change)(key_slot.key, key_slot.hash);
        }
    }

    /// Removes the item. Voids the lease even if there is no item: the value that is being loaded may be the
    /// one from before the removal.
    pub(crate) fn remove(&mut self, key_slot: KeySlot<'_>) {
        self.table.revoke_lease(key_slot.key);
        if let Some(at) = key_slot.item_at {
            (self.on_change)(key_slot.key, key_slot.hash);
            self.table.remove(at);
        }
    }

    pub(crate) fn new_item(&self, key: &[u8], entry: NewEntry<'_>) -> Item {
        Item::new(entry.parts(key, Access::fresh(self.stamp)))
    }
}

impl<'a> NewEntry<'a> {
    fn parts(self, key: &'a [u8], access: Access) -> ItemParts<'a> {
        let Self { value, deadline, kind, meta } = self;
        ItemParts { key, value, tree: None, deadline, kind, access, meta }
    }
}

fn length_reply(length: usize) -> Reply<'static> {
    Reply::Int(i64::try_from(length).expect("memory is smaller than 2^63 bytes"))
}
