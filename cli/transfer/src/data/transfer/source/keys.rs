//! Copies a list of keys from one node: asks for their types and sizes, and chooses how each one is read.
//!
//! Strings and small collections are read at once, many in a pipeline. A large collection is read in parts, because its
//! `DUMP` would block the source, and its `RESTORE` the target. So is a small one if either of these commands fails.

use std::time::Duration;

use scatterhoard_resp::Value;
use tokio::time::Instant;

use super::collections::{Kind, Size};
use crate::data::transfer::connection::{Connection, Pipeline};
use crate::data::transfer::destination::Destination;
use crate::data::transfer::failure::{Failure, KeyFailure};
use crate::data::transfer::record::{Content, Record};
use crate::data::transfer::reply::{self, BadReply, Fields, Replies};
use crate::data::transfer::report::{Report, printable};

/// The largest collection that is copied with `DUMP`.
const SMALL_ELEMENTS_MAX: u64 = 1000;
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// A pipeline ends with the key that reaches this size.
const PIPELINE_BYTES: u64 = 1 << 20;
/// The reply to `PTTL` and `PEXPIRETIME` for a missing key.
const MISSING: Value = Value::Integer(-2);

/// The commands with which a source is read.
#[derive(Clone, Copy)]
pub(in crate::data::transfer) struct Dialect {
    pub(in crate::data::transfer) has_expire_time: bool,
    pub(in crate::data::transfer) has_soft_deadlines: bool,
    pub(in crate::data::transfer) checks_tags: bool,
}

/// Keys whose copy has ended.
pub(in crate::data::transfer) type Outcomes<'k> = Vec<(&'k [u8], Result<(), KeyFailure>)>;

pub(in crate::data::transfer) struct KeyReader<'a> {
    pub(in crate::data::transfer) connection: &'a mut Connection,
    pub(in crate::data::transfer) dialect: Dialect,
    pub(in crate::data::transfer) report: &'a Report,
    pub(in crate::data::transfer) observations: &'a mut Observations,
}

/// The keys that a live import treats differently.
#[derive(Default)]
pub(in crate::data::transfer) struct Observations {
    pub(in crate::data::transfer) streams: Vec<Vec<u8>>,
    /// With the time that each copy took.
    pub(in crate::data::transfer) large_keys: Vec<(Vec<u8>, Duration)>,
}

/// A key of a supported type.
#[derive(Clone, Copy)]
struct Key<'k> {
    name: &'k [u8],
    /// `None` for a string.
    kind: Option<Kind>,
    size: Size,
}

impl Key<'_> {
    fn is_large(&self) -> bool {
        let Size { elements_count, bytes } = self.size;
        self.kind.is_some() && (elements_count > SMALL_ELEMENTS_MAX || bytes > SMALL_BYTES_MAX)
    }
}

