//! Synchronous stream of a client, with or without TLS.
//!
//! Unlike `rustls::StreamOwned`, a read never writes. Otherwise a client with a long pipeline would wait for a server
//! that waits until its replies are read.

use std::borrow::Cow;
use std::io::{self, ErrorKind, Read, Write};

use rustls::ClientConnection;

use super::{ClientTls, SettingNames, failure};

/// A connected socket, with or without TLS. Written bytes need a flush.
#[derive(Debug)]
pub struct ClientStream<S> {
    socket: Socket<S>,
    tls: Option<Box<Session>>,
}

#[derive(Debug)]
struct Session {
    connection: ClientConnection,
    names: &'static SettingNames,
}

#[derive(Debug)]
struct Socket<S> {
    inner: S,
    was_read_short: bool,
}

impl<S: Read + Write> ClientStream<S> {
    /// With `tls`, completes the handshake with the server at `address` (`host:port`). The socket must be blocking.
    ///
    /// # Errors
    /// The handshake has failed. The message has the remedy.
    pub fn open(mut socket: S, address: &str, tls: Option<&ClientTls>) -> io::Result<Self> {
        let handshake = |tls: &ClientTls| {
            let connection = ClientConnection::new(tls.config(), tls.server_name(address)?);
            let mut connection = connection.map_err(io::Error::other)?;
            while connection.is_handshaking() {
                connection.complete_io(&mut socket).map_err(|it| tls.handshake_error(&it))?;
            }
            io::Result::Ok(Box::new(Session { connection, names: tls.names }))
        };
        let tls = tls.map(handshake).transpose()?;
        Ok(Self { socket: Socket { inner: socket, was_read_short: false }, tls })
    }

    /// The socket.
    pub fn socket(&mut self) -> &mut S {
        &mut self.socket.inner
    }

    /// Converts the socket, for example to a non-blocking one.
    pub fn map_socket<T>(self, convert: impl FnOnce(S) -> T) -> ClientStream<T> {
        let socket = Socket { inner: convert(self.socket.inner), was_read_short: false };
        ClientStream { socket, tls: self.tls }
    }

    /// Returns true if the last read has returned all data that had arrived.
    pub fn is_drained(&self) -> bool {
        self.socket.was_read_short && self.tls.as_ref().is_none_or(|it| it.connection.wants_read())
    }

    /// Returns the bytes for the socket, so that another thread can send `data` while this one reads. They must be sent
    /// before the next write.
    ///
    /// # Errors
    /// The TLS session has ended.
    pub fn encode<'a>(&mut self, data: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        /// The content of one record, which fits into the buffer of rustls.
        const RECORD_BYTES: usize = 16 << 10;
        let Some(tls) = &mut self.tls else { return Ok(Cow::Borrowed(data)) };
        let mut records = Vec::new();
        for chunk in data.chunks(RECORD_BYTES) {
            tls.connection.writer().write_all(chunk)?;
            tls.send(&mut records)?;
        }
        Ok(Cow::Owned(records))
    }
}

impl Session {
    fn send(&mut self, socket: &mut dyn Write) -> io::Result<()> {
        while self.connection.wants_write() {
            match self.connection.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    fn receive(&mut self, socket: &mut dyn Read) -> io::Result<()> {
        self.connection.read_tls(socket)?;
        let processed = self.connection.process_new_packets().map(drop);
        processed.map_err(|error| io::Error::other(failure::describe(&error, self.names)))
    }
}

impl<S: Read> Read for Socket<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).inspect(|&length| self.was_read_short = length < buffer.len())
    }
}

impl<S: Read> Read for ClientStream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer) };
        loop {
            match tls.connection.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    tls.receive(&mut self.socket)?;
                }
                // Servers omit `close_notify`. Replies have lengths, so a truncation is noticed.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(0),
                result => return result,
            }
        }
    }
}

impl<S: Read + Write> Write for ClientStream<S> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.connection.writer().write(data),
            None => self.socket.inner.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let Some(tls) = &mut self.tls else { return Ok(()) };
        tls.send(&mut self.socket.inner).map_err(|error| match error.kind() {
            // The server may have sent its reason before it closed the connection.
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => {
                tls.receive(&mut self.socket).err().unwrap_or(error)
            }
            _ => error,
        })
    }
}
