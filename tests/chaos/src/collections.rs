//! Random commands on lists, sets and sorted sets, for the clients of chaos runs and of simulated random runs.
//!
//! All clients use one key of each type. They switch to a new key before its history becomes too hard to check:
//! when it is long, or has too many writes that are in doubt or may still end in doubt.
//!
//! Each order of the pushes in doubt gives another list, so the search grows with the factorial of their number.
//!
//! The elements of lists are unique, so a lost, repeated or reordered one is detected. `BLPOP` counts as an `LPOP` at some
//! time during its wait. Only a pop in doubt may take an element that no client gets.

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use scatterhoard_check::history::{Action, CollectionCommand};
use scatterhoard_check::linear::COLLECTION_WRITES_IN_DOUBT_MAX;

/// Maximum number of operations on a key. Also limits the length of a list.
const OPERATIONS_MAX: usize = 200;

/// Members of sets and sorted sets: few, so that commands find them.
const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];

/// Generator of the commands of all clients that record one history.
#[derive(Debug)]
pub struct Collections {
    pop_timeout_ms: u32,
    key_suffix: &'static str,
    /// The current list, set and sorted set.
    keys: Mutex<[CurrentKey; 3]>,
}

#[derive(Debug, Default)]
struct CurrentKey {
    name: Bytes,
    generation: u32,
    operations_count: usize,
    /// Number of writes without a certain outcome so far.
    unsettled_count: usize,
}

impl Collections {
    /// Creates a generator whose `BLPOP` waits for this time.
    #[must_use]
    pub fn new(pop_timeout_ms: u32) -> Self {
        Self { pop_timeout_ms, key_suffix: "", keys: Mutex::default() }
    }

    /// Appends a text to the names of its keys.
    pub(crate) fn with_key_suffix(self, key_suffix: &'static str) -> Self {
        Self { key_suffix, ..self }
    }

    /// Selects the next operation. `element` must be unique. A write counts as in doubt until [`Self::settle`].
    pub fn draw(&self, rng: &mut StdRng, element: String) -> Action {
        let (index, prefix, command) = match rng.random_range(0..4) {
            0 | 1 => (0, "queue", self.draw_for_list(rng, element.into())),
            2 => (1, "set", draw_for_set(rng)),
            _ => (2, "sorted", draw_for_sorted_set(rng)),
        };
        let key = &mut self.keys.lock()[index];
        if key.name.is_empty()
            || key.operations_count == OPERATIONS_MAX
            || key.unsettled_count == COLLECTION_WRITES_IN_DOUBT_MAX
        {
            let generation = key.generation + 1;
            let name = format!("{prefix}:{generation}{}", self.key_suffix).into();
            *key = CurrentKey { name, generation, ..CurrentKey::default() };
        }
        let action = Action::Collection { key: key.name.clone(), command };
        key.operations_count += 1;
        key.unsettled_count += usize::from(!action.is_read());
        action
    }

    /// Records that an operation was answered or refused. Ignores those on other keys.
    pub fn settle(&self, action: &Action) {
        if let Action::Collection { key, .. } = action
            && !action.is_read()
            && let Some(current) = self.keys.lock().iter_mut().find(|it| it.name == key)
        {
            current.unsettled_count -= 1;
        }
    }

    /// Pops are a little more frequent than pushes, so that lists stay short, and `BLPOP` often waits.
    fn draw_for_list(&self, rng: &mut StdRng, element: Bytes) -> CollectionCommand {
        match rng.random_range(0..16) {
            0..2 => CollectionCommand::PushLeft(element),
            2..6 => CollectionCommand::PushRight(element),
            6 => CollectionCommand::PopLeft,
            7..9 => CollectionCommand::PopRight,
            9..13 => CollectionCommand::BlockingPopLeft { timeout_ms: self.pop_timeout_ms },
            _ => CollectionCommand::ListRange,
        }
    }
}

fn draw_member(rng: &mut StdRng) -> Bytes {
    MEMBERS[rng.random_range(0..MEMBERS.len())].into()
}

fn draw_for_set(rng: &mut StdRng) -> CollectionCommand {
    match rng.random_range(0..8) {
        0..3 => CollectionCommand::SetAdd(draw_member(rng)),
        3..5 => CollectionCommand::SetRemove(draw_member(rng)),
        5 => CollectionCommand::SetContains(draw_member(rng)),
        _ => CollectionCommand::SetMembers,
    }
}

fn draw_for_sorted_set(rng: &mut StdRng) -> CollectionCommand {
    let member = draw_member(rng);
    match rng.random_range(0..9) {
        // Scores are nearly unique, so that a read identifies the write that it saw.
        0..4 => CollectionCommand::SortedAdd { score: rng.random_range(0..100_000), member },
        4 => CollectionCommand::SortedRemove(member),
        5 => CollectionCommand::SortedScore(member),
        6 => CollectionCommand::SortedPopMin,
        _ => CollectionCommand::SortedRange,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::SeedableRng;

    use super::*;

    /// Returns the largest number of operations on a key for which `counts` returns true.
    fn most_on_one_key(counts: impl Fn(&Collections, &Action) -> bool) -> Option<usize> {
        let (collections, mut rng) = (Collections::new(1), StdRng::seed_from_u64(1));
        let mut totals = BTreeMap::new();
        for element in 0..2000 {
            let action = collections.draw(&mut rng, element.to_string());
            *totals.entry(action.keys()[0].clone()).or_default() +=
                usize::from(counts(&collections, &action));
        }
        totals.into_values().max()
    }

    #[test]
    fn a_key_gets_a_limited_number_of_writes_in_doubt() {
        let most = most_on_one_key(|_, action| !action.is_read());
        assert_eq!(most, Some(COLLECTION_WRITES_IN_DOUBT_MAX));
    }

    #[test]
    fn a_key_without_writes_in_doubt_is_used_until_its_history_is_long() {
        let most = most_on_one_key(|collections, action| {
            collections.settle(action);
            true
        });
        assert_eq!(most, Some(OPERATIONS_MAX));
    }
}
