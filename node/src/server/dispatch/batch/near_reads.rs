//! Reads of keys that another node leads, for clients that accept values from the near cache.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_command::encode_reply;
use scatterhoard_resp::{Args, Encoder, Protocol};
use scatterhoard_ring::{DatabaseSlot, NodeId, PartitionId, Slot};
use scatterhoard_store::{Read, Reply};

use super::remote::keeps_order;
use super::{Batch, Effect, PartKind, Queued};
use crate::invalidation::near_cache::{self, CachedValue, KeyToLoad};
use crate::outcome::{Outcome, ReplyKind};
use crate::server::context::Route;
use crate::server::execute::reply_size::{reply_bytes, reply_bytes_max};

/// Maximum number of keys that a batch looks up in the near cache. Reads with more keys are forwarded to the
/// leaders.
pub(super) const NEAR_KEYS_COUNT_MAX: usize = 4096;

/// Format of the reply to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplyShape {
    /// `GET`
    One,
    /// `MGET`
    Many,
}

/// The keys of one command, which are in one slot, and their known values.
pub(super) struct NearRead {
    partition: PartitionId,
    slot: Slot,
    node: NodeId,
    shape: ReplyShape,
    keys: Vec<Bytes>,
    values: Vec<Option<Arc<CachedValue>>>,
}

impl NearRead {
    fn bytes(&self) -> usize {
        self.values.iter().flatten().map(|value| value.bytes()).sum()
    }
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
        slot: DatabaseSlot,
        read: &Read<'_>,
        request: Range<usize>,
    ) -> Option<Queued> {
        let (shape, keys) = match read {
            Read::Get { key } => (ReplyShape::One, std::slice::from_ref(key)),
            Read::GetMany { keys } if keys.len() <= NEAR_KEYS_COUNT_MAX => {
                (ReplyShape::Many, &keys[..])
            }
            _ => return None,
        };
        let lookup = |key: &&[u8]| self.core.invalidation.near.get(key, self.now);
        let values: Vec<_> = keys.iter().map(lookup).collect();
        if values.iter().flatten().any(|value| **value == CachedValue::Uncacheable) {
            return None;
        }
        if values.iter().all(Option::is_some) {
            let reply = reply_of(&values, shape)?;
            if reply_bytes(&reply) > reply_bytes_max(&self.core, self.context.origin) {
                return None;
            }
            self.put_reply(request, PartKind::Ready, &reply);
            return Some(Queued::Added);
        }
        let Route::Remote { node, .. } = self.core.route_for(crate::origin::Origin::AnyKey, slot)
        else {
            return None;
        };
        if !keeps_order(&mut self.forwarded, partition, node) {
            return Some(Queued::FinishFirst);
        }
        let keys = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect::<Vec<_>>();
        self.writes_bytes += keys.iter().map(Bytes::len).sum::<usize>();
        self.near_keys_count += keys.len();
        self.near_reads.push(Some(NearRead {
            partition,
            slot: slot.slot,
            node,
            shape,
            keys,
            values,
        }));
        self.push(request, PartKind::Near { read: self.near_reads.len() - 1 });
        Some(Queued::Added)
    }

    /// A write to this partition is forwarded to this node. Earlier reads with missing values are forwarded
    /// with it, so that they do not see the write.
    pub(super) fn forward_near_reads(&mut self, partition: PartitionId, node: NodeId) {
        for part in 0..self.parts.len() {
            let PartKind::Near { read } = self.parts[part].kind else { continue };
            let forwarded =
                self.near_reads[read].take_if(|near_read| near_read.partition == partition);
            let Some(near_read) = forwarded else { continue };
            let name: &[u8] = match near_read.shape {
                ReplyShape::One => b"GET",
                ReplyShape::Many => b"MGET",
            };
            let keys = near_read.keys.iter().map(|key| &key[..]);
            let args: Vec<_> = std::iter::once(name).chain(keys).collect();
            let (batch, index) =
                self.push_remote((partition, node), (Effect::Reads, false), None, |out| {
                    out.request(Args::from(&args))
                });
            self.parts[part].kind = PartKind::Remote { batch, index };
        }
    }

    /// Loads the missing values and waits for them. Returns the size of all values in memory.
    pub(super) async fn load_near_reads(
        core: &Arc<crate::server::context::ServerContext>,
        near_reads: &mut [Option<NearRead>],
    ) -> usize {
        let (mut positions, mut to_load) = (Vec::new(), Vec::new());
        for (read, near_read) in near_reads.iter().enumerate() {
            let Some(NearRead { slot, node, keys, values, .. }) = near_read else {
                continue;
            };
            for (index, key) in
                keys.iter().enumerate().filter(|&(index, _)| values[index].is_none())
            {
                positions.push((read, index));
                to_load.push(KeyToLoad { key: key.clone(), slot: *slot, node: *node });
            }
        }
        if to_load.is_empty() {
            return 0;
        }
        for ((read, index), pending) in
            positions.into_iter().zip(near_cache::load(&core.invalidation, &to_load))
        {
            if let (Some(pending), Some(near_read)) = (pending, &mut near_reads[read]) {
                near_read.values[index] = pending.result().await;
            }
        }
        near_reads.iter().flatten().map(NearRead::bytes).sum()
    }

    /// Appends the reply to a read if all its values are known.
    pub(super) fn put_near_reply(
        &self,
        near_reads: Option<&NearRead>,
        protocol: Protocol,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let reply =
            near_reads.and_then(|near_reads| reply_of(&near_reads.values, near_reads.shape));
        match reply {
            Some(reply)
                if reply_bytes(&reply) <= reply_bytes_max(&self.core, self.context.origin) =>
            {
                encode_reply(&mut Encoder::new(out, protocol), &reply);
                Outcome::Done(ReplyKind::of(&reply))
            }
            Some(_) | None => Outcome::NotDone,
        }
    }
}

/// The reply; `None` if a value is unknown or not cacheable.
fn reply_of(values: &[Option<Arc<CachedValue>>], shape: ReplyShape) -> Option<Reply<'_>> {
    let mut replies = values.iter().map(|value| value_of(value.as_deref()?));
    match shape {
        ReplyShape::One => replies.next()?,
        ReplyShape::Many => replies.collect::<Option<_>>().map(Reply::Array),
    }
}

/// The reply for one key, as in [`reply_of`].
pub(crate) fn value_of(cached: &CachedValue) -> Option<Reply<'_>> {
    match cached {
        CachedValue::Value(value) => Some(Reply::Bulk(Cow::Borrowed(value))),
        CachedValue::Absent => Some(Reply::Nil),
        CachedValue::Uncacheable => None,
    }
}
