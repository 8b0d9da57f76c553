//! Operations on keys of any type, such as `DEL`, `EXPIRE`, `RENAME` and `OBJECT`: the group `generic` of Redis. The
//! formats of the replies and the order of checks are those of Redis 7.0.

use std::borrow::Cow;

use crate::collection::Collection;
use crate::collection::replies::integer;
use crate::log::codec::FieldReader;
use crate::observe::uses::note_use;
use crate::observe::watch::Change;
use crate::snapshot::decode_item;
use crate::table::item::{Item, ItemParts, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::table::reader::Reader;
use crate::table::writer::{Outcome, Writer};
use crate::text::number::parse_integer;
use crate::{CorruptEntry, ExpireCondition, Expiry, OpError, Reply, TtlForm};

/// Redis stores strings up to this length together with their header (`embstr`).
const EMBEDDED_BYTES_MAX: usize = 44;

/// The memory of a key in its table: a pointer to the item and one byte of its hash.
pub const TABLE_BYTES_PER_ENTRY: usize = 9;

impl Writer<'_> {
    pub(crate) fn delete(&mut self, keys: &[&[u8]]) -> Reply<'static> {
        let existed = keys.iter().filter(|key| {
            let key_slot = self.find_key(key);
            self.remove(key_slot);
            key_slot.value_at.is_some()
        });
        integer(existed.count())
    }

    pub(crate) fn expire(&mut self, key: &[u8], expiry: Expiry, when: ExpireCondition) -> Outcome {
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

    pub(crate) fn rename(&mut self, from: &[u8], to: &[u8], only_if_absent: bool) -> Outcome {
        // The target first: removing an expired item there would move the source.
        let target_exists = self.find_key(to).value_at.is_some();
        let source = self.find_key(from).value_at.ok_or(OpError::NoSuchKey)?;
        note_use(self.table.item(source), self.counting, self.stamp);
        if from != to && !(only_if_absent && target_exists) {
            self.table.revoke_lease(from);
            (self.on_change)(from, KeyHash::new(from, self.seed), Change::Content);
            let source = self.table.take(source);
            self.put_parts(to, source.parts());
        }
        Ok(if only_if_absent { Reply::Int(i64::from(!target_exists)) } else { Reply::Ok })
    }

    pub(crate) fn copy(&mut self, from: &[u8], to: &[u8], replace: bool) -> Outcome {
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
        note_use(self.table.item(source), self.counting, self.stamp);
        let source = self.table.item(source).unshared();
        self.put_parts(to, source.parts());
        Ok(Reply::Int(1))
    }

    pub(crate) fn replace(
        &mut self,
        key: &[u8],
        image: &[u8],
    ) -> Result<Reply<'static>, CorruptEntry> {
        let key_slot = self.find_key(key);
        if image.is_empty() {
            self.remove(key_slot);
            return Ok(Reply::Ok);
        }
        let item = decode_item(&mut FieldReader(image), Some(key), self.seed).ok();
        let item = item.filter(|item| item.tree().is_none_or(|tree| tree.count() > 0));
        let mut item = item.ok_or(CorruptEntry("invalid image of a key"))?;
        // The value was valid before this entry. A later step of the entry may invalidate one of its tags.
        item.set_written_index(self.index.saturating_sub(1));
        self.replace_item(key_slot, item);
        Ok(Reply::Ok)
    }

    /// Replaces everything except the key.
    fn put_parts(&mut self, key: &[u8], parts: ItemParts<'_>) {
        let key_slot = self.find_key(key);
        self.replace_item(key_slot, Item::new(ItemParts { key, ..parts }));
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn with_item(
        &self,
        key: &[u8],
        to_reply: impl FnOnce(&'s Item) -> Reply<'s>,
    ) -> Reply<'s> {
        self.find(key).map_or(Reply::Nil, to_reply)
    }

    pub(crate) fn deadline(&self, key: &[u8], form: TtlForm) -> Reply<'s> {
        let Some(item) = self.find(key) else {
            return Reply::Int(-2);
        };
        let Some(deadline) = item.deadline() else {
            return Reply::Int(-1);
        };
        let millis = match form {
            TtlForm::SecondsLeft | TtlForm::MillisLeft => deadline.millis() - self.now.millis(),
            TtlForm::AtSecond | TtlForm::AtMilli => deadline.millis(),
        };
        Reply::Int(match form {
            TtlForm::SecondsLeft | TtlForm::AtSecond => ((millis + 500) / 1000) as i64,
            TtlForm::MillisLeft | TtlForm::AtMilli => millis as i64,
        })
    }

    pub(crate) fn encoding(&self, key: &[u8]) -> Reply<'s> {
        self.with_item(key, |item| Reply::Bulk(Cow::Borrowed(encoding(item, self.seed).as_bytes())))
    }

    pub(crate) fn memory_usage(&self, key: &[u8]) -> Reply<'s> {
        self.with_item(key, |item| integer(item.expanded_bytes() + TABLE_BYTES_PER_ENTRY))
    }
}

fn encoding(item: &Item, seed: u64) -> &'static str {
    match item.kind() {
        kind if kind.is_collection() => Collection::new(item, seed).encoding(),
        ValueKind::Plain if item.value_len() <= EMBEDDED_BYTES_MAX => {
            if parse_integer(&item.value()).is_some() { "int" } else { "embstr" }
        }
        _ => "raw",
    }
}
