//! Builds a stream with its groups and pending entries from ordinary commands.
//!
//! An entry can be pending although it was deleted, but `XCLAIM` accepts only entries that exist. So a placeholder is added
//! for it, claimed, and removed.

use std::collections::BTreeSet;

use super::upload::Commands;
use crate::data::transfer::connection::word;
use crate::data::transfer::failure::KeyFailure;
use crate::data::transfer::record::{Group, StreamEntry, StreamId, StreamState};

pub(super) struct StreamWriter {
    state: StreamState,
    /// Pending IDs above the last added one.
    pending_ahead: BTreeSet<StreamId>,
    placeholders: Vec<StreamId>,
    first_id: Option<StreamId>,
    entries_count: u64,
}

impl StreamWriter {
    pub(super) fn new(state: StreamState) -> Self {
        let pending = state.groups.iter().flat_map(|group| &group.pending);
        let pending_ahead = pending.map(|entry| entry.id).collect();
        Self { state, pending_ahead, placeholders: Vec::new(), first_id: None, entries_count: 0 }
    }

    pub(super) fn add(
        &mut self,
        entry: &StreamEntry,
        out: &mut Commands<'_>,
    ) -> Result<(), KeyFailure> {
        while let Some(&id) = self.pending_ahead.first().filter(|&&id| id <= entry.id) {
            self.pending_ahead.pop_first();
            if id < entry.id {
                self.add_placeholder(id, out)?;
            }
        }
        self.first_id.get_or_insert(entry.id);
        self.entries_count += 1;
        let id = word(entry.id);
        let mut words: Vec<&[u8]> = vec![b"XADD", out.key, &id];
        words.extend(entry.fields.iter().map(Vec::as_slice));
        out.push(&words)
    }

    fn add_placeholder(&mut self, id: StreamId, out: &mut Commands<'_>) -> Result<(), KeyFailure> {
        self.placeholders.push(id);
        out.push(&[b"XADD", out.key, &word(id), b"", b""])
    }

    pub(super) fn finish(mut self, out: &mut Commands<'_>) -> Result<(), KeyFailure> {
        let key = out.key;
        while let Some(id) = self.pending_ahead.pop_first() {
            self.add_placeholder(id, out)?;
        }
        if self.entries_count == 0 && self.placeholders.is_empty() {
            out.push(&[b"XADD", key, b"MAXLEN", b"0", b"0-1", b"", b""])?;
        }
        self.state.groups.iter().try_for_each(|group| create_group(group, out))?;
        // Unlike `XDEL`, trimming does not set the highest deleted ID, which `XSETID` cannot reset to 0-0.
        match self.first_id {
            Some(first_id) => {
                out.push(&[b"XTRIM", key, b"MINID", &word(first_id)])?;
                for id in self.placeholders.iter().filter(|&&id| id > first_id) {
                    out.push(&[b"XDEL", key, &word(id)])?;
                }
            }
            None => out.push(&[b"XTRIM", key, b"MAXLEN", b"0"])?,
        }
        let last_id = word(self.state.last_id);
        let added = word(self.state.entries_added.unwrap_or(self.entries_count));
        let deleted = word(self.state.max_deleted_id.unwrap_or(StreamId::MIN));
        out.push(&[b"XSETID", key, &last_id, b"ENTRIESADDED", &added, b"MAXDELETEDID", &deleted])
    }
}

fn create_group(group: &Group, out: &mut Commands<'_>) -> Result<(), KeyFailure> {
    let (key, name, last_id) = (out.key, &group.name[..], word(group.last_delivered_id));
    let read = group.entries_read.map_or_else(|| word(-1), word);
    out.push(&[b"XGROUP", b"CREATE", key, name, &last_id, b"ENTRIESREAD", &read])?;
    for consumer in &group.consumers {
        out.push(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer])?;
    }
    for entry in &group.pending {
        let (id, time, count) =
            (word(entry.id), word(entry.delivered_at_ms), word(entry.deliveries_count));
        let claim: [&[u8]; 6] = [b"XCLAIM", key, name, &entry.consumer, b"0", &id];
        let options: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
        out.push(&[claim, options].concat())?;
    }
    Ok(())
}
