//! Incremental decoder for requests in a byte stream. It stores its position in an incomplete command, so
//! that the cost of a stream does not depend on how it is split into reads.
//!
//! The decoder accepts the same deviations as Redis: the byte after the carriage return of a header and the
//! two bytes after an argument are not checked, a negative count is an empty command, and an inline command
//! may end with a bare line feed. Unlike in Redis, a NUL byte in a line does not hide the end of that line.

use std::fmt;

use memchr::memchr;

use crate::args::{ArgRange, Args};
use crate::inline::{self, ArgSource};
use crate::limits::{AuthState, Limits};
use crate::number;

/// Decodes requests from a client's byte stream. One per connection.
#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    /// Number of decoded bytes of the command at the start of the buffer.
    position: usize,
    /// Number of bytes after `position` that were already searched for the end of the current line.
    line_searched: usize,
    /// Number of missing arguments; 0 before the command's header.
    args_left: usize,
    /// Length of the argument at `position`, if its header is decoded.
    bulk_bytes: Option<usize>,
    /// The arguments decoded so far.
    ranges: Vec<ArgRange>,
    /// The arguments of a quoted inline command, without quotes and escapes.
    unquoted: Vec<u8>,
    /// The number in a header that has caused an error.
    rejected_length: Option<i64>,
    #[cfg(test)]
    bytes_examined: usize,
}

/// Result of decoding the start of a buffer.
#[derive(Debug)]
pub enum Decoded<'a> {
    /// A complete command. The next call must start after its [`Request::bytes_consumed`].
    Request(Request<'a>),
    /// No complete command yet. The next call must start after `bytes_consumed`, with more bytes.
    Incomplete {
        /// Bytes of empty commands at the start of the buffer. The caller must drop them.
        bytes_consumed: usize,
        /// Minimum number of further bytes before another call can make progress: ≥ 1. The client announces
        /// this number, up to [`Limits::bulk_bytes_max`], so reserve memory in steps as bytes arrive.
        bytes_needed: usize,
    },
}

/// A received command.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    args: Args<'a>,
    bytes_consumed: usize,
}

impl<'a> Request<'a> {
    /// The command's name and its arguments; never empty.
    #[must_use]
    pub fn args(&self) -> Args<'a> {
        self.args
    }

    /// Number of bytes up to the end of this command, including empty commands before it.
    #[must_use]
    pub fn bytes_consumed(&self) -> usize {
        self.bytes_consumed
    }
}

/// A fatal protocol error in a stream of requests. The client receives this text with the code `ERR`, and its
/// connection is closed. Commands decoded before it are not affected. The texts are those of Redis 7.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The number of arguments is not a number, or is above [`Limits::args_count_max`].
    #[error("Protocol error: invalid multibulk length")]
    InvalidMultibulkLength,
    /// More arguments than permitted before authentication.
    #[error("Protocol error: unauthenticated multibulk length")]
    UnauthenticatedMultibulkLength,
    /// An argument's header does not start with `$`.
    #[error("Protocol error: expected '$', got '{}'", EscapedByte(*.got))]
    ExpectedBulk {
        /// The first byte of the header.
        got: u8,
    },
    /// The length of an argument is not a number, is negative, or is above [`Limits::bulk_bytes_max`].
    #[error("Protocol error: invalid bulk length")]
    InvalidBulkLength,
    /// A longer argument than permitted before authentication.
    #[error("Protocol error: unauthenticated bulk length")]
    UnauthenticatedBulkLength,
    /// An inline command has an unclosed quote, or a closing quote inside a word.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// An inline command is longer than [`Limits::inline_bytes_max`].
    #[error("Protocol error: too big inline request")]
    TooBigInline,
    /// The header with the number of arguments is longer than [`Limits::inline_bytes_max`].
    #[error("Protocol error: too big mbulk count string")]
    TooBigMultibulkHeader,
    /// The header with the length of an argument is longer than [`Limits::inline_bytes_max`].
    #[error("Protocol error: too big bulk count string")]
    TooBigBulkHeader,
    /// The command would be longer than [`Limits::request_bytes_max`]. Redis has no such text: it closes such
    /// connections (`client-query-buffer-limit`) without an error.
    #[error("Protocol error: too big request")]
    TooBigRequest,
}

