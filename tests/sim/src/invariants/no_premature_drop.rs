//! A timeout never deletes data: a replica is dropped only if its group continues without it.
//!
//! The design's section 4: a replica is dropped on proof of a committed membership without its id, or of a
//! newer generation; never because of a cluster map, a timeout or a missing heartbeat. This check takes the
//! committed memberships from the first replica that applies them.

use std::collections::{BTreeSet, HashMap};

use scatterhoard_replication::failpoints::{GroupIncarnation, Payload, TraceEvent};
use scatterhoard_ring::{ClusterMap, GroupId, ReplicaId};

use super::{Invariant, ProcessId, group_name};

/// The latest committed membership of each group and generation. Each generation that was created has one.
#[derive(Default)]
pub(super) struct PrematureDrops {
    members: HashMap<GroupIncarnation, (u64, BTreeSet<ReplicaId>)>,
    /// The newest map. `reshapes.rs` checks that the partitions that it has replaced do not continue.
    map: Option<ClusterMap>,
}

impl Invariant for PrematureDrops {
    fn on_event(&mut self, _process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::Applied {
                group: of,
                entry,
                payload: Payload::Membership { voters, learners, .. },
                ..
            } => {
                let known = self.members.entry(*of).or_default();
                if known.0 < entry.index || known.1.is_empty() {
                    *known = (entry.index, voters.iter().chain(learners).copied().collect());
                }
                Ok(())
            }
            // It has taken over the state, and its map is saved.
            TraceEvent::Bootstrapped { group: of } if of.group == GroupId::Controller => {
                self.members.entry(*of).or_default();
                Ok(())
            }
            TraceEvent::OpenedChild { group: of, origin, .. } => {
                let voters = origin.voters.iter().map(|voter| voter.id).collect();
                self.members.entry(*of).or_insert((origin.start_index, voters));
                Ok(())
            }
            TraceEvent::MapChanged { cluster_map: map } => {
                if self.map.as_ref().is_none_or(|known| known.epoch < map.epoch) {
                    self.map = Some(ClusterMap::clone(map));
                }
                Ok(())
            }
            TraceEvent::Dropped { group: of, replica } => {
                if let (GroupId::Partition(id), Some(map)) = (of.group, &self.map)
                    && map.is_replaced(id)
                {
                    return Ok(());
                }
                let newer =
                    |it: &GroupIncarnation| it.group == of.group && it.generation > of.generation;
                let newer = self.members.keys().any(newer);
                let named = self.members.get(of).is_none_or(|(_, ids)| ids.contains(replica));
                if named && !newer {
                    return Err(format!(
                        "{}: replica {replica} was dropped although the committed membership \
                         contains it",
                        group_name(*of)
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
