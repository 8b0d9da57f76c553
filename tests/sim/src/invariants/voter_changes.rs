//! A recovery assumes that consecutive memberships of a group share a whole set of voters: only then do the copies of half of
//! some voters meet the quorums of the next ones (`replication/src/joint_change.rs`).

use std::collections::HashMap;

use scatterhoard_replication::failpoints::{GroupIncarnation, Payload, TraceEvent};
use scatterhoard_ring::ReplicaId;

use super::{Invariant, ProcessId, group_name};

/// The index and the halves of the last committed membership of each group.
#[derive(Default)]
pub(super) struct VoterChanges(HashMap<GroupIncarnation, (u64, Vec<Vec<ReplicaId>>)>);

impl Invariant for VoterChanges {
    fn on_event(&mut self, _process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Applied {
            group, entry, payload: Payload::Membership { halves, .. }, ..
        } = event
        else {
            return Ok(());
        };
        if self.0.get(group).is_some_and(|(index, _)| *index >= entry.index) {
            return Ok(());
        }
        match self.0.insert(*group, (entry.index, halves.clone())) {
            Some((_, before)) if !before.iter().any(|half| halves.contains(half)) => Err(format!(
                "{}: the voters changed from {before:?} to {halves:?} without a joint configuration",
                group_name(*group)
            )),
            Some(_) | None => Ok(()),
        }
    }
}
