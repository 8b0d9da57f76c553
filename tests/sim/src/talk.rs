//! A connection to one node for commands that are not recorded in the history, and for push messages.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use scatterhoard_resp::Value;
use tokio::time::timeout;

use super::cluster::TEST_CLIENT_HOST;
use super::redis_connection::{RedisConnection, encode_command};
use super::{Cluster, Port, Task};

/// Timeout for a reply. Longer than any non-blocking command takes.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A persistent connection in RESP3.
#[derive(Clone)]
pub struct Connection(Rc<RefCell<Option<RedisConnection>>>);

impl Connection {
    /// Removes and returns the push messages that arrived before the last reply.
    #[must_use]
    pub fn take_earlier_pushes(&self) -> Vec<String> {
        let mut open = self.0.borrow_mut();
        open.iter_mut().flat_map(RedisConnection::pushed).map(|it| format_list(&it)).collect()
    }
}

impl Cluster {
    /// Opens a connection from the test's client host to a node.
    ///
    /// # Panics
    /// If it cannot be opened.
    pub fn open_connection(&mut self, node: usize, port: Port) -> Connection {
        let to = SocketAddr::new(self.ip_of(node), port.number());
        let opened = self.run(TEST_CLIENT_HOST, RedisConnection::open(to));
        let opened =
            opened.unwrap_or_else(|error| panic!("cannot connect to node {node}: {error}"));
        let connection = Connection(Rc::new(RefCell::new(Some(opened))));
        self.send_command(&connection, "HELLO 3");
        connection
    }

    /// Closes a connection on which no command waits for its reply in a [`Task`].
    pub fn close_connection(&mut self, connection: &Connection) {
        let connection = connection.clone();
        self.run(TEST_CLIENT_HOST, async move { drop(connection.0.take()) });
    }

    /// Sends a command, with its words separated by spaces, and returns the reply; `"lost"` if there is none.
    /// Several lines are sent as one batch, and their replies are returned together. Push messages that
    /// arrive before the reply can be [read](Self::receive_push) later.
    pub fn send_command(&mut self, connection: &Connection, words: &str) -> String {
        let running = self.spawn_command(connection, words);
        self.wait_task(&running)
    }

    /// As [`Self::send_command`], on a new connection to the any-key port.
    pub fn send_once(&mut self, node: usize, words: &str) -> String {
        let connection = self.open_connection(node, Port::AnyKey);
        let replies = self.send_command(&connection, words);
        self.close_connection(&connection);
        replies
    }

    /// As [`Self::send_once`], to a node that may have ended. The reply is then `"lost"`.
    pub fn try_send(&mut self, node: usize, words: &str) -> String {
        let to = SocketAddr::new(self.ip_of(node), Port::AnyKey.number());
        let Ok(opened) = self.run(TEST_CLIENT_HOST, RedisConnection::open(to)) else {
            return "lost".to_owned();
        };
        let connection = Connection(Rc::new(RefCell::new(Some(opened))));
        let replies = self.send_command(&connection, words);
        self.close_connection(&connection);
        replies
    }

    /// Sends a command that is answered only with push messages, such as `SUBSCRIBE`.
    pub fn send_without_reply(&mut self, connection: &Connection, words: &str) {
        let command = encode_command(&words.split(' ').collect::<Vec<_>>());
        let connection = connection.clone();
        self.run(TEST_CLIENT_HOST, async move {
            let Some(mut open) = connection.0.take() else { return };
            if open.exchange(&command, 0).await.is_ok() {
                connection.0.replace(Some(open));
            }
        });
    }

    /// Sends a command with any bytes in its words, and returns the reply; `None` if there is none.
    pub fn send_binary_command(
        &mut self,
        connection: &Connection,
        words: &[&[u8]],
    ) -> Option<Value> {
        let (connection, command) = (connection.clone(), encode_command(words));
        self.run(TEST_CLIENT_HOST, async move {
            let mut open = connection.0.take()?;
            let replies = timeout(TIMEOUT, open.exchange(&command, 1)).await.ok()?.ok()?;
            connection.0.replace(Some(open));
            replies.into_iter().next()
        })
    }

    /// Sends one command per key, in batches of a thousand; `words` returns the command for a key. Returns
    /// the replies. The commands are declared independent, so that a batch takes one round.
    pub fn send_command_per_key(
        &mut self,
        connection: &Connection,
        keys: Range<usize>,
        words: impl Fn(usize) -> String,
    ) -> Vec<String> {
        let mut replies = Vec::with_capacity(keys.len());
        for start in keys.clone().step_by(1000) {
            let lines: Vec<_> = (start..keys.end.min(start + 1000)).map(&words).collect();
            let batch =
                format!("CLIENT INDEPENDENT ON\n{}\nCLIENT INDEPENDENT OFF", lines.join("\n"));
            let all = self.send_command(connection, &batch);
            let own = all.strip_prefix("OK\n").and_then(|it| it.strip_suffix("\nOK"));
            replies.extend(own.unwrap_or(&all).lines().map(str::to_owned));
        }
        replies
    }

    /// Sends a command without waiting for the reply.
    pub fn spawn_command(&mut self, connection: &Connection, words: &str) -> Task<String> {
        let (connection, words) = (connection.clone(), words.to_owned());
        self.spawn(TEST_CLIENT_HOST, async move {
            let Some(mut open) = connection.0.take() else { return "lost".to_owned() };
            let Ok(Ok(reply)) = timeout(TIMEOUT, send_lines(&mut open, &words)).await else {
                return "lost".to_owned();
            };
            connection.0.replace(Some(open));
            reply
        })
    }

    /// Returns the next push message, if there is one within this time; `"lost"` if the connection was closed
    /// instead.
    pub fn receive_push(&mut self, connection: &Connection, within: Duration) -> Option<String> {
        let connection = connection.clone();
        self.run(TEST_CLIENT_HOST, async move {
            let Some(mut open) = connection.0.take() else { return Some("lost".to_owned()) };
            let push = timeout(within, open.receive_push()).await;
            if matches!(push, Ok(Err(_))) {
                return Some("lost".to_owned());
            }
            connection.0.replace(Some(open));
            push.ok().and_then(Result::ok).map(|message| format_list(&message))
        })
    }
}

async fn send_lines(connection: &mut RedisConnection, lines: &str) -> std::io::Result<String> {
    let words = lines.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let commands: Vec<u8> = words.flat_map(|words| encode_command(&words)).collect();
    let replies = connection.exchange(&commands, lines.lines().count()).await?;
    Ok(replies.iter().map(format_value).collect::<Vec<_>>().join("\n"))
}

/// Formats a value for comparison in tests.
pub(super) fn format_value(value: &Value) -> String {
    match value {
        Value::Simple(text) => text.clone(),
        Value::Error(text) => format!("-{text}"),
        Value::Integer(number) => number.to_string(),
        Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::Null => "nil".to_owned(),
        Value::Array(values) | Value::Push(values) | Value::Set(values) => format_list(values),
        Value::Boolean(is) => is.to_string(),
        Value::Verbatim { text, .. } => String::from_utf8_lossy(text).into_owned(),
        Value::Map(pairs) => {
            format_list(&Vec::from_iter(pairs.iter().cloned().flat_map(<[Value; 2]>::from)))
        }
        Value::Double(_) | Value::BigNumber(_) => format!("{value:?}"),
    }
}

fn format_list(values: &[Value]) -> String {
    format!("[{}]", values.iter().map(format_value).collect::<Vec<_>>().join(" "))
}
