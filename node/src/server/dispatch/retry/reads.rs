//! Single reads of partitions that this node leads.

use scatterhoard_resp::Args;
use scatterhoard_ring::Slot;
use scatterhoard_store::{DetachedKeys, Read, Store};
use tokio::time::Instant;

use super::{LEADER_TIMEOUT, OpOutcome, RetryingExecutor};
use crate::partition::Partition;
use crate::server::errors::ErrorReply;
use crate::server::execute::local_read::{LocalRead, NotServed, Room, View};
use crate::server::execute::long_reads::LongRead;
use crate::server::execute::reply_size::long_reply_bytes_max;

/// The state that a read has seen.
pub(super) enum ReadState {
    Served(OpOutcome),
    /// Its reply is still to be computed from these keys.
    Long(Box<DetachedKeys>),
}

impl RetryingExecutor {
    /// Reads under the lease, or else after a majority has confirmed this leader. `None`: the read may be retried.
    pub(super) async fn read_locally(
        &self,
        partition: &Partition,
        (slot, read): (Slot, &Read<'_>),
    ) -> Option<ReadState> {
        let deadline = (Instant::now() + LEADER_TIMEOUT).min(self.deadlines().start);
        let query = |store: &Store, now| {
            let read_now = || self.read_now(partition, store, (slot, read), now);
            (!store.delays_read(read))
                .then(|| store.untouched_if(self.context.requester.no_touch, read_now))
        };
        partition.read(deadline, query).await?
    }

    fn read_now(
        &self,
        partition: &Partition,
        store: &Store,
        (slot, read): (Slot, &Read<'_>),
        now: Instant,
    ) -> ReadState {
        let time = partition.time(now);
        let local = LocalRead {
            core: &self.core,
            partition,
            slot,
            read,
            reader: self.context.requester.reader,
        };
        match local.execute(View::Store(store, time), |bytes| Room::enough_if(self.has_room(bytes)))
        {
            Ok(reply) => ReadState::Served(OpOutcome::Reply(reply.into_owned())),
            Err(NotServed::TooLong) => ReadState::Long(Box::new(store.detach(read, time))),
            Err(NotServed::TooBig | NotServed::Later) => {
                ReadState::Served(OpOutcome::Refused(ErrorReply::ReplyTooBig))
            }
        }
    }

    /// Computes the reply to a long read.
    pub(super) async fn read_long(&self, keys: DetachedKeys, args: Args<'_>) -> OpOutcome {
        if !self.has_room(0) {
            return OpOutcome::Refused(ErrorReply::ReplyTooBig);
        }
        let bytes_max = long_reply_bytes_max(&self.core, self.context.origin);
        let read = LongRead::new(&self.core, (keys, args), self.context.protocol, bytes_max);
        match Box::pin(read.run()).await {
            Ok((kind, reply)) if self.share.lock().resize(reply.len()).is_ok() => {
                self.add_held_bytes(reply.len());
                OpOutcome::Encoded(kind, reply)
            }
            Ok(_) => OpOutcome::Refused(ErrorReply::ReplyTooBig),
            Err(error) => OpOutcome::Refused(error),
        }
    }
}
