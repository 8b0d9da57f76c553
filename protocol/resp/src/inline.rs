//! Parses inline commands, as typed in telnet: words and quoted strings on one line.

use memchr::memchr2;

use crate::args::ArgRange;

/// The buffer to which the ranges of a split line refer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ArgSource {
    /// The line itself.
    Line,
    /// The scratch buffer with the unquoted words.
    Unquoted,
}

/// A quote was not closed, or the closing quote was not followed by a blank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnbalancedQuotes;

/// Splits a line into words and appends their ranges. Identical to `sdssplitargs` in Redis, except that a NUL
/// byte is an ordinary byte (in Redis it ends the line).
///
/// `unquoted` is overwritten if the line has quotes, and unchanged otherwise.
pub(crate) fn split(
    line: &[u8],
    ranges: &mut Vec<ArgRange>,
    unquoted: &mut Vec<u8>,
) -> Result<ArgSource, UnbalancedQuotes> {
    if memchr2(b'"', b'\'', line).is_none() {
        split_plain(line, ranges);
        return Ok(ArgSource::Line);
    }
    unquoted.clear();
    let mut rest = skip_blanks(line);
    while !rest.is_empty() {
        let start = unquoted.len();
        rest = skip_blanks(take_word(rest, unquoted)?);
        ranges.push(ArgRange::new(start..unquoted.len()));
    }
    Ok(ArgSource::Unquoted)
}

fn split_plain(line: &[u8], ranges: &mut Vec<ArgRange>) {
    let mut rest = skip_blanks(line);
    while !rest.is_empty() {
        let start = line.len() - rest.len();
        let bytes = rest.iter().position(|&byte| ends_word(byte)).unwrap_or(rest.len());
        ranges.push(ArgRange::new(start..start + bytes));
        rest = skip_blanks(&rest[bytes..]);
    }
}

/// Appends the word at the start of `rest`, and returns the rest after it. Quotes may start anywhere in a
/// word, and the closing quote ends the word: `a"b c"` is `ab c`.
fn take_word<'a>(rest: &'a [u8], unquoted: &mut Vec<u8>) -> Result<&'a [u8], UnbalancedQuotes> {
    let mut rest = rest;
    loop {
        match rest {
            [] => return Ok(rest),
            [b'"', quoted @ ..] => return take_double_quoted(quoted, unquoted),
            [b'\'', quoted @ ..] => return take_single_quoted(quoted, unquoted),
            [byte, ..] if ends_word(*byte) => return Ok(rest),
            [byte, after @ ..] => {
                unquoted.push(*byte);
                rest = after;
            }
        }
    }
}

fn take_double_quoted<'a>(
    quoted: &'a [u8],
    unquoted: &mut Vec<u8>,
) -> Result<&'a [u8], UnbalancedQuotes> {
    let mut rest = quoted;
    loop {
        let (byte, after) = match rest {
            [] => return Err(UnbalancedQuotes),
            [b'"', after @ ..] => return closed(after),
            [b'\\', b'x', high, low, after @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex(*high) << 4 | hex(*low), after)
            }
            [b'\\', escaped, after @ ..] => (unescape(*escaped), after),
            [byte, after @ ..] => (*byte, after),
        };
        unquoted.push(byte);
        rest = after;
    }
}

fn take_single_quoted<'a>(
    quoted: &'a [u8],
    unquoted: &mut Vec<u8>,
) -> Result<&'a [u8], UnbalancedQuotes> {
    let mut rest = quoted;
    loop {
        let (byte, after) = match rest {
            [] => return Err(UnbalancedQuotes),
            [b'\'', after @ ..] => return closed(after),
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        unquoted.push(byte);
        rest = after;
    }
}

/// Checks that a closing quote is followed by a blank or by the end of the line.
fn closed(after: &[u8]) -> Result<&[u8], UnbalancedQuotes> {
    match after.first() {
        Some(&byte) if !is_blank(byte) => Err(UnbalancedQuotes),
        Some(_) | None => Ok(after),
    }
}

fn unescape(escaped: u8) -> u8 {
    match escaped {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

fn hex(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        b'A'..=b'F' => digit - b'A' + 10,
        _ => unreachable!("the caller has checked that it is a hexadecimal digit"),
    }
}

fn skip_blanks(line: &[u8]) -> &[u8] {
    let blanks = line.iter().position(|&byte| !is_blank(byte)).unwrap_or(line.len());
    &line[blanks..]
}

/// Word separators: C's `isspace`.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}

/// Bytes that end an unquoted word. Vertical tab and form feed do not, although they may precede a word.
fn ends_word(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Args;

    fn words(line: &[u8]) -> Result<Vec<Vec<u8>>, UnbalancedQuotes> {
        let (mut ranges, mut unquoted) = (Vec::new(), Vec::new());
        let source = split(line, &mut ranges, &mut unquoted)?;
        let bytes = match source {
            ArgSource::Line => line,
            ArgSource::Unquoted => &unquoted,
        };
        Ok(Args::new(bytes, &ranges).iter().map(<[u8]>::to_vec).collect())
    }

    #[test]
    fn words_and_quotes_as_redis_splits_them() {
        let check = |line: &[u8], expected: &[&[u8]]| {
            assert_eq!(words(line).unwrap(), expected, "{}", line.escape_ascii());
        };
        check(b"", &[]);
        check(b" \t \x0b\x0c\r", &[]);
        check(b"PING", &[b"PING"]);
        check(b"  SET\tk  v ", &[b"SET", b"k", b"v"]);
        check(br"a\n b\", &[br"a\n", br"b\"]);
        check(b"a\x0bb", &[b"a\x0bb"]);
        check(b"a\0b \0", &[b"a\0b", b"\0"]);
        check(br#"SET k "a b" 'c d'"#, &[b"SET", b"k", b"a b", b"c d"]);
        check(br#""" ''"#, &[b"", b""]);
        check(br#"a"b c""#, &[b"ab c"]);
        check(br#"a'b"c'"#, &[b"ab\"c"]);
        check(br#""\x00\xfF\xg1\x1""#, &[b"\x00\xffxg1x1"]);
        check(
            br#""\n\r\t\b\a\\\"\'\q""#,
            b"\n\r\t\x08\x07\\\"'q".chunks(9).collect::<Vec<_>>().as_slice(),
        );
        check(br#"'\n\'\x41\"'"#, &[br#"\n'\x41\""#]);
        check(b"'a'\x0b\"b\"", &[b"a", b"b"]);
    }

    #[test]
    fn unbalanced_quotes_are_rejected() {
        for line in [r#"""#, "'", r#""a"#, "'a", r#""a"b"#, "'a'b", r#""a\""#, r"'a\'", r#"a """"#]
        {
            assert_eq!(words(line.as_bytes()), Err(UnbalancedQuotes), "{line}");
        }
    }
}
