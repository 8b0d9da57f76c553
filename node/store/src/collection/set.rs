//! Sets: entries with only a name.

use super::Collection;
use super::editor::Editor;
use super::map::Entry;
use super::op::{SetRead, SetWrite};
use super::replies::{bulk, check_changed, check_read, check_returned, flag, integer, owned};
use super::select::{Random, Visible};
use crate::read::Reader;
use crate::write::Outcome;
use crate::{OpError, Reply};

impl<'s> Reader<'s> {
    pub(super) fn read_set(
        &self,
        set: Collection<'s>,
        op: &SetRead<'_>,
    ) -> Result<Reply<'s>, OpError> {
        let count = set.entries_count();
        let visible =
            Visible { collection: set, count, is_live: &|_| true, value_of: |_| Reply::Nil };
        let contains = |member: &&[u8]| flag(set.get(member).is_some());
        Ok(match op {
            SetRead::Count => integer(count),
            SetRead::Members => {
                check_read(count)?;
                Reply::Set(set.entries().map(|entry| bulk(entry.name)).collect())
            }
            SetRead::Contains { member } => contains(member),
            SetRead::ContainsMany { members } => {
                Reply::Tuple(members.iter().map(contains).collect())
            }
            SetRead::Random(sample) => visible.sample(*sample, Random::new(self.random_seed()))?,
            SetRead::Scan(scan) => visible.scan(*scan),
        })
    }
}

pub(super) fn write(editor: &mut Editor<'_>, op: &SetWrite<'_>) -> Outcome {
    match op {
        SetWrite::Add { members } => Ok(integer(add(editor, members))),
        SetWrite::Remove { members } => Ok(integer(remove(editor, members))),
        SetWrite::Pop { count, nonce } => pop(editor, *count, *nonce),
    }
}

/// Returns the number of new members.
pub(super) fn add(editor: &mut Editor<'_>, members: &[&[u8]]) -> usize {
    let mut added_count = 0;
    for member in members {
        let found = editor.collection().find(member);
        if found.entry.is_none() {
            editor.put(found.place(), Entry::named(member));
            added_count += 1;
        }
    }
    editor.notify("sadd");
    added_count
}

/// Returns the number of removed members.
pub(super) fn remove(editor: &mut Editor<'_>, members: &[&[u8]]) -> usize {
    let removed_count = editor.remove_named(members);
    editor.notify("srem");
    removed_count
}

/// Selects members by position, which is equal on all replicas.
fn pop(editor: &mut Editor<'_>, count: Option<u64>, nonce: u64) -> Outcome {
    let set = editor.collection();
    let length = set.entries_count();
    let popped_count = usize::try_from(count.unwrap_or(1)).unwrap_or(usize::MAX).min(length);
    check_changed(popped_count)?;
    let mut positions: Vec<_> = match popped_count == length {
        true => (0..length).collect(),
        false => {
            Random::new(editor.random_seed(nonce)).shuffled(length).take(popped_count).collect()
        }
    };
    let members: Vec<_> =
        positions.iter().flat_map(|&at| set.entries_in(at..at + 1)).map(|it| it.name).collect();
    check_returned(members.iter().copied(), editor.value_bytes_max)?;
    let mut members = members.into_iter().map(owned);
    let reply = match count {
        None => members.next().unwrap_or(Reply::Nil),
        Some(_) => Reply::Set(members.collect()),
    };
    positions.sort_unstable();
    positions.into_iter().rev().for_each(|at| editor.remove(at..at + 1));
    editor.notify("spop");
    Ok(reply)
}
