//! Blocking connection for single commands: authentication, the slot map, and checks.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use scatterhoard_resp::{Args, Encoder, Protocol, ReplyDecoder, ReplyLimits, Value};
use scatterhoard_tls::{ClientStream, ClientTls};

use crate::LoadError;

/// Timeout for connecting, and for each reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Settings of every new connection.
#[derive(Clone, Default)]
pub struct Session {
    /// User for `AUTH`; `None` is the default user. Ignored without a password.
    pub user: Option<String>,
    /// Password for `AUTH`.
    pub password: Option<String>,
    /// Database for `SELECT`.
    pub database: u32,
}

/// A connection with one command in flight.
pub struct Connection {
    address: SocketAddr,
    stream: ClientStream<TcpStream>,
}

impl Connection {
    /// Connects, authenticates, and selects the database.
    ///
    /// # Errors
    /// If the server cannot be reached, or rejects the session.
    pub fn open(address: SocketAddr, session: &Session) -> Result<Self, LoadError> {
        Self::open_as(address, &address.to_string(), session, None)
    }

    /// The same, optionally with TLS. `name` is the `host:port` that was resolved to `address`.
    pub(crate) fn open_as(
        address: SocketAddr,
        name: &str,
        session: &Session,
        tls: Option<&ClientTls>,
    ) -> Result<Self, LoadError> {
        let stream = connect(address)
            .and_then(|socket| ClientStream::open(socket, name, tls))
            .map_err(|error| LoadError::Connection(address, error))?;
        let mut connection = Self { address, stream };
        if let Some(password) = &session.password {
            let mut words = vec![&b"AUTH"[..]];
            words.extend(session.user.iter().chain([password]).map(String::as_bytes));
            connection.call(&words)?;
        }
        if session.database != 0 {
            connection.call(&[b"SELECT", session.database.to_string().as_bytes()])?;
        }
        Ok(connection)
    }

    /// Sends a command, which has at least one word, and returns its reply.
    ///
    /// # Errors
    /// [`LoadError::Rejected`] for an error reply. After any other error, the connection must not be used.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Value, LoadError> {
        let written = self.stream.write_all(&encode_command(words));
        written.and_then(|()| self.stream.flush()).map_err(|error| self.failed(error))?;
        match self.read_reply()? {
            Value::Error(reply) => {
                let command = String::from_utf8_lossy(words[0]).into_owned();
                Err(LoadError::Rejected { command, reply })
            }
            reply => Ok(reply),
        }
    }

    pub(crate) fn into_stream(self) -> ClientStream<TcpStream> {
        self.stream
    }

    fn read_reply(&mut self) -> Result<Value, LoadError> {
        let mut decoder = ReplyDecoder::new(ReplyLimits::DEFAULT);
        let (mut received, mut chunk) = (Vec::new(), [0; 4096]);
        loop {
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(LoadError::closed(self.address)),
                Ok(length) => received.extend_from_slice(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(self.failed(error)),
            }
            let decoded = decoder.decode(&received);
            if let Some((reply, _)) = decoded.map_err(|it| LoadError::Protocol(it.to_string()))? {
                return Ok(reply);
            }
        }
    }

    fn failed(&self, error: io::Error) -> LoadError {
        // A socket reports its timeout as "resource temporarily unavailable".
        let is_timeout = error.kind() == ErrorKind::WouldBlock;
        LoadError::Connection(
            self.address,
            if is_timeout { ErrorKind::TimedOut.into() } else { error },
        )
    }
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

pub(crate) fn encode_command(words: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::new();
    Encoder::new(&mut request, Protocol::Resp2).request(Args::from(words));
    request
}
