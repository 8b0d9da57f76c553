//! The part of `MIGRATE` in this cluster. It uses only the requests of transactions, which every release serves.

use std::sync::Arc;

use scatterhoard_command::OwnedCommand;
use scatterhoard_resp::{Args, Protocol, Value};
use scatterhoard_ring::Database;
use tokio::time::Instant;

use super::MigrateError;
use crate::admin::cluster_view::hex_of;
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, ReplyKind};
use crate::peer::forward::decode_reply;
use crate::server::context::ServerContext;
use crate::server::dispatch;
use crate::server::execute::job_request::{Body, JobRequest, Request, WatchedKey};
use crate::server::request::RequestContext;

/// The database of the client.
pub(super) struct Source<'a> {
    pub(super) core: &'a Arc<ServerContext>,
    pub(super) origin: Origin,
    pub(super) selected: Database,
}

/// A key in the state in which it was read.
pub(super) struct Version<'k> {
    pub(super) key: &'k [u8],
    /// At least 1. `None`: the key has no deadline.
    pub(super) ttl_ms: Option<u64>,
    token: Vec<u8>,
    watched_at: Instant,
}

impl Source<'_> {
    /// Watches a key, and returns its payload for `RESTORE`. `None` if it does not exist.
    pub(super) async fn dump<'k>(
        &self,
        key: &'k [u8],
    ) -> Result<Option<(Version<'k>, Vec<u8>)>, MigrateError> {
        let watched_at = Instant::now();
        let mut tokens = self.read(Body::Command(self.command("HOARD.WATCH", key))).await?;
        let commands = vec![self.command("DUMP", key), self.command("PTTL", key)];
        let replies = self.read(Body::Transaction { watched: Vec::new(), commands }).await?;
        match (tokens.pop(), <[Value; 2]>::try_from(replies)) {
            (Some(Value::Bulk(token)), Ok([Value::Bulk(payload), Value::Integer(ttl_ms)])) => {
                let ttl_ms = u64::try_from(ttl_ms).ok().map(|ms| ms.max(1));
                Ok(Some((Version { key, ttl_ms, token, watched_at }, payload)))
            }
            (_, Ok([Value::Null, _])) => Ok(None),
            (_, replies) => Err(failure(replies.ok().map(|[dump, _]| dump))),
        }
    }

    /// Deletes a key unless it has changed.
    pub(super) async fn delete(&self, version: Version<'_>) -> Result<(), MigrateError> {
        let watched = vec![WatchedKey::new(version.key, &version.token)];
        let commands = vec![self.command("DEL", version.key)];
        match self.evaluate(Body::Transaction { watched, commands }).await {
            (ReplyKind::Error(ErrorKind::InDoubt), _) => Err(MigrateError::InDoubt),
            (_, Some(Value::Array(mut replies))) => match replies.pop() {
                Some(Value::Integer(_)) => Ok(()),
                other => Err(failure(other)),
            },
            (_, Some(Value::Null)) if self.has_expired(&version).await? => Ok(()),
            (_, Some(Value::Null)) => Err(MigrateError::Changed),
            (_, other) => Err(failure(other)),
        }
    }

    /// Expiry counts as a change for `WATCH`, but is no conflict: the key expires at the target, too.
    async fn has_expired(&self, version: &Version<'_>) -> Result<bool, MigrateError> {
        if version.ttl_ms.is_none_or(|ms| version.watched_at.elapsed().as_millis() + 1 < ms.into())
        {
            return Ok(false);
        }
        let commands = vec![self.command("EXISTS", version.key)];
        Ok(self.read(Body::Transaction { watched: Vec::new(), commands }).await?
            == [Value::Integer(0)])
    }

    /// Returns true if a client of a port of this cluster uses the same database after `SELECT index`.
    pub(super) fn is_selected_by(&self, port: Origin, index: i64) -> bool {
        let routes = self.core.partitions.routing.load();
        let other = i32::try_from(index).ok().and_then(Database::with_index);
        other.is_some_and(|it| {
            routes.database(port, it) == routes.database(self.origin, self.selected)
        })
    }

    /// Returns true if a connection with this `INFO server`, and this selected index, uses the same database.
    pub(super) fn is_described_by(&self, info: &str, index: i64) -> bool {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
        let origin =
            if field("redis_mode:") == Some("cluster") { Origin::Cluster } else { Origin::AnyKey };
        let routes = self.core.partitions.routing.load();
        let is_member = routes
            .cluster_map()
            .zip(field("run_id:"))
            .is_some_and(|(map, id)| map.members.keys().any(|&node| hex_of(node) == id));
        is_member && self.is_selected_by(origin, index)
    }

    fn command(&self, name: &str, key: &[u8]) -> OwnedCommand {
        OwnedCommand::parse(Args::from(&[name.as_bytes(), key]), self.core.shared.wall.now())
    }

    async fn read(&self, body: Body) -> Result<Vec<Value>, MigrateError> {
        match self.evaluate(body).await {
            (_, Some(Value::Array(replies))) => Ok(replies),
            (_, other) => Err(failure(other)),
        }
    }

    async fn evaluate(&self, body: Body) -> (ReplyKind, Option<Value>) {
        let context = RequestContext::new(self.origin, self.selected, Protocol::Resp3);
        let (request, mut reply) = (JobRequest::new(body, None), Vec::new());
        let kind =
            dispatch::serve_one(self.core, context, Request::Atomic(&request), &mut reply).await;
        (kind, decode_reply(&reply))
    }
}

fn failure(reply: Option<Value>) -> MigrateError {
    MigrateError::Source(match reply {
        Some(Value::Error(text)) => text,
        Some(_) | None => {
            "ERR the leader of a key has sent an invalid or too large reply".to_owned()
        }
    })
}
