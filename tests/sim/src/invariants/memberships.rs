//! When all nodes report ready, the controller has its planned number of voters. With one voter instead of
//! three, it would lose its quorum with that one node, without a warning.
//!
//! Also computes which failures are tolerable at a moment: acknowledged writes are kept while a majority of
//! their replicas is alive (the design's section 1), whatever the group is doing.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use scatterhoard_replication::failpoints::{GroupIncarnation, Payload, TraceEvent};
use scatterhoard_ring::{GroupId, ReplicaId, controller_voters_count};

use super::ProcessId;

/// The latest committed membership of each group's newest generation, and the process of each replica.
#[derive(Default)]
pub(super) struct Memberships {
    newest: BTreeMap<GroupId, Membership>,
    processes: HashMap<(GroupId, ReplicaId), ProcessId>,
    replaced: BTreeSet<GroupId>,
}

struct Membership {
    group: GroupIncarnation,
    index: u64,
    /// During a joint membership change, the voters of both configurations.
    voters: Vec<ReplicaId>,
}

impl Memberships {
    pub(super) fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) {
        match event {
            TraceEvent::Opened { group: of, replica } => {
                self.processes.insert((of.group, *replica), process);
            }
            TraceEvent::OpenedChild { group: of, origin, .. } => {
                for &parent in &origin.parents {
                    self.newest.remove(&GroupId::Partition(parent));
                    self.replaced.insert(GroupId::Partition(parent));
                }
                if !self.replaced.contains(&of.group) {
                    let voters = origin.voters.iter().map(|voter| voter.id).collect();
                    let first = Membership { group: *of, index: origin.start_index, voters };
                    self.newest.entry(of.group).or_insert(first);
                }
            }
            // A failed replica no longer votes, and its data does not count.
            TraceEvent::CoreFailed { group: of, replica } => {
                self.processes.remove(&(of.group, *replica));
            }
            TraceEvent::Applied {
                group: of,
                entry,
                payload: Payload::Membership { voters, .. },
                ..
            } if !self.replaced.contains(&of.group) => {
                let known = self.newest.get(&of.group);
                if known.is_none_or(|known| (known.group, known.index) < (*of, entry.index)) {
                    let membership =
                        Membership { group: *of, index: entry.index, voters: voters.clone() };
                    self.newest.insert(of.group, membership);
                }
            }
            _ => {}
        }
    }

    pub(super) fn check_readiness(&self, members_count: usize) -> Result<(), String> {
        let wanted = controller_voters_count(members_count);
        match self.newest.get(&GroupId::Controller).map(|controller| controller.voters.len()) {
            Some(count) if count < wanted => {
                Err(format!("all are ready, and yet the controller has {count} of {wanted} voters"))
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn has_sole_voter(&self, is_such: impl Fn(ProcessId) -> bool) -> bool {
        self.newest.iter().any(|(group, membership)| match membership.voters[..] {
            [voter] => self.processes.get(&(*group, voter)).is_some_and(|it| is_such(*it)),
            _ => false,
        })
    }

    /// Returns true if any one process may be lost: every group has at least three voters, and all of them
    /// are alive.
    pub(super) fn tolerates_one_loss(&self, is_live: impl Fn(ProcessId) -> bool) -> bool {
        self.newest.iter().all(|(group, membership)| {
            let is_running = |voter: &ReplicaId| {
                self.processes.get(&(*group, *voter)).is_some_and(|process| is_live(*process))
            };
            membership.voters.len() >= 3 && membership.voters.iter().all(is_running)
        })
    }
}
