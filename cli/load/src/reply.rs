//! Streaming parser for Redis replies that does not store bulk strings.
//!
//! Supports only the replies that the load generator needs: no arrays, no RESP3. Buffers at most one line.
//! A decoder that copies the values needs several times as long for a reply, and would slow down the load
//! generator instead of the server.

use crate::LoadError;

/// Maximum length of a line. Error messages of Redis are much shorter.
const LINE_BYTES_MAX: usize = 4096;

/// A reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply<'a> {
    /// `+…`
    Simple,
    /// `:…`
    Int(i64),
    /// `$…`, with the length of the body.
    Bulk(usize),
    /// `$-1` or `_`
    Nil,
    /// `-…`, without the minus.
    Error(&'a str),
}

/// Parser state.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// Start of an incomplete line.
    line: Vec<u8>,
    /// The current bulk string.
    body: Option<Body>,
}

#[derive(Debug)]
struct Body {
    bytes: usize,
    /// Remaining bytes, including the final line ending.
    bytes_left: usize,
}

impl Scanner {
    /// Calls `reply` for each reply that these bytes complete, in order.
    ///
    /// # Errors
    /// [`LoadError`] if the data is invalid. `reply` has been called for all replies before the error.
    pub(crate) fn feed(
        &mut self,
        mut bytes: &[u8],
        mut reply: impl FnMut(Reply<'_>),
    ) -> Result<(), LoadError> {
        loop {
            if let Some(body) = &mut self.body {
                let skipped = body.bytes_left.min(bytes.len());
                body.bytes_left -= skipped;
                bytes = &bytes[skipped..];
                if body.bytes_left > 0 {
                    return Ok(());
                }
                reply(Reply::Bulk(body.bytes));
                self.body = None;
            }
            let Some(end) = memchr::memchr(b'\n', bytes) else {
                self.line.extend_from_slice(bytes);
                return if self.line.len() > LINE_BYTES_MAX {
                    Err(protocol_error(&self.line))
                } else {
                    Ok(())
                };
            };
            let (line, rest) = bytes.split_at(end + 1);
            bytes = rest;
            if self.line.is_empty() {
                self.body = read_line(line, &mut reply)?;
            } else {
                self.line.extend_from_slice(line);
                let line = std::mem::take(&mut self.line);
                self.body = read_line(&line, &mut reply)?;
            }
        }
    }
}

/// Parses a line with its line ending: a complete reply, or the header of a bulk string.
fn read_line(line: &[u8], reply: &mut impl FnMut(Reply<'_>)) -> Result<Option<Body>, LoadError> {
    let text = line.strip_suffix(b"\r\n").ok_or_else(|| protocol_error(line))?;
    let (kind, rest) = text.split_first().ok_or_else(|| protocol_error(line))?;
    match kind {
        b'+' => reply(Reply::Simple),
        b'-' => reply(Reply::Error(&String::from_utf8_lossy(rest))),
        b':' => reply(Reply::Int(parse_integer(rest).ok_or_else(|| protocol_error(line))?)),
        b'_' => reply(Reply::Nil),
        b'$' => match parse_integer(rest) {
            Some(-1) => reply(Reply::Nil),
            Some(length) => {
                let bytes = usize::try_from(length).map_err(|_| protocol_error(line))?;
                return Ok(Some(Body { bytes, bytes_left: bytes + 2 }));
            }
            None => return Err(protocol_error(line)),
        },
        _ => return Err(protocol_error(line)),
    }
    Ok(None)
}

fn parse_integer(digits: &[u8]) -> Option<i64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn protocol_error(line: &[u8]) -> LoadError {
    let shown = &line[..line.len().min(40)];
    LoadError::Protocol(shown.escape_ascii().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_reply(reply: Reply<'_>) -> String {
        format!("{reply:?}")
    }

    #[test]
    fn replies_do_not_depend_on_the_chunks_of_the_stream() {
        let stream = b"+OK\r\n$5\r\nhe\r\nl\r\n:-3\r\n$-1\r\n-MOVED 1 a:2\r\n$0\r\n\r\n_\r\n";
        let expected =
            ["Simple", "Bulk(5)", "Int(-3)", "Nil", "Error(\"MOVED 1 a:2\")", "Bulk(0)", "Nil"];
        for piece in 1..=stream.len() {
            let (mut scanner, mut replies) = (Scanner::default(), Vec::new());
            for bytes in stream.chunks(piece) {
                scanner.feed(bytes, |reply| replies.push(format_reply(reply))).unwrap();
            }
            assert_eq!(replies, expected, "in pieces of {piece}");
        }
    }

    #[test]
    fn invalid_replies_are_rejected() {
        for stream in
            [&b"HTTP/1.1 400\r\n"[..], b"\r\n", b"$x\r\n", b"$-2\r\n", b"+OK\n", &[b'+'; 5000]]
        {
            assert!(Scanner::default().feed(stream, |_| ()).is_err());
        }
    }
}
