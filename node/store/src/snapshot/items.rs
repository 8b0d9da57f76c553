//! Encoding of one item, in snapshots and in the images of [`crate::Write::Replace`].
//!
//! ```text
//! item    flags u8, access u32, [deadline u64], [entry metadata], key, value
//! ```
//! The upper four bits of the flags are the [`ValueKind`]. The value of a tree is its plain records; it is empty in
//! a shell (see [`super::trees`]).

use super::CorruptSnapshot;
use crate::UnixMillis;
use crate::collection::plain::{decode_value, encode_value};
use crate::collection::tree::Tree;
use crate::log::codec::{FieldReader, put_bytes, put_count};
use crate::table::access::Access;
use crate::table::entry_meta::EntryMeta;
use crate::table::item::{Item, ItemParts, ItemValue, ValueKind};
use crate::types::bloom::BloomFilter;

const FLAG_DEADLINE: u8 = 1;
const FLAG_META: u8 = 2;
const FLAG_TREE: u8 = 4;
const FLAG_UNUSED: u8 = 8;
const KIND_SHIFT: u32 = 4;

pub(crate) fn encode_item(out: &mut Vec<u8>, parts: ItemParts<'_>) {
    let flag = |flag, is_set| if is_set { flag } else { 0 };
    out.push(
        (parts.kind as u8) << KIND_SHIFT
            | flag(FLAG_DEADLINE, parts.deadline.is_some())
            | flag(FLAG_META, !parts.meta.is_none())
            | flag(FLAG_TREE, parts.tree.is_some()),
    );
    out.extend_from_slice(&parts.access.0.to_le_bytes());
    if let Some(deadline) = parts.deadline {
        out.extend_from_slice(&deadline.millis().to_le_bytes());
    }
    if !parts.meta.is_none() {
        put_bytes(out, parts.meta.as_bytes());
    }
    put_bytes(out, parts.key);
    match parts.tree {
        Some(tree) => {
            let mut records = Vec::new();
            tree.put_plain(&mut records, 0..tree.count(), usize::MAX);
            put_bytes(out, &records);
        }
        None if parts.kind.is_collection() => {
            put_bytes(out, &encode_value(parts.kind, &parts.value.expand()))
        }
        None => put_bytes(out, &parts.value.expand()),
    }
}

/// The encoding of a string up to its value, which the caller must append. The value in `parts` is empty.
pub(crate) fn encode_string_head(parts: ItemParts<'_>, value_len: usize) -> Vec<u8> {
    /// Room for the fields of an item without tags.
    const HEAD_BYTES: usize = 32;
    let mut out = Vec::with_capacity(HEAD_BYTES + value_len);
    encode_item(&mut out, parts);
    assert_eq!(out.pop(), Some(0), "the length of the empty value is last");
    put_count(&mut out, value_len);
    out
}

/// Decodes an item. It gets `new_key`, if there is one. `seed` is that of the hashes of names.
pub(crate) fn decode_item(
    fields: &mut FieldReader<'_>,
    new_key: Option<&[u8]>,
    seed: u64,
) -> Result<Item, CorruptSnapshot> {
    let flags = fields.byte()?;
    let kind = ValueKind::from_code(flags >> KIND_SHIFT).filter(|_| flags & FLAG_UNUSED == 0);
    let kind = kind.ok_or(CorruptSnapshot("unknown kind of value"))?;
    let access = Access(fields.fixed().map(u32::from_le_bytes)?);
    let deadline = match flags & FLAG_DEADLINE {
        0 => None,
        _ => Some(UnixMillis::new(fields.fixed().map(u64::from_le_bytes)?)),
    };
    let meta = match flags & FLAG_META {
        0 => EntryMeta::NONE,
        _ => EntryMeta::parse(fields.bytes()?).ok_or(CorruptSnapshot("invalid entry metadata"))?,
    };
    let (key, value) = (fields.bytes()?, fields.bytes()?);
    let parts = ItemParts {
        key: new_key.unwrap_or(key),
        value: ItemValue::Plain(value),
        tree: None,
        deadline,
        kind,
        access,
        meta,
    };
    if flags & FLAG_TREE != 0 {
        let mut tree = Tree::default();
        let is_possible = kind.is_collection() && kind != ValueKind::IntegerSet;
        let decoded = tree.splice_plain(kind, seed, 0..0, value, &mut Vec::new());
        decoded.filter(|()| is_possible).ok_or(CorruptSnapshot("invalid records"))?;
        return Ok(Item::new(ItemParts {
            value: ItemValue::Plain(&[]),
            tree: Some(&tree),
            ..parts
        }));
    }
    let is_valid = match kind {
        ValueKind::Plain | ValueKind::Modified | ValueKind::Negative => true,
        ValueKind::Filter => BloomFilter::parse(value).is_some(),
        ValueKind::ExpiringHash | ValueKind::Stream => false,
        ValueKind::Hash
        | ValueKind::List
        | ValueKind::Set
        | ValueKind::IntegerSet
        | ValueKind::SortedSet => {
            let value = decode_value(kind, value).ok_or(CorruptSnapshot("invalid value"))?;
            return Ok(Item::new(ItemParts { value: ItemValue::Plain(&value), ..parts }));
        }
    };
    if is_valid { Ok(Item::new(parts)) } else { Err(CorruptSnapshot("invalid value")) }
}
