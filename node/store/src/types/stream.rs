//! Streams with consumer groups.
//!
//! A stream is one tree of sorted records, which [`layout`] defines. Unlike other collections, it continues to exist
//! without entries.

mod blocks;
mod claim;
mod delivery;
mod entries;
pub(crate) mod fields;
mod groups;
pub(crate) mod id;
mod info;
mod layout;
pub(crate) mod op;
pub(crate) mod rdb;
mod references;
mod replies;
pub(crate) mod stored;

use self::blocks::BlockEnd;
use self::id::StreamId;
use self::layout::{Key, Stream};
use self::op::{References, StreamRead, StreamWrite, Trim};
use self::replies::ReadBudget;
use crate::collection::Collection;
use crate::collection::cost::SEARCH_SPEEDUP;
use crate::collection::editor::Editor;
use crate::collection::replies::integer;
use crate::table::reader::Reader;
use crate::table::writer::Outcome;
use crate::{OpError, Reply, ValueType};

pub(crate) use self::delivery::read_effects;

/// Number of entries in a node of Redis, by its default `stream-node-max-entries`.
const NODE_ENTRIES_COUNT: usize = 100;

pub(crate) fn write(editor: &mut Editor<'_>, key: &[u8], op: &StreamWrite<'_>) -> Outcome {
    match *op {
        StreamWrite::Add { only_if_exists: true, .. }
        | StreamWrite::AddWithReferences { only_if_exists: true, .. }
        | StreamWrite::AddSized { only_if_exists: true, .. }
            if !editor.stream().exists() =>
        {
            Ok(Reply::Nil)
        }
        StreamWrite::Add { id, ref fields, trim, .. } => {
            let reply = entries::add(editor, id, fields)?;
            if let Some(trim) = trim {
                entries::trim(editor, trim, BlockEnd::Count);
            }
            Ok(reply)
        }
        StreamWrite::AddWithReferences { id, ref fields, trim, references, .. } => {
            let reply = entries::add(editor, id, fields)?;
            references::trim(editor, trim, references, BlockEnd::Count);
            Ok(reply)
        }
        StreamWrite::Delete { ref ids } => entries::delete(editor, ids).map(integer),
        StreamWrite::DeleteWithReferences { group, ref ids, references } => {
            references::delete(editor, group, ids, references)
        }
        StreamWrite::Trim { trim } => Ok(integer(entries::trim(editor, trim, BlockEnd::Count))),
        StreamWrite::TrimWithReferences { trim, references } => {
            Ok(integer(references::trim(editor, trim, references, BlockEnd::Count)))
        }
        StreamWrite::AddSized { id, ref fields, trim, references, .. } => {
            let reply = entries::add(editor, id, fields)?;
            trim_sized(editor, trim, references, BlockEnd::SizeAfterAdd);
            Ok(reply)
        }
        StreamWrite::TrimSized { trim, references } => {
            Ok(integer(trim_sized(editor, trim, references, BlockEnd::Size)))
        }
        StreamWrite::SetId { id, entries_added, max_deleted } => {
            editor.count_as_bookkeeping();
            entries::set_id(editor, id, entries_added, max_deleted)
        }
        StreamWrite::Group { group, ref op } => {
            editor.count_as_bookkeeping();
            groups::write(editor, key, group, op)
        }
    }
}

fn trim_sized(editor: &mut Editor<'_>, trim: Trim, references: References, end: BlockEnd) -> usize {
    match references {
        References::Keep => entries::trim(editor, trim, end),
        References::Delete | References::Respect => references::trim(editor, trim, references, end),
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn read_stream(
        &self,
        key: &[u8],
        op: &StreamRead<'_>,
    ) -> Result<Reply<'s>, OpError> {
        let stream = self.collection(key, ValueType::Stream)?.stream();
        let budget = &mut ReadBudget::new(self.limits);
        match *op {
            StreamRead::Count => Ok(integer(stream.entries_count())),
            StreamRead::Range { count: 0, .. } if stream.exists() => Ok(Reply::NilArray),
            StreamRead::Range { first, last, from, count } => {
                entries::range(stream, first..=last, from, count, budget)
            }
            StreamRead::Pending { group: name, range } => match (stream.group(name), range) {
                (None, _) => Ok(replies::no_key_or_group(key, name, "")),
                (Some(group), None) => info::pending_summary(stream, group, budget),
                (Some(group), Some(range)) => info::pending(stream, group, range, self.now, budget),
            },
            _ if !stream.exists() => Err(OpError::NoSuchKey),
            StreamRead::Info => info::summary(stream, budget),
            StreamRead::FullInfo { count } => info::full(stream, count, budget),
            StreamRead::Groups => info::groups(stream, budget),
            StreamRead::Consumers { group: name } => match stream.group(name) {
                None => Ok(replies::no_group(key, name)),
                Some(group) => info::consumers(stream, group, self.now, budget),
            },
        }
    }
}

impl<'s> Collection<'s> {
    fn stream(self) -> Stream<'s> {
        Stream::new(self.records)
    }

    /// The number of entries of a stream with a greater ID.
    pub(crate) fn count_after(self, id: StreamId) -> usize {
        id.next()
            .map_or(0, |first| self.stream().between(Key::entries(), first..=StreamId::MAX).len())
    }

    /// The number of entries of a stream after the last delivered one. `None` if there is no such group.
    pub(crate) fn count_undelivered(self, group: &[u8]) -> Option<usize> {
        self.stream().group(group).map(|group| self.count_after(group.last_id))
    }

    /// The number of pending entries of a group, or 0 if it does not exist.
    pub(crate) fn count_pending(self, group: &[u8]) -> usize {
        let stream = self.stream();
        stream.group(group).map_or(0, |group| stream.all(group.pending()).len())
    }

    /// The work of a read with `CLAIM`, as a number of returned entries.
    pub(crate) fn count_claiming_work(self, group: &[u8], count: u64) -> usize {
        let pending_count = self.count_pending(group);
        let available = pending_count + self.count_undelivered(group).unwrap_or(0);
        available.min(replies::limit(count)) + pending_count / SEARCH_SPEEDUP
    }

    /// As [`Self::count_pending`], for one consumer.
    pub(crate) fn count_owned(self, group: &[u8], consumer: &[u8]) -> usize {
        let stream = self.stream();
        let owned =
            |group: layout::Group| Some(group.owned_by(stream.consumer(group, consumer)?.number));
        stream.group(group).and_then(owned).map_or(0, |prefix| stream.all(prefix).len())
    }
}

#[cfg(test)]
mod tests;
