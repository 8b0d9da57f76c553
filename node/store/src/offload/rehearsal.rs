//! Long writes: a replica *rehearses* an entry on copies of its keys while the store is unlocked, and then applies it with
//! the results.
//!
//! Until then, the store has the state before the entry, for reads and snapshots. A rehearsal changes no result: a
//! replica that applies the entry without one gets the same state, only slowly. So each replica decides alone, from the
//! actual size of its collections, and discards a rehearsal if its store has changed meanwhile.

mod scratch;
mod trial;

use std::collections::{HashSet, VecDeque};

use scatterhoard_ring::{Slot, SlotRange};

pub(crate) use self::scratch::{Effect, Scratch};
use crate::log::step_class::StepClass;
use crate::observe::events::EventFilter;
use crate::offload::work::{COLLECTION_FACTOR, LONG_WORK_BYTES, LoggedCost};
use crate::store::EntryScope;
use crate::{LogEntry, LoggedStep, Overlay, SnapshotInstall, Step, Store, keys_of_write};

/// The result of a cheaper step is not kept, because each one copies nodes of its trees.
const KEPT_WORK_BYTES_MIN: usize = 64 << 10;

/// A shorter step on a smaller slot is not even decoded.
const DECODED_BYTES_MIN: usize = 8 << 10;

/// The steps before this position in an entry cannot create a collection that takes long.
const GROWTH_BYTES_MIN: usize = 512 << 10;

/// The numbers of the steps to execute, in order. True if the effect is kept.
type StepNumbers = Vec<(u64, bool)>;

/// A rehearsal that has not run. It does not borrow the store.
pub struct Rehearsal {
    basis: Basis,
    scratch: Scratch,
    steps: StepNumbers,
}

/// The effects of the long steps of an entry, for [`Store::accept_rehearsed`].
pub struct Rehearsed {
    basis: Basis,
    effects: VecDeque<(u64, Box<Effect>)>,
}

/// The state for which a rehearsal is valid.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Basis {
    scope: EntryScope,
    revision: u64,
}

impl Store {
    /// Prepares the rehearsal of the next entry, or of the next one in a snapshot. `None`: the entry can be applied now,
    /// because it is short, invalid or already rehearsed. The rehearsal records the events of `filter`.
    #[must_use]
    pub fn plan_rehearsal(
        &self,
        (index, entry): (u64, &[u8]),
        install: Option<&SnapshotInstall>,
        filter: impl FnOnce() -> EventFilter,
    ) -> Option<Rehearsal> {
        let entry = LogEntry::parse(entry).ok()?;
        let scope = self.next_scope(index, &entry, install);
        let basis = Basis { scope, revision: self.revision };
        if self.is_between_slices() || self.rehearsed.as_ref().is_some_and(|it| it.basis == basis) {
            return None;
        }
        let long_steps = self.long_steps(scope, &entry)?;
        let (steps, keys) = self.needed_steps(scope, &entry, &long_steps)?;
        let scratch = Scratch::new(self, scope, keys.into_iter(), filter());
        Some(Rehearsal { basis, scratch, steps })
    }

    /// Returns true if this entry should be rehearsed or sliced, and so must not be applied [without the log](Self::apply_unlogged).
    #[must_use]
    pub fn is_long_entry(&self, entry: &LogEntry<'_>) -> bool {
        let scope = EntryScope { is_logged: false, ..self.scope_of(self.applied_index, entry) };
        entry.has_many_keys() || self.long_steps(scope, entry).is_some()
    }

    /// As [`Self::is_long_entry`], and also if it puts a large collection under a key. Until it is applied, a long entry
    /// that uses this key seems short. Earlier entries may be in flight, so it makes no trial.
    #[must_use]
    pub fn may_begin_long_work(&self, entry: &LogEntry<'_>) -> bool {
        let is_long = |(_, cost): (_, LoggedCost)| {
            cost.work_bytes.max(cost.created_bytes * COLLECTION_FACTOR) >= LONG_WORK_BYTES
        };
        let scope = self.scope_of(self.applied_index + 1, entry);
        entry.has_many_keys() || self.expensive_steps(scope, entry).is_none_or(is_long)
    }

    /// Keeps the result of a rehearsal for the application of its entry. Returns the result that it replaces, or this one
    /// if it is outdated: dropping them may take long.
    #[must_use]
    pub fn accept_rehearsed(&mut self, rehearsed: Rehearsed) -> Option<Rehearsed> {
        if rehearsed.basis.revision != self.revision {
            return Some(rehearsed);
        }
        self.rehearsed.replace(Box::new(rehearsed)).map(|replaced| *replaced)
    }

    /// The effects for the entry that is applied now, by the numbers of their steps.
    pub(crate) fn take_rehearsed(&mut self, scope: EntryScope) -> VecDeque<(u64, Box<Effect>)> {
        let basis = Basis { scope, revision: self.revision };
        self.rehearsed
            .take()
            .filter(|it| it.basis == basis)
            .map(|it| it.effects)
            .unwrap_or_default()
    }

