//! Reads a dump, one key at a time.
//!
//! ```text
//! file     "REDIS" and four digits | "VALKEY" and three, record*, 0xff, CRC-64 (from version 5; 0 if it is disabled)
//! record   opcode, its fields | type, name of the key, value
//! ```
//! Any version is accepted, because a new encoding gets a new type.

mod payload;
mod stream;
pub(crate) mod unsupported;

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Read};

use scatterhoard_rdb::encoding::{TYPE_ARRAY, TYPE_LIBRARY};
use scatterhoard_rdb::payload::Trailer;
use scatterhoard_rdb::{Encoding, Family, Source};
use scatterhoard_store::KeyAttributes;
use scatterhoard_store::dump::export::{ENTRY_PROPERTY, RdbVersion, parse_entry_property};
use xxhash_rust::xxh3::xxh3_128;

pub use self::payload::Payload;
use crate::error::require;
use crate::input::{BUFFER_BYTES, Input, parse};
use crate::{CommandReader, Item, Key, Problem, ReadError, Value};

/// Redis: data of modules about the next key. Valkey: a migration of slots that is in progress.
const OPCODE_VENDOR: u8 = 0xf3;
const OPCODE_SLOT_SIZES: u8 = 0xf4;
const OPCODE_MODULE_DATA: u8 = 0xf7;
const OPCODE_IDLE_TIME: u8 = 0xf8;
const OPCODE_FREQUENCY: u8 = 0xf9;
const OPCODE_PROPERTY: u8 = 0xfa;
const OPCODE_SIZES: u8 = 0xfb;
const OPCODE_DEADLINE_MS: u8 = 0xfc;
const OPCODE_DEADLINE_SECONDS: u8 = 0xfd;
const OPCODE_DATABASE: u8 = 0xfe;
const OPCODE_END: u8 = 0xff;

const CHECKSUM_VERSION_MIN: u16 = 5;
/// A server that sends a dump without its length ends it with this many hexadecimal digits.
const END_MARK_BYTES: usize = 40;

/// Returns true if a file with this first byte can only start with a dump.
#[must_use]
pub const fn is_rdb(first_byte: u8) -> bool {
    matches!(first_byte, b'R' | b'V')
}

/// A reader of a dump. It needs memory for one value, and for a hash of each key.
pub struct RdbReader<R> {
    records: Records<BufReader<R>>,
    trailer: Trailer,
    /// Servers abort on a key that a database has twice.
    hashes: HashSet<u128>,
    is_preamble: bool,
    has_ended: bool,
    is_verified: bool,
}

impl<R: Read> RdbReader<R> {
    /// Reads the signature.
    ///
    /// # Errors
    /// The bytes are not the start of a dump.
    pub fn new(reader: R) -> Result<Self, ReadError> {
        Self::from_input(Input::new(BufReader::with_capacity(BUFFER_BYTES, reader)))
    }

    pub(crate) fn from_input(mut input: Input<BufReader<R>>) -> Result<Self, ReadError> {
        let signature: [u8; 9] = input.fixed().map_err(|problem| problem.at(0))?;
        let digits = signature.strip_prefix(b"REDIS").or_else(|| signature.strip_prefix(b"VALKEY"));
        let version = digits.and_then(parse).filter(|&it| it > 0);
        let records = Records::new(input, version.ok_or(Problem::UnknownFormat.at(0))?);
        let (mut trailer, hashes) = (Trailer::default(), HashSet::new());
        trailer.update(&signature);
        Ok(Self {
            records,
            trailer,
            hashes,
            is_preamble: false,
            has_ended: false,
            is_verified: false,
        })
    }

    /// The next item; `None` after the checksum was verified. It does not wait for any byte after the dump.
    ///
    /// # Errors
    /// The dump is damaged, and so may be the earlier items. The reader must not be used again.
    pub fn read(&mut self) -> Result<Option<Item>, ReadError> {
        while !self.has_ended {
            let offset = self.records.input.offset;
            match self.read_record() {
                Ok(None) => {}
                Ok(item) => return Ok(item),
                Err(problem) => {
                    return Err(ReadError { offset, key: self.records.name.take(), problem });
                }
            }
        }
        Ok(None)
    }

    fn read_record(&mut self) -> Result<Option<Item>, Problem> {
        if self.records.input.peek()? == Some(OPCODE_END) {
            return self.read_end().map(|()| None);
        }
        let item = self.records.read()?;
        let recorded = self.records.input.recorded.get_or_insert_default();
        self.trailer.update(recorded);
        recorded.clear();
        recorded.shrink_to(BUFFER_BYTES);
        match &item {
            Some(Item::Key(Key { name, database, .. })) => {
                let is_new = self.hashes.insert(xxh3_128(name) ^ u128::from(*database));
                self.records.name = (!is_new).then(|| name.clone());
                require(is_new, "a key appears twice")?;
            }
            Some(Item::Property { name, value }) if name.starts_with(b"aof-") => {
                self.is_preamble |= value == b"1";
            }
            _ => {}
        }
        Ok(item)
    }

