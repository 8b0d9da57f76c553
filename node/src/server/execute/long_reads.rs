//! Reads that are too long for the event loop: another thread computes and encodes the reply from copies of the keys.
//!
//! Each needs up to twice the size of its reply in memory, so few run at once. Reads of medium length have their own
//! threads, so that they do not wait for the longest ones.

use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_command::{Command, OwnedCommand};
use scatterhoard_resp::{Args, Protocol};
use scatterhoard_store::{DetachedKeys, LONG_REPLY_BYTES_MAX, Read};
use tokio::sync::Semaphore;

use super::local_read::{Room, admit};
use super::long_replies::encode_now;
use super::reply_size::expanded_bytes_max;
use crate::clock::WallClock as _;
use crate::outcome::ReplyKind;
use crate::partition::long_work::off_loop;
use crate::server::buffer::BudgetShare;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;

/// A read of medium length takes up to about 100 ms, and 100 MB.
const MEDIUM_ELEMENTS_MAX: usize = 250_000;
const MEDIUM_READS_COUNT_MAX: usize = 4;
const LONG_READS_COUNT_MAX: usize = 2;

/// The turns of the reads of a node.
pub(crate) struct LongReads {
    medium: Arc<Semaphore>,
    long: Arc<Semaphore>,
}

impl Default for LongReads {
    fn default() -> Self {
        let [medium, long] = [MEDIUM_READS_COUNT_MAX, LONG_READS_COUNT_MAX].map(Semaphore::new);
        Self { medium: Arc::new(medium), long: Arc::new(long) }
    }
}

/// A read with everything that it needs.
pub(crate) struct LongRead {
    core: Arc<ServerContext>,
    keys: DetachedKeys,
    request: OwnedCommand,
    protocol: Protocol,
}

impl LongRead {
    /// `args` must be a read of these keys.
    pub(crate) fn new(
        core: &Arc<ServerContext>,
        (keys, args): (DetachedKeys, Args<'_>),
        protocol: Protocol,
    ) -> Self {
        let request = OwnedCommand::parse(args, core.shared.wall.now());
        Self { core: Arc::clone(core), keys, request, protocol }
    }

    /// Returns the encoded reply. The copies are dropped on the other thread.
    pub(crate) async fn run(self) -> Result<(ReplyKind, Bytes), ErrorReply> {
        let LongReads { medium, long } = &self.core.long_reads;
        let (medium, long) = (Arc::clone(medium), Arc::clone(long));
        let read = Box::new(self);
        let turn = medium.acquire_owned().await;
        let attempt = move || (read.execute(Some(MEDIUM_ELEMENTS_MAX)).ok_or(read), turn).0;
        let read = match off_loop(attempt).await {
            Ok(reply) => return reply,
            Err(read) => read,
        };
        let turn = long.acquire_owned().await;
        off_loop(move || (read.execute(None), turn).0).await.expect("there is no limit")
    }

    /// `None`: the read has more elements.
    fn execute(
        &self,
        elements_max: Option<usize>,
    ) -> Option<Result<(ReplyKind, Bytes), ErrorReply>> {
        let Ok(Command::Read(read)) = self.request.command() else {
            unreachable!("it was parsed as a read");
        };
        let Some(_share) = reserve_expansion(&self.core, &self.keys, read, LONG_REPLY_BYTES_MAX)
        else {
            return Some(Err(ErrorReply::ReplyTooBig));
        };
        let measured = match elements_max {
            Some(elements_max) => self.keys.try_read(read, elements_max)?,
            None => self.keys.read(read),
        };
        let bytes = measured.1;
        let room_for = |bytes| Room::enough_if(bytes <= LONG_REPLY_BYTES_MAX);
        let Ok(reply) = admit(&self.core, read, measured, room_for) else {
            return Some(Err(ErrorReply::ReplyTooBig));
        };
        let mut encoded = Vec::new();
        encode_now(&mut encoded, self.protocol, (&reply, bytes));
        Some(Ok((ReplyKind::of(&reply), encoded.into())))
    }
}

/// Reserves the memory in which a read expands its values, before it does. `None`: that exceeds a limit, or the budget of all clients.
pub(super) fn reserve_expansion(
    core: &ServerContext,
    copies: &DetachedKeys,
    read: &Read<'_>,
    reply_bytes_max: usize,
) -> Option<BudgetShare> {
    let bytes = match read {
        Read::GetMany { keys } if copies.expanded_bytes() > 0 => copies.values_bytes(keys),
        _ => 0,
    };
    let mut share = BudgetShare::new(&core.clients.buffers);
    // The values, and their encoding.
    (bytes <= reply_bytes_max.min(expanded_bytes_max(core)) && share.resize(2 * bytes).is_ok())
        .then_some(share)
}