impl KeyReader<'_> {
    /// Adds an outcome for each key, unless one of the servers fails.
    pub(in crate::data::transfer) fn copy<'k>(
        &mut self,
        names: &'k [Vec<u8>],
        destination: &mut impl Destination,
        outcomes: &mut Outcomes<'k>,
    ) -> Result<(), Failure> {
        let typed = self.read_types(names, outcomes)?;
        let streams = typed.iter().filter(|key| matches!(key.kind, Some(Kind::Stream)));
        self.observations.streams.extend(streams.map(|key| key.name.to_vec()));
        let keys = self.read_sizes(typed, outcomes)?;
        let (mut in_parts, small): (Vec<_>, Vec<_>) = keys.into_iter().partition(Key::is_large);
        let mut bytes = 0;
        let is_last_of_pipeline = |key: &Key<'_>| {
            bytes = key.size.bytes.saturating_add(if bytes < PIPELINE_BYTES { bytes } else { 0 });
            bytes >= PIPELINE_BYTES
        };
        for keys in small.split_inclusive(is_last_of_pipeline) {
            in_parts.extend(self.copy_at_once(keys, destination, outcomes)?);
        }
        for key @ Key { name, kind, size } in in_parts {
            let kind = kind.expect("a string is copied at once");
            let started = Instant::now();
            let outcome = destination.put_parts(name, |put| {
                match self.read_parts(name, kind, size, put) {
                    Ok(()) => self.read_deadline(name),
                    // Some commands fail for a key that no longer exists.
                    Err(rejected @ KeyFailure::Rejected(_)) => {
                        self.read_deadline(name).and(Err(rejected))
                    }
                    Err(failure) => Err(failure),
                }
            });
            self.report.hide_elements();
            if key.is_large() {
                self.observations.large_keys.push((name.to_vec(), started.elapsed()));
            }
            let is_last = matches!(outcome, Err(KeyFailure::Source(_) | KeyFailure::Target(_)));
            outcomes.push((name, outcome));
            if is_last {
                break;
            }
        }
        Ok(())
    }

    fn read_types<'k>(
        &mut self,
        names: &'k [Vec<u8>],
        outcomes: &mut Outcomes<'k>,
    ) -> Result<Vec<Key<'k>>, Failure> {
        let mut pipeline = Pipeline::default();
        names.iter().for_each(|name| pipeline.push(&[b"TYPE", name]));
        if self.dialect.checks_tags {
            names.iter().for_each(|name| pipeline.push(&[b"HOARD.INSPECT", name]));
        }
        let (mut replies, mut keys) = (self.connection.query(&pipeline)?, Vec::new());
        let kinds: Vec<_> = names.iter().map(|_| parse_type(replies.take())).collect();
        for (name, kind) in names.iter().zip(kinds) {
            let tags = if self.dialect.checks_tags { check_tags(replies.take()) } else { Ok(()) };
            match kind.and_then(|kind| tags.map(|()| kind)) {
                Ok(kind) => keys.push(Key { name, kind, size: Size::default() }),
                Err(failure) => outcomes.push((name, Err(failure))),
            }
        }
        Ok(keys)
    }

    fn read_sizes<'k>(
        &mut self,
        typed: Vec<Key<'k>>,
        outcomes: &mut Outcomes<'k>,
    ) -> Result<Vec<Key<'k>>, Failure> {
        let mut pipeline = Pipeline::default();
        for key in &typed {
            pipeline.push(&[key.kind.map_or(b"STRLEN", Kind::length_command), key.name]);
            if key.kind.is_some() {
                pipeline.push(&[b"MEMORY", b"USAGE", key.name]);
            }
        }
        let (mut replies, mut keys) = (self.connection.query(&pipeline)?, Vec::new());
        for key in typed {
            let size = match (reply::number(replies.take()), key.kind) {
                (length, None) => length.map(|bytes| Size { elements_count: 1, bytes }),
                (length, Some(_)) => {
                    // Some providers disable `MEMORY`.
                    let bytes = reply::number(replies.take()).ok();
                    length.map(|count| Size::of_collection(count, bytes))
                }
            };
            match size {
                Ok(size) => keys.push(Key { size, ..key }),
                Err(error) => outcomes.push((key.name, Err(error.into()))),
            }
        }
        Ok(keys)
    }

    /// Returns the collections that have to be copied in parts instead.
    fn copy_at_once<'k>(
        &mut self,
        keys: &[Key<'k>],
        destination: &mut impl Destination,
        outcomes: &mut Outcomes<'k>,
    ) -> Result<Vec<Key<'k>>, Failure> {
        let mut pipeline = Pipeline::default();
        for key in keys {
            let command: &[u8] = match key.kind {
                Some(_) => b"DUMP",
                None if self.dialect.has_soft_deadlines => b"HOARD.GET",
                None => b"GET",
            };
            pipeline.push(&[command, key.name]);
            self.dialect.ask_deadline(key.name, &mut pipeline);
        }
        let mut replies = self.connection.query(&pipeline)?;
        let (mut records, mut read, mut in_parts) = (Vec::new(), Vec::new(), Vec::new());
        let mut end = |key: Key<'k>, outcome| match outcome {
            Err(KeyFailure::Rejected(_)) if key.kind.is_some() => in_parts.push(key),
            outcome => outcomes.push((key.name, outcome)),
        };
        for &key in keys {
            let content = parse_content(replies.take(), key.kind);
            match (content, self.dialect.parse_deadline(&mut replies)) {
                (Ok(content), Ok(deadline_ms)) => {
                    records.push(Record { key: key.name, content, deadline_ms });
                    read.push(key);
                }
                (Err(failure), _) | (_, Err(failure)) => end(key, Err(failure)),
            }
        }
        for (key, outcome) in read.into_iter().zip(destination.put(&records)?) {
            end(key, outcome.map_err(KeyFailure::Rejected));
        }
        Ok(in_parts)
    }

    fn read_deadline(&mut self, key: &[u8]) -> Result<Option<u64>, KeyFailure> {
        let mut pipeline = Pipeline::default();
        self.dialect.ask_deadline(key, &mut pipeline);
        self.dialect
            .parse_deadline(&mut self.connection.query(&pipeline).map_err(KeyFailure::Source)?)
    }
}

