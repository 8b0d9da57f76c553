//! At most one process leads under each leader id: Election Safety (Raft, figure 3), adapted to openraft's
//! leader ids.
//!
//! An openraft leader id is a term and a replica. Several replicas may lead in one term, one after the other,
//! in the order of their ids. So the invariant is: no two processes lead as the same replica in the same
//! term. `committed.rs` checks that entries are in the order of their leaders.

use std::collections::HashMap;

use scatterhoard_replication::failpoints::{GroupIncarnation, TraceEvent};

use super::{Invariant, LeaderId, ProcessId, group_name};

/// The process that led under each leader id.
#[derive(Default)]
pub(super) struct Leaders {
    seen: HashMap<(GroupIncarnation, LeaderId), ProcessId>,
}

impl Invariant for Leaders {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::BecameLeader { group: of, replica, term } = event else { return Ok(()) };
        let leader = LeaderId { term: *term, replica: *replica };
        match self.seen.insert((*of, leader), process) {
            Some(other) if other != process => {
                Err(format!("{}: {leader:?} was already leader on {other}", group_name(*of)))
            }
            _ => Ok(()),
        }
    }
}
