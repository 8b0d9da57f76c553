//! No log entry takes long to apply.
//!
//! Replicas share their thread with heartbeats. An entry that takes longer than an election timeout blocks a
//! partition permanently: each new leader applies it again.

use scatterhoard_replication::failpoints::{Payload, TraceEvent};
use scatterhoard_store::{LogEntry, LoggedStep, Step, Write};

use super::{Invariant, ProcessId, group_name};

/// Keys that any entry may evict: one millisecond at 1 µs each.
const EVICTED_COUNT_MAX: usize = 1000;

/// An entry also evicts keys to free memory for its own writes: one additional key per this number of written
/// bytes.
const WRITTEN_BYTES_FOR_KEY: usize = 32;

/// Checks applied entries.
pub(super) struct Slices;

impl Invariant for Slices {
    fn on_event(&mut self, _: ProcessId, event: &TraceEvent<'_>) -> Result<(), String> {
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
        if evicted_count > EVICTED_COUNT_MAX + written_bytes / WRITTEN_BYTES_FOR_KEY {
            return Err(format!(
                "{}: the entry at index {} evicts {evicted_count} keys at once",
                group_name(*of),
                entry.index
            ));
        }
        Ok(())
    }
}
