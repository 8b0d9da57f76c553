//! Fuzz checks of the decoders for arbitrary input from clients and servers. For tests and fuzzers only.

use crate::{
    Args, AuthState, Decoded, Decoder, Encoder, Limits, Protocol, ProtocolError, ReplyDecoder,
    ReplyError, ReplyLimits, Value,
};

type Command = Vec<Vec<u8>>;

/// Limits that short inputs can reach.
const TIGHT: Limits = Limits {
    bulk_bytes_max: 40,
    args_count_max: 12,
    inline_bytes_max: 32,
    request_bytes_max: 120,
    auth_state: AuthState::Authenticated,
};

/// Checks the request decoder. The first byte selects the limits and the sizes of the reads, the rest is a
/// client's input.
///
/// The commands and the error must not depend on how the stream is split into reads, the buffered bytes must
/// stay within the limits, and a decoded command must survive encoding and decoding unchanged.
pub fn requests(input: &[u8]) {
    let Some((&selector, stream)) = input.split_first() else { return };
    let limits = match selector & 3 {
        0 => TIGHT,
        1 => Limits { auth_state: AuthState::Unauthenticated, ..Limits::DEFAULT },
        _ => Limits::DEFAULT,
    };
    let expected = read_requests(stream, usize::MAX, limits);
    assert_eq!(read_requests(stream, 1, limits), expected, "byte by byte");
    let pieces = usize::from(selector >> 2) + 2;
    assert_eq!(read_requests(stream, pieces, limits), expected, "in pieces of {pieces}");
    let mut encoded = Vec::new();
    for command in &expected.0 {
        Encoder::new(&mut encoded, Protocol::Resp2).request(Args::from(command));
    }
    let decoded = read_requests(&encoded, usize::MAX, Limits::DEFAULT);
    assert_eq!(decoded, (expected.0, Ok(Vec::new())), "encoded and decoded again");
}

/// Checks the reply decoder. The first byte selects the sizes of the reads, the rest is a server's input.
///
/// The values and the error must not depend on how the stream is split, and a decoded value must survive
/// encoding and decoding unchanged.
pub fn replies(input: &[u8]) {
    let Some((&selector, stream)) = input.split_first() else { return };
    let expected = read_replies(stream, usize::MAX);
    assert_eq!(read_replies(stream, 1), expected, "byte by byte");
    let pieces = usize::from(selector) + 2;
    assert_eq!(read_replies(stream, pieces), expected, "in pieces of {pieces}");
    for value in &expected.0 {
        let mut encoded = Vec::new();
        encode(value, &mut encoded);
        let decoded = Value::decode(&encoded, ReplyLimits::DEFAULT).expect("it is well formed");
        assert_eq!(debug_text(&decoded), debug_text(&Some((value, encoded.len()))));
    }
}

fn read_requests(
    stream: &[u8],
    piece_bytes: usize,
    limits: Limits,
) -> (Vec<Command>, Result<Vec<u8>, ProtocolError>) {
    let mut decoder = Decoder::new(limits);
    let (mut commands, mut buffer) = (Vec::new(), Vec::new());
    for piece in stream.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&buffer) {
                Ok(Decoded::Request(request)) => {
                    assert!(!request.args().is_empty(), "a command has a name");
                    commands.push(request.args().iter().map(<[u8]>::to_vec).collect());
                    let bytes_consumed = request.bytes_consumed();
                    buffer.drain(..bytes_consumed);
                }
                Ok(Decoded::Incomplete { bytes_consumed, bytes_needed }) => {
                    buffer.drain(..bytes_consumed);
                    let bytes_max = limits.request_bytes_max + limits.inline_bytes_max;
                    assert!(buffer.len() <= bytes_max, "{} bytes are buffered", buffer.len());
                    assert!((1..=limits.bulk_bytes_max + 2).contains(&bytes_needed));
                    break;
                }
                Err(error) => return (commands, Err(error)),
            }
        }
    }
    (commands, Ok(buffer))
}

