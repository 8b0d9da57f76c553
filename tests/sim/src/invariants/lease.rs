//! Reads by leader lease are linearizable: while a lease is valid, no other replica acknowledges a write.
//!
//! Gray and Cheriton, "Leases: An Efficient Fault-Tolerant Mechanism for Distributed File Cache Consistency",
//! 1989; Ongaro's thesis, 6.4.1. Checked when a read is answered: no later leader of the group may have
//! acknowledged a write by then. Also holds if clock rates differ by ten percent, and if a process is
//! suspended between the read and the check of the lease.

use std::collections::HashMap;

use scatterhoard_replication::failpoints::{GroupIncarnation, TraceEvent};

use super::{Invariant, LeaderId, ProcessId, group_name};

/// The leader id of each leading process, and the latest leader of each group that has acknowledged a write.
#[derive(Default)]
pub(super) struct Leases {
    leads: HashMap<(GroupIncarnation, ProcessId), LeaderId>,
    acknowledged: HashMap<GroupIncarnation, (LeaderId, ProcessId)>,
}

impl Invariant for Leases {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::BecameLeader { group: of, replica, term } => {
                let leader = LeaderId { term: *term, replica: *replica };
                self.leads.insert((*of, process), leader);
                Ok(())
            }
            TraceEvent::Acknowledged { group: of } => {
                let Some(&leader) = self.leads.get(&(*of, process)) else {
                    return Err(format!(
                        "{}: a write was acknowledged by a process that never was leader",
                        group_name(*of)
                    ));
                };
                let latest = self.acknowledged.entry(*of).or_insert((leader, process));
                *latest = (*latest).max((leader, process));
                Ok(())
            }
            TraceEvent::ServedRead { group: of, by_lease: true } => {
                let reader = self.leads.get(&(*of, process));
                match (reader, self.acknowledged.get(of)) {
                    (None, _) => Err(format!(
                        "{}: a read was answered by a process that never was leader",
                        group_name(*of)
                    )),
                    (Some(reader), Some((writer, by))) if writer > reader => Err(format!(
                        "{}: {reader:?} answered a lease read after {writer:?} on {by} had \
                         acknowledged a write",
                        group_name(*of)
                    )),
                    (Some(_), _) => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
