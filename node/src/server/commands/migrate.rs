//! `MIGRATE`: restores keys on another server, and then deletes them here.
//!
//! Redis blocks all clients meanwhile. Here, a slow target must not stop a partition, so each key is watched before it is
//! read, and deleted only if it has not changed. After any failure, a key is here, at the target, or at both.
//!
//! Each call opens its own connection from the node of the client, so `KEYS` is faster for many keys. The timeout is at
//! most an hour. In the other direction, a Redis Cluster sends `RESTORE-ASKING`.

mod source;
mod target;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use scatterhoard_command::{Migration, slot_of_keys};
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::Database;

use self::source::{Source, Version};
use self::target::Target;
use crate::origin::Origin;
use crate::server::buffer::BudgetShare;
use crate::server::context::ServerContext;
use crate::server::errors::{ErrorReply, put_error_reply};

/// Maximum number of keys that are sent before their replies are read. Their replies fit into the buffers of a socket.
const ROUND_KEYS_COUNT_MAX: usize = 64;

/// No key is added to a round of this size. It limits the memory, and the time in which a key must not change.
const ROUND_BYTES_MAX: usize = 1 << 20;

/// The text of each error starts with its code.
#[derive(Debug, thiserror::Error)]
enum MigrateError {
    /// An error of this cluster. Clients retry some codes, so it is returned only if nothing was sent.
    #[error("{0}")]
    Source(String),
    #[error("ERR MIGRATE was interrupted, and the target may have some of the keys: {0}")]
    Interrupted(String),
    #[error("INDOUBT the target has a key, but it is unknown whether it was deleted here")]
    InDoubt,
    #[error(
        "ERR a key or its leader changed during MIGRATE, so the key was not deleted, and the target has its earlier \
         value; repeat with REPLACE"
    )]
    Changed,
    #[error("ERR the target of MIGRATE is the selected database of this cluster")]
    SameDatabase,
    #[error("ERR MIGRATE was interrupted: the memory for clients is exhausted; try again later")]
    NoMemory,
    /// The key stays here.
    #[error("ERR Target instance replied with error: {0}")]
    Target(String),
    /// The key stays here, and the target may have it. The texts are those of Redis.
    #[error("IOERR error or timeout {0}")]
    Connection(&'static str),
}

/// Serves `MIGRATE` for a client that has selected a database.
pub(crate) async fn serve(
    core: &Arc<ServerContext>,
    (origin, selected): (Origin, Database),
    migration: &Migration<'_>,
    reply: &mut Encoder<'_>,
) {
    let keys = migration.keys.iter().copied();
    if origin == Origin::Cluster && keys.len() > 1 && slot_of_keys(keys).is_err() {
        return put_error_reply(reply, &ErrorReply::CrossSlot);
    }
    let source = Source { core, origin, selected };
    let mut transfer = Transfer { source, migration, target: None, first_error: None };
    let result = transfer.run().await;
    let error = match (result.err().or(transfer.first_error), transfer.target) {
        (None, None) => return reply.simple("NOKEY"),
        (None, Some(target)) => {
            target.close().await;
            return reply.ok();
        }
        (Some(MigrateError::Source(text)), Some(_)) => MigrateError::Interrupted(text),
        (Some(error), _) => error,
    };
    let text = error.to_string();
    let (code, text) = text.split_once(' ').unwrap_or(("ERR", &text));
    reply.error(code, text);
}

struct Transfer<'a> {
    source: Source<'a>,
    migration: &'a Migration<'a>,
    /// Connected when the first key is found.
    target: Option<Target>,
    /// An error that concerns one key. As in Redis, the other keys are still moved.
    first_error: Option<MigrateError>,
}

impl Transfer<'_> {
    async fn run(&mut self) -> Result<(), MigrateError> {
        let (mut requests, mut versions, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        let mut share = BudgetShare::new(&self.source.core.clients.buffers);
        for &key in &self.migration.keys {
            tokio::task::consume_budget().await;
            if !seen.insert(key) {
                continue;
            }
            if let Some((version, payload)) = self.source.dump(key).await? {
                share.resize(requests.len() + payload.len()).or(Err(MigrateError::NoMemory))?;
                self.put_restore(&mut requests, &version, &payload);
                versions.push(version);
            }
            if versions.len() == ROUND_KEYS_COUNT_MAX || requests.len() >= ROUND_BYTES_MAX {
                self.run_round(std::mem::take(&mut requests), std::mem::take(&mut versions))
                    .await?;
            }
        }
        if versions.is_empty() { Ok(()) } else { self.run_round(requests, versions).await }
    }

    fn put_restore(&self, requests: &mut Vec<u8>, version: &Version<'_>, payload: &[u8]) {
        let name = if self.source.origin == Origin::Cluster { "RESTORE-ASKING" } else { "RESTORE" };
        // A relative time, because the target has another clock.
        let ttl = version.ttl_ms.unwrap_or(0).to_string();
        let words = [name.as_bytes(), version.key, ttl.as_bytes(), payload, b"REPLACE"];
        let words = &words[..4 + usize::from(self.migration.replace)];
        Encoder::new(requests, Protocol::Resp2).request(Args::from(words));
    }

    /// Sends the requests for these keys, and deletes those that the target confirms.
    async fn run_round(
        &mut self,
        requests: Vec<u8>,
        versions: Vec<Version<'_>>,
    ) -> Result<(), MigrateError> {
        let target = match &mut self.target {
            Some(target) => target,
            none => none.insert(Target::open(&self.source, self.migration).await?),
        };
        target.send(&requests).await?;
        let (mut restored, mut result) = (Vec::new(), Ok(()));
        for version in versions {
            match target.receive_ok().await {
                Ok(()) if self.migration.copy => {}
                Ok(()) => restored.push(self.source.delete(version)),
                Err(error @ MigrateError::Target(_)) => _ = self.first_error.get_or_insert(error),
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        for deleted in join_all(restored).await {
            match deleted {
                Err(error @ MigrateError::Changed) => _ = self.first_error.get_or_insert(error),
                other => result = result.and(other),
            }
        }
        result
    }
}