/// A byte in an error text. Like Redis, it replaces a line break with a space. Unlike Redis, it escapes
/// everything that is not printable ASCII, so that the text is a valid string.
struct EscapedByte(u8);

impl fmt::Display for EscapedByte {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            b'\r' | b'\n' => f.write_str(" "),
            printable @ b' '..=b'~' => write!(f, "{}", char::from(printable)),
            other => write!(f, "\\x{other:02x}"),
        }
    }
}

/// Result of one decoding step at the start of the buffer.
enum Progress {
    Request { source: ArgSource, bytes: usize },
    Empty { bytes: usize },
    Incomplete { bytes: usize },
}

/// A complete or incomplete header line.
enum Header {
    Complete { number: Option<i64>, bytes: usize },
    Partial,
}

impl Decoder {
    /// Maximum capacity of the ranges and the scratch buffer that is kept after a command, so that one large
    /// command does not occupy memory for the rest of the connection.
    const SCRATCH_KEPT_MAX: usize = 1024;

    /// Length of a carriage return and a line feed.
    const LINE_END_BYTES: usize = 2;

    /// Creates a decoder for a new stream.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            limits: clamped(limits),
            position: 0,
            line_searched: 0,
            args_left: 0,
            bulk_bytes: None,
            ranges: Vec::new(),
            unquoted: Vec::new(),
            rejected_length: None,
            #[cfg(test)]
            bytes_examined: 0,
        }
    }

    /// Changes the limits, starting with the next header, even within a command.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = clamped(limits);
    }

    /// Decodes the command at the start of the buffer.
    ///
    /// The buffer must start after the bytes consumed by the last call, and have at least the rest of its
    /// bytes. Memory is allocated in proportion to the bytes in the buffer, not to the lengths in the
    /// headers.
    ///
    /// # Errors
    /// The stream is unusable, because the start of the next command is unknown. The same bytes return the
    /// same error again.
    pub fn decode<'a>(&'a mut self, buffer: &'a [u8]) -> Result<Decoded<'a>, ProtocolError> {
        let mut head = 0;
        loop {
            let bytes = &buffer[head..];
            if self.args_left == 0 {
                self.clear_args();
            }
            let progress = match bytes.first() {
                None => Progress::Incomplete { bytes: 1 },
                Some(b'*') => self.array(bytes)?,
                Some(_) => self.inline(bytes)?,
            };
            match progress {
                Progress::Request { source, bytes: consumed } => {
                    let bytes = match source {
                        ArgSource::Line => bytes,
                        ArgSource::Unquoted => &self.unquoted,
                    };
                    let args = Args::new(bytes, &self.ranges);
                    let bytes_consumed = head + consumed;
                    return Ok(Decoded::Request(Request { args, bytes_consumed }));
                }
                Progress::Empty { bytes } => head += bytes,
                Progress::Incomplete { bytes: bytes_needed } => {
                    return Ok(Decoded::Incomplete { bytes_consumed: head, bytes_needed });
                }
            }
        }
    }

    /// After an error about a length: the announced number of bytes or arguments, if it was valid but above a limit.
    #[must_use]
    pub fn rejected_length(&self) -> Option<usize> {
        usize::try_from(self.rejected_length?).ok()
    }

    /// The size of its allocations.
    #[must_use]
    #[inline]
    pub fn held_bytes(&self) -> usize {
        self.ranges.capacity() * size_of::<ArgRange>() + self.unquoted.capacity()
    }

    /// Frees the memory that an incomplete command does not need.
    pub fn shrink_to_fit(&mut self) {
        if self.args_left == 0 {
            self.ranges.clear();
        }
        self.ranges.shrink_to_fit();
        self.unquoted = Vec::new();
    }

    fn clear_args(&mut self) {
        self.ranges.clear();
        if self.ranges.capacity() > Self::SCRATCH_KEPT_MAX {
            self.ranges.shrink_to(Self::SCRATCH_KEPT_MAX);
        }
        if self.unquoted.capacity() > Self::SCRATCH_KEPT_MAX {
            self.unquoted = Vec::new();
        }
    }

    /// Decodes an array of bulk strings: `*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`.
    fn array(&mut self, bytes: &[u8]) -> Result<Progress, ProtocolError> {
        if self.args_left == 0 {
            match self.header(bytes, ProtocolError::TooBigMultibulkHeader)? {
                Header::Partial => return Ok(Progress::Incomplete { bytes: 1 }),
                Header::Complete { number, bytes } => {
                    let count =
                        self.args_count(number).inspect_err(|_| self.rejected_length = number)?;
                    if count == 0 {
                        return Ok(Progress::Empty { bytes });
                    }
                    self.args_left = count;
                    self.position = bytes;
                }
            }
        }
        while self.args_left > 0 {
            let bulk_bytes = match self.bulk_bytes {
                Some(bulk_bytes) => bulk_bytes,
                None => match self.bulk_header(&bytes[self.position..])? {
                    Some(bulk_bytes) => bulk_bytes,
                    None => return Ok(Progress::Incomplete { bytes: 1 }),
                },
            };
            let end = self.position + bulk_bytes;
            let next = end + Self::LINE_END_BYTES;
            if bytes.len() < next {
                self.bulk_bytes = Some(bulk_bytes);
                return Ok(Progress::Incomplete { bytes: next - bytes.len() });
            }
            self.ranges.push(ArgRange::new(self.position..end));
            self.bulk_bytes = None;
            self.position = next;
            self.args_left -= 1;
        }
        let bytes = std::mem::take(&mut self.position);
        Ok(Progress::Request { source: ArgSource::Line, bytes })
    }

    /// Decodes the header at `position`, returns its length and advances `position`. Returns `None` if the
    /// header is incomplete.
    #[inline]
    fn bulk_header(&mut self, line: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let Header::Complete { number, bytes } =
            self.header(line, ProtocolError::TooBigBulkHeader)?
        else {
            return Ok(None);
        };
        if line[0] != b'$' {
            return Err(ProtocolError::ExpectedBulk { got: line[0] });
        }
        let bulk_bytes = self.bulk_bytes(number).inspect_err(|_| self.rejected_length = number)?;
        let next = self.position + bytes + bulk_bytes + Self::LINE_END_BYTES;
        if next > self.limits.request_bytes_max {
            return Err(ProtocolError::TooBigRequest);
        }
        self.position += bytes;
        Ok(Some(bulk_bytes))
    }

    fn args_count(&self, number: Option<i64>) -> Result<usize, ProtocolError> {
        let number = number.ok_or(ProtocolError::InvalidMultibulkLength)?;
        let count = usize::try_from(number.max(0)).unwrap_or(usize::MAX);
        if count > self.limits.args_count_max {
            return Err(ProtocolError::InvalidMultibulkLength);
        }
        match self.limits.auth_state {
            AuthState::Unauthenticated if count > AuthState::UNAUTHENTICATED_ARGS_COUNT_MAX => {
                Err(ProtocolError::UnauthenticatedMultibulkLength)
            }
            AuthState::Unauthenticated | AuthState::Authenticated => Ok(count),
        }
    }

    fn bulk_bytes(&self, number: Option<i64>) -> Result<usize, ProtocolError> {
        let bytes = number
            .and_then(|number| usize::try_from(number).ok())
            .filter(|&bytes| bytes <= self.limits.bulk_bytes_max)
            .ok_or(ProtocolError::InvalidBulkLength)?;
        match self.limits.auth_state {
            AuthState::Unauthenticated if bytes > AuthState::UNAUTHENTICATED_BULK_BYTES_MAX => {
                Err(ProtocolError::UnauthenticatedBulkLength)
            }
            AuthState::Unauthenticated | AuthState::Authenticated => Ok(bytes),
        }
    }

    /// Decodes the header at the start of `line`: a type, a number, a carriage return, and one byte of any
    /// value.
    #[inline(always)]
    fn header(&mut self, line: &[u8], too_big: ProtocolError) -> Result<Header, ProtocolError> {
        if let Some((number, bytes)) = short_header(line) {
            self.examined(bytes);
            self.line_searched = 0;
            return Ok(Header::Complete { number: Some(number), bytes });
        }
        self.examined(line.len().min(SHORT_DIGITS_MAX + 2));
        self.long_header(line, too_big)
    }

    /// Decodes unusual headers: incomplete, invalid, or very long.
    #[cold]
    fn long_header(
        &mut self,
        line: &[u8],
        too_big: ProtocolError,
    ) -> Result<Header, ProtocolError> {
        match self.line_end(b'\r', line).ok_or(too_big)? {
            Some(end) if end + 1 < line.len() => {
                self.line_searched = 0;
                Ok(Header::Complete {
                    number: number::parse(&line[1..end.max(1)]),
                    bytes: end + Self::LINE_END_BYTES,
                })
            }
            Some(_) | None => Ok(Header::Partial),
        }
    }

    /// Decodes an inline command: `GET k\r\n`.
    fn inline(&mut self, bytes: &[u8]) -> Result<Progress, ProtocolError> {
        let Some(end) = self.line_end(b'\n', bytes).ok_or(ProtocolError::TooBigInline)? else {
            return Ok(Progress::Incomplete { bytes: 1 });
        };
        self.line_searched = 0;
        self.examined(end);
        let line = bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]);
        let source = inline::split(line, &mut self.ranges, &mut self.unquoted)
            .map_err(|inline::UnbalancedQuotes| ProtocolError::UnbalancedQuotes)?;
        let bytes = end + 1;
        if self.ranges.is_empty() {
            Ok(Progress::Empty { bytes })
        } else {
            Ok(Progress::Request { source, bytes })
        }
    }

    /// The end of the line; `Some(None)` if the line is incomplete, `None` if it is too long. The search
    /// continues at the end of the last call's search in the same line.
    fn line_end(&mut self, last: u8, line: &[u8]) -> Option<Option<usize>> {
        let window = line.len().min(self.limits.inline_bytes_max + 1);
        let from = self.line_searched.min(window);
        match memchr(last, &line[from..window]) {
            Some(at) => {
                self.examined(at + 1);
                self.line_searched = from + at;
                Some(Some(from + at))
            }
            None if window > self.limits.inline_bytes_max => None,
            None => {
                self.examined(window - from);
                self.line_searched = window;
                Some(None)
            }
        }
    }

    #[cfg(test)]
    fn examined(&mut self, bytes: usize) {
        self.bytes_examined += bytes;
    }

    #[cfg(not(test))]
    #[inline]
    #[expect(clippy::unused_self, reason = "only the version for tests uses `self`")]
    fn examined(&mut self, _bytes: usize) {}
}

