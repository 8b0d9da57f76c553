//! The types of values.

#![expect(missing_docs, reason = "the names are the documentation")]

pub const TYPE_STRING: u8 = 0;
pub const TYPE_LIST: u8 = 1;
pub const TYPE_SET: u8 = 2;
pub const TYPE_TEXT_SCORES: u8 = 3;
pub const TYPE_HASH: u8 = 4;
pub const TYPE_SORTED_SET: u8 = 5;
pub const TYPE_ZIPMAP: u8 = 9;
pub const TYPE_STREAM_5: u8 = 15;
pub const TYPE_STREAM_7_0: u8 = 19;
pub const TYPE_STREAM_7_2: u8 = 21;
pub const TYPE_VALKEY_EXPIRING_HASH: u8 = 22;
pub const TYPE_EARLY_EXPIRING_HASH: u8 = 22;
pub const TYPE_EARLY_EXPIRING_LISTPACK: u8 = 23;
pub const TYPE_EXPIRING_HASH: u8 = 24;
pub const TYPE_EXPIRING_LISTPACK: u8 = 25;
pub const TYPE_STREAM_8_6: u8 = 26;
pub const TYPE_STREAM_8_8: u8 = 27;
/// The highest known type.
pub const TYPE_ARRAY: u8 = 28;
/// The source code of a library of functions, in the place of a value.
pub const TYPE_LIBRARY: u8 = 0xf5;

/// The type of a value, and the version of its file or payload. A new encoding gets a new type, so the version only
/// tells the servers apart.
#[derive(Clone, Copy, Debug)]
pub struct Encoding {
    pub kind: u8,
    pub version: u16,
}

/// The types that share a parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    String,
    /// A list, set, sorted set or hash.
    Collection,
    Stream,
    /// From a release candidate of Redis 4. Only the module knows its length.
    EarlyModule,
    Module,
    Array,
}

impl Encoding {
    /// Valkey numbers its own versions from 80. Its types from 22 on are not those of Redis.
    #[must_use]
    pub const fn is_valkey(self) -> bool {
        self.version >= 80
    }

    /// Returns `None` for an unknown type.
    #[must_use]
    pub fn family(self) -> Option<Family> {
        Some(match (self.kind, self.is_valkey()) {
            (TYPE_STRING, _) => Family::String,
            (6, _) => Family::EarlyModule,
            (7, _) => Family::Module,
            (TYPE_STREAM_5 | TYPE_STREAM_7_0 | TYPE_STREAM_7_2, _)
            | (TYPE_STREAM_8_6 | TYPE_STREAM_8_8, false) => Family::Stream,
            (TYPE_ARRAY, false) => Family::Array,
            _ => return crate::collection::format_of(self).map(|_| Family::Collection),
        })
    }
}
