//! One object of a history, prepared for the search: its relevant operations in order of invocation, and
//! precomputed properties.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;

use super::Rules;
use super::model::{self, Cell, State};
use super::read_texts::ReadTexts;
use crate::history::{Action, Answer, Operation, Outcome, When};

/// One operation of an object.
pub(super) struct Op {
    pub(super) action: Action,
    /// Positions of the action's keys in the state.
    pub(super) slots: Vec<usize>,
    /// The answer; `None` if in doubt.
    pub(super) answer: Option<Answer>,
    pub(super) invoked: u64,
    /// Time of the answer; `u64::MAX` if in doubt.
    pub(super) returned: u64,
}

/// Earliest and latest time at which a key with a deadline expires.
#[derive(Clone, Copy)]
struct Lease {
    expiry_min: u64,
    expiry_max: u64,
}

/// Effect of an operation on a state.
pub(super) enum Effect {
    /// Not possible: the answer would be different, or a key exists that must have expired before.
    Illegal,
    /// The answer is correct, and the state does not change.
    Same,
    /// The answer is correct, and this is the new state.
    Next(State),
}

/// The operations on a set of keys, in order of invocation.
pub(super) struct Object {
    pub(super) ops: Vec<Op>,
    pub(super) keys_count: usize,
    /// True if all actions are `Get`, an unconditional `Set` without a deadline, or `Swap`.
    pub(super) plain: bool,
    /// True if values can be created in other ways than by a set: by `Incr`, `Append`, `Rename`, `Copy` or
    /// `Collection`. Then values are not only compared for equality.
    pub(super) computed: bool,
    /// Placeholder for all values that occur in no answer. Unused if `computed`.
    unread_value: Bytes,
    leases: HashMap<u32, Lease>,
    growth: Growth,
    /// Set for [`Growth::FlushedText`].
    read_texts: Option<ReadTexts>,
}

/// Monotonic growth of the value, for objects with a single key. Allows early rejection of states.
enum Growth {
    None,
    /// Only `Get` and `Append`: each value is a prefix of all later ones. Contains the longest value that was
    /// read.
    Text(Bytes),
    /// Only `Get`, `Append` and `Flush`: the same holds between two flushes. Contains the positions of the flushes.
    FlushedText(Vec<u32>),
    /// Only `Get` and `Incr` with positive numbers.
    Number,
}

/// Splits a history into objects, and returns the positions of their operations. Keys that occur in the same
/// operation belong to one object. Objects are ordered by their first operation.
pub(super) fn split(history: &[Operation]) -> Vec<Vec<usize>> {
    let mut ids: HashMap<&Bytes, usize> = HashMap::new();
    let mut parents: Vec<usize> = Vec::new();
    let mut firsts = Vec::with_capacity(history.len());
    for operation in history {
        let mut first = None;
        for key in operation.action.keys() {
            let id = *ids.entry(key).or_insert_with(|| {
                parents.push(parents.len());
                parents.len() - 1
            });
            let root = find_root(&mut parents, id);
            let joined = *first.get_or_insert(root);
            let joined = self::find_root(&mut parents, joined);
            parents[root] = joined;
        }
        firsts.push(first);
    }
    let mut objects: Vec<Vec<usize>> = Vec::new();
    let mut places: HashMap<usize, usize> = HashMap::new();
    for (position, first) in firsts.into_iter().enumerate() {
        let Some(first) = first else { continue };
        let root = find_root(&mut parents, first);
        let index = *places.entry(root).or_insert_with(|| {
            objects.push(Vec::new());
            objects.len() - 1
        });
        objects[index].push(position);
    }
    objects
}

/// Display name of an object: its keys.
pub(super) fn name(history: &[Operation], positions: &[usize]) -> String {
    let keys: BTreeSet<String> = positions
        .iter()
        .flat_map(|&position| history[position].action.keys())
        .map(|key| key.escape_ascii().to_string())
        .collect();
    let mut shown: Vec<String> = keys.iter().take(8).cloned().collect();
    if keys.len() > shown.len() {
        shown.push(format!("and {} more", keys.len() - shown.len()));
    }
    shown.join(", ")
}