    fn read_end(&mut self) -> Result<(), Problem> {
        self.records.input.byte()?;
        if self.records.version >= CHECKSUM_VERSION_MIN {
            let checksum: [u8; 8] = self.records.input.fixed()?;
            self.is_verified = self.trailer.clone().finish().ends_with(&checksum);
            require(self.is_verified || checksum == [0; 8], "wrong checksum")?;
        }
        self.has_ended = true;
        Ok(())
    }

    /// Reads the rest of the dump. Returns a reader for the commands after it, if there are any.
    ///
    /// # Errors
    /// As [`Self::read`]. Also if other bytes follow a dump without a checksum: its end marker is probably a damaged byte.
    pub fn finish(mut self) -> Result<Option<CommandReader<R>>, ReadError> {
        while self.read()?.is_some() {}
        let mut input = self.records.input;
        input.recorded = None;
        let offset = input.offset;
        let Some(first) = input.peek().map_err(|it| it.at(offset))? else { return Ok(None) };
        if self.is_preamble || matches!(first, b'*' | b'#') {
            return Ok(Some(CommandReader::from_input(input)));
        }
        let is_mark = |mark: [u8; END_MARK_BYTES]| mark.iter().all(u8::is_ascii_hexdigit);
        if self.is_verified || input.fixed().is_ok_and(is_mark) {
            return Ok(None);
        }
        Err(Problem::Damaged("bytes follow its end marker").at(offset))
    }
}

/// Decodes a key of a replayed database.
pub(crate) fn decode_key(database: u32, bytes: &[u8]) -> Result<Option<Item>, Problem> {
    let version = RdbVersion::Redis8_8.number().into();
    let mut records = Records { database, ..Records::new(Input::new(bytes), version) };
    let mut item = None;
    while records.input.peek()?.is_some() {
        item = records.read()?;
    }
    Ok(item)
}

/// The records between the signature and the end marker.
struct Records<R> {
    input: Input<R>,
    version: u16,
    database: u32,
    /// Of the next key.
    deadline_ms: Option<u64>,
    /// Of the next key.
    entry: Option<KeyAttributes>,
    /// Of the key whose value is being read.
    name: Option<Vec<u8>>,
}

impl<R: BufRead> Records<R> {
    fn new(mut input: Input<R>, version: u16) -> Self {
        input.recorded = Some(Vec::new());
        Self { input, version, database: 0, deadline_ms: None, entry: None, name: None }
    }

    /// Returns `None` for a record that is no item.
    fn read(&mut self) -> Result<Option<Item>, Problem> {
        let input = &mut self.input;
        let encoding = Encoding { kind: input.byte()?, version: self.version };
        match encoding.kind {
            OPCODE_VENDOR if encoding.is_valkey() => {
                input.string()?;
                (0..input.number()?).try_for_each(|_| input.skip_numbers(2))?;
            }
            OPCODE_VENDOR => return unsupported::key_metadata(input).map(Some),
            OPCODE_MODULE_DATA => return unsupported::module_data(input).map(Some),
            TYPE_LIBRARY => return Ok(Some(Item::Library(input.string()?))),
            OPCODE_PROPERTY => {
                let (name, value) = (input.string()?, input.string()?);
                if name != ENTRY_PROPERTY {
                    return Ok(Some(Item::Property { name, value }));
                }
                let entry = parse_entry_property(&value);
                self.entry = Some(entry.ok_or(Problem::Damaged("invalid tags"))?);
            }
            OPCODE_SLOT_SIZES => input.skip_numbers(3)?,
            OPCODE_SIZES => input.skip_numbers(2)?,
            OPCODE_IDLE_TIME => input.skip_numbers(1)?,
            OPCODE_FREQUENCY => input.byte().map(drop)?,
            OPCODE_DEADLINE_MS => self.deadline_ms = deadline(input.time()?.cast_signed()),
            OPCODE_DEADLINE_SECONDS => {
                self.deadline_ms = deadline(i64::from(i32::from_le_bytes(input.fixed()?)) * 1000);
            }
            OPCODE_DATABASE => {
                let number = input.number()?.try_into();
                self.database = number.map_err(|_| Problem::Damaged("invalid database"))?;
            }
            ..=TYPE_ARRAY => return Ok(self.read_key(encoding)?.map(Item::Key)),
            _ => return Err(Problem::unknown_type(encoding)),
        }
        Ok(None)
    }

    /// Returns `None` for an empty collection, which old servers have written and all servers skip.
    fn read_key(&mut self, encoding: Encoding) -> Result<Option<Key>, Problem> {
        let input = &mut self.input;
        self.name = Some(input.string()?);
        let value = match unsupported::skip_value(input, encoding)? {
            Some(description) => Value::Unsupported(description),
            None if encoding.family() == Some(Family::String) => Value::String(input.string()?),
            None => Value::Collection(Payload::read(input, encoding)?),
        };
        let (name, deadline_ms) = (self.name.take().unwrap_or_default(), self.deadline_ms.take());
        let is_empty = matches!(&value, Value::Collection(it) if it.is_empty());
        let entry = self.entry.take();
        Ok((!is_empty).then_some(Key { database: self.database, name, deadline_ms, value, entry }))
    }
}

fn deadline(millis: i64) -> Option<u64> {
    (millis != -1).then_some(millis.max(0).cast_unsigned())
}
