//! Reads a stream in parts. The commands are those of Redis 6.0, which has no exclusive ranges.

use scatterhoard_resp::Value;

use super::collections::{PART_ELEMENTS_MAX, Size};
use super::keys::KeyReader;
use crate::data::transfer::connection::{Pipeline, word};
use crate::data::transfer::destination::PutPart;
use crate::data::transfer::failure::KeyFailure;
use crate::data::transfer::record::{
    Group, Part, PendingEntry, StreamEntry, StreamId, StreamState,
};
use crate::data::transfer::reply::{self, BadReply, Fields};

impl KeyReader<'_> {
    pub(super) fn read_stream(
        &mut self,
        key: &[u8],
        size: Size,
        put: &mut PutPart<'_>,
    ) -> Result<(), KeyFailure> {
        let state = self.read_state(key)?;
        let (last_id, count) = (word(state.last_id), size.part_elements_count());
        put(Part::StreamState(state))?;
        let (mut next, mut read_count) = (Some(StreamId::MIN), 0);
        while let Some(first) = next {
            self.report.show_elements(read_count, size.elements_count);
            let range =
                self.query(&[b"XRANGE", key, &word(first), &last_id, b"COUNT", &word(count)])?;
            let entries: Vec<_> =
                reply::array(range)?.into_iter().map(parse_entry).collect::<Result<_, _>>()?;
            next = entries.get(count as usize - 1).and_then(|entry| entry.id.next());
            read_count += entries.len() as u64;
            put(Part::StreamEntries(entries))?;
        }
        Ok(())
    }

    /// Reads the groups first, so that they have no ID above the last one of a stream that grows.
    fn read_state(&mut self, key: &[u8]) -> Result<StreamState, KeyFailure> {
        let groups = reply::array(self.query(&[b"XINFO", b"GROUPS", key])?)?;
        let groups = groups
            .into_iter()
            .map(|group| self.read_group(key, group))
            .collect::<Result<_, _>>()?;
        let mut fields = Fields::new(self.query(&[b"XINFO", b"STREAM", key])?)?;
        Ok(StreamState {
            last_id: parse_id(fields.take("last-generated-id"))?,
            max_deleted_id: parse_id(fields.take("max-deleted-entry-id")).ok(),
            entries_added: reply::optional_number(fields.take("entries-added"))?,
            groups,
        })
    }

    fn read_group(&mut self, key: &[u8], summary: Value) -> Result<Group, KeyFailure> {
        let mut fields = Fields::new(summary)?;
        let name = reply::bytes(fields.take("name"))?;
        let consumers = reply::array(self.query(&[b"XINFO", b"CONSUMERS", key, &name])?)?;
        let consumers = consumers.into_iter().map(|it| reply::bytes(Fields::new(it)?.take("name")));
        Ok(Group {
            last_delivered_id: parse_id(fields.take("last-delivered-id"))?,
            entries_read: reply::optional_number(fields.take("entries-read"))?,
            consumers: consumers.collect::<Result<_, _>>()?,
            pending: self.read_pending(key, &name)?,
            name,
        })
    }

    fn read_pending(&mut self, key: &[u8], group: &[u8]) -> Result<Vec<PendingEntry>, KeyFailure> {
        let (mut pending, mut next) = (Vec::new(), Some(StreamId::MIN));
        while let Some(first) = next {
            let mut pipeline = Pipeline::of(&[b"TIME"]);
            pipeline.push(&[b"XPENDING", key, group, &word(first), b"+", &word(PART_ELEMENTS_MAX)]);
            let mut replies = self.connection.query(&pipeline).map_err(KeyFailure::Source)?;
            let now_ms = reply::time_ms(replies.take())?;
            let entries = reply::array(replies.take())?;
            let is_last = entries.len() < PART_ELEMENTS_MAX as usize;
            for entry in entries {
                pending.push(parse_pending(entry, now_ms)?);
            }
            next = pending.last().filter(|_| !is_last).and_then(|entry| entry.id.next());
        }
        Ok(pending)
    }
}

fn parse_id(reply: Value) -> Result<StreamId, BadReply> {
    reply::text(reply)?.parse().map_err(|_| BadReply::Unexpected)
}

fn parse_entry(reply: Value) -> Result<StreamEntry, BadReply> {
    let [id, fields] = reply::tuple(reply)?;
    Ok(StreamEntry { id: parse_id(id)?, fields: reply::strings(fields)? })
}

/// After `XNACK` of Redis 8.8, an entry has an empty consumer and no idle time. It gets the earliest time of delivery, so
/// that any consumer can still claim it at once.
fn parse_pending(reply: Value, now_ms: u64) -> Result<PendingEntry, BadReply> {
    let [id, consumer, idle, deliveries] = reply::tuple(reply)?;
    let idle_ms = reply::optional_number(idle)?.unwrap_or(now_ms);
    Ok(PendingEntry {
        id: parse_id(id)?,
        consumer: reply::bytes(consumer)?,
        delivered_at_ms: now_ms.saturating_sub(idle_ms),
        deliveries_count: reply::number(deliveries)?,
    })
}