/// The first four words of the command at the start of `bytes`, and the length of that command. Missing words are
/// empty. For looking ahead: it checks less than a [`Decoder`], and returns `None` unless the command is complete and
/// has at most 32 words.
#[must_use]
#[inline]
pub fn peek_words(bytes: &[u8]) -> Option<([&[u8]; 4], usize)> {
    let (words_count @ 1..=32, mut end) = short_header(bytes)? else { return None };
    let mut words = [&bytes[..0]; 4];
    for index in 0..words_count as usize {
        let (length, header_bytes) = short_header(bytes.get(end..)?)?;
        let word = end + header_bytes..end + header_bytes + length as usize;
        end = word.end + Decoder::LINE_END_BYTES;
        if let Some(found) = words.get_mut(index) {
            *found = bytes.get(word)?;
        }
    }
    (end <= bytes.len()).then_some((words, end))
}

/// Limits all offsets to the range of a [`ArgRange`], and makes the limits consistent.
fn clamped(limits: Limits) -> Limits {
    let inline_bytes_max = limits.inline_bytes_max.clamp(LINE_BYTES_MIN, ArgRange::END_MAX / 2);
    let request_bytes_min = inline_bytes_max + Decoder::LINE_END_BYTES;
    Limits {
        inline_bytes_max,
        bulk_bytes_max: limits.bulk_bytes_max.min(ArgRange::END_MAX),
        request_bytes_max: limits.request_bytes_max.clamp(request_bytes_min, ArgRange::END_MAX),
        ..limits
    }
}

