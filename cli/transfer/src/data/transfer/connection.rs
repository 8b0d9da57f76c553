//! The connection of a transfer to any server with the Redis protocol: its login, and its retries. It uses RESP2, which
//! all servers have.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::anyhow;
use scatterhoard_connection::Client;
pub(crate) use scatterhoard_connection::Pipeline;
use scatterhoard_resp::Value;
use scatterhoard_url::Credentials;
use tokio::time::Instant;

use super::endpoint::{Endpoint, Hostnames};
use super::failure::{Failure, Retries};
use super::reply::{self, Replies, error_code, temporary_error};
use super::server_info::ServerInfo;

/// Time without a byte of a reply. Much longer than a failover, after which a node answers with an error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// Half of the shortest `timeout` of Redis. After this idle time, the server may have closed the connection.
const IDLE_TIME_MAX: Duration = Duration::from_millis(500);

/// A number as an argument.
pub(crate) fn word(number: impl ToString) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// An authenticated connection. It is unusable after a [`Failure`].
pub(crate) struct Connection {
    /// The server, in messages.
    addr: String,
    pub(super) hostnames: Hostnames,
    client: Client,
    database: u32,
    used_at: Instant,
    /// `None`: the connection is never replaced.
    origin: Option<Box<Origin>>,
}

/// The only process that a replacement of a connection may lead to.
struct Origin {
    endpoint: Endpoint,
    run_id: String,
}

