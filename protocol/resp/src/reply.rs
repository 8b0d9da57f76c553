//! Incremental decoder for replies in a byte stream. It first searches the end of the reply and then builds
//! the value: an incomplete reply allocates no values, and a reply in many reads is searched only once.

use memchr::memchr;

use crate::{ReplyLimits, Value, number};

/// Decodes replies from a server's byte stream. One per connection.
///
/// Attributes and streamed strings or aggregates are rejected: Redis does not send them.
#[derive(Debug)]
pub struct ReplyDecoder {
    limits: ReplyLimits,
    /// Number of examined bytes of the reply at the start of the buffer.
    position: usize,
    /// Number of bytes after `position` that were already searched for the end of the current line.
    line_searched: usize,
    /// Number of values in the reply's aggregates so far, at all depths, according to their headers.
    values_announced: usize,
    /// Number of missing values of each incomplete aggregate, from the outermost: ≥ 1.
    open: Vec<usize>,
}

/// A fatal error in a stream of replies. The connection must be closed. Replies decoded before it are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// A value starts with an unknown type byte.
    #[error("reply of unknown type {:?}", char::from(*.0))]
    UnknownType(u8),
    /// A line or a string does not end in `\r\n`.
    #[error("reply with a missing line end")]
    NoLineEnd,
    /// An invalid number, length, boolean, null or format.
    #[error("reply with a malformed value")]
    Malformed,
    /// The reply or a part of it exceeds the [`ReplyLimits`].
    #[error("reply too big")]
    TooBig,
    /// More than [`ReplyLimits::NESTING_MAX`] nested aggregates.
    #[error("reply nested too deeply")]
    TooDeep,
}

impl ReplyDecoder {
    /// Creates a decoder for a new stream.
    #[must_use]
    pub fn new(limits: ReplyLimits) -> Self {
        Self { limits, position: 0, line_searched: 0, values_announced: 0, open: Vec::new() }
    }

    /// Decodes the reply at the start of the buffer. Returns it with its length, or `None` if it is
    /// incomplete.
    ///
    /// The buffer must start after the last reply, and have at least the bytes of the last call.
    ///
    /// # Errors
    /// The stream is unusable, because the start of the next reply is unknown.
    pub fn decode(&mut self, buffer: &[u8]) -> Result<Option<(Value, usize)>, ReplyError> {
        loop {
            let Some(line) = self.line(&buffer[self.position..])? else { return Ok(None) };
            match Part::parse(line)? {
                Part::Null | Part::Scalar { .. } => self.advance(line.len() + LINE_END.len())?,
                Part::Text { bytes, .. } => {
                    let header_bytes = line.len() + LINE_END.len();
                    if !self.is_text_complete(buffer, header_bytes, bytes)? {
                        return Ok(None);
                    }
                    self.advance(header_bytes + bytes + LINE_END.len())?;
                }
                Part::Values { values_count, .. } => {
                    self.advance(line.len() + LINE_END.len())?;
                    if self.begin_aggregate(values_count)? {
                        continue;
                    }
                }
            }
            if self.complete_value() {
                let bytes = std::mem::take(&mut self.position);
                self.values_announced = 0;
                let value = build(&mut &buffer[..bytes])?;
                return Ok(Some((value, bytes)));
            }
        }
    }

