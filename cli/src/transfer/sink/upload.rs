//! One attempt to write a collection in parts: `DEL`, and then commands that are small enough not to delay heartbeats.

use scatterhoard_resp::Value;

use super::Sink;
use super::stream::StreamWriter;
use crate::transfer::connection::{Pipeline, word};
use crate::transfer::failure::{Failure, KeyFailure};
use crate::transfer::record::{HashField, Part};

/// A command ends after this many elements, or with the element that reaches this size.
const COMMAND_ELEMENTS_MAX: usize = 1000;
const COMMAND_BYTES: usize = 256 << 10;
/// A pipeline is sent when it reaches one of these sizes.
const PIPELINE_COMMANDS_COUNT: usize = 1000;
const PIPELINE_BYTES: usize = 256 << 10;

pub(in crate::transfer) struct Upload<'a> {
    commands: Commands<'a>,
    stream: Option<StreamWriter>,
    list_length: Option<i64>,
    has_field_deadlines: bool,
}

/// Sends the commands for one key, in pipelines.
pub(super) struct Commands<'a> {
    sink: &'a mut Sink,
    pub(super) key: &'a [u8],
    pipeline: Pipeline,
    has_sent: bool,
}

impl<'a> Upload<'a> {
    pub(super) fn new(sink: &'a mut Sink, key: &'a [u8]) -> Self {
        let commands =
            Commands { sink, key, pipeline: Pipeline::of(&[b"DEL", key]), has_sent: false };
        Self { commands, stream: None, list_length: None, has_field_deadlines: false }
    }

    /// Returns true if the key may have been changed.
    pub(super) fn has_sent(&self) -> bool {
        self.commands.has_sent
    }

    pub(in crate::transfer) fn put(&mut self, part: Part) -> Result<(), KeyFailure> {
        match part {
            Part::List(elements) => {
                *self.list_length.get_or_insert(0) += elements.len() as i64;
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
                let stream = self.stream.as_mut().expect("a stream starts with its state");
                entries.iter().try_for_each(|entry| stream.add(entry, &mut self.commands))
            }
        }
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
        // A part of an earlier attempt may have arrived late. Only in a list does it add elements.
        if let Some(length) = self.list_length {
            commands.pipeline.push(&[b"LLEN", key]);
            if commands.flush()?.last() != Some(&Value::Integer(length)) {
                let reason = "a list in the target was changed while it was written".to_owned();
                return Err(KeyFailure::Target(Failure::Interrupted(reason)));
            }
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
            self.push(&words)?;
        }
        Ok(())
    }

    /// Sends the commands so far. Returns their replies, of which none is an error.
    fn flush(&mut self) -> Result<Vec<Value>, KeyFailure> {
        self.has_sent = true;
        let replies =
            self.sink.send(&std::mem::take(&mut self.pipeline)).map_err(KeyFailure::Target)?;
        match self.sink.outcome(&replies) {
            Ok(outcome) => outcome.map(|()| replies).map_err(KeyFailure::Rejected),
            Err(reason) => Err(KeyFailure::Target(Failure::Interrupted(reason))),
        }
    }
}