impl Connection {
    /// Connects to the server, with database 0 selected.
    pub(crate) fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let client = endpoint.connect(REPLY_TIMEOUT).map_err(|error| {
            Failure::Interrupted(format!("cannot connect to {endpoint}: {error}"))
        })?;
        let mut connection = Self {
            addr: endpoint.to_string(),
            hostnames: endpoint.hostnames.clone(),
            client,
            database: 0,
            used_at: Instant::now(),
            origin: None,
        };
        connection.authenticate(endpoint)?;
        connection.read_at_leaders().map(|()| connection)
    }

    /// Sends one of the first commands. If no reply comes, the address may be wrong.
    fn greet(&mut self, endpoint: &Endpoint, command: &Pipeline) -> Result<Vec<Value>, Failure> {
        self.send(command).map_err(|failure| match failure {
            // No write has been sent.
            Failure::TimedOut(reason) | Failure::Interrupted(reason) => {
                let hint = match endpoint.tls {
                    Some(_) => "",
                    None => "; is it a Redis port? If it requires TLS, use rediss://",
                };
                Failure::Interrupted(format!("{reason}{hint}"))
            }
            fatal => fatal,
        })
    }

    /// The error of `AUTH` is not shown, because it may repeat the password. Credentials that the server does not need are
    /// no mistake.
    fn authenticate(&mut self, endpoint: &Endpoint) -> Result<(), Failure> {
        let credentials = endpoint.url.credentials.as_ref();
        let has_code = |replies: &[Value], code| matches!(replies, [Value::Error(text)] if error_code(text) == code);
        let mut is_rejected = false;
        if let Some(Credentials { user, password }) = credentials {
            let words = [Some(&b"AUTH"[..]), user.as_deref(), Some(password)];
            let auth = Pipeline::of(&words.into_iter().flatten().collect::<Vec<_>>());
            let replies = self.greet(endpoint, &auth)?;
            is_rejected = has_code(&replies, "WRONGPASS");
        }
        if !is_rejected {
            let ping = Pipeline::of(&[b"PING"]);
            let replies = self.greet(endpoint, &ping)?;
            if let [Value::Error(text)] = &replies[..]
                && error_code(text) == "ERR"
                && self.send(&ping).is_err()
            {
                // It has refused the connection, for example because it requires TLS.
                return Err(Failure::Interrupted(format!("{} replied: {text}", self.addr)));
            }
            if !has_code(&replies, "NOAUTH") {
                return Ok(());
            }
        }
        let addr = &self.addr;
        let scheme = endpoint.scheme();
        Err(Failure::Fatal(match credentials {
            Some(_) => anyhow!("{addr} rejected the user or the password"),
            None if endpoint.has_password_flag => {
                anyhow!("{addr} needs a password: use --password or HOARD_REQUIREPASS")
            }
            None => anyhow!("{addr} needs a password: write {scheme}://:PASSWORD@{addr}"),
        }))
    }

    /// A copy and a comparison need current reads, also in a database with `--replica-reads`. A server that refuses the
    /// command has no such reads.
    fn read_at_leaders(&mut self) -> Result<(), Failure> {
        match self.send(&Pipeline::of(&[b"CLIENT", b"NEAR", b"OFF"])) {
            // No write has been sent.
            Err(Failure::TimedOut(reason)) => Err(Failure::Interrupted(reason)),
            result => result.map(drop),
        }
    }

    /// Makes the connection replace itself if the server closes it while it is idle, as `timeout` and proxies do. No
    /// command is repeated. Only the selected database is restored, so a transaction must be within one pipeline.
    pub(super) fn reopen_after_idle(&mut self, endpoint: &Endpoint, run_id: &str) {
        self.origin =
            Some(Box::new(Origin { endpoint: endpoint.clone(), run_id: run_id.to_owned() }));
    }

    /// `PING` also restarts the timer of the server, which a look at the socket would not.
    fn reopen_if_closed(&mut self) -> Result<(), Failure> {
        if self.origin.is_none() || self.used_at.elapsed() < IDLE_TIME_MAX {
            return Ok(());
        }
        match (self.round_trip(&Pipeline::of(&[b"PING"])), &self.origin) {
            (Err(Failure::Interrupted(reason)), Some(origin)) => {
                let failed = |failure| Failure::Interrupted(format!("{reason}; {failure}"));
                self.client = origin.connect(self.database).map_err(failed)?.client;
                Ok(())
            }
            (result, _) => result.map(drop),
        }
    }

    /// For a conversation in which the server sends without a request.
    pub(crate) fn into_client(self) -> Client {
        self.client
    }

    pub(crate) fn select(&mut self, database: u32) -> Result<(), Failure> {
        let reply = reply::success(self.query_one(&[b"SELECT", &word(database)])?);
        let context =
            |error| anyhow!("cannot select database {database} of {}: {error}", self.addr);
        reply.map_err(context)?;
        self.database = database;
        Ok(())
    }

    /// Lets a node execute commands for different partitions side by side. A refusal only costs speed.
    pub(super) fn declare_independence(&mut self) -> Result<(), Failure> {
        self.send(&Pipeline::of(&[b"CLIENT", b"INDEPENDENT", b"ON"])).map(drop)
    }

    /// Sends commands that can be repeated, until none of them has a temporary error.
    pub(crate) fn query(&mut self, pipeline: &Pipeline) -> Result<Replies, Failure> {
        let mut retries = Retries::default();
        loop {
            let replies = self.send(pipeline)?;
            let Some(error) = temporary_error(&replies) else { return Ok(Replies::new(replies)) };
            retries.wait(&format!("{} replied: {error}", self.addr))?;
        }
    }

    pub(crate) fn query_one(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        Ok(self.query(&Pipeline::of(words))?.take())
    }

    /// Sends the commands once, and returns a reply for each.
    pub(crate) fn send(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        self.reopen_if_closed()?;
        self.round_trip(pipeline)
    }

    fn round_trip(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        // Before the exchange: the timer of the server may run while this process is slow to read.
        self.used_at = Instant::now();
        self.client.exchange(pipeline).map_err(|error| match error.kind() {
            ErrorKind::TimedOut => Failure::TimedOut(format!(
                "no answer from {} for {} s",
                self.addr,
                REPLY_TIMEOUT.as_secs()
            )),
            _ => Failure::Interrupted(format!("the connection to {} failed: {error}", self.addr)),
        })
    }
}

impl Origin {
    fn connect(&self, database: u32) -> Result<Connection, Failure> {
        let mut connection = Connection::open(&self.endpoint)?;
        if ServerInfo::read(&mut connection)?.run_id() != Some(&self.run_id) {
            return Err(Failure::Interrupted(
                "it was restarted, or is another server now".to_owned(),
            ));
        }
        if database != 0 {
            connection.select(database)?;
        }
        Ok(connection)
    }
}