/// Decodes all replies in a stream that is split into pieces.
fn read_replies(stream: &[u8], piece_bytes: usize) -> Replies {
    let limits = ReplyLimits { bulk_bytes_max: 40, reply_bytes_max: 400, ..ReplyLimits::DEFAULT };
    let mut decoder = ReplyDecoder::new(limits);
    let (mut values, mut buffer) = (Vec::new(), Vec::new());
    for piece in stream.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        loop {
            match decoder.decode(&buffer) {
                Ok(Some((value, bytes_consumed))) => {
                    values.push(value);
                    buffer.drain(..bytes_consumed);
                }
                Ok(None) => break,
                Err(error) => return Replies(values, Err(error)),
            }
        }
    }
    Replies(values, Ok(buffer))
}

/// The decoded values, and the error or the remaining bytes.
#[derive(Debug)]
struct Replies(Vec<Value>, Result<Vec<u8>, ReplyError>);

impl PartialEq for Replies {
    fn eq(&self, other: &Self) -> bool {
        debug_text(&self.0) == debug_text(&other.0) && self.1 == other.1
    }
}

/// The debug text, for comparisons: NaN does not equal itself.
fn debug_text(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
}

/// Encodes a value in RESP3 without the encoder, which does not support everything that the decoder accepts.
fn encode(value: &Value, out: &mut Vec<u8>) {
    let line = |out: &mut Vec<u8>, kind: char, text: &str| {
        out.extend_from_slice(format!("{kind}{text}\r\n").as_bytes());
    };
    let count = |out: &mut Vec<u8>, kind, count: usize| line(out, kind, &count.to_string());
    let bytes = |out: &mut Vec<u8>, kind, bytes: &[u8]| {
        count(out, kind, bytes.len());
        out.extend_from_slice(bytes);
        out.extend_from_slice(b"\r\n");
    };
    let all = |out: &mut Vec<u8>, kind, values: &[Value]| {
        count(out, kind, values.len());
        values.iter().for_each(|value| encode(value, out));
    };
    match value {
        Value::Simple(text) => line(out, '+', text),
        Value::Error(text) => line(out, '-', text),
        Value::Integer(number) => line(out, ':', &number.to_string()),
        Value::Bulk(text) => bytes(out, '$', text),
        Value::Null => line(out, '_', ""),
        Value::Array(values) => all(out, '*', values),
        Value::Set(values) => all(out, '~', values),
        Value::Push(values) => all(out, '>', values),
        Value::Map(pairs) => {
            count(out, '%', pairs.len());
            for (key, value) in pairs {
                encode(key, out);
                encode(value, out);
            }
        }
        Value::Double(number) => line(out, ',', &number.to_string()),
        Value::Boolean(value) => line(out, '#', if *value { "t" } else { "f" }),
        Value::BigNumber(digits) => line(out, '(', digits),
        Value::Verbatim { format, text } => {
            bytes(out, '=', &[format, &b":"[..], text].concat());
        }
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::run_bounded;

    use super::*;

    #[test]
    fn requests_do_not_depend_on_the_sizes_of_the_reads() {
        let seeds = [
            &b"\0*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\n*0\r\n*-1\r\n"[..],
            b"\x01*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\nabc\0\r\n\xffdefgh\r\n",
            b"\x16SET \"a\\x00\\n\" 'b\\'c'\r\n\r\nECHO hi\n*1\r\n$4\r\nQUIT\r\n",
            b"\x02*1048577\r\n",
            b"\x02*1\r\n$67108865\r\n",
            b"\0*1\r\n!",
        ];
        run_bounded("requests", &seeds.map(<[u8]>::to_vec), requests);
    }

    #[test]
    fn replies_do_not_depend_on_the_sizes_of_the_reads() {
        let seeds = [
            &b"\0+OK\r\n-ERR no\r\n:-12\r\n$2\r\nhi\r\n$-1\r\n*-1\r\n*2\r\n:1\r\n*0\r\n"[..],
            b"\x07%1\r\n+a\r\n~1\r\n#t\r\n>2\r\n+p\r\n,1.5\r\n_\r\n(123\r\n=6\r\ntxt:hi\r\n",
            b"\x01,nan\r\n,inf\r\n,-inf\r\n#f\r\n*1\r\n*1\r\n*1\r\n+x\r\n",
        ];
        run_bounded("replies", &seeds.map(<[u8]>::to_vec), replies);
    }
}
