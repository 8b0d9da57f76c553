//! The state that the runs of one batch share: their sender, their time, the replies so far, and their limits.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::encode_reply;
use scatterhoard_resp::Encoder;
use scatterhoard_store::{Reply, UnixMillis};
use tokio::time::Instant;

use crate::outcome::ReplyKind;
use crate::server::buffer::IDLE_BYTES_MAX;
use crate::server::context::ServerContext;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::request::RequestContext;
use crate::stats::Lookups;

/// A round takes no further command at this size of its replies, so that a pipeline of large reads cannot keep all of
/// them in memory.
pub(crate) const READY_BYTES_MAX: usize = 1 << 20;

/// The same for the size of its writes.
pub(crate) const WRITES_BYTES_MAX: usize = 1 << 20;

/// The same for the bytes that its reads have scanned. Other tasks run then: otherwise a pipeline of `BITCOUNT` or `LCS`
/// would delay heartbeats.
pub(crate) const READ_WORK_BYTES_MAX: usize = 4 << 20;

pub(crate) struct Round {
    pub(crate) core: Arc<ServerContext>,
    /// Its options are those of the next command.
    pub(crate) context: RequestContext,
    /// A moment after the arrival of all commands.
    pub(crate) now: Instant,
    /// The same for parsing absolute deadlines. Only range checks depend on it.
    pub(crate) wall: UnixMillis,
    /// The replies that are known before anything is sent.
    pub(crate) ready: Vec<u8>,
    pub(crate) writes_bytes: usize,
    pub(crate) read_work_bytes: usize,
    /// They are counted together, at the end of the round.
    pub(crate) lookups: Lookups,
    /// See [`super::reply_size::JobReplies`].
    pub(super) job_replies_bytes: OnceLock<Arc<AtomicUsize>>,
    /// True if the last command alone fills the round with its work.
    pub(crate) has_long_command: bool,
    /// Memory to prepare for the next command, after the round.
    pub(crate) prefault_bytes: usize,
    /// Tries to add the next command. The second one waits neither for memory nor for blocked clients.
    pub(crate) tries_count: u32,
    /// The position of the next command in the request of a peer.
    pub(crate) position: u32,
    /// True if an earlier attempt has counted the next command for its slot.
    pub(crate) is_counted: bool,
    /// True if each read is confirmed alone, because an earlier attempt may have lost its lease.
    pub(crate) distrusts_leases: bool,
}

impl Round {
    pub(crate) fn new(core: &Arc<ServerContext>, context: RequestContext) -> Self {
        let now = Instant::now();
        Self {
            core: Arc::clone(core),
            context,
            now,
            wall: core.shared.wall.time_at(now),
            ready: Vec::new(),
            writes_bytes: 0,
            read_work_bytes: 0,
            lookups: Lookups::NONE,
            job_replies_bytes: OnceLock::new(),
            has_long_command: false,
            prefault_bytes: 0,
            tries_count: 0,
            position: 0,
            is_counted: false,
            distrusts_leases: false,
        }
    }

    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.ready.len() >= READY_BYTES_MAX
            || self.writes_bytes >= WRITES_BYTES_MAX
            || self.read_work_bytes >= READ_WORK_BYTES_MAX
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.context.count_lookups(&self.core.shared.stats, std::mem::take(&mut self.lookups));
        self.ready.clear();
        self.job_replies_bytes.take();
        if self.ready.capacity() > IDLE_BYTES_MAX {
            self.ready = Vec::new();
        }
        (self.writes_bytes, self.read_work_bytes, self.has_long_command) = (0, 0, false);
    }

    /// Returns true if memory has to be prepared before the next command copies this many bytes.
    #[inline]
    pub(crate) fn request_prefault(&mut self, bytes: usize) -> bool {
        let is_needed = bytes >= PREFAULT_BYTES_MIN && self.tries_count == 1;
        if is_needed {
            self.prefault_bytes = bytes;
        }
        is_needed
    }

    #[inline]
    pub(crate) fn put_reply(&mut self, reply: &Reply<'_>) -> ReplyKind {
        encode_reply(&mut Encoder::new(&mut self.ready, self.context.protocol), reply);
        ReplyKind::of(reply)
    }

    pub(crate) fn put_error(&mut self, error: &ErrorReply) -> ReplyKind {
        put_error_reply(&mut Encoder::new(&mut self.ready, self.context.protocol), error);
        error.kind()
    }
}
