//! Size limits of replies. A request of a few bytes can contain the same key of a large value a thousand
//! times, so the size of a reply is measured before its values are copied.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use scatterhoard_store::LONG_REPLY_BYTES_MAX;

use super::round::{READY_BYTES_MAX, Round};
use crate::server::context::ServerContext;

/// Maximum size of a reply that is computed on the event loop or by a job. It is the size that
/// [`ReplyLimits`](scatterhoard_resp::ReplyLimits) allows to a client library. The memory that a node has
/// besides its keys is enough for a few such clients at once.
pub(crate) const REPLY_BYTES_MAX: usize = 256 << 20;

/// A request may expand this much in addition to half of `maxmemory`. With the buffers that were just freed, it can take four times as much.
const EXPANDED_EXTRA_BYTES: usize = 32 << 20;

/// Returns true if a reply of this size may be sent, unless it is that of a long read.
#[inline]
pub(crate) fn fits(bytes: usize) -> bool {
    bytes <= REPLY_BYTES_MAX
}

/// Maximum plain size of the strings that one request collects. The machine was chosen for `maxmemory`, which limits plain values by
/// itself, so it is never lower. Compressed ones, of this node or another, can have a thousand times that size.
pub(crate) fn expanded_bytes_max(core: &ServerContext) -> usize {
    let may_expand = core.partitions.compressor.is_on() || core.partitions.memory.has_compression();
    match core.shared.settings.maxmemory() {
        limit @ 1.. if may_expand => (limit as usize / 2 + EXPANDED_EXTRA_BYTES)
            .max(limit as usize)
            .min(LONG_REPLY_BYTES_MAX),
        _ => LONG_REPLY_BYTES_MAX,
    }
}

/// The part of a job in [`expanded_bytes_max`]. The jobs of a round share that limit, because they run side by side: a divided
/// transaction has one in each partition.
pub(super) struct JobReplies {
    round_bytes: Arc<AtomicUsize>,
    own_bytes: AtomicUsize,
    bytes_max: usize,
}

impl JobReplies {
    /// `None`: compression lowers no limit.
    pub(super) fn of(round: &Round) -> Option<Self> {
        let bytes_max = expanded_bytes_max(&round.core);
        (bytes_max < LONG_REPLY_BYTES_MAX).then(|| Self {
            round_bytes: Arc::clone(round.job_replies_bytes.get_or_init(Arc::default)),
            own_bytes: AtomicUsize::new(0),
            bytes_max,
        })
    }

    /// Returns true if a reply may grow to this size. A short one always may.
    pub(super) fn grow_to(&self, bytes: usize) -> bool {
        if bytes < READY_BYTES_MAX {
            return true;
        }
        let more = bytes.saturating_sub(self.own_bytes.fetch_max(bytes, Ordering::Relaxed));
        self.round_bytes.fetch_add(more, Ordering::Relaxed) + more <= self.bytes_max
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use scatterhoard_command::encode_reply;
    use scatterhoard_resp::{Encoder, Protocol};
    use scatterhoard_store::{OpError, Reply, reply_bytes};

    use super::*;

    #[track_caller]
    fn check(reply: &Reply<'_>, length: usize) {
        let mut out = Vec::new();
        encode_reply(&mut Encoder::new(&mut out, Protocol::Resp2), reply);
        assert_eq!(out.len(), length);
        assert!(length <= reply_bytes(reply), "{} of {length}", reply_bytes(reply));
        assert!(reply_bytes(reply) < length + 32 * 5, "{} of {length}", reply_bytes(reply));
    }

    #[test]
    fn the_estimated_size_is_an_upper_bound() {
        let value = vec![b'v'; 1000];
        let value = || Reply::Bulk(Cow::Borrowed(&value[..]));
        check(&Reply::Ok, 5);
        check(&Reply::Int(i64::MIN), 23);
        check(&value(), 1009);
        check(&Reply::Array(vec![value(), Reply::Nil, value()]), 4 + 1009 + 5 + 1009);
        check(&Reply::Error(OpError::InDoubt), 65);
    }

    #[test]
    fn a_repeated_value_counts_each_time() {
        let value = vec![b'v'; 8 << 20];
        let many = Reply::Array(vec![Reply::Bulk(Cow::Borrowed(&value[..])); 1000]);
        assert!(reply_bytes(&many) > 1000 * value.len());
        assert!(reply_bytes(&many) > REPLY_BYTES_MAX);
    }
}
