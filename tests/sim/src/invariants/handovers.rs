//! Leadership of a group is not repeatedly handed over to a starved node.
//!
//! A node with too little CPU time soon loses each leadership that it gets. Each time, the group has no
//! leader for an election timeout. So handovers to such a node must become rare.

use std::collections::{BTreeMap, HashMap};

use scatterhoard_replication::failpoints::{GroupIncarnation, TraceEvent};
use scatterhoard_ring::ReplicaId;

use super::{Invariant, ProcessId, group_name};

/// Maximum number of handovers of one group to a node while it is starved: some before it is detected as
/// slow, and some more if most members are slow, because then only the back-off of the group's leaders
/// applies.
const HANDOVERS_COUNT_MAX: usize = 4;

/// The host of each replica, and the number of handovers of each group to each starved host.
#[derive(Default)]
pub(super) struct Handovers {
    hosts: HashMap<(GroupIncarnation, ReplicaId), usize>,
    starved: BTreeMap<usize, HashMap<GroupIncarnation, usize>>,
}

impl Handovers {
    /// Records that a host's process gets less than its share of CPU time, or no longer.
    pub(super) fn set_starved(&mut self, host: usize, starves: bool) {
        if starves {
            self.starved.entry(host).or_default();
        } else {
            self.starved.remove(&host);
        }
    }
}

impl Invariant for Handovers {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::Opened { group: of, replica } => {
                self.hosts.insert((*of, *replica), process.host);
                Ok(())
            }
            TraceEvent::TransfersLeadership { group: of, to } => {
                let Some(host) = self.hosts.get(&(*of, *to)) else { return Ok(()) };
                let Some(handed) = self.starved.get_mut(host) else { return Ok(()) };
                let count = handed.entry(*of).or_default();
                *count += 1;
                if *count <= HANDOVERS_COUNT_MAX {
                    return Ok(());
                }
                Err(format!(
                    "{}: leadership was transferred to the slow node n{host} again",
                    group_name(*of)
                ))
            }
            _ => Ok(()),
        }
    }
}
