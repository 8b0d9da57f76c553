//! Client side of the Redis protocol: blocking, one connection. Encodes and decodes with the `redis` crate,
//! independently of the product's code, so that errors there are detected.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use redis::{Parser, RedisError};

/// A reply, without the differences between RESP2 and RESP3.
#[derive(Clone, PartialEq, Eq)]
pub enum Value {
    /// `+OK`
    Simple(String),
    /// `-ERR …`, without the minus.
    Error(String),
    /// `:1`
    Integer(i64),
    /// `$3 …`, or any nil; also the digits of a double.
    Bulk(Option<Bytes>),
    /// `*2 …`; also a map (keys and values in turn) and a set.
    Array(Vec<Value>),
}

impl Value {
    /// Creates a bulk string.
    pub fn bulk(bytes: impl Into<Bytes>) -> Self {
        Self::Bulk(Some(bytes.into()))
    }

    /// `+OK`.
    #[must_use]
    pub fn ok() -> Self {
        Self::Simple("OK".to_owned())
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Simple(text) => write!(f, "+{text}"),
            Self::Error(text) => write!(f, "-{text}"),
            Self::Integer(number) => write!(f, ":{number}"),
            Self::Bulk(None) => f.write_str("nil"),
            Self::Bulk(Some(bytes)) => write!(f, "\"{}\"", bytes.escape_ascii()),
            Self::Array(values) => f.debug_list().entries(values).finish(),
        }
    }
}

/// Maximum number of stored push messages. Limited, because most clients never read them.
const PUSHED_COUNT_MAX: usize = 100;

/// A connection to a Redis port.
pub struct Connection {
    stream: TcpStream,
    parser: Parser,
    pushed: VecDeque<Vec<Value>>,
}

impl Connection {
    /// Connects. `timeout` is the timeout for connecting and, later, for each read and write.
    ///
    /// # Errors
    /// The connection is refused or times out.
    pub fn open(addr: SocketAddr, timeout: Duration) -> io::Result<Self> {
        Self::open_with_timeouts(addr, timeout, timeout)
    }

    /// Connects, with separate timeouts for connecting and for later reads and writes.
    ///
    /// # Errors
    /// The connection is refused or times out.
    pub fn open_with_timeouts(
        addr: SocketAddr,
        connect_timeout: Duration,
        timeout: Duration,
    ) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, connect_timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self { stream, parser: Parser::new(), pushed: VecDeque::new() })
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// The connection was lost, the timeout expired, or the reply is malformed. The command may have been
    /// executed.
    pub fn call(&mut self, words: &[&[u8]]) -> io::Result<Value> {
        self.send_raw(&encode_command(words))?;
        self.receive()
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    /// The connection was lost, or the timeout expired.
    pub fn send_raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Switches to RESP3 and enables tracking of all keys read from now on (`CLIENT TRACKING ON`).
    ///
    /// # Errors
    /// The connection was lost, the timeout expired, or the server returned an error.
    pub fn enable_tracking(&mut self) -> io::Result<()> {
        for words in [&[&b"HELLO"[..], b"3"][..], &[b"CLIENT", b"TRACKING", b"ON"]] {
            if let Value::Error(text) = self.call(words)? {
                return Err(io::Error::other(text));
            }
        }
        Ok(())
    }

    /// Removes and returns the push messages received before the replies so far: the last hundred.
    pub fn pushed(&mut self) -> impl Iterator<Item = Vec<Value>> {
        self.pushed.drain(..)
    }

    /// Receives the next reply. Push messages before it are stored for [`Self::pushed`].
    ///
    /// # Errors
    /// The connection was lost, the timeout expired, or the reply is malformed.
    pub fn receive(&mut self) -> io::Result<Value> {
        loop {
            match self.parser.parse_value(&mut self.stream).map_err(to_io_error)? {
                redis::Value::Push { kind, data } => {
                    let mut pushed = vec![Value::bulk(kind.to_string())];
                    pushed.extend(convert_all(data)?);
                    self.pushed.push_back(pushed);
                    if self.pushed.len() > PUSHED_COUNT_MAX {
                        self.pushed.pop_front();
                    }
                }
                reply => return convert(reply),
            }
        }
    }

    /// Reads all bytes until the server closes the connection, including errors; empty if it sent nothing.
    /// Bytes that arrived together with a received reply are lost.
    ///
    /// # Errors
    /// The connection is not closed in time.
    pub fn read_until_closed(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match self.stream.read_to_end(&mut bytes) {
            Ok(_) => Ok(bytes),
            // Closed with unread bytes from this client: also a final close.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(bytes),
            Err(error) => Err(error),
        }
    }
}

