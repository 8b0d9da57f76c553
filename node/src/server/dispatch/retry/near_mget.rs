//! `MGET` of keys in several slots, for clients that accept values from the near cache.

use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_command::{Split, split_read};
use scatterhoard_ring::Slot;
use scatterhoard_store::{Read, Reply};
use tokio::time::Instant;

use super::{Op, OpOutcome, RetryingExecutor};
use crate::invalidation::near_cache::{self, CachedValue, KeyToLoad};
use crate::peer::forward;
use crate::server::context::Route;
use crate::server::dispatch::batch::value_of;
use crate::server::errors::ErrorReply;
use crate::server::execute::reply_size::reply_bytes;
use crate::server::request::Effect;

impl RetryingExecutor {
    /// Returns fresh cached values, and loads missing ones. The remaining keys are read from their leaders.
    pub(super) async fn serve_near(&self, keys: &[&[u8]]) -> OpOutcome {
        let values = self.near_values(keys).await;
        let replies: Vec<_> = values.iter().map(|value| value_of(value.as_deref()?)).collect();
        if !self.has_room(replies.iter().flatten().map(reply_bytes).sum()) {
            return OpOutcome::Refused(ErrorReply::ReplyTooBig);
        }
        let missing: Vec<_> = keys.iter().zip(&replies).filter(|(_, it)| it.is_none()).collect();
        let missing: Vec<_> = missing.into_iter().map(|(&key, _)| key).collect();
        let mut rest = match self.serve_from_leaders(missing).await {
            Ok(rest) => rest.into_iter(),
            Err(served) => return served,
        };
        let all = replies.into_iter().map(|reply| reply.or_else(|| rest.next()));
        match all.map(|reply| reply.map(Reply::into_owned)).collect() {
            Some(all) => self.count_held(OpOutcome::Reply(Reply::Array(all))),
            None => OpOutcome::Refused(ErrorReply::ClusterDown),
        }
    }

    /// The values that are cached here or can be loaded.
    async fn near_values(&self, keys: &[&[u8]]) -> Vec<Option<Arc<CachedValue>>> {
        let (now, routes) = (Instant::now(), self.core.partitions.routing.load());
        let (mut indexes, mut to_load) = (Vec::new(), Vec::new());
        let mut values = Vec::with_capacity(keys.len());
        for (index, key) in keys.iter().enumerate() {
            let slot = Slot::for_key(key);
            let is_local = routes.led_partition_of(self.locate(slot)).is_some();
            values.push(if is_local { None } else { self.core.invalidation.near.get(key, now) });
            if is_local || values[index].is_some() {
                continue;
            }
            if let Route::Remote { node, .. } =
                self.core.route_for(crate::origin::Origin::AnyKey, self.locate(slot))
            {
                indexes.push(index);
                to_load.push(KeyToLoad { key: Bytes::copy_from_slice(key), slot, node });
            }
        }
        if !to_load.is_empty() {
            for (index, pending) in
                indexes.into_iter().zip(near_cache::load(&self.core.invalidation, &to_load))
            {
                if let Some(pending) = pending {
                    values[index] = pending.result().await;
                }
            }
        }
        values
    }

    /// Reads these keys from their leaders.
    async fn serve_from_leaders(&self, keys: Vec<&[u8]>) -> Result<Vec<Reply<'static>>, OpOutcome> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let served = match split_read(Read::GetMany { keys }).expect("MGET can be split") {
            Split::Single { slot, op } => self.serve_one(slot, &Op::Read(op), None).await,
            Split::Parts { parts, merge } => {
                let parts: Vec<_> =
                    parts.into_iter().map(|(slot, read)| (slot, Op::Read(read))).collect();
                self.serve_parts(parts, Effect::Reads, merge).await
            }
        };
        match served {
            OpOutcome::Reply(Reply::Array(items)) => Ok(items),
            OpOutcome::Encoded(kind, bytes) => match forward::reply_of(&bytes) {
                Some(Reply::Array(items)) => Ok(items),
                _ => Err(OpOutcome::Encoded(kind, bytes)),
            },
            served @ (OpOutcome::Reply(_)
            | OpOutcome::Redirect(_)
            | OpOutcome::Refused(_)
            | OpOutcome::Cancelled) => Err(served),
        }
    }
}
