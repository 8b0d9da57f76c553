//! Writes RDB files.
//!
//! ```text
//! file    signature, (0xfa, name, value)*, (0xf5, library)*, (0xfe, database, key*)*, 0xff, CRC-64
//! key     [0xfa, "hoard-entry", entry], [0xfc, deadline u64], type, name, value as in a payload of DUMP
//! entry   the soft deadline or 0, and the hashes of the tags: hexadecimal numbers with spaces between them
//! ```
//! Redis and Valkey ignore a property that they do not know, wherever it is.
//!
//! Keys are copied from a store page by page, and encoded while it is unlocked. Pages follow the order of a scan, so no
//! key appears twice. Servers abort on a file with a repeated key.

use scatterhoard_rdb::encoding::TYPE_LIBRARY;
pub use scatterhoard_rdb::payload::Trailer;
use scatterhoard_ring::Slot;

use super::output::{Output, Target};
use super::{put_length, put_string};
use crate::collection::Collection;
use crate::collection::rdb::{put_value, type_of};
use crate::table::item::{Item, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::{Cursor, KeyAttributes, Store, TAGS_COUNT_MAX, Tag, UnixMillis, ValueType};

const OPCODE_PROPERTY: u8 = 0xfa;
const OPCODE_DEADLINE: u8 = 0xfc;
const OPCODE_DATABASE: u8 = 0xfe;

/// The name of the property with the soft deadline and the tags of the next key.
pub const ENTRY_PROPERTY: &[u8] = b"hoard-entry";

/// A page is copied in a few hundred microseconds. A larger key has its own page.
const PAGE_KEYS_COUNT: usize = 2048;
const PAGE_BYTES_MAX: usize = 512 << 10;

/// A version of the format, named after the oldest server that loads it. Valkey also loads the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RdbVersion {
    /// No functions. Streams lack the counters for the lag of their groups.
    Redis5 = 9,
    /// No deadlines of fields. Consumers of streams lack the time of their last delivery.
    Redis7_0 = 10,
    /// Adds both.
    Redis7_4 = 12,
    /// Adds the strings of [`Unsupported::StreamString`].
    Redis8_8 = 14,
    /// Holds the same as [`Self::Redis7_4`].
    Valkey9 = 80,
}

impl RdbVersion {
    /// The number in the signature of a file.
    #[must_use]
    pub const fn number(self) -> u8 {
        self as u8
    }

    /// The inverse of [`Self::number`].
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        let all = [Self::Redis5, Self::Redis7_0, Self::Redis7_4, Self::Redis8_8, Self::Valkey9];
        all.into_iter().find(|it| it.number() == number)
    }
}

/// The reason why a file cannot hold a value. Its text follows the name of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unsupported {
    /// Filters of Redis and Valkey have other hash functions.
    #[error("is a Bloom filter, which RDB cannot hold; `hoard backup` keeps it")]
    Filter,
    /// Each of them has its own type.
    #[error(
        "has deadlines of fields, which Redis and Valkey store differently; \
         `hoard export --format redis-7.4` or `--format valkey-9` keeps it"
    )]
    FieldDeadlines,
    /// Redis 8.8 changed the encoding of a few lengths in listpacks, and a server aborts on the other one.
    #[error(
        "is a stream with a string whose length Redis 8.8 and earlier servers encode differently; \
         `hoard export --format redis-8.8` keeps it"
    )]
    StreamString,
}

/// The receiver of the pieces has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cancelled;

/// The bytes of a file before its first database.
#[must_use]
pub fn file_header(version: RdbVersion, now: UnixMillis, libraries: &[Vec<u8>]) -> Vec<u8> {
    let mut out = Vec::from(match version {
        RdbVersion::Valkey9 => format!("VALKEY{:03}", version.number()),
        _ => format!("REDIS{:04}", version.number()),
    });
    out.push(OPCODE_PROPERTY);
    put_string(&mut out, b"ctime");
    put_string(&mut out, (now.millis() / 1000).to_string().as_bytes());
    for source in libraries {
        out.push(TYPE_LIBRARY);
        put_string(&mut out, source);
    }
    out
}

