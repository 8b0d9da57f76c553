//! One attempt to write a collection in parts: `DEL`, and then commands that are small enough not to delay heartbeats.
//!
//! The consumers of a stream in parts lose their idle times. A stream from a file keeps them, unless its groups take
//! more than 256 KiB (about 6,000 pending entries) or `--max-value`.

use scatterhoard_resp::Value;

use super::Sink;
use super::stream::StreamWriter;
use crate::data::transfer::connection::{Pipeline, word};
use crate::data::transfer::failure::{Failure, KeyFailure};
use crate::data::transfer::record::{HashField, Part, StreamState};
use crate::data::transfer::refusals::RESTORE;

/// A command ends after this many elements, or with the element that reaches this size.
const COMMAND_ELEMENTS_MAX: usize = 1000;
const COMMAND_BYTES: usize = 256 << 10;
/// A pipeline is sent when it reaches one of these sizes.
const PIPELINE_COMMANDS_COUNT: usize = 1000;
const PIPELINE_BYTES: usize = 256 << 10;

pub(crate) struct Upload<'a> {
    commands: Commands<'a>,
    stream: Option<StreamWriter>,
    /// The command that returns the number of elements, after the first part.
    length_command: Option<&'static [u8]>,
    has_field_deadlines: bool,
    last_command: Option<Vec<Vec<u8>>>,
}

/// Sends the commands for one key, in pipelines.
pub(super) struct Commands<'a> {
    sink: &'a mut Sink,
    pub(super) key: &'a [u8],
    pipeline: Pipeline,
    has_sent: bool,
    /// Positions in the pipeline of the commands that return how many elements were new. A scan may repeat elements.
    adding: Vec<usize>,
    /// Number of elements that the key should have, without fields that have deadlines.
    elements_count: i64,
}

impl<'a> Upload<'a> {
    pub(super) fn new(sink: &'a mut Sink, key: &'a [u8]) -> Self {
        let pipeline = Pipeline::of(&[b"DEL", key]);
        let commands = Commands {
            sink,
            key,
            pipeline,
            has_sent: false,
            adding: Vec::new(),
            elements_count: 0,
        };
        Self {
            commands,
            stream: None,
            length_command: None,
            has_field_deadlines: false,
            last_command: None,
        }
    }

    /// Returns true if the key may have been changed.
    pub(super) fn has_sent(&self) -> bool {
        self.commands.has_sent
    }

    pub(crate) fn put(&mut self, part: Part) -> Result<(), KeyFailure> {
        self.length_command = Some(match part {
            Part::List(_) => b"LLEN",
            Part::Set(_) => b"SCARD",
            Part::SortedSet(_) => b"ZCARD",
            Part::Hash(_) => b"HLEN",
            Part::StreamState(_) | Part::StreamEntries(_) => b"XLEN",
        });
        match part {
            Part::List(elements) => {
                self.commands.elements_count += elements.len() as i64;
                self.commands.push_elements(b"RPUSH", elements.iter().map(|it| [&it[..]]))
            }
            Part::Set(members) => {
                self.commands.push_elements(b"SADD", members.iter().map(|it| [&it[..]]))
            }
            Part::SortedSet(members) => {
                let members = members.iter().map(|(member, score)| [&score[..], member]);
                self.commands.push_elements(b"ZADD", members)
            }
            Part::Hash(fields) => self.put_fields(&fields),
            Part::StreamState(state) => {
                self.stream = Some(StreamWriter::new(state));
                Ok(())
            }
            Part::StreamEntries(entries) => {
                self.commands.elements_count += entries.len() as i64;
                let stream = self.stream.as_mut().expect("a stream starts with its state");
                entries.iter().try_for_each(|entry| stream.add(entry, &mut self.commands))
            }
        }
    }

    /// Sets a command that is sent when the collection is complete, before its deadline.
    pub(crate) fn end_with(&mut self, words: Vec<Vec<u8>>) {
        self.last_command = Some(words);
    }

