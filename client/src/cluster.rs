//! Client of a cluster: commands, sent to the leader of their key's slot.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::background::OwnedTask;
use crate::command::SetOptions;
use crate::node_connection::RequestDeadline;
use crate::{Command, Config, Error, Value};

mod router;
pub mod tracking;

use router::{InOutage, Router, maintain_slot_map};
use tracking::TrackingHandler;

/// Client of a cluster. Cheap to clone: all clones share connections and the slot map.
#[derive(Clone)]
pub struct Cluster {
    router: Arc<Router>,
    in_outage: InOutage,
    _slot_map_task: Arc<OwnedTask>,
}

impl Cluster {
    /// Connects to a cluster through any node at one of these addresses, each `host:port` or
    /// [a URL](Config::addresses), of the cluster port or the any-key port. A server that is not a cluster works, too.
    ///
    /// # Errors
    /// [`Error::NotDone`]: no node answered, or TLS failed; but see [`Config::start_without_cluster`].
    /// [`Error::Refused`]: authentication or `SELECT` failed.
    /// [`Error::InvalidConfig`]: a URL or a file of TLS cannot be used.
    pub async fn connect(
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, Error> {
        Self::connect_with(Config::new(addresses)).await
    }

    /// As [`Self::connect`], with other settings.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn connect_with(config: Config) -> Result<Self, Error> {
        Self::start(config, None).await
    }

    async fn start(
        config: Config,
        handler: Option<Arc<dyn TrackingHandler>>,
    ) -> Result<Self, Error> {
        let config = config.without_urls()?;
        #[cfg(feature = "tls")]
        let config = config.with_tls_connector()?;
        let router = Arc::new(Router::new(config, handler));
        router.start().await?;
        let maintained = Arc::clone(&router);
        let task =
            router.background.spawn_owned(move || maintain_slot_map(Arc::clone(&maintained)));
        Ok(Self { router, in_outage: InOutage::Wait, _slot_map_task: Arc::new(task) })
    }

    /// Returns true if no node has been reachable for a second, or if all requests have failed for ten seconds.
    #[must_use]
    pub fn is_in_outage(&self) -> bool {
        self.router.is_in_outage()
    }

    /// Returns a clone whose requests fail at once with [`Error::NotDone`] [during an outage](Self::is_in_outage), instead
    /// of being retried until their deadlines. Caches and queues use such a clone.
    #[must_use]
    pub fn failing_fast(&self) -> Self {
        Self { in_outage: InOutage::Fail, ..self.clone() }
    }

    pub(crate) fn config(&self) -> &Config {
        self.router.config()
    }

    /// The tasks that each request restarts if their runtime has ended.
    #[cfg(feature = "cache")]
    pub(crate) fn background(&self) -> &Arc<crate::background::Background> {
        &self.router.background
    }

    /// The server that gets all requests, such as an any-key port; `None` if they are sent to the leaders of their slots.
    pub(crate) fn single_server(&self) -> Option<crate::NodeAddr> {
        self.router.single_server()
    }

    /// Another connection to a node, without tracking. It is opened by its first request.
    #[cfg(feature = "cache")]
    pub(crate) fn untracked_connection(
        &self,
        node: &crate::NodeAddr,
    ) -> crate::node_connection::NodeConnection {
        let config = Arc::new(self.router.config().clone());
        crate::node_connection::NodeConnection::new(node.clone(), config, None)
    }

    /// Sends a command and waits for its reply.
    ///
    /// # Errors
    /// See [`Error`]: it shows if the command was executed.
    pub async fn run(&self, command: Command) -> Result<Value, Error> {
        let deadline = RequestDeadline::from_timeout(self.router.config().request_timeout);
        self.router.run(&command, deadline, self.in_outage).await.map(|reply| reply.value)
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        self.run(Command::read("GET").key(key)).await?.into_bytes()
    }

    /// Returns the values of several keys, in their order. Sends one request per leader node, all
    /// concurrently.
    ///
    /// # Errors
    /// See [`Error`]; returns the first one.
    pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>, Error> {
        let commands: Vec<_> = keys.iter().map(|key| Command::read("GET").key(key)).collect();
        let replies = self.run_many(commands).await;
        replies.into_iter().map(|reply| reply?.into_bytes()).collect()
    }

    /// Sets the value of a key.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        let _ok = self.set_with(key, value, &SetOptions::default()).await?;
        Ok(())
    }

    /// Sets the value of a key with a condition and a time to live. Returns true if the condition was met.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_with(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        options: &SetOptions,
    ) -> Result<bool, Error> {
        let command = options.append_to(Command::write("SET").key(key).arg(value));
        match self.run(command).await? {
            Value::Nil => Ok(false),
            Value::Text(_) => Ok(true),
            other => Err(other.unexpected("OK")),
        }
    }

    /// Sets the values of several keys. Sends one request per leader node, all concurrently. Returns one
    /// result per key, in the order of the pairs.
    pub async fn set_many<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        pairs: &[(K, V)],
    ) -> Vec<Result<(), Error>> {
        let set = |(key, value): &(K, V)| Command::write("SET").key(key).arg(value);
        let replies = self.run_many(pairs.iter().map(set).collect()).await;
        replies.into_iter().map(|reply| reply.map(drop)).collect()
    }

    /// Deletes a key. Returns true if it existed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.run(Command::write("DEL").key(key)).await?.into_integer()? > 0)
    }

    /// Returns true if a key exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn exists(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.run(Command::read("EXISTS").key(key)).await?.into_integer()? > 0)
    }

    /// Sets the time to live of a key, from now on. Returns true if the key exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn expire(&self, key: impl AsRef<[u8]>, after: Duration) -> Result<bool, Error> {
        let command = Command::write("PEXPIRE").key(key).millis(after);
        Ok(self.run(command).await?.into_integer()? > 0)
    }

    /// Adds an integer to a number and returns the sum; a missing key counts as 0.
    ///
    /// # Errors
    /// See [`Error`]; refused if the value is not an integer, or the sum overflows.
    pub async fn incr_by(&self, key: impl AsRef<[u8]>, by: i64) -> Result<i64, Error> {
        self.run(Command::write("INCRBY").key(key).number(by)).await?.into_integer()
    }

    /// Appends to a value and returns its new length in bytes.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn append(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<i64, Error> {
        self.run(Command::write("APPEND").key(key).arg(value)).await?.into_integer()
    }

    /// Sends several commands, those for one node as a pipeline. Returns one result per command. Commands for
    /// different slots have no order.
    pub async fn run_many(&self, commands: Vec<Command>) -> Vec<Result<Value, Error>> {
        let replies = self.run_many_until(commands, self.request_deadline()).await;
        replies.into_iter().map(|reply| reply.map(|answer| answer.value)).collect()
    }
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let nodes = self.router.nodes();
        f.debug_struct("Cluster").field("nodes", &nodes).finish_non_exhaustive()
    }
}