/// Minimum for the line limit, so that [`short_header`] need not check the limits.
const LINE_BYTES_MIN: usize = 32;

const _: () =
    assert!(SHORT_DIGITS_MAX + 2 <= LINE_BYTES_MIN, "short headers never exceed the limits");
const _: () = assert!(usize::BITS >= 64, "sums of a few limits do not overflow");

/// Maximum number of digits for the fast path. Nine digits cannot overflow, and are enough for 1 GB.
const SHORT_DIGITS_MAX: usize = 9;

/// Fast path for common headers, up to the byte after the carriage return. Returns `None` if the slow path is
/// needed.
///
/// Most headers have up to three digits and are recognized at once.
#[inline(always)]
fn short_header(line: &[u8]) -> Option<(i64, usize)> {
    match *line {
        [b'$' | b'*', ones @ b'0'..=b'9', b'\r', _, ..] => Some((i64::from(ones - b'0'), 4)),
        [b'$' | b'*', tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', _, ..] => {
            Some((i64::from(tens - b'0') * 10 + i64::from(ones - b'0'), 5))
        }
        [b'$', first @ b'1'..=b'9', tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'\r', _, ..] => {
            let rest = (tens - b'0') * 10 + (ones - b'0');
            Some((i64::from(first - b'0') * 100 + i64::from(rest), 6))
        }
        [b'$' | b'*', b'1'..=b'9', ..] => medium_header(line),
        _ => None,
    }
}

