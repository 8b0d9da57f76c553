//! The source of a parser, and the numbers and strings of RDB.
//!
//! ```text
//! string   length, bytes | integer marker, integer | LZF marker, compressed length, length, bytes
//! ```

use std::borrow::Cow;
use std::ops::Deref;

use crate::number::parse_integer;

const LENGTH_14: u8 = 0x40;
const LENGTH_32: u8 = 0x80;
const LENGTH_64: u8 = 0x81;
const INTEGER_8: u8 = 0xc0;
const INTEGER_16: u8 = 0xc1;
const INTEGER_32: u8 = 0xc2;
/// The first byte of a compressed string.
pub const LZF: u8 = 0xc3;

/// The decompressor has positions of 31 bits.
const LZF_BYTES_MAX: u64 = i32::MAX as u64;
const INVALID_LZF: &str = "invalid compressed string";

/// The best possible compression: a reference of 3 bytes stands for at most 264 bytes.
pub const LZF_RATIO_MAX: usize = 88;

/// The reason why bytes are not a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// They end within it.
    #[error("the value is truncated")]
    Truncated,
    /// The text names the fault.
    #[error("{0}")]
    Invalid(&'static str),
}

pub(crate) fn require(is_valid: bool, otherwise: &'static str) -> Result<(), Malformed> {
    is_valid.then_some(()).ok_or(Malformed::Invalid(otherwise))
}

/// Work or memory that the parser is about to spend.
#[derive(Clone, Copy, Debug)]
pub enum Cost {
    /// The length of a string, before it is decompressed.
    String(usize),
    /// The announced number of elements or nodes of a collection.
    Parts(usize),
    /// A number of entries, groups, consumers or pending entries of a stream. Deleted entries count.
    Records(usize),
    /// The length of a name or a value in a stream. A shared name counts for its node, and for each entry.
    Text(usize),
}

/// Bytes in memory or from a file, and the limits of their content.
pub trait Source {
    /// Borrowed if possible.
    type Bytes: Deref<Target = [u8]> + From<Vec<u8>> + Into<Vec<u8>>;
    /// Also for failures of the source, and for its limits.
    type Error: From<Malformed>;

    /// The next bytes. `count` may be far more than the source has.
    fn bytes(&mut self, count: u64) -> Result<Self::Bytes, Self::Error>;

    /// The next few bytes.
    fn fixed<const COUNT: usize>(&mut self) -> Result<[u8; COUNT], Self::Error>;

    /// Ends the parser with an error if a limit is exceeded.
    fn admit(&mut self, _cost: Cost) -> Result<(), Self::Error> {
        Ok(())
    }

    /// The next byte.
    fn byte(&mut self) -> Result<u8, Self::Error> {
        self.fixed().map(|[byte]| byte)
    }

    /// A time in milliseconds.
    fn time(&mut self) -> Result<u64, Self::Error> {
        self.fixed().map(u64::from_le_bytes)
    }

    /// A length, a count, or another unsigned number.
    fn number(&mut self) -> Result<u64, Self::Error> {
        self.byte().and_then(|first| number_after(self, first))
    }

    /// Skips this many of [`Self::number`].
    fn skip_numbers(&mut self, count: u64) -> Result<(), Self::Error> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// A string that is neither decompressed nor admitted yet.
    fn raw_string(&mut self) -> Result<RawString<Self::Bytes>, Self::Error> {
        let number: i32 = match self.byte()? {
            INTEGER_8 => i8::from_le_bytes(self.fixed()?).into(),
            INTEGER_16 => i16::from_le_bytes(self.fixed()?).into(),
            INTEGER_32 => i32::from_le_bytes(self.fixed()?),
            LZF => {
                let (compressed_length, length) = (self.number()?, self.number()?);
                let bytes = self.bytes(compressed_length)?;
                let length_max = LZF_BYTES_MAX.min(compressed_length * LZF_RATIO_MAX as u64);
                require(length <= length_max, INVALID_LZF)?;
                return Ok(RawString { bytes, expanded_length: Some(length as usize) });
            }
            first => {
                let bytes = number_after(self, first).and_then(|length| self.bytes(length))?;
                return Ok(RawString { bytes, expanded_length: None });
            }
        };
        Ok(RawString { bytes: number.to_string().into_bytes().into(), expanded_length: None })
    }

