//! No log entry takes long to apply.
//!
//! Replicas share their thread with heartbeats. An entry that takes longer than an election timeout blocks a
//! partition permanently: each new leader applies it again.

use std::collections::BTreeMap;

use scatterhoard_replication::failpoints::{GroupIncarnation, Payload, TraceEvent};
use scatterhoard_store::{LogEntry, LoggedStep, Step, Write};

use super::{Invariant, ProcessId, group_name};

/// Keys that any entry may evict: one millisecond at 1 µs each.
const EVICTED_COUNT_MAX: usize = 1000;

/// An entry also evicts keys to free memory for its own writes: one additional key per this number of written
/// bytes.
const WRITTEN_BYTES_FOR_KEY: usize = 32;

/// Checks applied entries.
#[derive(Default)]
pub(super) struct Slices {
    /// The index of a replica's last entry, and the evictions that its own writes do not explain. If a job has closed
    /// that entry, the writes for which it has evicted are in the next one.
    last_excess: BTreeMap<(ProcessId, GroupIncarnation), (u64, usize)>,
}

impl Invariant for Slices {
    fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Applied { group: of, entry, payload: Payload::Normal(bytes), .. } = event
        else {
            return Ok(());
        };
        // Entries of the controller have another format.
        let Ok(parsed) = LogEntry::parse(bytes) else { return Ok(()) };
        let (mut evicted_count, mut written_bytes) = (0, bytes.len());
        for step in parsed.steps() {
            if let Ok(LoggedStep::Write(Step { write: Write::Evict { keys }, .. })) = step {
                evicted_count += keys.len();
                written_bytes -= keys.iter().map(|key| key.len()).sum::<usize>();
            }
        }
        let allowed_count = written_bytes / WRITTEN_BYTES_FOR_KEY;
        let excess_count = evicted_count.saturating_sub(EVICTED_COUNT_MAX + allowed_count);
        match self.last_excess.insert((process, *of), (entry.index, excess_count)) {
            Some((index, count)) if count > allowed_count => Err(format!(
                "{}: the entry at index {index} evicts {count} keys too many at once",
                group_name(*of)
            )),
            Some(_) | None => Ok(()),
        }
    }
}
