//! Supply and demand of values: which remaining operations need a value, and which can still write it.
//!
//! If values are only created by sets, a value must not be overwritten while a remaining answer contains it
//! and no remaining operation can write it again. A missing key counts as a value.

use std::collections::HashMap;

use bytes::Bytes;

use super::model::State;
use super::object::{Object, Op};
use crate::history::{Action, Answer, When};

/// Counters over the operations that are not placed yet.
pub(super) struct ValueSupply {
    ids: HashMap<(usize, Option<Bytes>), usize>,
    /// For each operation: the values that it needs, and the values that it supplies.
    needs: Vec<Vec<usize>>,
    supplies: Vec<Vec<usize>>,
    needed: Vec<u32>,
    supplied: Vec<u32>,
}

impl ValueSupply {
    /// Creates the counters before any operation is placed. Empty for objects with computed values, for which
    /// nothing can be predicted.
    pub(super) fn new(object: &Object) -> Self {
        let mut ledger = Self {
            ids: HashMap::new(),
            needs: vec![Vec::new(); object.ops.len()],
            supplies: vec![Vec::new(); object.ops.len()],
            needed: Vec::new(),
            supplied: Vec::new(),
        };
        if object.computed {
            return ledger;
        }
        for (index, op) in object.ops.iter().enumerate() {
            for need in needs_of(op) {
                let id = ledger.id(need);
                ledger.needs[index].push(id);
                ledger.needed[id] += 1;
            }
            for supply in supplies_of(op) {
                let id = ledger.id(supply);
                ledger.supplies[index].push(id);
                ledger.supplied[id] += 1;
            }
            if let Action::Set { ttl: Some(_), .. } = op.action {
                // The key can expire at any time, so this supply of absence is unlimited.
                let id = ledger.id((op.slots[0], None));
                ledger.supplied[id] += 1;
            }
        }
        ledger
    }

    /// Returns true if an answer contains a value that no operation can have written before the answer, or
    /// that was certainly overwritten before the request: by a write invoked after all writes of the value
    /// had been answered. The search would also find both cases, but slowly if many operations overlap.
    pub(super) fn has_impossible_answer(&self, object: &Object) -> bool {
        let mut windows = vec![(u64::MAX, 0); self.needed.len()];
        for (op, supplies) in object.ops.iter().zip(&self.supplies) {
            for &id in supplies {
                windows[id] = (windows[id].0.min(op.invoked), windows[id].1.max(op.returned));
            }
        }
        let mut slots = vec![0; self.needed.len()];
        for ((slot, value), &id) in &self.ids {
            slots[id] = *slot;
            if value.is_none() {
                // The key is missing at the start, and with a TTL it can be missing at any time.
                windows[id].0 = 0;
            }
        }
        for op in &object.ops {
            if let Action::Set { ttl: Some(_), .. } = op.action
                && let Some(&id) = self.ids.get(&(op.slots[0], None))
            {
                windows[id].1 = u64::MAX;
            }
        }
        let replaced = self.replacements(object);
        object.ops.iter().zip(&self.needs).any(|(op, needs)| {
            needs.iter().any(|&id| {
                let writes = &replaced[slots[id]];
                let before = writes.partition_point(|&(returned, _)| returned < op.invoked);
                let last = before.checked_sub(1).map(|index| writes[index].1);
                windows[id].0 > op.returned || last.is_some_and(|last| last > windows[id].1)
            })
        })
    }

    /// For each slot, the answered operations that certainly supplied a value: time of each answer, in order,
    /// and the latest invocation of this and all earlier ones.
    fn replacements(&self, object: &Object) -> Vec<Vec<(u64, u64)>> {
        let mut replaced = vec![Vec::new(); object.keys_count];
        for (op, supplies) in object.ops.iter().zip(&self.supplies) {
            if op.answer.is_some() && !supplies.is_empty() {
                op.slots.iter().for_each(|&slot| replaced[slot].push((op.returned, op.invoked)));
            }
        }
        for writes in &mut replaced {
            writes.sort_unstable();
            let mut last = 0;
            for (_, invoked) in writes {
                last = last.max(*invoked);
                *invoked = last;
            }
        }
        replaced
    }