impl Object {
    /// Creates an object from the operations invoked by `now`. Operations answered later count as in doubt.
    /// Refused operations and reads in doubt are omitted, because they have no effect.
    pub(super) fn new(rules: &Rules, history: &[Operation], positions: &[usize], now: u64) -> Self {
        let mut slots_by_key: BTreeMap<&Bytes, usize> = BTreeMap::new();
        let mut ops = Vec::with_capacity(positions.len());
        for operation in positions.iter().map(|&position| &history[position]) {
            let (answer, returned) = match &operation.outcome {
                Outcome::Done { answer, at } if *at <= now => (Some(answer.clone()), *at),
                Outcome::Refused { .. } => continue,
                Outcome::Done { .. } | Outcome::Unknown => (None, u64::MAX),
            };
            if operation.invoked > now || (answer.is_none() && operation.action.is_read()) {
                continue;
            }
            let mut slots = Vec::with_capacity(1);
            for key in operation.action.keys() {
                let fresh = slots_by_key.len();
                slots.push(*slots_by_key.entry(key).or_insert(fresh));
            }
            let action = operation.action.clone();
            ops.push(Op { action, slots, answer, invoked: operation.invoked, returned });
        }
        ops.sort_by_key(|op| op.invoked);
        let mut object = Self {
            keys_count: slots_by_key.len(),
            plain: ops.iter().all(|op| is_plain(&op.action)),
            computed: ops.iter().any(|op| is_computed(&op.action)),
            unread_value: Bytes::new(),
            leases: leases(rules, &ops),
            growth: growth(&ops),
            read_texts: None,
            ops,
        };
        if matches!(object.growth, Growth::FlushedText(_)) {
            object.read_texts = ReadTexts::new(object.ops.iter().flat_map(values_observed));
        }
        object.merge_equivalent();
        object
    }

    /// Returns the effect of operation `index` on `state`.
    pub(super) fn effect(&self, state: &State, index: u32) -> Effect {
        let op = self.op(index);
        if !self.leases.is_empty() && self.is_overdue(state, op.invoked) {
            return Effect::Illegal;
        }
        let (answer, mut next) = model::apply(state, &op.action, &op.slots, index);
        if let (Some(texts), Some([Some(cell)])) = (&self.read_texts, next.as_deref_mut()) {
            texts.mask_value(&mut cell.value);
        }
        match (&op.answer, next) {
            (Some(observed), _) if *observed != answer => Effect::Illegal,
            (_, Some(next)) if next != *state => Effect::Next(next),
            (_, _) => Effect::Same,
        }
    }

    /// Returns the states that result if one key expires by `now`.
    ///
    /// An expiry is treated as an operation in doubt that is invoked when the key may be gone. If lateness is
    /// checked, it is treated as one that is answered when the key must be gone, see [`Self::is_overdue`].
    pub(super) fn expiries(&self, state: &State, now: u64) -> Vec<State> {
        if self.leases.is_empty() {
            return Vec::new();
        }
        (0..state.len())
            .filter(|&slot| self.lease(state, slot).is_some_and(|lease| lease.expiry_min <= now))
            .map(|slot| model::replace_cell(state, slot, None))
            .collect()
    }

    /// Returns true if the remaining answers are not possible from this state. `front` is the operation that
    /// must be next, after any operations that overlap it.
    pub(super) fn is_dead_end(&self, state: &State, front: u32) -> bool {
        let Some(value) = state.first().and_then(Option::as_ref).map(|cell| &cell.value) else {
            return false;
        };
        match &self.growth {
            Growth::None => false,
            Growth::Text(longest) => {
                let common = value.len().min(longest.len());
                value[..common] != longest[..common]
                    || self.length_before(front).is_some_and(|needed| value.len() > needed)
            }
            Growth::FlushedText(flushes) => self.contradicts_next_answers(value, front, flushes),
            Growth::Number => {
                let op = self.op(front);
                let needed = match (&op.action, &op.answer) {
                    (Action::Incr { by, .. }, Some(Answer::Number(after))) => {
                        after.checked_sub(*by)
                    }
                    (Action::Get { .. }, Some(Answer::Value(Some(value)))) => {
                        model::parse_number(value)
                    }
                    (_, _) => None,
                };
                needed
                    .is_some_and(|needed| model::parse_number(value).is_some_and(|is| is > needed))
            }
        }
    }

