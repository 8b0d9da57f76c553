//! Trials of entries that seem long from the size of their collections, such as `LPUSH` and `LREM` of one element.
//!
//! An estimate from the contents holds only for the state in which its step runs. So a trial executes the earlier steps on
//! copies, and estimates each step before it executes it. It runs on the event loop, and ends when its budget is used.

use super::Scratch;
use crate::offload::work::{ARGUMENT_WORK_BYTES, COLLECTION_FACTOR, LONG_WORK_BYTES};
use crate::store::EntryScope;
use crate::table::item::Item;
use crate::table::reader::{Reader, Tables};
use crate::{LogEntry, LoggedStep, Step, Store, Write, keys_of_write};

/// The steps of a successful trial are executed twice.
const TRIAL_WORK_BYTES: usize = LONG_WORK_BYTES / 2;

/// To decode a larger entry once more costs as much as its rehearsal.
const ENTRY_BYTES_MAX: usize = 256 << 10;

/// Cost of any step on a copy.
const STEP_WORK_BYTES: usize = 1024;

impl Store {
    /// Returns true if these steps of the next entry are short together.
    pub(super) fn proves_short(
        &self,
        scope: EntryScope,
        entry: &LogEntry<'_>,
        numbers: &[u64],
    ) -> bool {
        let entry_bytes: usize = entry.frames().map(|frame| frame.bytes()).sum();
        entry_bytes <= ENTRY_BYTES_MAX && self.run_trial(scope, entry, numbers).is_some()
    }

    fn run_trial(&self, scope: EntryScope, entry: &LogEntry<'_>, numbers: &[u64]) -> Option<()> {
        let (steps, keys) = self.needed_steps(scope, entry, numbers)?;
        // An obstacle hides the state in which later steps run.
        let (last, _) = *steps.last().filter(|(number, _)| Some(number) == numbers.last())?;
        if steps.len() == 1 {
            let step = entry.frames().nth(last as usize)?.decode().ok()?;
            let LoggedStep::Write(Step { write, .. }) = step else { return None };
            let work_bytes = work_bytes(&self.reader(Tables::Store(self), scope.stamp), &write)?;
            return (work_bytes < LONG_WORK_BYTES).then_some(());
        }
        let copied_bytes = keys.iter().filter_map(|key| self.item_of(key)).map(Item::value_len);
        let mut left_bytes = TRIAL_WORK_BYTES.checked_sub(copied_bytes.sum())?;
        let mut scratch = Scratch::new(self, scope, keys.into_iter(), Default::default());
        let mut steps = steps.into_iter().peekable();
        for (number, frame) in (0..=last).zip(entry.frames()) {
            if steps.next_if(|step| step.0 == number).is_none() {
                continue;
            }
            left_bytes =
                left_bytes.checked_sub(STEP_WORK_BYTES + frame.bytes() * COLLECTION_FACTOR)?;
            let LoggedStep::Write(Step { write, .. }) = frame.decode().ok()? else {
                // The only other needed step is a flush.
                scratch.clear();
                continue;
            };
            let reader = scratch.reader(self, scope.stamp);
            let values = keys_of_write(&write).filter_map(|key| reader.find(key));
            let values_bytes: usize = values.map(Item::value_len).sum();
            let other_bytes = values_bytes + write.arguments_count() * ARGUMENT_WORK_BYTES;
            left_bytes = left_bytes.checked_sub(work_bytes(&reader, &write)? + other_bytes)?;
            if number < last {
                scratch.write(scope.of_step(number), &write).ok()?;
            }
        }
        Some(())
    }
}

/// The cost of a step that is executed on the state of this reader. `None`: it is invalid.
fn work_bytes(reader: &Reader<'_>, write: &Write<'_>) -> Option<usize> {
    let derivation = write.derivation().ok()?;
    let write = derivation.as_ref().unwrap_or(write);
    Some(reader.immediate_work_bytes(write).max(write.work_bytes()))
}