    /// A string. An integer is returned as text.
    fn string(&mut self) -> Result<Self::Bytes, Self::Error> {
        let string = self.raw_string()?;
        self.admit(Cost::String(string.length()))?;
        Ok(string.expand()?)
    }
}

fn number_after<S: Source + ?Sized>(source: &mut S, first: u8) -> Result<u64, S::Error> {
    Ok(match first {
        ..LENGTH_14 => first.into(),
        LENGTH_14..LENGTH_32 => u16::from_be_bytes([first - LENGTH_14, source.byte()?]).into(),
        LENGTH_32 => u32::from_be_bytes(source.fixed()?).into(),
        LENGTH_64 => u64::from_be_bytes(source.fixed()?),
        _ => return Err(Malformed::Invalid("invalid length").into()),
    })
}

/// A string whose length can be checked before its memory is allocated.
pub struct RawString<B> {
    bytes: B,
    /// Present if `bytes` are compressed.
    expanded_length: Option<usize>,
}

impl<B: Deref<Target = [u8]> + From<Vec<u8>>> RawString<B> {
    /// The length of the result of [`Self::expand`].
    pub fn length(&self) -> usize {
        self.expanded_length.unwrap_or(self.bytes.len())
    }

    /// Decompresses it if necessary.
    pub fn expand(self) -> Result<B, Malformed> {
        let Some(length) = self.expanded_length else { return Ok(self.bytes) };
        let string = lzf::decompress(&self.bytes, length).ok().filter(|it| it.len() == length);
        string.map(B::from).ok_or(Malformed::Invalid(INVALID_LZF))
    }
}

/// The remaining bytes of a source in memory, without limits.
pub struct Slice<'a>(pub &'a [u8]);

impl<'a> Slice<'a> {
    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..count).ok_or(Malformed::Truncated)
    }
}

impl<'a> Source for Slice<'a> {
    type Bytes = Cow<'a, [u8]>;
    type Error = Malformed;

    #[inline]
    fn bytes(&mut self, count: u64) -> Result<Cow<'a, [u8]>, Malformed> {
        self.take(count.try_into().unwrap_or(usize::MAX)).map(Cow::Borrowed)
    }

    fn fixed<const COUNT: usize>(&mut self) -> Result<[u8; COUNT], Malformed> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.0 = rest;
        Ok(*taken)
    }
}

/// Appends a string, without compression.
pub fn put_string(out: &mut Vec<u8>, string: &[u8]) {
    if let Some(number) = parse_integer(string).and_then(|it| i32::try_from(it).ok()) {
        let (marker, bytes) = match number {
            _ if i8::try_from(number).is_ok() => (INTEGER_8, 1),
            _ if i16::try_from(number).is_ok() => (INTEGER_16, 2),
            _ => (INTEGER_32, 4),
        };
        out.push(marker);
        return out.extend_from_slice(&number.to_le_bytes()[..bytes]);
    }
    put_length(out, string.len() as u64);
    out.extend_from_slice(string);
}

/// Appends a length, a count, or another unsigned number.
#[inline]
pub fn put_length(out: &mut Vec<u8>, length: u64) {
    match length {
        ..0x40 => out.push(length as u8),
        0x40..0x4000 => out.extend([LENGTH_14 | (length >> 8) as u8, length as u8]),
        0x4000..0x1_0000_0000 => {
            out.extend([LENGTH_32].into_iter().chain((length as u32).to_be_bytes()))
        }
        _ => out.extend([LENGTH_64].into_iter().chain(length.to_be_bytes())),
    }
}