    /// The numbers of the expensive steps, if they take long together. All earlier entries must be applied.
    fn long_steps(&self, scope: EntryScope, entry: &LogEntry<'_>) -> Option<Vec<u64>> {
        let (numbers, cost) = self.expensive_steps(scope, entry)?;
        let is_long =
            cost.work_bytes >= LONG_WORK_BYTES && !self.proves_short(scope, entry, &numbers);
        is_long.then_some(numbers)
    }

    /// Their numbers and their total cost. `None`: the entry is invalid.
    fn expensive_steps(
        &self,
        scope: EntryScope,
        entry: &LogEntry<'_>,
    ) -> Option<(Vec<u64>, LoggedCost)> {
        let (mut numbers, mut total, mut position) = (Vec::new(), 0, 0);
        // Upper bound of the collections that earlier steps have created from others.
        let mut moved_bytes = 0;
        for (number, frame) in (0..).zip(entry.frames()) {
            let new_bytes = moved_bytes + if position > GROWTH_BYTES_MIN { position } else { 0 };
            position += frame.bytes();
            let Some(slot) = frame.slot().filter(|_| frame.class().may_take_long()) else {
                continue;
            };
            let Ok((at, true)) = self.target(scope, slot) else { continue };
            let bytes = frame.bytes() + self.slots[at].usage().expanded_bytes() + new_bytes;
            if bytes < DECODED_BYTES_MIN && frame.class() == StepClass::Long {
                continue;
            }
            let LoggedStep::Write(Step { write, .. }) = frame.decode().ok()? else { continue };
            let cost = self.logged_cost(slot, &write, new_bytes);
            moved_bytes += cost.created_bytes;
            if cost.work_bytes >= KEPT_WORK_BYTES_MIN {
                numbers.push(number);
                total += cost.work_bytes;
            }
        }
        Some((numbers, LoggedCost { work_bytes: total, created_bytes: moved_bytes }))
    }

    /// The long steps that can be rehearsed, with the earlier ones on which they depend, and the keys of all of them.
    fn needed_steps<'e>(
        &self,
        scope: EntryScope,
        entry: &LogEntry<'e>,
        long_steps: &[u64],
    ) -> Option<(StepNumbers, HashSet<&'e [u8]>)> {
        let (mut steps, mut keys) = (Vec::new(), HashSet::new());
        let frames: Vec<_> = entry.frames().take(*long_steps.last()? as usize + 1).collect();
        for (number, frame) in frames.into_iter().enumerate().rev() {
            let (number, step) = (number as u64, frame.decode().ok()?);
            let is_obstacle = match step {
                LoggedStep::Write(Step { slot, write }) => {
                    let is_long = long_steps.binary_search(&number).is_ok();
                    let is_due = self.target(scope, slot).ok()?.1;
                    if !is_due || !is_long && !keys_of_write(&write).any(|key| keys.contains(key)) {
                        continue;
                    }
                    steps.push((number, is_long));
                    keys.extend(keys_of_write(&write));
                    keys.extend(write.derivation().ok()?.iter().flat_map(keys_of_write));
                    !Overlay::supports(&write)
                }
                LoggedStep::Flush { slots } => {
                    steps.push((number, false));
                    slots != SlotRange::ALL || !self.is_complete_before(scope)
                }
                LoggedStep::InvalidatePrefix { prefix, .. } => {
                    keys.iter().any(|key| key.starts_with(prefix))
                }
                LoggedStep::InvalidateTag { .. } => true,
                LoggedStep::Receipt(_) => false,
            };
            // The copies lack leases and invalidated tags. The steps after this one are applied without a rehearsal.
            if is_obstacle {
                steps.clear();
                keys.clear();
            }
        }
        steps.reverse();
        let has_keys = keys.iter().all(|key| self.range.contains(Slot::for_key(key)));
        (has_keys && steps.iter().any(|&(_, is_long)| is_long)).then_some((steps, keys))
    }

    /// Returns true if every slot still needs the entry.
    fn is_complete_before(&self, scope: EntryScope) -> bool {
        self.range.iter().all(|slot| matches!(self.target(scope, slot), Ok((_, true))))
    }
}

impl Rehearsal {
    /// Executes the steps. `entry` must be the one of the plan. May take seconds.
    #[must_use]
    pub fn run(mut self, entry: &[u8]) -> Rehearsed {
        let entry = LogEntry::parse(entry).expect("the plan has parsed it");
        let (mut effects, mut steps) = (VecDeque::new(), self.steps.into_iter().peekable());
        for (number, frame) in (0..).zip(entry.frames()) {
            let Some((_, is_kept)) = steps.next_if(|step| step.0 == number) else { continue };
            let scope = self.basis.scope.of_step(number);
            let result = match frame.decode().expect("the plan has decoded it") {
                LoggedStep::Write(step) if is_kept => self
                    .scratch
                    .record(scope, &step.write)
                    .map(|it| effects.push_back((number, it))),
                LoggedStep::Write(step) => self.scratch.write(scope, &step.write),
                _flush => {
                    self.scratch.clear();
                    Ok(())
                }
            };
            // The store reports the error when it applies the step.
            if result.is_err() {
                break;
            }
        }
        Rehearsed { basis: self.basis, effects }
    }
}