/// The bytes before the keys of a database.
#[must_use]
pub fn database_header(index: u8) -> Vec<u8> {
    let mut out = vec![OPCODE_DATABASE];
    put_length(&mut out, index.into());
    out
}

/// The purpose of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Counts keys and finds unsupported values, without any output.
    Survey,
    /// Also encodes the keys.
    Write,
}

/// Copies of consecutive keys at one time. Dropping them may free large collections.
pub struct ExportPage {
    items: Vec<Item>,
    pass: Pass,
    seed: u64,
    now: UnixMillis,
    /// Start of the next page, which may be in another store. `None`: there are no more keys up to the last slot.
    pub next: Option<Cursor>,
    /// Includes those that are unsupported.
    pub keys_count: usize,
    /// Number of keys with tags, which other servers ignore.
    pub tagged_count: usize,
    /// True if a key is a stream.
    pub has_streams: bool,
}

impl Store {
    /// Copies the next keys from a cursor in this store on, but none after the slot `last`. Not a use of the keys.
    #[must_use]
    pub fn export_page(
        &self,
        cursor: Cursor,
        last: Slot,
        pass: Pass,
        now: UnixMillis,
    ) -> ExportPage {
        let is_copied = |item: &Item| {
            use ValueKind::{ExpiringHash, Filter, Stream};
            pass == Pass::Write || matches!(item.kind(), Filter | ExpiringHash | Stream)
        };
        let copied_bytes = |item: &Item| if is_copied(item) { item.expanded_bytes() } else { 0 };
        let mut found = Vec::new();
        let mut next = match self.visit(cursor, PAGE_KEYS_COUNT, now, |item| found.push(item)).0 {
            Cursor::START => Slot::new(self.range.last().number() + 1).map(Cursor::at_slot),
            next => Some(next),
        };
        if last < self.range.last() {
            found.retain(|item| Slot::for_key(item.key()) <= last);
        }
        if found.iter().map(|item| copied_bytes(item)).sum::<usize>() > PAGE_BYTES_MAX {
            next = self.shorten(&mut found, copied_bytes).or(next);
        }
        ExportPage {
            items: found
                .iter()
                .filter(|it| is_copied(it))
                .map(|it| Item::new(it.parts()))
                .collect(),
            pass,
            seed: self.seed,
            now,
            next: next.filter(|next| next.slot().is_some_and(|slot| slot <= last)),
            keys_count: found.len(),
            tagged_count: found.iter().filter(|it| it.meta().tags().next().is_some()).count(),
            has_streams: found.iter().any(|it| it.kind() == ValueKind::Stream),
        }
    }

    /// Keeps the items that fit into a page, at least one, and returns the cursor of the others. A scan stops only at the
    /// end of a bucket, which may have dozens of large strings.
    fn shorten(&self, items: &mut Vec<&Item>, bytes_of: impl Fn(&Item) -> usize) -> Option<Cursor> {
        let cursor_of = |item: &Item| {
            let slot = Cursor::at_slot(Slot::for_key(item.key()));
            Cursor::new(slot.number() | KeyHash::new(item.key(), self.seed).place() >> u16::BITS)
        };
        items.sort_by_cached_key(|item| cursor_of(item));
        let mut bytes = bytes_of(items.first()?);
        let kept_count = (1..items.len()).find(|&at| {
            bytes += bytes_of(items[at]);
            bytes > PAGE_BYTES_MAX && cursor_of(items[at - 1]) < cursor_of(items[at])
        })?;
        items.drain(kept_count..).next().map(cursor_of)
    }
}

/// The end of an encoded page.
#[non_exhaustive]
pub struct EncodedPage<'p> {
    /// The bytes after the last full piece.
    pub rest: Vec<u8>,
    /// The keys that were left out.
    pub unsupported: Vec<(&'p [u8], Unsupported)>,
}