    /// The line at the start of `bytes`, without its line end.
    fn line<'a>(&mut self, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, ReplyError> {
        let window = bytes.len().min(self.limits.line_bytes_max.saturating_add(1));
        let from = self.line_searched.min(window);
        match memchr(b'\r', &bytes[from..window]) {
            Some(at) => {
                // The line may be read again, if the data after it is incomplete.
                self.line_searched = from + at;
                let line = &bytes[..from + at];
                match bytes.get(from + at + 1) {
                    None => Ok(None),
                    Some(b'\n') if line.is_empty() => Err(ReplyError::UnknownType(b'\r')),
                    Some(b'\n') => Ok(Some(line)),
                    Some(_) => Err(ReplyError::NoLineEnd),
                }
            }
            None if window > self.limits.line_bytes_max => Err(ReplyError::TooBig),
            None => {
                self.line_searched = window;
                Ok(None)
            }
        }
    }

    /// Advances the position. Returns an error if the reply is too large.
    fn advance(&mut self, bytes: usize) -> Result<(), ReplyError> {
        self.line_searched = 0;
        self.position += bytes;
        if self.position <= self.limits.reply_bytes_max { Ok(()) } else { Err(ReplyError::TooBig) }
    }

    /// Returns true if the text with its header at `position` is complete. Rejects a text above the limits
    /// before its content arrives.
    fn is_text_complete(
        &self,
        buffer: &[u8],
        header_bytes: usize,
        text_bytes: usize,
    ) -> Result<bool, ReplyError> {
        let end = self.position + header_bytes + text_bytes;
        let next = end + LINE_END.len();
        if text_bytes > self.limits.bulk_bytes_max || next > self.limits.reply_bytes_max {
            return Err(ReplyError::TooBig);
        }
        match buffer.get(end..next) {
            None => Ok(false),
            Some(LINE_END) => Ok(true),
            Some(_) => Err(ReplyError::NoLineEnd),
        }
    }

    /// Starts an aggregate. Returns false if it is empty and therefore complete.
    fn begin_aggregate(&mut self, values_count: usize) -> Result<bool, ReplyError> {
        self.values_announced = self.values_announced.saturating_add(values_count);
        if self.values_announced > self.limits.values_count_max {
            return Err(ReplyError::TooBig);
        }
        if self.open.len() == ReplyLimits::NESTING_MAX {
            return Err(ReplyError::TooDeep);
        }
        if values_count == 0 {
            return Ok(false);
        }
        self.open.push(values_count);
        Ok(true)
    }

    /// Counts a complete value, and closes every aggregate that it completes. Returns true if the reply is
    /// complete.
    fn complete_value(&mut self) -> bool {
        while let Some(left) = self.open.last_mut() {
            *left -= 1;
            if *left > 0 {
                return false;
            }
            self.open.pop();
        }
        true
    }
}

const LINE_END: &[u8] = b"\r\n";

/// The content of one header line.
enum Part<'a> {
    /// A null.
    Null,
    /// The value is in the line.
    Scalar { kind: Scalar, text: &'a [u8] },
    /// The value is in the following bytes.
    Text { kind: Text, bytes: usize },
    /// The value consists of the following values. A map's keys and values are counted separately.
    Values { kind: Aggregate, values_count: usize },
}

#[derive(Clone, Copy)]
enum Scalar {
    Simple,
    Error,
    Integer,
    Double,
    Boolean,
    BigNumber,
}

#[derive(Clone, Copy)]
enum Text {
    Bulk,
    Verbatim,
}

#[derive(Clone, Copy)]
enum Aggregate {
    Array,
    Map,
    Set,
    Push,
}

impl<'a> Part<'a> {
    fn parse(line: &'a [u8]) -> Result<Self, ReplyError> {
        let (&kind, text) = line.split_first().expect("a line is not empty");
        let scalar = |kind| Ok(Self::Scalar { kind, text });
        let values = |kind, values_each: usize| {
            let values_count = count(text)?.checked_mul(values_each).ok_or(ReplyError::TooBig)?;
            Ok(Self::Values { kind, values_count })
        };
        match kind {
            b'+' => scalar(Scalar::Simple),
            b'-' => scalar(Scalar::Error),
            b':' => scalar(Scalar::Integer),
            b',' => scalar(Scalar::Double),
            b'#' => scalar(Scalar::Boolean),
            b'(' => scalar(Scalar::BigNumber),
            b'$' | b'*' if text == b"-1" => Ok(Self::Null),
            b'_' if text.is_empty() => Ok(Self::Null),
            b'_' => Err(ReplyError::Malformed),
            b'$' => Ok(Self::Text { kind: Text::Bulk, bytes: count(text)? }),
            b'=' => Ok(Self::Text { kind: Text::Verbatim, bytes: count(text)? }),
            b'*' => values(Aggregate::Array, 1),
            b'~' => values(Aggregate::Set, 1),
            b'>' => values(Aggregate::Push, 1),
            b'%' => values(Aggregate::Map, 2),
            other => Err(ReplyError::UnknownType(other)),
        }
    }
}

/// A length or a count. It is small enough that adding it to a position cannot overflow.
fn count(digits: &[u8]) -> Result<usize, ReplyError> {
    let number = number::parse(digits).ok_or(ReplyError::Malformed)?;
    let number = u64::try_from(number).map_err(|_| ReplyError::Malformed)?;
    u32::try_from(number).map(|number| number as usize).map_err(|_| ReplyError::TooBig)
}