/// Encodes a command.
#[must_use]
pub fn encode_command(words: &[&[u8]]) -> Vec<u8> {
    redis::pack_command(&words.iter().map(|word| word.to_vec()).collect::<Vec<_>>())
}

fn convert(reply: redis::Value) -> io::Result<Value> {
    Ok(match reply {
        redis::Value::Okay => Value::ok(),
        redis::Value::SimpleString(text) => Value::Simple(text),
        redis::Value::ServerError(error) => Value::Error(match error.details() {
            Some(details) => format!("{} {details}", error.code()),
            None => error.code().to_owned(),
        }),
        redis::Value::Int(number) => Value::Integer(number),
        redis::Value::Double(number) => Value::bulk(number.to_string()),
        redis::Value::Nil => Value::Bulk(None),
        redis::Value::BulkString(bytes) => Value::bulk(bytes),
        redis::Value::Array(values) | redis::Value::Set(values) => {
            Value::Array(convert_all(values)?)
        }
        redis::Value::Map(pairs) => {
            Value::Array(convert_all(pairs.into_iter().flat_map(|(key, value)| [key, value]))?)
        }
        other => {
            let error = format!("unexpected type of reply: {other:?}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, error));
        }
    })
}

fn convert_all(replies: impl IntoIterator<Item = redis::Value>) -> io::Result<Vec<Value>> {
    replies.into_iter().map(convert).collect()
}

fn to_io_error(error: RedisError) -> io::Error {
    match error.is_timeout() {
        true => io::Error::new(io::ErrorKind::TimedOut, error),
        false => io::Error::other(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn all_reply_types_are_parsed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let reply = b"*6\r\n+OK\r\n-ERR no\r\n:-7\r\n$4\r\na\r\nb\r\n$-1\r\n*0\r\n";
        let server = thread::scope(|scope| {
            let server = scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = [0; 22];
                stream.read_exact(&mut request).unwrap();
                stream.write_all(reply).unwrap();
                request
            });
            let mut connection = Connection::open(addr, Duration::from_secs(5)).unwrap();
            let Value::Array(values) = connection.call(&[b"GET", b"kee"]).unwrap() else {
                panic!("expected an array");
            };
            let formatted: Vec<_> = values.iter().map(|value| format!("{value:?}")).collect();
            assert_eq!(formatted, ["+OK", "-ERR no", ":-7", r#""a\r\nb""#, "nil", "[]"]);
            assert_eq!(connection.read_until_closed().unwrap(), b"");
            server.join().unwrap()
        });
        assert_eq!(&server, b"*2\r\n$3\r\nGET\r\n$3\r\nkee\r\n");
    }

    #[test]
    fn push_messages_are_separate_from_replies_and_resp3_is_converted_to_resp2() {
        const SENT: &[u8] = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n\
            %1\r\n+a\r\n~1\r\n:1\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n_\r\n";
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut connection =
            Connection::open(listener.local_addr().unwrap(), Duration::from_secs(5)).unwrap();
        listener.accept().unwrap().0.write_all(SENT).unwrap();
        let replies = [(); 2].map(|()| format!("{:?}", connection.receive().unwrap()));
        assert_eq!(replies, ["[+a, [:1]]", "nil"]);
        let pushed: Vec<_> = connection.pushed().map(|message| format!("{message:?}")).collect();
        assert_eq!(pushed, [r#"["invalidate", ["k"]]"#, r#"["invalidate", nil]"#]);
        assert!(connection.receive().is_err(), "it was closed");
    }

    #[test]
    fn commands_with_empty_or_missing_words_are_encoded() {
        assert_eq!(encode_command(&[b"ECHO", b""]), b"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n");
        assert_eq!(encode_command(&[]), b"*0\r\n");
    }
}
