//! Reads the commands of an append-only file: arrays of strings in RESP, and annotations that start with `#`.
//!
//! The file has no checksum, so its framing is checked more strictly than the requests of clients: their decoder would
//! read damaged bytes as an inline command.

use std::io::{BufReader, Read};

use scatterhoard_rdb::Source;

use crate::input::{BUFFER_BYTES, Input, STRING_BYTES_MAX};
use crate::{Problem, ReadError};

const MALFORMED: Problem = Problem::DamagedCommand("the bytes are not a command");

/// The name and the arguments of a command.
type Words = Vec<Vec<u8>>;

/// A reader of commands.
pub struct CommandReader<R>(Input<BufReader<R>>);

impl<R: Read> CommandReader<R> {
    /// A reader for bytes without a dump at their start.
    pub fn new(reader: R) -> Self {
        Self(Input::new(BufReader::with_capacity(BUFFER_BYTES, reader)))
    }

    pub(crate) const fn from_input(input: Input<BufReader<R>>) -> Self {
        Self(input)
    }

    /// The number of bytes before the next command.
    pub const fn offset(&self) -> u64 {
        self.0.offset
    }

    /// The next command, or all commands of the next transaction. Each has at least one word. `None` at the end.
    ///
    /// # Errors
    /// The bytes are damaged, or end within the command or transaction.
    pub fn read(&mut self) -> Result<Option<Vec<Words>>, ReadError> {
        let offset = self.offset();
        self.read_atomic().map_err(|problem| match problem {
            Problem::Truncated => Problem::IncompleteCommand.at(offset),
            problem => problem.at(offset),
        })
    }

    fn read_atomic(&mut self) -> Result<Option<Vec<Words>>, Problem> {
        let is_named = |words: &Words, name: &[u8]| words[0].eq_ignore_ascii_case(name);
        let Some(first) = self.read_command()? else { return Ok(None) };
        if !is_named(&first, b"multi") {
            return Ok(Some(vec![first]));
        }
        let mut commands = Vec::new();
        loop {
            match self.read_command()?.ok_or(Problem::Truncated)? {
                words if is_named(&words, b"exec") => return Ok(Some(commands)),
                words => commands.push(words),
            }
        }
    }

    fn read_command(&mut self) -> Result<Option<Words>, Problem> {
        while self.0.peek()? == Some(b'#') {
            self.skip_annotation()?;
        }
        if self.0.peek()?.is_none() {
            return Ok(None);
        }
        let mut words = Vec::new();
        for _ in 0..self.read_header(b'*')? {
            let length = self.read_header(b'$')?;
            words.push(self.0.bytes(length)?);
            self.expect(b"\r\n")?;
        }
        if words.is_empty() { Err(MALFORMED) } else { Ok(Some(words)) }
    }

    fn skip_annotation(&mut self) -> Result<(), Problem> {
        while self.0.byte()? != b'\n' {}
        Ok(())
    }

    fn read_header(&mut self, marker: u8) -> Result<u64, Problem> {
        self.expect(&[marker])?;
        let mut number = None;
        loop {
            match (self.0.byte()?, number.unwrap_or(0)) {
                (_, too_large) if too_large > STRING_BYTES_MAX => return Err(MALFORMED),
                (digit @ b'0'..=b'9', before) => {
                    number = Some(before * 10 + u64::from(digit - b'0'))
                }
                (b'\r', _) => return self.expect(b"\n").and(number.ok_or(MALFORMED)),
                _ => return Err(MALFORMED),
            }
        }
    }

    fn expect(&mut self, bytes: &[u8]) -> Result<(), Problem> {
        bytes.iter().try_for_each(|&byte| (self.0.byte()? == byte).then_some(()).ok_or(MALFORMED))
    }
}
