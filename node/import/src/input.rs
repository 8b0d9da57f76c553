//! A source of bytes with its position.

use std::io::{BufRead, ErrorKind};

use scatterhoard_rdb::Source;

use crate::error::{Problem, require};

pub(crate) const BUFFER_BYTES: usize = 64 << 10;
/// Four times the default limit of Redis.
pub(crate) const STRING_BYTES_MAX: u64 = i32::MAX as u64;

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
}

impl<R: BufRead> Source for Input<R> {
    type Bytes = Vec<u8>;
    type Error = Problem;

    fn fixed<const COUNT: usize>(&mut self) -> Result<[u8; COUNT], Problem> {
        let mut bytes = [0; COUNT];
        self.fill(&mut bytes).map(|()| bytes)
    }

    /// The memory grows as the bytes arrive.
    fn bytes(&mut self, count: u64) -> Result<Vec<u8>, Problem> {
        require(count <= STRING_BYTES_MAX, "a string has more than 2 GiB")?;
        let mut bytes = Vec::new();
        while bytes.len() < count as usize {
            let start = bytes.len();
            bytes.resize((count as usize).min(start + BUFFER_BYTES), 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }
}

/// A number in decimal digits.
pub(crate) fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