impl ExportPage {
    /// Encodes the keys, and passes each piece of 1 MiB to `send`. The time grows with the size of a collection, but the
    /// memory only with that of an element.
    ///
    /// # Errors
    /// That of `send`.
    pub fn encode(
        &self,
        version: RdbVersion,
        send: &mut dyn FnMut(&[u8]) -> Result<(), Cancelled>,
    ) -> Result<EncodedPage<'_>, Cancelled> {
        let (mut out, mut unsupported) = (Output::new(version, Target::File(send)), Vec::new());
        for item in &self.items {
            match (self.check(item, version), self.pass) {
                (Err(reason), _) => unsupported.push((item.key(), reason)),
                (Ok(()), Pass::Survey) => {}
                (Ok(()), Pass::Write) => put_item(item, self.seed, self.now, &mut out)?,
            }
        }
        Ok(EncodedPage { rest: out.bytes, unsupported })
    }

    fn check(&self, item: &Item, version: RdbVersion) -> Result<(), Unsupported> {
        match (item.kind().value_type(), version) {
            (ValueType::Filter, _) => Err(Unsupported::Filter),
            (ValueType::Hash, RdbVersion::Redis5 | RdbVersion::Redis7_0)
                if item.next_field_deadline(self.now).is_some() =>
            {
                Err(Unsupported::FieldDeadlines)
            }
            (ValueType::Stream, RdbVersion::Redis8_8) => Ok(()),
            (ValueType::Stream, _) if Collection::new(item, self.seed).needs_redis_8_8() => {
                Err(Unsupported::StreamString)
            }
            _ => Ok(()),
        }
    }
}

fn put_item(
    item: &Item,
    seed: u64,
    now: UnixMillis,
    out: &mut Output<'_>,
) -> Result<(), Cancelled> {
    if !item.meta().is_none() {
        let soft_ms = item.meta().soft_deadline().map_or(0, UnixMillis::millis);
        let numbers = std::iter::once(soft_ms).chain(item.meta().tags().map(Tag::hash));
        let value = Vec::from_iter(numbers.map(|it| format!("{it:x}"))).join(" ");
        out.bytes.push(OPCODE_PROPERTY);
        put_string(&mut out.bytes, ENTRY_PROPERTY);
        put_string(&mut out.bytes, value.as_bytes());
    }
    if let Some(deadline) = item.deadline() {
        out.bytes.push(OPCODE_DEADLINE);
        out.bytes.extend(deadline.millis().to_le_bytes());
    }
    out.bytes.push(type_of(item, now, out.version).expect("the item was checked"));
    out.put_string(item.key())?;
    put_value(item, seed, now, out)
}

/// Reads the value of an [`ENTRY_PROPERTY`]. The result has no deadline. `None`: it is damaged.
#[must_use]
pub fn parse_entry_property(value: &[u8]) -> Option<KeyAttributes> {
    let mut numbers = str::from_utf8(value).ok()?.split(' ').map(|it| u64::from_str_radix(it, 16));
    let soft_deadline = Some(numbers.next()?.ok()?).filter(|&it| it > 0).map(UnixMillis::new);
    let tags = numbers.take(TAGS_COUNT_MAX + 1).map(|it| it.ok().map(Tag::from_hash));
    let tags: Vec<_> = tags.collect::<Option<_>>()?;
    (tags.len() <= TAGS_COUNT_MAX).then_some(KeyAttributes { deadline: None, soft_deadline, tags })
}

/// One key of a file of Redis 8.8, with its expired fields. It must not be a filter.
pub(crate) fn encode_key(item: &Item, seed: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let send = &mut |piece: &[u8]| {
        bytes.extend_from_slice(piece);
        Ok(())
    };
    let mut out = Output::new(RdbVersion::Redis8_8, Target::File(send));
    put_item(item, seed, UnixMillis::default(), &mut out).expect("the receiver stays");
    let rest = out.bytes;
    bytes.extend(rest);
    bytes
}
