//! Readers for the compact encodings of Redis, and a writer for listpacks. Each is one string of a payload.
//!
//! ```text
//! intset     bytes per number u32, count u32, number*
//! ziplist    bytes u32, offset of the last entry u32, count u16, (length of the previous entry, element)*, 0xff
//! listpack   bytes u32, count u16, (element, length of the element)*, 0xff
//! ```
//! Numbers are little-endian. A count of 65,535 means that it is unknown. Fields that are only needed to read
//! backwards are skipped.

use std::borrow::Cow;

use crate::{Malformed, Slice, Source};

const END: u8 = 0xff;
const UNKNOWN_COUNT: u16 = u16::MAX;
const INVALID: Malformed = Malformed::Invalid("invalid ziplist, listpack or intset");

/// A compact encoding.
#[derive(Clone, Copy)]
pub enum Format {
    /// A set of integers.
    Intset,
    /// Until Redis 6.2.
    Ziplist,
    /// From Redis 7.0, and in all streams.
    Listpack,
}

/// The remaining elements of an encoded string. Each method fails if the string is invalid.
pub struct CompactReader<'a> {
    format: Format,
    fields: Slice<'a>,
    /// Size of a number of an intset.
    number_bytes: usize,
    count: Option<u32>,
}

impl<'a> CompactReader<'a> {
    /// Reads the header.
    pub fn new(format: Format, bytes: &'a [u8]) -> Result<Self, Malformed> {
        Self::after_header(format, bytes).map_err(|_| INVALID)
    }

    fn after_header(format: Format, bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut fields = Slice(bytes);
        let size = u32::from_le_bytes(fields.fixed()?) as usize;
        if let Format::Intset = format {
            let count = Some(u32::from_le_bytes(fields.fixed()?));
            let reader = Self { format, fields, number_bytes: size, count };
            return [2, 4, 8].contains(&size).then_some(reader).ok_or(INVALID);
        }
        if let Format::Ziplist = format {
            fields.take(size_of::<u32>())?;
        }
        let count = Some(u16::from_le_bytes(fields.fixed()?)).filter(|&it| it != UNKNOWN_COUNT);
        let elements =
            fields.0.strip_suffix(&[END]).filter(|_| size == bytes.len()).ok_or(INVALID)?;
        Ok(Self { format, fields: Slice(elements), number_bytes: 0, count: count.map(u32::from) })
    }

    /// The next element, unless all were read. A number is returned as text.
    pub fn read(&mut self) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        if self.fields.0.is_empty() {
            return if self.count.unwrap_or(0) == 0 { Ok(None) } else { Err(INVALID) };
        }
        self.count = self.count.map(|count| count.checked_sub(1).ok_or(INVALID)).transpose()?;
        let element = match self.format {
            Format::Intset => self.number(self.number_bytes),
            Format::Ziplist => self.ziplist_entry(),
            Format::Listpack => self.listpack_entry(),
        };
        // The string is complete, so it is not the value that is truncated.
        element.map(Some).map_err(|_| INVALID)
    }

    /// The next element, which must exist.
    pub fn require(&mut self) -> Result<Cow<'a, [u8]>, Malformed> {
        self.read()?.ok_or(INVALID)
    }

    fn ziplist_entry(&mut self) -> Result<Cow<'a, [u8]>, Malformed> {
        match self.fields.byte()? {
            END => return Err(INVALID),
            0xfe => drop(self.fields.take(size_of::<u32>())?),
            _ => {}
        }
        let length = match self.fields.byte()? {
            length @ ..0x40 => length.into(),
            high @ 0x40..0x80 => u16::from_be_bytes([high - 0x40, self.fields.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.fields.fixed()?) as usize,
            0xc0 => return self.number(2),
            0xd0 => return self.number(4),
            0xe0 => return self.number(8),
            0xf0 => return self.number(3),
            small @ 0xf1..0xfe => return Ok(text_of((small - 0xf1).into())),
            0xfe => return self.number(1),
            _ => return Err(INVALID),
        };
        self.string(length)
    }

    fn listpack_entry(&mut self) -> Result<Cow<'a, [u8]>, Malformed> {
        let before = self.fields.0.len();
        let element = match self.fields.byte()? {
            small @ ..0x80 => text_of(small.into()),
            length @ 0x80..0xc0 => self.string((length - 0x80).into())?,
            high @ 0xc0..0xe0 => {
                // The shifts extend the sign of 13 bits.
                text_of((i16::from_be_bytes([high, self.fields.byte()?]) << 3 >> 3).into())
            }
            high @ 0xe0..0xf0 => {
                let length = u16::from_be_bytes([high - 0xe0, self.fields.byte()?]);
                self.string(length.into())?
            }
            0xf0 => {
                let length = u32::from_le_bytes(self.fields.fixed()?);
                self.string(length as usize)?
            }
            0xf1 => self.number(2)?,
            0xf2 => self.number(3)?,
            0xf3 => self.number(4)?,
            0xf4 => self.number(8)?,
            _ => return Err(INVALID),
        };
        // The length has seven bits in each byte. For the largest one of each size, a zero may come first.
        let length = before - self.fields.0.len();
        let has_zero = self.fields.0.first() == Some(&0);
        self.fields.take(length.ilog2() as usize / 7 + 1 + usize::from(has_zero))?;
        Ok(element)
    }

    fn string(&mut self, length: usize) -> Result<Cow<'a, [u8]>, Malformed> {
        self.fields.take(length).map(Cow::Borrowed)
    }

    /// A signed number of 1 to 8 bytes.
    fn number(&mut self, length: usize) -> Result<Cow<'a, [u8]>, Malformed> {
        let mut bytes = [0; 8];
        bytes[8 - length..].copy_from_slice(self.fields.take(length)?);
        Ok(text_of(i64::from_le_bytes(bytes) >> (64 - 8 * length)))
    }
}

