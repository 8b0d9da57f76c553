//! Removals of entries that consider the consumer groups: `XDELEX`, `XACKDEL`, and trimming with `DELREF` or `ACKED`.
//!
//! An entry is *referenced* by a group that has not read it, or in which it is pending.

use std::collections::BTreeSet;
use std::ops::Range;

use super::blocks::{BlockEnd, Blocks};
use super::entries;
use super::id::StreamId;
use super::layout::{Group, Key, Stream};
use super::op::{References, Trim, TrimThreshold};
use super::replies::limit;
use crate::collection::Collection;
use crate::collection::editor::Editor;
use crate::table::writer::Outcome;
use crate::{End, Reply};

/// The replies for one ID.
const MISSING: i64 = -1;
pub(super) const DELETED: i64 = 1;
pub(super) const REFERENCED: i64 = 2;

/// The groups that a removal must consider.
struct Groups {
    all: Vec<Group>,
    /// Later entries stay, because a group has not read them.
    last_removable: StreamId,
}

impl Groups {
    fn of(stream: Stream<'_>, references: References) -> Self {
        let all: Vec<_> = match references {
            References::Keep => Vec::new(),
            References::Delete | References::Respect => stream.groups().map(|it| it.1).collect(),
        };
        let last_read = all.iter().map(|group| group.last_id).min();
        let last_removable = last_read.filter(|_| references == References::Respect);
        Self { all, last_removable: last_removable.unwrap_or(StreamId::MAX) }
    }

    /// The pending ones of these sorted, distinct IDs, once for each group. It iterates over the shorter list, so that many
    /// groups do not multiply the work beyond the size of the stream.
    fn pending_among(&self, stream: Stream<'_>, ids: &[StreamId]) -> Vec<(Group, StreamId)> {
        let (Some(&first), Some(&last)) = (ids.first(), ids.last()) else { return Vec::new() };
        let mut found = Vec::new();
        for &group in &self.all {
            let count = stream.between(group.pending(), first..=last).len();
            if count <= ids.len() {
                let pending = stream.scan(group.pending(), first).take(count).map(|it| it.0);
                let listed = pending.filter(|id| ids.binary_search(id).is_ok());
                found.extend(listed.map(|id| (group, id)));
            } else {
                let pending = ids.iter().filter(|&&id| stream.pending(group, id).is_some());
                found.extend(pending.map(|&id| (group, id)));
            }
        }
        found
    }

    /// Applies the option to these sorted, distinct IDs. Returns those that must stay because they are pending.
    fn release(
        &self,
        editor: &mut Editor<'_>,
        ids: &[StreamId],
        references: References,
    ) -> BTreeSet<StreamId> {
        editor.count_examined(ids.len() + self.all.len());
        let pending = self.pending_among(editor.stream(), ids);
        if references == References::Respect {
            return pending.into_iter().map(|(_, id)| id).collect();
        }
        for (group, id) in pending {
            editor.remove_pending(group, id);
        }
        BTreeSet::new()
    }
}

/// `XDELEX`, and with a group `XACKDEL`, which concerns only the entries that are pending in it.
pub(super) fn delete(
    editor: &mut Editor<'_>,
    group: Option<&[u8]>,
    ids: &[StreamId],
    references: References,
) -> Outcome {
    editor.limits.check_changed(ids.len())?;
    let selected: Vec<_> = match group.map(|name| editor.stream().group(name)) {
        None => ids.iter().copied().map(Some).collect(),
        Some(None) => vec![None; ids.len()],
        Some(Some(group)) => {
            ids.iter().map(|&id| editor.remove_pending(group, id).then_some(id)).collect()
        }
    };
    let mut distinct: Vec<_> = selected.iter().flatten().copied().collect();
    distinct.sort_unstable();
    distinct.dedup();
    let groups = Groups::of(editor.stream(), references);
    let pending = groups.release(editor, &distinct, references);
    let mut max_deleted = None;
    let replies = selected.into_iter().map(|id| match id {
        None => MISSING,
        Some(id) if id > groups.last_removable || pending.contains(&id) => REFERENCED,
        Some(id) if editor.remove_record(&Key::entries().id(id)) => {
            max_deleted = max_deleted.max(Some(id));
            DELETED
        }
        Some(_) if group.is_some() => DELETED,
        Some(_) => MISSING,
    });
    let replies = replies.map(Reply::Int).collect();
    match max_deleted {
        Some(id) => entries::record_deletion(editor, id),
        None => editor.count_as_bookkeeping(),
    }
    Ok(Reply::Tuple(replies))
}

