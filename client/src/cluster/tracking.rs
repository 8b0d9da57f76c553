//! Client tracking: servers push the changes of the keys that were read. For implementations of
//! [`ClusterLevel`](crate::level::ClusterLevel).
//!
//! [`Cluster::connect_tracked`] enables `CLIENT TRACKING` on every connection before any other request, so the
//! server pushes the next change of each key that is read over it. A [`TrackingHandler`] gets the pushes in the
//! order in which they were sent, and *before* any later reply is returned to its caller.
//!
//! A write with an argument above 64 KiB may use another connection, without tracking, and so may its pipeline.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use scatterhoard_slots::Slot;
use tokio::time::Instant;

use super::Cluster;
use crate::node_connection::{RequestDeadline, SendOutcome};
use crate::{Command, Config, Error, NodeAddr, Value};

/// Id of a connection, unique in this process. Later connections have greater ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(u64);

impl ConnectionId {
    /// Returns a new id.
    pub(crate) fn next() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// The plain number.
    #[must_use]
    pub fn number(self) -> u64 {
        self.0
    }
}

/// A reply, and the connection that it came from.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The reply.
    pub value: Value,
    /// The connection.
    pub connection_id: ConnectionId,
}

/// Handles the pushes on all connections of one [`Cluster`], and changes of these connections. The functions
/// must not block: they run in the task that reads the connection.
pub trait TrackingHandler: Send + Sync + 'static {
    /// A connection was opened, with tracking enabled and before any other request.
    fn connection_opened(&self, node: &NodeAddr, connection_id: ConnectionId);

    /// A connection is lost; called once or more. No more requests are sent over it.
    fn connection_lost(&self, connection_id: ConnectionId);

    /// This key changed.
    fn key_changed(&self, key: Bytes);

    /// Any key may have changed.
    fn all_keys_changed(&self);
}

impl Cluster {
    /// As [`Self::connect_with`], with client tracking on all connections.
    ///
    /// # Errors
    /// As [`Self::connect`]. A server that rejects tracking causes no error: it serves requests, but
    /// [`TrackingHandler::connection_opened`] is not called for its connections.
    pub async fn connect_tracked(
        config: Config,
        handler: Arc<dyn TrackingHandler>,
    ) -> Result<Self, Error> {
        Self::start(config, Some(handler)).await
    }

    /// Deadline of a request that starts now: after [`Config::request_timeout`].
    #[must_use]
    pub fn request_deadline(&self) -> Instant {
        Instant::now() + self.router.config().request_timeout
    }

    /// As [`Self::run`], with a deadline, and with the connection of the reply.
    ///
    /// # Errors
    /// As [`Self::run`].
    pub async fn run_until(&self, command: Command, deadline: Instant) -> Result<Reply, Error> {
        self.router.run(&command, RequestDeadline::from_deadline(deadline), self.in_outage).await
    }

    /// As [`Self::run_many`], with a deadline, and with the connection of each reply. Commands for one slot are
    /// sent over one connection in their order, unless some are redirected.
    pub async fn run_many_until(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Vec<Result<Reply, Error>> {
        self.router.run_many(commands, deadline, self.in_outage).await
    }

    /// Nodes that lead slots, as far as this client knows.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeAddr> {
        self.router.nodes()
    }

    /// The node that leads the slot of this key, as far as this client knows.
    #[must_use]
    pub fn leader_of(&self, key: &[u8]) -> Option<NodeAddr> {
        self.router.leader(Slot::for_key(key))
    }

    /// Sends a command to this node, whichever slots it leads, without redirections or retries. An error
    /// reply of the node is returned as [`Value::Error`].
    ///
    /// # Errors
    /// [`Error::NotDone`]: it was not sent. [`Error::InDoubt`]: there was no reply before the deadline.
    pub async fn run_on_node(
        &self,
        node: &NodeAddr,
        command: &Command,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let deadline = RequestDeadline::from_deadline(deadline);
        match self.router.connection(node).send(&command.cmd, deadline).await {
            SendOutcome::Answered(value, connection_id) => Ok(Reply { value, connection_id }),
            SendOutcome::NotSent(reason) => Err(Error::NotDone(reason)),
            SendOutcome::InDoubt(reason) => Err(Error::InDoubt(reason)),
        }
    }

    /// Closes a connection to this node, for example because it no longer answers. The next request opens
    /// another one.
    pub fn close_connection(&self, node: &NodeAddr, connection_id: ConnectionId) {
        self.router.close_connection(node, connection_id);
    }
}

/// Creates the push callback of a connection for `redis-rs`, which calls it from the task that reads the
/// connection, between two replies (`PipelineSink::send_result`, 1.8.1).
pub(crate) fn push_callback(
    handler: Arc<dyn TrackingHandler>,
) -> impl Fn(redis::PushInfo) -> Result<(), redis::aio::SendError> + Send + Sync + 'static {
    move |push| {
        if push.kind == redis::PushKind::Invalidate {
            handle_invalidation(&*handler, push.data);
        }
        Ok(())
    }
}

/// `invalidate` has an array of keys, or nil for all keys. Any other content is treated as all keys.
fn handle_invalidation(handler: &dyn TrackingHandler, data: Vec<redis::Value>) {
    if data.is_empty() {
        return handler.all_keys_changed();
    }
    for part in data {
        let redis::Value::Array(keys) = part else { return handler.all_keys_changed() };
        for key in keys {
            match key {
                redis::Value::BulkString(key) => handler.key_changed(key.into()),
                redis::Value::SimpleString(key) => handler.key_changed(key.into()),
                _ => return handler.all_keys_changed(),
            }
        }
    }
}