fn text_of(number: i64) -> Cow<'static, [u8]> {
    itoa::Buffer::new().format(number).as_bytes().to_vec().into()
}

/// A listpack under construction.
pub struct ListpackWriter {
    bytes: Vec<u8>,
    count: usize,
    needs_redis_8_8: bool,
}

impl Default for ListpackWriter {
    fn default() -> Self {
        Self { bytes: vec![0; Self::HEADER_BYTES], count: 0, needs_redis_8_8: false }
    }
}

impl ListpackWriter {
    const HEADER_BYTES: usize = size_of::<u32>() + size_of::<u16>();

    /// The number of elements so far.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Returns true if an element has the largest length that two or more bytes can express. Earlier servers expect one
    /// more byte for it. No form is valid for both, and a server aborts when it reads the other one.
    pub const fn needs_redis_8_8(&self) -> bool {
        self.needs_redis_8_8
    }

    /// Numbers above `i64::MAX` become negative.
    pub fn push_number(&mut self, number: u64) {
        let (number, bytes) = (number.cast_signed(), number.to_le_bytes());
        match number {
            0..0x80 => self.push(&[], &bytes[..1]),
            _ if i16::try_from(number).is_ok() => self.push(&[0xf1], &bytes[..2]),
            _ if i32::try_from(number).is_ok() => self.push(&[0xf3], &bytes[..4]),
            _ => self.push(&[0xf4], &bytes),
        }
    }

    /// Appends a string.
    pub fn push_string(&mut self, string: &[u8]) {
        let [a, b, c, d] = (string.len() as u32).to_le_bytes();
        match string.len() {
            ..0x40 => self.push(&[0x80 | a], string),
            0x40..0x1000 => self.push(&[0xe0 | b, a], string),
            _ => self.push(&[0xf0, a, b, c, d], string),
        }
    }

    /// Returns `None` if the listpack has 4 GiB or more.
    pub fn finish(mut self) -> Option<Vec<u8>> {
        self.bytes.push(END);
        let size = u32::try_from(self.bytes.len()).ok()?.to_le_bytes();
        let count = u16::try_from(self.count).unwrap_or(UNKNOWN_COUNT).to_le_bytes();
        self.bytes[..Self::HEADER_BYTES].copy_from_slice(&[&size[..], &count].concat());
        Some(self.bytes)
    }

    fn push(&mut self, head: &[u8], body: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(body);
        let length = head.len() + body.len();
        let highest = length.ilog2() / 7;
        self.needs_redis_8_8 |= highest > 0 && (length + 1).ilog2() / 7 > highest;
        self.bytes.push((length >> (7 * highest)) as u8);
        self.bytes.extend((0..highest).rev().map(|at| (length >> (7 * at)) as u8 | 0x80));
        self.count += 1;
    }
}