/// Decodes a header of up to [`SHORT_DIGITS_MAX`] digits, the first of which is not 0.
#[inline(never)]
fn medium_header(line: &[u8]) -> Option<(i64, usize)> {
    let mut number = 0;
    for (index, &byte) in line.iter().enumerate().take(SHORT_DIGITS_MAX + 2).skip(1) {
        let digit = byte.wrapping_sub(b'0');
        if digit < 10 {
            number = number * 10 + i64::from(digit);
        } else {
            let is_complete = byte == b'\r' && index + 1 < line.len();
            return is_complete.then_some((number, index + 2));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    type Command = Vec<Vec<u8>>;

    const UNAUTHENTICATED: Limits =
        Limits { auth_state: AuthState::Unauthenticated, ..Limits::DEFAULT };

    /// Decodes a stream: returns its commands, and the error or the number of remaining bytes.
    fn read(input: &[u8], limits: Limits) -> (Vec<Command>, Result<usize, ProtocolError>) {
        let mut decoder = Decoder::new(limits);
        let (mut commands, mut start) = (Vec::new(), 0);
        loop {
            match decoder.decode(&input[start..]) {
                Ok(Decoded::Request(request)) => {
                    commands.push(request.args().iter().map(<[u8]>::to_vec).collect());
                    start += request.bytes_consumed();
                }
                Ok(Decoded::Incomplete { bytes_consumed, .. }) => {
                    return (commands, Ok(input.len() - start - bytes_consumed));
                }
                Err(error) => return (commands, Err(error)),
            }
        }
    }

    fn words(commands: &[&str]) -> Vec<Command> {
        let command = |line: &&str| line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        commands.iter().map(command).collect()
    }

    /// Decodes a stream byte by byte. Returns the number of commands and the number of examined bytes.
    fn trickle(input: &[u8]) -> (usize, usize) {
        let mut decoder = Decoder::new(Limits::DEFAULT);
        let (mut commands, mut start) = (0, 0);
        for end in 1..=input.len() {
            match decoder.decode(&input[start..end]).unwrap() {
                Decoded::Request(request) => {
                    commands += 1;
                    start += request.bytes_consumed();
                }
                Decoded::Incomplete { bytes_consumed, .. } => start += bytes_consumed,
            }
        }
        assert_eq!(start, input.len(), "all input was consumed");
        (commands, decoder.bytes_examined)
    }

    #[test]
    fn peeking_finds_the_first_words_of_complete_commands_only() {
        let set = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nvv\r\n";
        assert_eq!(peek_words(&set.repeat(2)), Some(([&b"SET"[..], b"k", b"vv", b""], set.len())));
        assert!((0..set.len()).all(|end| peek_words(&set[..end]).is_none()));
        assert_eq!(peek_words(b"*1\r\n$4\r\nPING\r\n"), Some(([&b"PING"[..], b"", b"", b""], 14)));
    }

    #[test]
    fn all_forms_of_commands_are_decoded() {
        let check = |input: &str, commands: &[&str], left: usize| {
            let found = read(input.as_bytes(), Limits::DEFAULT);
            assert_eq!(found, (words(commands), Ok(left)), "{input:?}");
        };
        check("", &[], 0);
        check("*1\r\n$4\r\nPING\r\n", &["PING"], 0);
        check("*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\nGET k\n", &["GET k", "PING", "GET k"], 0);
        check("*2\r\n$4\r\nECHO\r\n$0\r\n\r\n", &["ECHO "], 0);
        check("*1\r\n$12\r\nabcdefghijkl\r\n", &["abcdefghijkl"], 0);
        check("*2\r\n$3\r\nGET\r\n$1\r\nk", &[], 18);
        check("*2\r\n$3\r\nGET\r\n$", &[], 14);
        check("PING\r\n*1\r\n$4\r\nPI", &["PING"], 10);
        check("PING", &[], 4);
        // Redis does not check these bytes either: the line feed, and the line end of an argument.
        check("*1\rx$4\ryPINGzz", &["PING"], 0);
        check("  GET\tk \r\r\n", &["GET k"], 0);
    }

    #[test]
    fn empty_commands_are_skipped() {
        for input in ["\r\n", "\n", " \r\n\r\n", "*0\r\n", "*-1\r\n*-9\r\n\n*0\r\n"] {
            let mut decoder = Decoder::new(Limits::DEFAULT);
            let Decoded::Incomplete { bytes_consumed, bytes_needed } =
                decoder.decode(input.as_bytes()).unwrap()
            else {
                panic!("{input:?} must not contain a command");
            };
            assert_eq!((bytes_consumed, bytes_needed), (input.len(), 1), "{input:?}");
        }
        assert_eq!(read(b"\n*0\r\n \nPING\n*0\r\n", Limits::DEFAULT), (words(&["PING"]), Ok(0)));
        assert_eq!(read(b"\r\n*0\r\n*1\r\n$4", Limits::DEFAULT), (vec![], Ok(6)));
    }

    #[test]
    fn error_texts_are_the_same_as_in_redis() {
        let limits = Limits { inline_bytes_max: 100, request_bytes_max: 1000, ..Limits::DEFAULT };
        let check = |limits: Limits, input: &str, text: &str| {
            let (_, result) = read(input.as_bytes(), limits);
            let error = result.expect_err(input);
            assert_eq!(error.to_string(), format!("Protocol error: {text}"), "{input:?}");
        };
        let counts = [
            "",
            "x",
            "+1",
            " 1",
            "1 ",
            "01",
            "-0",
            "1048577",
            "2147483648",
            "99999999999999999999",
        ];
        for count in counts {
            check(limits, &format!("*{count}\r\n"), "invalid multibulk length");
        }
        for bulk in ["", "x", "+1", " 1", "1 ", "00", "-1", "67108865", "99999999999999999999"] {
            check(limits, &format!("*1\r\n${bulk}\r\n"), "invalid bulk length");
        }
        check(limits, "*1\r\nx\r\n", "expected '$', got 'x'");
        check(limits, "*1\r\n\r\n", "expected '$', got ' '");
        check(limits, "*1\r\n*1\r\n", "expected '$', got '*'");
        check(limits, "*1\r\n\u{7f}1\r\n", "expected '$', got '\\x7f'");
        check(limits, "*3\r\n$3\r\nSET\r\n$1\r\nx\r\nfooz\r\n", "expected '$', got 'f'");
        check(limits, "SET k \"v\r\n", "unbalanced quotes in request");
        check(limits, "SET k 'v'x\r\n", "unbalanced quotes in request");
        check(limits, &"x".repeat(101), "too big inline request");
        check(limits, &format!("*{}", "1".repeat(100)), "too big mbulk count string");
        check(limits, &format!("*1\r\n${}", "1".repeat(100)), "too big bulk count string");
        check(limits, "*1\r\n$989\r\n", "too big request");
        let first = format!("*2\r\n$900\r\n{}\r\n", "x".repeat(900));
        check(limits, &format!("{first}$82\r\n"), "too big request");
        check(UNAUTHENTICATED, "*11\r\n", "unauthenticated multibulk length");
        check(UNAUTHENTICATED, "*1\r\n$16385\r\n", "unauthenticated bulk length");
        check(UNAUTHENTICATED, "*1048577\r\n", "invalid multibulk length");
        check(UNAUTHENTICATED, "*1\r\n$67108865\r\n", "invalid bulk length");
    }

    #[test]
    fn commands_at_the_limits_are_accepted() {
        let limits = Limits { inline_bytes_max: 100, request_bytes_max: 1000, ..Limits::DEFAULT };
        let inline = format!("{}\n", "x".repeat(100));
        assert_eq!(read(inline.as_bytes(), limits), (words(&[&inline[..100]]), Ok(0)));
        let bulk = format!("*1\r\n$988\r\n{}\r\n", "x".repeat(988));
        assert_eq!(bulk.len(), limits.request_bytes_max);
        assert_eq!(read(bulk.as_bytes(), limits).1, Ok(0));
        let ten = format!("*10\r\n{}", "$1\r\nx\r\n".repeat(10));
        assert_eq!(read(ten.as_bytes(), UNAUTHENTICATED).1, Ok(0));
        let bulk = format!("*1\r\n$16384\r\n{}\r\n", "x".repeat(16384));
        assert_eq!(read(bulk.as_bytes(), UNAUTHENTICATED).1, Ok(0));
    }

    #[test]
    fn authentication_raises_the_limits() {
        let input = b"*1\r\n$4\r\nAUTH\r\n*1\r\n$20000\r\n";
        let mut decoder = Decoder::new(UNAUTHENTICATED);
        let Ok(Decoded::Request(auth)) = decoder.decode(input) else {
            panic!("AUTH is within the limits")
        };
        let rest = &input[auth.bytes_consumed()..];
        decoder.set_limits(Limits::DEFAULT);
        let Ok(Decoded::Incomplete { bytes_needed, .. }) = decoder.decode(rest) else {
            panic!("the argument is incomplete");
        };
        assert_eq!(bytes_needed, 20_002);
    }

    #[test]
    fn an_announced_length_allocates_no_memory() {
        let mut decoder = Decoder::new(Limits::DEFAULT);
        let Ok(Decoded::Incomplete { bytes_consumed: 0, bytes_needed }) =
            decoder.decode(b"*1000000\r\n$67108864\r\n")
        else {
            panic!("the arguments are missing");
        };
        assert_eq!(bytes_needed, 67_108_864 + 2);
        assert_eq!(decoder.ranges.capacity() + decoder.unquoted.capacity(), 0);
    }

    #[test]
    fn a_huge_command_does_not_keep_its_memory() {
        let mut decoder = Decoder::new(Limits::DEFAULT);
        let many = format!("*100000\r\n{}", "$1\r\nx\r\n".repeat(100_000));
        let quoted = format!("'{}'\n", "x".repeat(60_000));
        for input in [many, quoted] {
            assert!(matches!(decoder.decode(input.as_bytes()), Ok(Decoded::Request(_))));
            assert!(matches!(decoder.decode(b""), Ok(Decoded::Incomplete { .. })));
            assert!(decoder.ranges.capacity() <= Decoder::SCRATCH_KEPT_MAX);
            assert!(decoder.unquoted.capacity() <= Decoder::SCRATCH_KEPT_MAX);
        }
    }

    #[test]
    fn reading_byte_by_byte_examines_each_byte_once() {
        let value = format!("*2\r\n$3\r\nSET\r\n$1048576\r\n{}\r\n", "x".repeat(1 << 20));
        let (commands, examined) = trickle(value.as_bytes());
        assert_eq!(commands, 1);
        assert!(examined < 200, "values must not be scanned, but {examined} bytes were");

        let many = format!("*50000\r\n{}", "$3\r\nabc\r\n".repeat(50_000));
        let (commands, examined) = trickle(many.as_bytes());
        assert_eq!(commands, 1);
        assert!(examined < 5 * many.len(), "{examined} of {}", many.len());

        let line = format!("{}\r\n", "word ".repeat(13_000));
        let (commands, examined) = trickle(line.as_bytes());
        assert_eq!(commands, 1);
        assert!(examined < 3 * line.len(), "{examined} of {}", line.len());

        let (commands, examined) = trickle(&b"\r\n".repeat(50_000));
        assert_eq!(commands, 0);
        assert!(examined <= 4 * 100_000, "{examined}");
    }

    #[test]
    fn a_long_header_is_searched_once() {
        let mut decoder = Decoder::new(Limits::DEFAULT);
        let header = format!("*{}", "1".repeat(65_535));
        for end in 1..=header.len() {
            assert!(matches!(
                decoder.decode(&header.as_bytes()[..end]),
                Ok(Decoded::Incomplete { bytes_consumed: 0, bytes_needed: 1 })
            ));
        }
        assert!(decoder.bytes_examined <= (SHORT_DIGITS_MAX + 3) * header.len());
        let over = format!("{header}1");
        let error = ProtocolError::TooBigMultibulkHeader;
        assert_eq!(decoder.decode(over.as_bytes()).unwrap_err(), error);
        assert_eq!(decoder.decode(over.as_bytes()).unwrap_err(), error, "again");
    }
}
