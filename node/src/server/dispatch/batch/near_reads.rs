//! Reads of keys that another node leads, for clients that accept values from the near cache.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_resp::Args;
use scatterhoard_ring::{DatabaseSlot, NodeId, PartitionId, Slot};
use scatterhoard_store::{Read, Reply, reply_bytes};

use super::{Batch, PARTS_COUNT_MAX, PartKind, Queued};
use crate::invalidation::near_cache::{self, CachedValue, KeyToLoad};
use crate::server::context::ServerContext;
use crate::server::execute::reply_size::fits;
use crate::server::execute::result::CommandResult;
use crate::server::request::Effect;
use crate::stats::Lookups;

/// Format of the reply to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyShape {
    /// `GET`
    One,
    /// `MGET`
    Many,
}

/// The keys of one command, which are in one partition, and their known values.
pub(super) struct NearRead {
    lane: usize,
    node: NodeId,
    shape: ReplyShape,
    keys: Vec<Bytes>,
    values: Vec<Option<Arc<CachedValue>>>,
}

impl Batch {
    /// Serves a read from the near cache, or records the keys to load. `None` if the whole command has to be
    /// forwarded, because a value is not cacheable or no leader is known.
    ///
    /// The batch must not contain an earlier write to the same partition, because that write could be
    /// answered first.
    pub(super) fn add_near(
        &mut self,
        partition: PartitionId,
        location: DatabaseSlot,
        read: &Read<'_>,
        position: Range<usize>,
    ) -> Option<Queued> {
        let (shape, keys) = match read {
            Read::Get { key } => (ReplyShape::One, std::slice::from_ref(key)),
            Read::GetMany { keys } if keys.len() <= PARTS_COUNT_MAX => {
                (ReplyShape::Many, &keys[..])
            }
            _ => return None,
        };
        let lookup = |key: &&[u8]| self.round.core.invalidation.near.get(key, self.round.now);
        let values: Vec<_> = keys.iter().map(lookup).collect();
        if values.iter().flatten().any(|value| **value == CachedValue::Uncacheable) {
            return None;
        }
        if values.iter().all(Option::is_some) {
            let reply = self.reply_of(&values, shape)?;
            self.round.lookups += Lookups::of_values(&reply);
            let kind = self.round.put_reply(&reply);
            return Some(self.push_ready(position, PartKind::Ready, kind));
        }
        let leader = self.remote_leader(self.round.context.origin, location)?;
        let lane = self.lane(partition);
        let node = *self.lanes[lane].node.get_or_insert(leader);
        let keys = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect::<Vec<_>>();
        self.round.writes_bytes += keys.iter().map(Bytes::len).sum::<usize>();
        self.keys_count += keys.len();
        self.near_reads.push(Some(NearRead { lane, node, shape, keys, values }));
        Some(self.push(position, PartKind::Near { read: self.near_reads.len() - 1 }))
    }

    /// Forwards the reads of a lane that have missing values, so that they do not see the write that follows.
    pub(super) fn forward_near_reads(&mut self, lane: usize) {
        for part in 0..if self.near_reads.is_empty() { 0 } else { self.parts.len() } {
            let PartKind::Near { read } = self.parts[part].kind else { continue };
            let Some(near_read) = self.near_reads[read].take_if(|it| it.lane == lane) else {
                continue;
            };
            let name: &[u8] = match near_read.shape {
                ReplyShape::One => b"GET",
                ReplyShape::Many => b"MGET",
            };
            let keys = near_read.keys.iter().map(|key| &key[..]);
            let words: Vec<_> = std::iter::once(name).chain(keys).collect();
            self.parts[part].kind =
                self.forward_command(lane, Args::from(&words), Effect::Reads, false);
        }
    }

    /// The result of a read after its loads. If a value is still missing, a retry reads at the leader.
    pub(super) fn near_result(&mut self, read: usize) -> CommandResult {
        let reply =
            self.near_reads[read].as_ref().and_then(|it| self.reply_of(&it.values, it.shape));
        self.round.lookups += reply.as_ref().map_or(Lookups::NONE, Lookups::of_values);
        reply.map_or(CommandResult::NOT_DONE, |reply| CommandResult::Plain(reply.into_owned()))
    }

    /// `None` if a value is unknown or not cacheable, or the reply is too large.
    fn reply_of<'v>(
        &self,
        values: &'v [Option<Arc<CachedValue>>],
        shape: ReplyShape,
    ) -> Option<Reply<'v>> {
        let mut replies = values.iter().map(|value| match value.as_deref()? {
            CachedValue::Value(value) => Some(Reply::Bulk(Cow::Borrowed(&value[..]))),
            CachedValue::Absent => Some(Reply::Nil),
            CachedValue::Uncacheable => None,
        });
        let reply = match shape {
            ReplyShape::One => replies.next()??,
            ReplyShape::Many => Reply::Array(replies.collect::<Option<_>>()?),
        };
        fits(reply_bytes(&reply)).then_some(reply)
    }
}

/// Loads the missing values and waits for them.
pub(super) async fn load_near_reads(core: &ServerContext, near_reads: &mut [Option<NearRead>]) {
    let (mut missing, mut to_load) = (Vec::new(), Vec::new());
    for NearRead { node, keys, values, .. } in near_reads.iter_mut().flatten() {
        for (key, value) in keys.iter().zip(values).filter(|(_, value)| value.is_none()) {
            missing.push(value);
            to_load.push(KeyToLoad { key: key.clone(), slot: Slot::for_key(key), node: *node });
        }
    }
    if to_load.is_empty() {
        return;
    }
    for (value, pending) in missing.into_iter().zip(near_cache::load(&core.invalidation, &to_load))
    {
        if let Some(pending) = pending {
            *value = pending.result().await;
        }
    }
}
