//! Coverage of a simulation: counts the events that really occurred. A planned fault that did not occur was
//! not tested.

use std::collections::BTreeMap;
use std::fmt;

use scatterhoard_replication::failpoints::{Overlap, TraceEvent};
use scatterhoard_ring::GroupId;
use scatterhoard_store::{Expiry, LogEntry, LoggedStep, Write};

/// Number of occurrences by event name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<String, u64>);

impl Coverage {
    /// Adds one occurrence.
    pub fn add(&mut self, what: &str) {
        match self.0.get_mut(what) {
            Some(count) => *count += 1,
            None => {
                self.0.insert(what.to_owned(), 1);
            }
        }
    }

    /// Adds `count` occurrences.
    pub fn add_many(&mut self, what: &str, count: u64) {
        *self.0.entry(what.to_owned()).or_default() += count;
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (what, count) in &other.0 {
            *self.0.entry(what.clone()).or_default() += count;
        }
    }

    /// Number of occurrences of an event.
    #[must_use]
    pub fn get(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// All events that occurred, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(what, count)| (what.as_str(), *count))
    }

    /// Parses the output of [`fmt::Display`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let words = text.split(", ").filter(|word| !word.is_empty());
        let counted = words.map(|word| {
            let (count, what) = word.split_once(' ')?;
            Some((what.to_owned(), count.parse().ok()?))
        });
        counted.collect::<Option<_>>().map(Self)
    }

    pub(super) fn on_event(&mut self, event: &TraceEvent<'_>) {
        match event {
            TraceEvent::BecameLeader { group: of, .. } => self.add(match of.group {
                GroupId::Controller => "controller leaders",
                GroupId::Partition(_) => "partition leaders",
            }),
            TraceEvent::Bootstrapped { group: of } if of.generation.number() > 1 => {
                self.add(match of.group {
                    GroupId::Controller => "controller generations created",
                    GroupId::Partition(_) => "partition generations created",
                })
            }
            TraceEvent::OpenedChild { replica, origin, .. } if *replica == origin.leader.id => {
                self.add(if origin.parents.len() > 1 {
                    "partitions merged"
                } else {
                    "partitions split off"
                });
            }
            TraceEvent::Proposes { group: of } if of.group != GroupId::Controller => {
                self.add("entries proposed to partitions");
            }
            TraceEvent::Installed { .. } => self.add("snapshots installed"),
            TraceEvent::Interleaved { .. } => self.add("log entries between snapshot chunks"),
            TraceEvent::Purged { .. } => self.add("logs purged"),
            TraceEvent::LeaseLost { .. } => self.add("leases lost during a read"),
            TraceEvent::ServedRead { by_lease: true, .. } => self.add("reads by lease"),
            TraceEvent::ServedRead { by_lease: false, .. } => self.add("reads by read index"),
            TraceEvent::InDoubt { .. } => self.add("writes in doubt"),
            TraceEvent::Acknowledged { .. } => self.add("entries acknowledged"),
            TraceEvent::TransfersLeadership { .. } => self.add("leadership transfers"),
            TraceEvent::Slow => self.add("nodes that became slow"),
            TraceEvent::CoreFailed { .. } => self.add("Raft cores that died"),
            TraceEvent::Evicted { .. } => self.add("keys evicted"),
            TraceEvent::Dropped { .. } => self.add("replicas dropped"),
            TraceEvent::Overlaps { what, .. } => self.on_overlap(what),
            TraceEvent::MapChanged { .. }
            | TraceEvent::Ends
            | TraceEvent::Opened { .. }
            | TraceEvent::Proposes { .. }
            | TraceEvent::OpenedChild { .. }
            | TraceEvent::HoldsState { .. }
            | TraceEvent::Applied { .. }
            | TraceEvent::MapAdopted { .. }
            | TraceEvent::Bootstrapped { .. } => {}
        }
    }

    fn on_overlap(&mut self, what: &Overlap<'_>) {
        match what {
            Overlap::Append => self.add("overlap: appends"),
            Overlap::Entry { bytes, earlier_count } => {
                self.add("overlap: entries");
                self.add(&format!("overlap: entries behind {earlier_count}"));
                if changes_deadline(bytes) {
                    self.add("overlap: deadlines");
                }
            }
            Overlap::Script => self.add("overlap: scripts"),
            Overlap::Watch => self.add("overlap: WATCH"),
            Overlap::Read => self.add("overlap: reads"),
            Overlap::Seal => self.add("overlap: seals"),
            Overlap::Failure => self.add("overlap: failures"),
        }
    }
}

/// Returns true if an entry has `EXPIRE`, `PERSIST`, or `SET` with a deadline.
fn changes_deadline(entry: &[u8]) -> bool {
    LogEntry::parse(entry).expect("a leader proposes valid entries").steps().any(|step| {
        let Ok(LoggedStep::Write(step)) = step else { return false };
        matches!(
            step.write,
            Write::Expire { .. }
                | Write::Persist { .. }
                | Write::Set { expiry: Expiry::At(_) | Expiry::After(_), .. }
        )
    })
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (what, count) in self.iter() {
            write!(f, "{separator}{count} {what}")?;
            separator = ", ";
        }
        Ok(())
    }
}