    /// For each operation, the time by which it must be placed: its own answer, or the first answer that
    /// contains its value.
    pub(super) fn due_times(&self, object: &Object) -> Vec<u64> {
        let mut needed_by = vec![u64::MAX; self.needed.len()];
        for (op, needs) in object.ops.iter().zip(&self.needs) {
            needs.iter().for_each(|&id| needed_by[id] = needed_by[id].min(op.returned));
        }
        for ((_, value), &id) in &self.ids {
            if value.is_none() {
                needed_by[id] = u64::MAX;
            }
        }
        let dues = object.ops.iter().zip(&self.supplies);
        dues.map(|(op, supplies)| {
            supplies.iter().map(|&id| needed_by[id]).fold(op.returned, u64::min)
        })
        .collect()
    }

    /// Records that the operation is placed.
    pub(super) fn mark_placed(&mut self, index: u32) {
        for &id in &self.needs[index as usize] {
            self.needed[id] -= 1;
        }
        for &id in &self.supplies[index as usize] {
            self.supplied[id] -= 1;
        }
    }

    /// Records that the operation is no longer placed.
    pub(super) fn mark_unplaced(&mut self, index: u32) {
        for &id in &self.needs[index as usize] {
            self.needed[id] += 1;
        }
        for &id in &self.supplies[index as usize] {
            self.supplied[id] += 1;
        }
    }

    /// Returns true if the change from `source` to `target` loses a value that is still needed and cannot be
    /// written again.
    pub(super) fn loses_needed_value(&self, source: &State, target: &State) -> bool {
        if self.ids.is_empty() {
            return false;
        }
        source.iter().zip(target).enumerate().any(|(slot, (before, after))| {
            let before = before.as_ref().map(|cell| &cell.value);
            before != after.as_ref().map(|cell| &cell.value)
                && self
                    .ids
                    .get(&(slot, before.cloned()))
                    .is_some_and(|&id| self.needed[id] > 0 && self.supplied[id] == 0)
        })
    }

    fn id(&mut self, value: (usize, Option<Bytes>)) -> usize {
        let Self { ids, needed, supplied, .. } = self;
        *ids.entry(value).or_insert_with(|| {
            needed.push(0);
            supplied.push(0);
            needed.len() - 1
        })
    }
}

fn needs_of(op: &Op) -> Vec<(usize, Option<Bytes>)> {
    match (&op.action, &op.answer) {
        (
            Action::Get { .. } | Action::Swap { .. } | Action::GetDelete { .. },
            Some(Answer::Value(value)),
        ) => vec![(op.slots[0], value.clone())],
        (Action::GetMany { .. }, Some(Answer::Values(values))) => {
            op.slots.iter().copied().zip(values.iter().cloned()).collect()
        }
        (Action::Set { when: When::Equal(expected), .. }, Some(Answer::Bool(true))) => {
            vec![(op.slots[0], Some(expected.clone()))]
        }
        (Action::Set { when: When::Absent, .. }, Some(Answer::Bool(true)))
        | (Action::Delete { .. }, Some(Answer::Bool(false))) => vec![(op.slots[0], None)],
        (_, _) => Vec::new(),
    }
}

fn supplies_of(op: &Op) -> Vec<(usize, Option<Bytes>)> {
    match &op.action {
        Action::Set { .. } if op.answer == Some(Answer::Bool(false)) => Vec::new(),
        Action::Set { value, .. } | Action::Swap { value, .. } => {
            vec![(op.slots[0], Some(value.clone()))]
        }
        Action::SetMany { pairs } => {
            let values = pairs.iter().map(|(_, value)| Some(value.clone()));
            op.slots.iter().copied().zip(values).collect()
        }
        Action::Delete { .. } | Action::GetDelete { .. } | Action::Flush { .. } => {
            vec![(op.slots[0], None)]
        }
        Action::Get { .. }
        | Action::GetMany { .. }
        | Action::Incr { .. }
        | Action::Append { .. }
        | Action::Rename { .. }
        | Action::Copy { .. }
        | Action::Collection { .. } => Vec::new(),
    }
}
