//! A replica id is used once: no replica of a group is ever opened under an id that another one had.
//!
//! openraft, FAQ on node ids: a replica that restarts under its old id with an empty log violates its
//! acknowledgements and its vote. The controller assigns the ids for all groups.

use std::collections::HashMap;

use scatterhoard_replication::failpoints::TraceEvent;
use scatterhoard_ring::{GroupId, ReplicaId};

use super::{Invariant, ProcessId};

/// All replicas opened so far.
#[derive(Default)]
pub(super) struct ReplicaIds {
    seen: HashMap<(GroupId, ReplicaId), ProcessId>,
}

impl Invariant for ReplicaIds {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Opened { group: of, replica } = event else { return Ok(()) };
        match self.seen.insert((of.group, *replica), process) {
            Some(before) => {
                Err(format!("{}: replica {replica} was opened before, on {before}", of.group))
            }
            None => Ok(()),
        }
    }
}
