//! No slot has two groups that serve it: once a child of a reshape is open on any node, its parents never serve again,
//! and have no write at or after the start of its log.

use std::collections::HashMap;

use scatterhoard_replication::failpoints::{Payload, TraceEvent};
use scatterhoard_ring::{Generation, GroupId};

use super::{Invariant, ProcessId, group_name};

/// The start index of each parent's children, and the last write of each group.
#[derive(Default)]
pub(super) struct Reshapes {
    replaced: HashMap<GroupId, u64>,
    last_writes: HashMap<GroupId, (Generation, u64)>,
}

impl Invariant for Reshapes {
    fn on_event(&mut self, _process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::OpenedChild { origin, .. } => {
                origin.parents.iter().try_for_each(|&parent| {
                    self.replaced.insert(GroupId::Partition(parent), origin.start_index);
                    self.check_writes(GroupId::Partition(parent))
                })
            }
            TraceEvent::Applied { group: of, entry, payload: Payload::Normal(_), .. } => {
                let last = self.last_writes.entry(of.group).or_default();
                *last = (*last).max((of.generation, entry.index));
                self.check_writes(of.group)
            }
            TraceEvent::BecameLeader { group: of, .. }
            | TraceEvent::ServedRead { group: of, by_lease: true }
                if self.replaced.contains_key(&of.group) =>
            {
                Err(format!("{} serves clients beside its children", group_name(*of)))
            }
            _ => Ok(()),
        }
    }
}

impl Reshapes {
    fn check_writes(&self, group: GroupId) -> Result<(), String> {
        match self.replaced.get(&group).zip(self.last_writes.get(&group)) {
            Some((start, (_, last))) if last >= start => {
                Err(format!("{group} has a write at {last}, but its children start at {start}"))
            }
            Some(_) | None => Ok(()),
        }
    }
}