    /// Returns true if `value` cannot grow into the value that `front` or the next read has seen, and no flush can
    /// come first. Flushes that were answered before `front` are placed already, and later reads are not.
    fn contradicts_next_answers(&self, value: &Bytes, front: u32, flushes: &[u32]) -> bool {
        let now = self.op(front).returned;
        let is_kept_for = |op: &Op| {
            let mut flushes = flushes.iter().map(|&index| self.op(index));
            flushes.all(|flush| flush.returned < now || flush.invoked > op.returned)
        };
        let contradicts = |read: &Op| {
            matches!(&read.answer, Some(Answer::Value(seen))
                if seen.as_ref().is_none_or(|seen| !seen.starts_with(value)))
        };
        let later = &self.ops[self.ops.partition_point(|op| op.invoked <= now)..];
        let next_read = later.iter().find(|op| op.action.is_read());
        let is_too_long = self.length_before(front).is_some_and(|needed| value.len() > needed);
        (is_too_long || contradicts(self.op(front))) && is_kept_for(self.op(front))
            || next_read.is_some_and(|read| contradicts(read) && is_kept_for(read))
    }

    /// Returns the length of the value before the operation, if the answer reveals it.
    fn length_before(&self, index: u32) -> Option<usize> {
        let op = self.op(index);
        match (&op.action, &op.answer) {
            (Action::Append { value, .. }, Some(Answer::Number(after))) => {
                usize::try_from(*after).ok()?.checked_sub(value.len())
            }
            (Action::Get { .. }, Some(Answer::Value(Some(value)))) => Some(value.len()),
            (_, _) => None,
        }
    }

    /// Returns true if the answer shows that the operation changed nothing.
    pub(super) fn is_observation(&self, index: u32) -> bool {
        let op = self.op(index);
        op.action.is_read()
            || match &op.answer {
                Some(Answer::Bool(false) | Answer::Failed) => true,
                Some(Answer::Value(value)) => {
                    value.is_none()
                        && matches!(op.action, Action::GetDelete { .. } | Action::Collection { .. })
                }
                Some(Answer::Done | Answer::Bool(true) | Answer::Values(_) | Answer::Number(_))
                | None => false,
            }
    }

    /// Returns true if the value that the operation sets occurs in no answer.
    pub(super) fn is_unread(&self, index: u32) -> bool {
        match &self.op(index).action {
            Action::Set { value, .. } => !self.computed && *value == self.unread_value,
            Action::Get { .. }
            | Action::GetMany { .. }
            | Action::SetMany { .. }
            | Action::Swap { .. }
            | Action::Incr { .. }
            | Action::Append { .. }
            | Action::Delete { .. }
            | Action::GetDelete { .. }
            | Action::Flush { .. }
            | Action::Rename { .. }
            | Action::Copy { .. }
            | Action::Collection { .. } => false,
        }
    }

    pub(super) fn op(&self, index: u32) -> &Op {
        &self.ops[index as usize]
    }

    /// Makes operations equal that no answer can distinguish. If values are only compared with answers and
    /// conditions, all values that occur in neither are equivalent. The answer of an operation in doubt is
    /// unknown and therefore irrelevant.
    fn merge_equivalent(&mut self) {
        for op in self.ops.iter_mut().filter(|op| op.answer.is_none()) {
            match &op.action {
                Action::Swap { key, value } => op.action = Action::set(key.clone(), value.clone()),
                Action::GetDelete { key } | Action::Flush { key } => {
                    op.action = Action::delete(key.clone());
                }
                Action::Append { key, value } => {
                    if let Some(masked) =
                        self.read_texts.as_ref().and_then(|it| it.masked_part(value))
                    {
                        op.action = Action::append(key.clone(), masked);
                    }
                }
                Action::Get { .. }
                | Action::GetMany { .. }
                | Action::Set { .. }
                | Action::SetMany { .. }
                | Action::Incr { .. }
                | Action::Delete { .. }
                | Action::Rename { .. }
                | Action::Copy { .. }
                | Action::Collection { .. } => {}
            }
        }
        if self.computed {
            return;
        }
        let known: BTreeSet<Bytes> = self.ops.iter().flat_map(values_observed).collect();
        let mut unseen = b"unseen".to_vec();
        while known.contains(unseen.as_slice()) {
            unseen.push(b'!');
        }
        self.unread_value = unseen.into();
        for op in &mut self.ops {
            match &mut op.action {
                Action::Set { value, .. } | Action::Swap { value, .. } => {
                    mask_unread(value, &known, &self.unread_value);
                }
                Action::SetMany { pairs } => {
                    pairs
                        .iter_mut()
                        .for_each(|(_, value)| mask_unread(value, &known, &self.unread_value));
                }
                Action::Get { .. }
                | Action::GetMany { .. }
                | Action::Incr { .. }
                | Action::Append { .. }
                | Action::Delete { .. }
                | Action::GetDelete { .. }
                | Action::Flush { .. }
                | Action::Rename { .. }
                | Action::Copy { .. }
                | Action::Collection { .. } => {}
            }
        }
    }