/// Returns the number of removed entries.
///
/// It proceeds in blocks, as Redis does: `~` only adds a limit, before which a block must fit as a whole, and the search
/// for acknowledged entries ends with the first block that is larger than the excess.
pub(super) fn trim(
    editor: &mut Editor<'_>,
    trim: Trim,
    references: References,
    block_end: BlockEnd,
) -> usize {
    let stream = editor.stream();
    let groups = Groups::of(stream, references);
    let Range { mut start, mut end } = stream.all(Key::entries());
    let (mut excess, first_kept) = match trim.threshold {
        TrimThreshold::Newest { count } => ((end - start).saturating_sub(limit(count)), None),
        TrimThreshold::From { id } => (usize::MAX, Some(id)),
    };
    let is_candidate =
        |id: &StreamId| *id <= groups.last_removable && first_kept.is_none_or(|first| *id < first);
    let mut blocks = Blocks::new(stream, end - start, trim, block_end);
    let mut removed_count = 0;
    while start < end && excess > 0 {
        let block = start..start + blocks.next(editor.stream(), start..end);
        if removed_count + block.len() > trim.count_max() {
            break;
        }
        let ids = editor.stream().entries_at(block.clone(), End::Front).map(|entry| entry.id);
        let mut ids: Vec<_> = ids.take_while(is_candidate).collect();
        let is_last = ids.len().min(excess) < block.len();
        if references != References::Respect {
            ids.truncate(excess);
        }
        let pending = groups.release(editor, &ids, references);
        let removable = (start..).zip(&ids).filter(|(_, id)| !pending.contains(id));
        let positions: Vec<_> = removable.map(|(position, _)| position).take(excess).collect();
        for run in positions.chunk_by(|one, next| one + 1 == *next).rev() {
            editor.remove(run[0]..run[0] + run.len());
        }
        let count = positions.len();
        start = block.end - count;
        end -= count;
        (removed_count, excess) = (removed_count + count, excess - count);
        if is_last {
            break;
        }
    }
    if removed_count > 0 {
        editor.notify("xtrim");
    }
    removed_count
}

impl Collection<'_> {
    /// Upper bound of the records of a stream that [`delete`] examines for this many IDs.
    pub(crate) fn count_deletion_work(self, ids_count: usize) -> usize {
        ids_count.saturating_mul(1 + self.stream().all(Key::groups()).len())
    }

    /// Upper bound of the records of a stream that [`trim`] examines, even after one more entry was added.
    pub(crate) fn count_trim_work(self, trim: &Trim, references: References) -> usize {
        let stream = self.stream();
        let groups = Groups::of(stream, references);
        let before = |last| stream.between(Key::entries(), StreamId::MIN..=last).len();
        let count = match trim.threshold {
            TrimThreshold::From { id } => before(id),
            TrimThreshold::Newest { count } => {
                let excess = (stream.entries_count() + 1).saturating_sub(limit(count));
                let pending = groups.all.iter().map(|group| stream.all(group.pending()).len());
                let skips_pending = excess > 0 && references == References::Respect;
                excess + if skips_pending { pending.sum() } else { 0 }
            }
        };
        (1 + count.min(before(groups.last_removable))).saturating_mul(1 + groups.all.len())
    }
}
