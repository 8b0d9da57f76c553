//! A client in an event loop. It leaves the replies to its caller: a load generator has no time to decode them into values.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;

use scatterhoard_tls::ClientStream;

use crate::Client;
use crate::client::closed;

/// A connection that never waits, for edge-triggered events. It is unusable after an error.
pub struct Nonblocking<S> {
    stream: ClientStream<S>,
    out: Vec<u8>,
    out_bytes_sent: usize,
}

impl<S: Read + Write> Nonblocking<S> {
    /// Continues the connection of a client, on the type of socket that the event loop needs.
    ///
    /// # Errors
    /// The socket cannot be changed.
    pub fn new(client: Client, convert: impl FnOnce(TcpStream) -> S) -> io::Result<Self> {
        let mut stream = client.into_stream();
        stream.socket().set_nonblocking(true)?;
        Ok(Self { stream: stream.map_socket(convert), out: Vec::new(), out_bytes_sent: 0 })
    }

    /// The socket, to register it.
    pub fn socket(&mut self) -> &mut S {
        self.stream.socket()
    }

    /// Adds an encoded request to the send buffer. The next flush sends it.
    pub fn push(&mut self, request: &[u8]) {
        self.out.extend_from_slice(request);
    }

    /// Writes until the socket buffer is full. The rest is sent when the socket is writable again.
    ///
    /// # Errors
    /// The connection has failed.
    pub fn flush(&mut self) -> io::Result<()> {
        while self.out_bytes_sent < self.out.len() {
            match self.stream.write(&self.out[self.out_bytes_sent..]) {
                Ok(bytes) => self.out_bytes_sent += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.out.clear();
        self.out_bytes_sent = 0;
        match self.stream.flush() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            result => result,
        }
    }

    /// Reads some bytes of replies, and returns their number. `None` if none have arrived.
    ///
    /// # Errors
    /// The connection has failed, or was closed.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => return Err(closed()),
                Ok(bytes) => return Ok(Some(bytes)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns true if the last read has emptied the socket, so that new data triggers another event.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.stream.is_drained()
    }
}
