//! No log entry takes long to apply.
//!
//! Replicas share their thread with heartbeats. An entry that takes longer than an election timeout blocks a
//! partition permanently: each new leader applies it again.

use std::collections::HashMap;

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
pub(super) struct Slices(HashMap<GroupIncarnation, Growth>);

/// A short transaction can create a long value. The entries after it then evict for that, once.
#[derive(Default)]
struct Growth {
    /// The last entry that was checked. Other replicas apply it later.
    index: u64,
    uncovered_bytes: usize,
}

impl Invariant for Slices {
    fn on_event(&mut self, _: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
        let TraceEvent::Applied { group: of, entry, payload: Payload::Normal(bytes), .. } = event
        else {
            return Ok(());
        };
        // Entries of the controller have another format.
        let Ok(parsed) = LogEntry::parse(bytes) else { return Ok(()) };
        let growth = self.0.entry(*of).or_default();
        if entry.index <= growth.index {
            return Ok(());
        }
        growth.index = entry.index;
        let (mut evicted_count, mut written_bytes) = (0, bytes.len());
        let mut created_bytes = 0;
        for step in parsed.steps() {
            match step {
                Ok(LoggedStep::Write(Step { write: Write::Evict { keys }, .. })) => {
                    evicted_count += keys.len();
                    written_bytes -= keys.iter().map(|key| key.len()).sum::<usize>();
                }
                Ok(LoggedStep::Write(Step { write: Write::SetRange { offset, .. }, .. })) => {
                    created_bytes = created_bytes.max(offset as usize);
                }
                Ok(_) | Err(_) => {}
            }
        }
        let own_count = EVICTED_COUNT_MAX + written_bytes / WRITTEN_BYTES_FOR_KEY;
        let covered_bytes = evicted_count.saturating_sub(own_count) * WRITTEN_BYTES_FOR_KEY;
        let Some(uncovered_bytes) = growth.uncovered_bytes.checked_sub(covered_bytes) else {
            return Err(format!(
                "{}: the entry at index {} evicts {evicted_count} keys at once",
                group_name(*of),
                entry.index
            ));
        };
        growth.uncovered_bytes = uncovered_bytes.max(created_bytes);
        Ok(())
    }
}