/// Removes the first value from `bytes` and returns it. The decoder has already checked that it is complete.
///
/// The recursion depth is limited by [`ReplyLimits::NESTING_MAX`], and the allocated memory by the received
/// bytes.
fn build(bytes: &mut &[u8]) -> Result<Value, ReplyError> {
    let end = memchr(b'\r', bytes).expect("the decoder has found the end of every line");
    let line = take(bytes, end);
    match Part::parse(line)? {
        Part::Null => Ok(Value::Null),
        Part::Scalar { kind, text } => scalar(kind, text),
        Part::Text { kind: Text::Bulk, bytes: length } => {
            Ok(Value::Bulk(take(bytes, length).to_vec()))
        }
        Part::Text { kind: Text::Verbatim, bytes: length } => verbatim(take(bytes, length)),
        Part::Values { kind: Aggregate::Map, values_count } => {
            let pair = |_| Ok((build(bytes)?, build(bytes)?));
            (0..values_count / 2).map(pair).collect::<Result<_, _>>().map(Value::Map)
        }
        Part::Values { kind: Aggregate::Array, values_count } => {
            values(bytes, values_count).map(Value::Array)
        }
        Part::Values { kind: Aggregate::Set, values_count } => {
            values(bytes, values_count).map(Value::Set)
        }
        Part::Values { kind: Aggregate::Push, values_count } => {
            values(bytes, values_count).map(Value::Push)
        }
    }
}

/// Removes and returns `length` bytes, and removes the line end after them.
fn take<'a>(bytes: &mut &'a [u8], length: usize) -> &'a [u8] {
    let data = &bytes[..length];
    *bytes = &bytes[length + LINE_END.len()..];
    data
}

fn values(bytes: &mut &[u8], count: usize) -> Result<Vec<Value>, ReplyError> {
    let mut values = Vec::with_capacity(count);
    for _ in 0..count {
        values.push(build(bytes)?);
    }
    Ok(values)
}

fn scalar(kind: Scalar, text: &[u8]) -> Result<Value, ReplyError> {
    match kind {
        Scalar::Simple => Ok(Value::Simple(String::from_utf8_lossy(text).into_owned())),
        Scalar::Error => Ok(Value::Error(String::from_utf8_lossy(text).into_owned())),
        Scalar::Integer => number::parse(text).map(Value::Integer).ok_or(ReplyError::Malformed),
        Scalar::Double => double(text).map(Value::Double).ok_or(ReplyError::Malformed),
        Scalar::Boolean => match text {
            b"t" => Ok(Value::Boolean(true)),
            b"f" => Ok(Value::Boolean(false)),
            _ => Err(ReplyError::Malformed),
        },
        Scalar::BigNumber => {
            let digits = text.strip_prefix(b"-").unwrap_or(text);
            let text = str::from_utf8(text).map_err(|_| ReplyError::Malformed)?;
            if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
                return Err(ReplyError::Malformed);
            }
            Ok(Value::BigNumber(text.to_owned()))
        }
    }
}