    /// Instead of [`Part::StreamState`]. `groups` is the payload of a stream with only the groups. If it is small, it creates
    /// them, so that consumers keep their idle times.
    pub(in crate::data::transfer) fn begin_stream(
        &mut self,
        mut state: StreamState,
        groups: &[u8],
    ) -> Result<(), KeyFailure> {
        let key = self.commands.key;
        let sink = &self.commands.sink;
        if groups.len() <= COMMAND_BYTES.min(sink.value_bytes_max)
            && !sink.refusals.contains(RESTORE)
        {
            self.commands.push(&[b"RESTORE", key, b"0", groups, b"REPLACE"])?;
            // For a payload of Redis 5, the target derives this counter from the entries.
            for group in state.groups.drain(..) {
                let (id, read) = (
                    word(group.last_delivered_id),
                    group.entries_read.map_or_else(|| word(-1), word),
                );
                self.commands.push(&[
                    b"XGROUP",
                    b"SETID",
                    key,
                    &group.name,
                    &id,
                    b"ENTRIESREAD",
                    &read,
                ])?;
            }
        }
        self.put(Part::StreamState(state))
    }

    fn put_fields(&mut self, fields: &[HashField]) -> Result<(), KeyFailure> {
        let lasting = fields.iter().filter(|field| field.deadline_ms.is_none());
        self.commands.push_elements(b"HSET", lasting.map(|it| [&it.name[..], &it.value]))?;
        for HashField { name, value, deadline_ms } in fields {
            let Some(deadline) = deadline_ms.map(word) else { continue };
            let key = self.commands.key;
            self.commands
                .push(&[b"HSETEX", key, b"PXAT", &deadline, b"FIELDS", b"1", name, value])?;
            self.has_field_deadlines = true;
        }
        Ok(())
    }

    pub(super) fn finish(&mut self, deadline_ms: Option<u64>) -> Result<(), KeyFailure> {
        let commands = &mut self.commands;
        let key = commands.key;
        if let Some(stream) = self.stream.take() {
            stream.finish(commands)?;
        }
        // A part of an earlier attempt may have arrived late, or the target may have evicted the first parts.
        if let Some(command) = self.length_command {
            commands.pipeline.push(&[command, key]);
            let is_whole = matches!(commands.flush()?.last(), Some(&Value::Integer(length))
                if length == commands.elements_count
                    || self.has_field_deadlines && length > commands.elements_count);
            if !is_whole && commands.sink.rehearsal.is_none() {
                let reason =
                    "a collection in the target was changed or evicted while it was written";
                return Err(KeyFailure::Target(Failure::Interrupted(reason.to_owned())));
            }
        }
        if let Some(words) = &self.last_command {
            commands.push(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        }
        if let Some(deadline_ms) = deadline_ms {
            commands.push(&[b"PEXPIREAT", key, &word(deadline_ms)])?;
        }
        commands.flush()?;
        // Such a hash ends with its last field.
        if !self.has_field_deadlines {
            commands.sink.expect_key(deadline_ms);
        }
        Ok(())
    }
}

impl Commands<'_> {
    pub(super) fn push(&mut self, words: &[&[u8]]) -> Result<(), KeyFailure> {
        self.sink.check_size(words).map_err(KeyFailure::Rejected)?;
        self.pipeline.push(words);
        if self.pipeline.bytes() >= PIPELINE_BYTES
            || self.pipeline.commands_count() >= PIPELINE_COMMANDS_COUNT
        {
            self.flush()?;
        }
        Ok(())
    }

    /// Adds commands of the form `NAME key element …`.
    fn push_elements<'e, const WORDS: usize>(
        &mut self,
        name: &[u8],
        elements: impl Iterator<Item = [&'e [u8]; WORDS]>,
    ) -> Result<(), KeyFailure> {
        let mut elements = elements.peekable();
        while elements.peek().is_some() {
            let (mut words, mut bytes) = (vec![name, self.key], 0);
            for element in elements.by_ref().take(COMMAND_ELEMENTS_MAX) {
                bytes += element.iter().map(|word| word.len()).sum::<usize>();
                words.extend(element);
                if bytes >= COMMAND_BYTES {
                    break;
                }
            }
            if name != b"RPUSH" {
                self.adding.push(self.pipeline.commands_count());
            }
            self.push(&words)?;
        }
        Ok(())
    }

    /// Sends the commands so far. Returns their replies, of which none is an error.
    fn flush(&mut self) -> Result<Vec<Value>, KeyFailure> {
        self.has_sent = true;
        let replies =
            self.sink.send(&std::mem::take(&mut self.pipeline)).map_err(KeyFailure::Target)?;
        for position in self.adding.drain(..) {
            if let Some(Value::Integer(added)) = replies.get(position) {
                self.elements_count += added;
            }
        }
        match self.sink.outcome(&replies) {
            Ok(outcome) => outcome.map(|()| replies).map_err(KeyFailure::Rejected),
            Err(reason) => Err(KeyFailure::Target(Failure::Interrupted(reason))),
        }
    }
}
