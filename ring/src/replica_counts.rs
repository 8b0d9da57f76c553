//! Changes of the number of replicas, and of the minimum that writes need.
//!
//! The number and a lower minimum apply at once, in the map from which placements then grow or shrink. A higher minimum is
//! *pending* until all partitions have that many voters, so that it rejects no write.
//!
//! No proof of a [recovery](crate::decide) depends on either number: those count the voters of committed memberships. So a
//! late map, or one that a lost controller never passed on, cannot make a recovery unsafe.

use serde::{Deserialize, Serialize};

use crate::change::check_current;
use crate::{ChangeError, ClusterMap, Feature, InvariantError, MemberState};

/// The numbers that an operator has set: `1 <= replicas_min <= replicas <= 7`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCounts {
    /// Replicas of each partition, if there are enough members.
    pub replicas: u8,
    /// Voters that a partition needs for writes.
    pub replicas_min: u8,
}

impl ClusterMap {
    /// The numbers that were set last. The minimum may still be pending.
    #[must_use]
    pub fn replica_counts(&self) -> ReplicaCounts {
        let replicas_min = self.pending_replicas_min.unwrap_or(self.settings.replicas_min);
        ReplicaCounts { replicas: self.settings.replicas, replicas_min }
    }

    /// The number of members that are not leaving.
    #[must_use]
    pub fn active_count(&self) -> usize {
        self.members.values().filter(|it| it.state == MemberState::Active).count()
    }

    /// Enforces this minimum at once, in place of a pending one, and raises the number to it. Only for a map that no other
    /// node has, with a new cluster id.
    pub fn impose_replicas_min(&mut self, replicas_min: u8) {
        self.settings.replicas = self.settings.replicas.max(replicas_min);
        (self.settings.replicas_min, self.pending_replicas_min) = (replicas_min, None);
    }

    pub(crate) fn set_replicas(
        &mut self,
        from: ReplicaCounts,
        to: ReplicaCounts,
    ) -> Result<(), ChangeError> {
        if !self.versions.allows(Feature::ReplicaChanges) {
            return Err(InvariantError::Versions.into());
        } else if to == self.replica_counts() {
            return Err(ChangeError::Unchanged);
        }
        check_current(from, self.replica_counts())?;
        let enforced = self.settings.replicas_min.min(to.replicas_min);
        (self.settings.replicas, self.settings.replicas_min) = (to.replicas, enforced);
        self.pending_replicas_min = (enforced < to.replicas_min).then_some(to.replicas_min);
        Ok(())
    }

    pub(crate) fn enforce_replicas_min(&mut self, replicas_min: u8) -> Result<(), ChangeError> {
        let pending = self.pending_replicas_min.take_if(|it| *it == replicas_min);
        self.settings.replicas_min = pending.ok_or(ChangeError::Outdated)?;
        Ok(())
    }

    pub(crate) fn check_pending_minimum(&self) -> Result<(), InvariantError> {
        let Some(pending) = self.pending_replicas_min else { return Ok(()) };
        let is_valid = self.versions.allows(Feature::ReplicaChanges)
            && self.settings.replicas_min < pending
            && pending <= self.settings.replicas;
        if is_valid { Ok(()) } else { Err(InvariantError::Replicas) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MapChange;
    use crate::fixture::{
        apply_change, cluster_map, latest, set_replicas, try_apply_change, upgraded,
    };

    #[test]
    fn only_a_higher_minimum_is_pending() {
        let mut map = latest(cluster_map(3, 1));
        for (replicas, min, enforced, pending) in
            [(5, 3, 1, Some(3)), (5, 2, 1, Some(2)), (1, 1, 1, None), (3, 3, 1, Some(3))]
        {
            let change = set_replicas(&map, replicas, min);
            apply_change(&mut map, change);
            assert_eq!(map.replica_counts(), ReplicaCounts { replicas, replicas_min: min });
            assert_eq!((map.settings.replicas_min, map.pending_replicas_min), (enforced, pending));
            assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
        }
        let enforce = |replicas_min| MapChange::EnforceReplicasMin { replicas_min };
        assert_eq!(try_apply_change(&mut map, enforce(2)), Err(ChangeError::Outdated));
        apply_change(&mut map, enforce(3));
        assert_eq!((map.settings.replicas_min, map.pending_replicas_min), (3, None));
        let lower = set_replicas(&map, 2, 2);
        apply_change(&mut map, lower);
        assert_eq!((map.settings.replicas_min, map.pending_replicas_min), (2, None));
    }

    #[test]
    fn an_imposed_minimum_replaces_a_pending_one_and_leaves_a_map_that_can_be_read() {
        let mut pending = latest(cluster_map(1, 1));
        let change = set_replicas(&pending, 3, 2);
        apply_change(&mut pending, change);
        for (replicas_min, replicas) in [(1, 3), (2, 3), (3, 3), (5, 5)] {
            let mut map = pending.clone();
            map.impose_replicas_min(replicas_min);
            assert_eq!(map.replica_counts(), ReplicaCounts { replicas, replicas_min });
            assert_eq!(ClusterMap::decode(&map.encode()).as_ref(), Ok(&map));
        }
    }

    #[test]
    fn invalid_outdated_and_early_changes_are_rejected() {
        let mut map = latest(cluster_map(3, 1));
        for (replicas, min) in [(0, 0), (0, 1), (8, 1), (3, 0), (3, 4)] {
            let change = set_replicas(&map, replicas, min);
            assert_eq!(try_apply_change(&mut map, change), Err(InvariantError::Replicas.into()));
        }
        let (first, second) = (set_replicas(&map, 5, 1), set_replicas(&map, 4, 1));
        apply_change(&mut map, first.clone());
        assert_eq!(try_apply_change(&mut map, first.clone()), Err(ChangeError::Unchanged));
        assert_eq!(try_apply_change(&mut map, second), Err(ChangeError::Outdated));
        let mut earlier = upgraded(cluster_map(3, 1));
        assert_eq!(try_apply_change(&mut earlier, first), Err(InvariantError::Versions.into()));
    }
}
