//! A source of bytes with its position, and the numbers and strings of RDB.

use std::io::{BufRead, ErrorKind};

use crate::error::{Problem, require};

pub(crate) const BUFFER_BYTES: usize = 64 << 10;
/// Four times the default limit of Redis. The decompressor has positions of 31 bits.
pub(crate) const STRING_BYTES_MAX: u64 = i32::MAX as u64;
/// The best possible compression: a reference of 3 bytes stands for at most 264 bytes.
const LZF_RATIO_MAX: u64 = 88;

pub(crate) struct Input<R> {
    reader: R,
    pub(crate) offset: u64,
    /// If present, it gets a copy of all bytes.
    pub(crate) recorded: Option<Vec<u8>>,
}

impl<R: BufRead> Input<R> {
    pub(crate) const fn new(reader: R) -> Self {
        Self { reader, offset: 0, recorded: None }
    }

    /// The next byte, unless the input has ended.
    pub(crate) fn peek(&mut self) -> Result<Option<u8>, Problem> {
        loop {
            match self.reader.fill_buf() {
                Ok(bytes) => return Ok(bytes.first().copied()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(Problem::Io(error)),
            }
        }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Problem> {
        self.reader.read_exact(bytes).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => Problem::Truncated,
            _ => Problem::Io(error),
        })?;
        self.offset += bytes.len() as u64;
        if let Some(recorded) = &mut self.recorded {
            recorded.extend_from_slice(bytes);
        }
        Ok(())
    }

    pub(crate) fn fixed<const COUNT: usize>(&mut self) -> Result<[u8; COUNT], Problem> {
        let mut bytes = [0; COUNT];
        self.fill(&mut bytes).map(|()| bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Problem> {
        self.fixed().map(|[byte]| byte)
    }

    /// The memory grows as the bytes arrive.
    pub(crate) fn bytes(&mut self, count: u64) -> Result<Vec<u8>, Problem> {
        require(count <= STRING_BYTES_MAX, "a string has more than 2 GiB")?;
        let mut bytes = Vec::new();
        while bytes.len() < count as usize {
            let start = bytes.len();
            bytes.resize((count as usize).min(start + BUFFER_BYTES), 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    /// A time in milliseconds.
    pub(crate) fn time(&mut self) -> Result<u64, Problem> {
        self.fixed().map(u64::from_le_bytes)
    }

    /// A length, a count, or another unsigned number.
    pub(crate) fn number(&mut self) -> Result<u64, Problem> {
        self.byte().and_then(|first| self.number_after(first))
    }

    pub(crate) fn skip_numbers(&mut self, count: u64) -> Result<(), Problem> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    fn number_after(&mut self, first: u8) -> Result<u64, Problem> {
        Ok(match first {
            ..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first - 0x40, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.fixed()?).into(),
            0x81 => u64::from_be_bytes(self.fixed()?),
            _ => return Err(Problem::Damaged("invalid length")),
        })
    }

    pub(crate) fn string(&mut self) -> Result<Vec<u8>, Problem> {
        let number: i32 = match self.byte()? {
            0xc0 => i8::from_le_bytes(self.fixed()?).into(),
            0xc1 => i16::from_le_bytes(self.fixed()?).into(),
            0xc2 => i32::from_le_bytes(self.fixed()?),
            0xc3 => return self.compressed_string(),
            first => return self.number_after(first).and_then(|length| self.bytes(length)),
        };
        Ok(number.to_string().into_bytes())
    }

    fn compressed_string(&mut self) -> Result<Vec<u8>, Problem> {
        const INVALID: &str = "invalid compressed string";
        let (compressed_length, length) = (self.number()?, self.number()?);
        let compressed = self.bytes(compressed_length)?;
        require(length <= STRING_BYTES_MAX.min(compressed_length * LZF_RATIO_MAX), INVALID)?;
        let string = lzf::decompress(&compressed, length as usize).ok();
        string.filter(|it| it.len() as u64 == length).ok_or(Problem::Damaged(INVALID))
    }
}

/// A number in decimal digits.
pub(crate) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
