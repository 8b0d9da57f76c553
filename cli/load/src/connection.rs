//! Blocking connection for single commands: authentication, the slot map, and checks.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use scatterhoard_connection::{Client, Pipeline, connect_tcp};
use scatterhoard_resp::{ReplyError, Value};
use scatterhoard_tls::ClientTls;

use crate::LoadError;

/// Timeout for each reply.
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
    client: Client,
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
        let client = connect_tcp(address)
            .and_then(|socket| Client::new(socket, name, tls, Some(TIMEOUT)))
            .map_err(|error| LoadError::Connection(address, error))?;
        let mut connection = Self { address, client };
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
        match self.client.call(words).map_err(|error| self.failed(error))? {
            Value::Error(reply) => {
                let command = String::from_utf8_lossy(words[0]).into_owned();
                Err(LoadError::Rejected { command, reply })
            }
            reply => Ok(reply),
        }
    }

    pub(crate) fn into_client(self) -> Client {
        self.client
    }

    fn failed(&self, error: io::Error) -> LoadError {
        match error.downcast::<ReplyError>() {
            Ok(invalid) => LoadError::Protocol(invalid.to_string()),
            Err(error) => LoadError::Connection(self.address, error),
        }
    }
}

pub(crate) fn encode_command(words: &[&[u8]]) -> Vec<u8> {
    Pipeline::of(words).into_requests()
}
