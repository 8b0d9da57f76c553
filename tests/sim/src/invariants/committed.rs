//! Committed entries never change, and are in the order of their leaders.
//!
//! State Machine Safety and Log Matching: Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", 2014, figure 3 and 5.3. Applied entries are committed. So within one generation of a group, no
//! two replicas may apply different entries at the same index, no replica may apply an entry twice or skip
//! one, and the entries' leaders must be in the order of their election.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use scatterhoard_replication::failpoints::{Entry, GroupIncarnation, Payload, TraceEvent};
use scatterhoard_ring::ReplicaId;

use super::{Invariant, LeaderId, ProcessId, group_name};

/// The entry applied at each index, and the last applied index of each replica.
#[derive(Default)]
pub(super) struct Committed {
    logs: HashMap<GroupIncarnation, BTreeMap<u64, (LeaderId, u64)>>,
    last_applied: HashMap<(GroupIncarnation, ReplicaId, ProcessId), u64>,
}

impl Invariant for Committed {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::Applied { group: of, replica, entry, payload } => {
                self.check_applied(*of, entry, payload)?;
                let before = self.last_applied.insert((*of, *replica, process), entry.index);
                match before {
                    Some(before) if entry.index != before + 1 => Err(format!(
                        "{}: replica {replica} applied {} after {before}",
                        group_name(*of),
                        entry.index
                    )),
                    // Only a replica that bootstraps its group starts with the first entry; all others start
                    // with a snapshot.
                    None if entry.index > 0 => Err(format!(
                        "{}: replica {replica} started at {} without a snapshot",
                        group_name(*of),
                        entry.index
                    )),
                    Some(_) | None => Ok(()),
                }
            }
            TraceEvent::OpenedChild { group: of, replica, origin } => {
                self.last_applied.insert((*of, *replica, process), origin.start_index);
                Ok(())
            }
            TraceEvent::Installed { group: of, replica, entry } => {
                match self.last_applied.insert((*of, *replica, process), entry.index) {
                    Some(before) if before > entry.index => Err(format!(
                        "{}: replica {replica} went back from {before} to {}",
                        group_name(*of),
                        entry.index
                    )),
                    Some(_) | None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

impl Committed {
    fn check_applied(
        &mut self,
        of: GroupIncarnation,
        entry: &Entry,
        payload: &Payload<'_>,
    ) -> Result<(), String> {
        let digest = digest(payload);
        let leader = LeaderId { term: entry.term, replica: entry.leader };
        let log = self.logs.entry(of).or_default();
        match log.get(&entry.index) {
            Some(&known) if known == (leader, digest) => return Ok(()),
            Some(&(other, _)) => {
                return Err(format!(
                    "{}: two entries are committed at index {}, by {other:?} and by {leader:?}",
                    group_name(of),
                    entry.index
                ));
            }
            None => {}
        }
        let before = log.range(..entry.index).next_back().map(|(_, (leader, _))| *leader);
        let after = log.range(entry.index..).next().map(|(_, (leader, _))| *leader);
        log.insert(entry.index, (leader, digest));
        if before.is_some_and(|before| before > leader) || after.is_some_and(|it| it < leader) {
            return Err(format!(
                "{}: the entry of {leader:?} at index {} stands between {before:?} and {after:?}",
                group_name(of),
                entry.index
            ));
        }
        Ok(())
    }
}

fn digest(payload: &Payload<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    match payload {
        Payload::Blank => 0_u8.hash(&mut hasher),
        Payload::Normal(bytes) => (1_u8, bytes).hash(&mut hasher),
        Payload::Membership { halves, learners, .. } => (2_u8, halves, learners).hash(&mut hasher),
    }
    hasher.finish()
}