fn double(text: &[u8]) -> Option<f64> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn verbatim(text: &[u8]) -> Result<Value, ReplyError> {
    match text {
        &[first, second, third, b':', ref text @ ..] => {
            Ok(Value::Verbatim { format: [first, second, third], text: text.to_vec() })
        }
        _ => Err(ReplyError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(input: &str) -> Result<Option<(Value, usize)>, ReplyError> {
        Value::decode(input.as_bytes(), ReplyLimits::DEFAULT)
    }

    fn bulk(text: &str) -> Value {
        Value::Bulk(text.as_bytes().to_vec())
    }

    #[test]
    fn all_types_of_replies_are_decoded() {
        let check = |input: &str, expected: Value| {
            assert_eq!(decode(input), Ok(Some((expected.clone(), input.len()))), "{input:?}");
            assert_eq!(
                decode(&format!("{input}+")),
                Ok(Some((expected, input.len()))),
                "{input:?}"
            );
            for end in 0..input.len() {
                assert_eq!(decode(&input[..end]), Ok(None), "{:?}", &input[..end]);
            }
        };
        check("+OK\r\n", Value::Simple("OK".to_owned()));
        check("+\r\n", Value::Simple(String::new()));
        check("-ERR no\r\n", Value::Error("ERR no".to_owned()));
        check(":-7\r\n", Value::Integer(-7));
        check("$3\r\na\r\n\r\n", bulk("a\r\n"));
        check("$0\r\n\r\n", bulk(""));
        check("$-1\r\n", Value::Null);
        check("*-1\r\n", Value::Null);
        check("_\r\n", Value::Null);
        check("*0\r\n", Value::Array(vec![]));
        check("*2\r\n*1\r\n:1\r\n$1\r\nx\r\n", {
            Value::Array(vec![Value::Array(vec![Value::Integer(1)]), bulk("x")])
        });
        check("%1\r\n+k\r\n~0\r\n", {
            Value::Map(vec![(Value::Simple("k".to_owned()), Value::Set(vec![]))])
        });
        check(">1\r\n#t\r\n", Value::Push(vec![Value::Boolean(true)]));
        check("~1\r\n#f\r\n", Value::Set(vec![Value::Boolean(false)]));
        check(",-1.5e3\r\n", Value::Double(-1500.0));
        check(",inf\r\n", Value::Double(f64::INFINITY));
        check("(-123456789012345678901234567890\r\n", {
            Value::BigNumber("-123456789012345678901234567890".to_owned())
        });
        check("=6\r\ntxt:hi\r\n", Value::Verbatim { format: *b"txt", text: b"hi".to_vec() });
    }

    #[test]
    fn malformed_replies_are_rejected() {
        let check = |input: &str, error: ReplyError| {
            assert_eq!(decode(input), Err(error), "{input:?}");
        };
        for input in [":\r\n", ":x\r\n", ":+1\r\n", "$-2\r\n", "*x\r\n", "%-1\r\n", "_x\r\n"] {
            check(input, ReplyError::Malformed);
        }
        for input in ["#x\r\n", ",\r\n", ",1,5\r\n", "(\r\n", "(-\r\n", "(1x\r\n", "=2\r\nxx\r\n"] {
            check(input, ReplyError::Malformed);
        }
        check("x\r\n", ReplyError::UnknownType(b'x'));
        check("\r\n", ReplyError::UnknownType(b'\r'));
        check("|1\r\n", ReplyError::UnknownType(b'|'));
        check("+OK\rx", ReplyError::NoLineEnd);
        check("$1\r\nxyz", ReplyError::NoLineEnd);
    }

    #[test]
    fn an_announced_length_above_the_limits_is_rejected() {
        let check = |input: &str, limits: ReplyLimits, error: ReplyError| {
            assert_eq!(Value::decode(input.as_bytes(), limits), Err(error), "{input:?}");
        };
        let limits = ReplyLimits {
            bulk_bytes_max: 100,
            values_count_max: 10,
            line_bytes_max: 50,
            reply_bytes_max: 110,
        };
        check("$101\r\n", limits, ReplyError::TooBig);
        check("=99999999999999999\r\n", limits, ReplyError::TooBig);
        check("*11\r\n", limits, ReplyError::TooBig);
        check("%6\r\n", limits, ReplyError::TooBig);
        check("%9223372036854775807\r\n", limits, ReplyError::TooBig);
        check(&format!("+{}", "x".repeat(50)), limits, ReplyError::TooBig);
        check("*2\r\n$100\r\n", limits, ReplyError::TooBig);
        check("*3\r\n*8\r\n", limits, ReplyError::TooBig);
    }

    #[test]
    fn the_nesting_depth_is_limited() {
        let deep = |levels: usize| format!("{}_\r\n", "*1\r\n".repeat(levels));
        assert!(matches!(decode(&deep(ReplyLimits::NESTING_MAX)), Ok(Some(_))));
        assert_eq!(decode(&deep(ReplyLimits::NESTING_MAX + 1)), Err(ReplyError::TooDeep));
        assert_eq!(decode(&"*1\r\n".repeat(100_000)), Err(ReplyError::TooDeep));
    }

    #[test]
    fn a_reply_in_many_reads_is_searched_once() {
        let mut decoder = ReplyDecoder::new(ReplyLimits::DEFAULT);
        let reply = format!("*1000\r\n{}", "$3\r\nabc\r\n".repeat(1000));
        for end in 0..reply.len() {
            assert_eq!(decoder.decode(&reply.as_bytes()[..end]), Ok(None));
            assert!(end - decoder.position <= 9, "only the last value is searched again");
        }
        let (value, bytes) = decoder.decode(reply.as_bytes()).unwrap().unwrap();
        assert_eq!(bytes, reply.len());
        assert_eq!(value, Value::Array(vec![bulk("abc"); 1000]));
    }
}