impl Dialect {
    fn ask_deadline(self, key: &[u8], pipeline: &mut Pipeline) {
        if self.has_expire_time {
            pipeline.push(&[b"PEXPIRETIME", key]);
        } else {
            pipeline.push(&[b"TIME"]);
            pipeline.push(&[b"PTTL", key]);
        }
    }

    /// Takes all replies to [`Self::ask_deadline`], also if it fails.
    fn parse_deadline(self, replies: &mut Replies) -> Result<Option<u64>, KeyFailure> {
        let start_ms = if self.has_expire_time { Ok(0) } else { reply::time_ms(replies.take()) };
        let reply = replies.take();
        if reply == MISSING {
            return Err(KeyFailure::Gone);
        }
        let Some(millis) = reply::optional_number(reply)? else { return Ok(None) };
        Ok(Some(start_ms?.saturating_add(millis)))
    }
}

fn parse_type(reply: Value) -> Result<Option<Kind>, KeyFailure> {
    let unsupported = |reason: &str| Err(KeyFailure::Unsupported(reason.to_owned()));
    match &reply::bytes(reply)?[..] {
        b"string" => Ok(None),
        b"list" => Ok(Some(Kind::List)),
        b"set" => Ok(Some(Kind::Set)),
        b"zset" => Ok(Some(Kind::SortedSet)),
        b"hash" => Ok(Some(Kind::Hash)),
        b"stream" => Ok(Some(Kind::Stream)),
        b"none" => Err(KeyFailure::Gone),
        b"MBbloom--" | b"bloomfltr" => {
            unsupported("a Bloom filter cannot be copied; add its items again")
        }
        name => unsupported(&format!("the type {} is not supported", printable(name))),
    }
}

/// Checks the reply to `HOARD.INSPECT`.
fn check_tags(reply: Value) -> Result<(), KeyFailure> {
    if reply::optional_number(Fields::new(reply)?.take("tags"))? > Some(0) {
        let reason = "its tags cannot be copied; --drop-tags copies it without them";
        return Err(KeyFailure::Unsupported(reason.to_owned()));
    }
    Ok(())
}

/// Parses the reply to `DUMP`, `GET` or `HOARD.GET`.
fn parse_content(reply: Value, kind: Option<Kind>) -> Result<Content, KeyFailure> {
    match reply::success(reply)? {
        Value::Null => Err(KeyFailure::Gone),
        Value::Bulk(payload) if kind.is_some() => Ok(Content::Payload(payload)),
        Value::Bulk(value) => Ok(Content::String { value, fresh_ms: None }),
        // Only the states of a key with a value have four elements.
        Value::Array(state) if state.len() < 4 => Err(KeyFailure::Gone),
        state @ Value::Array(_) => {
            let [name, value, fresh, lives] = reply::tuple(state)?;
            let fresh_ms = match &reply::bytes(name)?[..] {
                b"stale" => Some(0),
                _ if fresh == lives => None,
                _ => reply::optional_number(fresh)?,
            };
            Ok(Content::String { value: reply::bytes(value)?, fresh_ms })
        }
        _ => Err(BadReply::Unexpected.into()),
    }
}