    /// Returns true if a key exists that must have expired before an operation invoked at `now`.
    fn is_overdue(&self, state: &State, now: u64) -> bool {
        (0..state.len())
            .any(|slot| self.lease(state, slot).is_some_and(|lease| lease.expiry_max < now))
    }

    fn lease(&self, state: &State, slot: usize) -> Option<Lease> {
        let Cell { lease, .. } = state[slot].as_ref()?;
        lease.and_then(|lease| self.leases.get(&lease).copied())
    }
}

fn find_root(parents: &mut [usize], mut id: usize) -> usize {
    while parents[id] != id {
        parents[id] = parents[parents[id]];
        id = parents[id];
    }
    id
}

fn is_plain(action: &Action) -> bool {
    match action {
        Action::Get { .. } | Action::Swap { .. } => true,
        Action::Set { when, ttl, .. } => *when == When::Always && ttl.is_none(),
        Action::GetMany { .. }
        | Action::SetMany { .. }
        | Action::Incr { .. }
        | Action::Append { .. }
        | Action::Delete { .. }
        | Action::GetDelete { .. }
        | Action::Flush { .. }
        | Action::Rename { .. }
        | Action::Copy { .. }
        | Action::Collection { .. } => false,
    }
}

fn is_computed(action: &Action) -> bool {
    match action {
        Action::Incr { .. }
        | Action::Append { .. }
        | Action::Rename { .. }
        | Action::Copy { .. }
        | Action::Collection { .. } => true,
        Action::Get { .. }
        | Action::GetMany { .. }
        | Action::Set { .. }
        | Action::SetMany { .. }
        | Action::Swap { .. }
        | Action::Delete { .. }
        | Action::GetDelete { .. }
        | Action::Flush { .. } => false,
    }
}

fn leases(rules: &Rules, ops: &[Op]) -> HashMap<u32, Lease> {
    let mut leases = HashMap::new();
    for (index, op) in (0u32..).zip(ops) {
        if let Action::Set { ttl: Some(ttl), .. } = op.action {
            let gone_from = op.invoked.saturating_add(ttl).saturating_sub(rules.expiry_early);
            let gone_by = match rules.expiry_late {
                Some(late) => op.returned.saturating_add(ttl).saturating_add(late),
                None => u64::MAX,
            };
            leases.insert(index, Lease { expiry_min: gone_from, expiry_max: gone_by });
        }
    }
    leases
}

fn growth(ops: &[Op]) -> Growth {
    let only = |allowed: fn(&Action) -> bool| {
        ops.iter().all(|op| matches!(op.action, Action::Get { .. }) || allowed(&op.action))
    };
    if only(|action| matches!(action, Action::Incr { by, .. } if *by > 0)) {
        Growth::Number
    } else if only(|action| matches!(action, Action::Append { .. })) {
        let read = ops.iter().flat_map(values_observed);
        Growth::Text(read.max_by_key(Bytes::len).unwrap_or_default())
    } else if only(|action| matches!(action, Action::Append { .. } | Action::Flush { .. })) {
        let flushes = (0..).zip(ops).filter(|(_, op)| matches!(op.action, Action::Flush { .. }));
        Growth::FlushedText(flushes.map(|(index, _)| index).collect())
    } else {
        Growth::None
    }
}

/// Returns the values in an operation's answer or condition.
fn values_observed(op: &Op) -> Vec<Bytes> {
    let mut known = match &op.answer {
        Some(Answer::Value(value)) => value.iter().cloned().collect(),
        Some(Answer::Values(values)) => values.iter().flatten().cloned().collect(),
        Some(Answer::Done | Answer::Bool(_) | Answer::Number(_) | Answer::Failed) | None => {
            Vec::new()
        }
    };
    if let Action::Set { when: When::Equal(expected), .. } = &op.action {
        known.push(expected.clone());
    }
    known
}

fn mask_unread(value: &mut Bytes, known: &BTreeSet<Bytes>, unseen: &Bytes) {
    if !known.contains(value) {
        *value = unseen.clone();
    }
}
