//! Reads of keys that another node leads, from the follower on this node.
//!
//! Such a read is answered at once, like a hit in the near cache. It opens no run, because later writes would join that.

use std::ops::Range;

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::keys_of_read;
use scatterhoard_near::Forwarded;
use scatterhoard_ring::PartitionId;
use scatterhoard_store::{CollectionRead, HashRead, MultiKeyRead, Read, SetRead, SortedSetRead};

use super::{Batch, PartKind, Queued};
use crate::invalidation::{near_cache, replica_reads};
use crate::outcome::ReplyKind;
use crate::server::execute::local_read::{LocalRead, Room, View};

impl Batch {
    /// `None`: the read has to be forwarded.
    #[inline(never)]
    pub(super) fn add_replica_read(
        &mut self,
        partition: PartitionId,
        read: &Read<'_>,
        position: Range<usize>,
    ) -> Option<Queued> {
        let result = self.read_follower(partition, read);
        self.round.core.shared.stats.count_replica_read(result.err());
        Some(self.push_ready(position, PartKind::Ready, result.ok()?))
    }

    fn read_follower(&mut self, id: PartitionId, read: &Read<'_>) -> Result<ReplyKind, Forwarded> {
        let round = &mut self.round;
        if !suits_followers(read) || read.has_many_keys() {
            return Err(Forwarded::Command);
        }
        // Otherwise `GET flag, GET data` could return the new flag with the old data.
        if self.lanes.iter().any(|lane| lane.partition == id) {
            return Err(Forwarded::Pipeline);
        }
        let partition = self.routes.local(id).ok_or(Forwarded::NoReplica)?;
        let store = partition.store.lock();
        replica_reads::admit(&round.core.invalidation, partition, &store, read, round.now)?;
        let local = LocalRead { core: &round.core, partition, slot: None, read, reader: None };
        let view = View::Store(&store, store.stamp());
        let room_for = |bytes| if bytes < PREFAULT_BYTES_MIN { Room::Enough } else { Room::Later };
        let no_touch = round.core.shared.settings.is_untouched(round.context.requester.no_touch);
        let result = store.untouched_if(no_touch, || local.execute(view, room_for));
        let kind = round.put_reply(result.as_ref().map_err(|_| Forwarded::Command)?);
        let lookups = view.lookups(read, &result);
        round.lookups += lookups;
        round.read_work_bytes += store.read_work_bytes(read);
        let is_protected =
            self.routes.cluster_map().is_some_and(|it| it.is_protected(id.database()));
        let evicts_by_use = round.core.shared.settings.policy().ranks_by_reads() && !is_protected;
        let is_use = !no_touch && !matches!(read, Read::Exists { .. } | Read::Type { .. });
        if evicts_by_use && is_use && lookups.hits > 0 {
            near_cache::report_hits(&round.core.invalidation, id.database(), keys_of_read(read));
        }
        Ok(kind)
    }
}

/// Returns false if a read needs the clock or the statistics of the leader, continues a scan, or coordinates clients.
const fn suits_followers(read: &Read<'_>) -> bool {
    match read {
        Read::Get { .. }
        | Read::GetMany { .. }
        | Read::Length { .. }
        | Read::GetRange { .. }
        | Read::Digest { .. }
        | Read::Lcs { .. }
        | Read::GetBit { .. }
        | Read::GetFields { .. }
        | Read::CountBits { .. }
        | Read::FindBit { .. }
        | Read::CountDistinct { .. }
        | Read::Exists { .. }
        | Read::Type { .. } => true,
        Read::Collection { op, .. } => !matches!(
            op,
            CollectionRead::Stream(_)
                | CollectionRead::Hash(HashRead::Deadlines { .. } | HashRead::Scan(_))
                | CollectionRead::Set(SetRead::Scan(_))
                | CollectionRead::SortedSet(SortedSetRead::Scan(_))
        ),
        Read::MultiKey(op) => {
            !matches!(op, MultiKeyRead::ReadStreams { .. } | MultiKeyRead::Sort(_))
        }
        Read::Dump { .. }
        | Read::Touch { .. }
        | Read::Deadline { .. }
        | Read::Encoding { .. }
        | Read::IdleTime { .. }
        | Read::Frequency { .. }
        | Read::RefCount { .. }
        | Read::MemoryUsage { .. }
        | Read::Lookup { .. }
        | Read::FilterContains { .. }
        | Read::FilterCount { .. }
        | Read::FilterInfo { .. }
        | Read::Pending { .. } => false,
    }
}
