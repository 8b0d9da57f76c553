//! The writes to streams that append-only files of Redis 8.2 and later have, but nodes do not.

use crate::collection::editor::Editor;
use crate::types::stream::entries;
use crate::types::stream::groups::open_consumer;
use crate::types::stream::layout::{Group, Key, Pending, Stream};
use crate::{OpError, StreamId, TrimThreshold};

/// The effect of groups on the removal of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum References {
    /// `KEEPREF`: it stays pending.
    Keep,
    /// `DELREF`: it is no longer pending.
    Delete,
    /// `ACKED`: it is removed only if all groups have acknowledged it.
    Respect,
}

/// The number of deliveries after `XNACK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deliveries {
    /// `SILENT`.
    OneLess,
    /// `FAIL`.
    Same,
    /// `FATAL` and `RETRYCOUNT`.
    Exactly(u64),
}

/// A write that is never logged.
#[derive(Debug)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
#[non_exhaustive]
pub enum LaterStreamWrite<'a> {
    /// `XDELEX`, and with a group `XACKDEL`.
    Delete { group: Option<&'a [u8]>, ids: Vec<StreamId>, references: References },
    /// An exact `XTRIM`.
    Trim { threshold: TrimThreshold, references: References },
    /// `XNACK`. As in a converted payload, the entries go to the consumer with an empty name.
    Release { group: &'a [u8], ids: Vec<StreamId>, deliveries: Deliveries, is_forced: bool },
}

impl LaterStreamWrite<'_> {
    pub(crate) fn apply(&self, editor: &mut Editor<'_>) -> Result<(), OpError> {
        let stream = editor.stream();
        let groups: Vec<_> = stream.groups().map(|(_, group)| group).collect();
        let named = |name| stream.group(name).ok_or(OpError::NoSuchKey);
        match *self {
            Self::Delete { group, ref ids, references } => {
                let group = group.map(named).transpose()?;
                for &id in ids {
                    if group.is_none_or(|group| editor.remove_pending(group, id))
                        && references.allow(editor.stream(), &groups, id)
                    {
                        references.update(editor, &groups, id);
                        entries::delete(editor, &[id])?;
                    }
                }
            }
            Self::Trim { threshold, references } => {
                for id in trimmed(stream, &groups, threshold, references) {
                    references.update(editor, &groups, id);
                    editor.remove_record(&Key::entries().id(id));
                }
            }
            Self::Release { group, ref ids, deliveries, is_forced } => {
                let group = named(group)?;
                for &id in ids {
                    let stream = editor.stream();
                    let forced = (is_forced && stream.entry(id).is_some()).then_some(0);
                    let count = stream.pending(group, id).map(|it| it.deliveries_count).or(forced);
                    let deliveries_count = match (count, deliveries) {
                        (None, _) => continue,
                        (Some(count), Deliveries::OneLess) => count.saturating_sub(1),
                        (Some(count), Deliveries::Same) | (_, Deliveries::Exactly(count)) => count,
                    };
                    let consumer = open_consumer(editor, group, b"").number;
                    editor.put_pending(
                        group,
                        id,
                        Pending { consumer, delivered_at: 0, deliveries_count },
                    );
                }
            }
        }
        Ok(())
    }
}

impl References {
    fn allow(self, stream: Stream<'_>, groups: &[Group], id: StreamId) -> bool {
        self != Self::Respect
            || groups.iter().all(|&it| id <= it.last_id && stream.pending(it, id).is_none())
    }

    fn update(self, editor: &mut Editor<'_>, groups: &[Group], id: StreamId) {
        for &group in groups.iter().filter(|_| self == Self::Delete) {
            editor.remove_pending(group, id);
        }
    }
}

fn trimmed(
    stream: Stream<'_>,
    groups: &[Group],
    threshold: TrimThreshold,
    references: References,
) -> Vec<StreamId> {
    let (count, first_kept) = match threshold {
        TrimThreshold::Newest { count } => {
            (stream.entries_count().saturating_sub(count as usize), None)
        }
        TrimThreshold::From { id } => (usize::MAX, Some(id)),
    };
    let respected = groups.iter().filter(|_| references == References::Respect);
    let last_read = respected.map(|group| group.last_id).min().unwrap_or(StreamId::MAX);
    let ids = stream.entries_after(StreamId::MIN).map(|entry| entry.id);
    let ids = ids.take_while(|&id| id <= last_read && first_kept.is_none_or(|first| id < first));
    ids.filter(|&id| references.allow(stream, groups, id)).take(count).collect()
}
