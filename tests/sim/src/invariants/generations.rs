//! No two generations of a partition serve clients: once a generation has answered a client, earlier ones
//! never do.
//!
//! This is fencing after a lost quorum: a new generation is created only when the
//! old one can no longer acknowledge a write or answer a read by lease. Only the reply to an earlier proposal may be late:
//! a follower with a final file has acknowledged it, and the leader's disk hangs. The history shows if it is lost.

use std::collections::{HashMap, HashSet};

use scatterhoard_replication::failpoints::{GroupIncarnation, TraceEvent};
use scatterhoard_ring::{Generation, GroupId};

use super::{Invariant, ProcessId, group_name};

/// The newest generation of each group that has answered a client.
#[derive(Default)]
pub(super) struct Generations {
    newest: HashMap<GroupId, (Generation, ProcessId)>,
    /// The leaders whose open proposal was made before a newer generation had answered.
    early_proposals: HashSet<(GroupIncarnation, ProcessId)>,
}

impl Invariant for Generations {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let of = match *event {
            TraceEvent::Proposes { group: of } => {
                if self.newest.get(&of.group).is_none_or(|&(newest, _)| newest <= of.generation) {
                    self.early_proposals.insert((of, process));
                } else {
                    self.early_proposals.remove(&(of, process));
                }
                return Ok(());
            }
            TraceEvent::Acknowledged { group } | TraceEvent::ServedRead { group, .. } => group,
            _ => return Ok(()),
        };
        let may_be_late = matches!(event, TraceEvent::Acknowledged { .. })
            && self.early_proposals.remove(&(of, process));
        let GroupIncarnation { group, generation } = of;
        match self.newest.get(&group) {
            Some(&(newest, _)) if newest > generation && may_be_late => Ok(()),
            Some(&(newest, by)) if newest > generation => Err(format!(
                "{} answered a client after {by} had answered for generation {newest}",
                group_name(of)
            )),
            _ => {
                self.newest.insert(group, (generation, process));
                Ok(())
            }
        }
    }
}
