//! Writes keys into a cluster, through an any-key port.
//!
//! Every attempt to write a key replaces all of it. So after `-INDOUBT`, a lost connection or a missing leader, the key
//! is sent again from its start. A node that does not answer at all ends the transfer: it could execute its commands at
//! any later time, and damage a key that was sent again through another node.

mod compression;
mod expected;
mod stream;
mod upload;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use scatterhoard_import::Payload;
use scatterhoard_resp::Value;
use scatterhoard_url::RemoteAddr;

use self::expected::ExpectedKeys;
pub(crate) use self::upload::Upload;
use super::connection::{Connection, Pipeline, word};
use super::endpoint::Endpoint;
use super::failure::{Failure, KeyFailure, Retries};
use super::record::{Content, Library, Record};
use super::refusals::{self, Refusals, Rehearsal};
use super::reply::{self, BadReply, error_code, temporary_error};
use super::report::quoted;
use super::server_info::{self, LIST_LIBRARIES};
use crate::output::progress::pause;
use crate::units::ByteSize;

/// A node executes the commands that it has read from a lost connection. The default of `--write-timeout`.
const LOST_CONNECTION_PAUSE: Duration = Duration::from_secs(2);
/// After this many failures in a row, the node may be cut off from its cluster, and the next one is tried.
const NODE_FAILURES_COUNT_MAX: u32 = 5;
/// A request may be 8 MiB longer than a value. Half of that is left for the protocol.
const REQUEST_EXTRA_BYTES: usize = 4 << 20;
/// Valkey numbers its own formats from here.
const VALKEY_RDB_VERSION_MIN: u16 = 80;

pub(super) struct Sink {
    /// Nodes of the cluster. The first one is in use.
    nodes: Vec<Endpoint>,
    connection: Option<Connection>,
    failures_count: u32,
    database: u32,
    pub(super) value_bytes_max: usize,
    pub(super) refusals: Refusals,
    /// Gets the commands instead of the nodes. The number is the database of the connection.
    rehearsal: Option<(Rehearsal, u32)>,
    expected: BTreeMap<u32, ExpectedKeys>,
    /// Number of keys that were sent more than once.
    pub(super) resent_count: u64,
    /// True if the nodes are cluster ports. A redirected key is then sent again, to the named node.
    pub(super) follows_redirects: bool,
}

impl Sink {
    /// `connection` leads to the first of the nodes.
    pub(super) fn new(nodes: Vec<Endpoint>, mut connection: Connection) -> anyhow::Result<Self> {
        let value_bytes_max =
            server_info::setting(&mut connection, "proto-max-bulk-len")?.parse()?;
        connection.declare_independence()?;
        Ok(Self {
            nodes,
            connection: Some(connection),
            failures_count: 0,
            database: 0,
            value_bytes_max,
            refusals: Refusals::default(),
            rehearsal: None,
            expected: BTreeMap::new(),
            resent_count: 0,
            follows_redirects: false,
        })
    }

    /// Sends nothing until [`Self::end_rehearsal`]. No key may have been written yet.
    pub(super) fn begin_rehearsal(&mut self) {
        self.rehearsal = Some((Rehearsal::default(), self.database));
    }

    /// Fails if the target would have refused a command.
    pub(super) fn end_rehearsal(&mut self) -> anyhow::Result<()> {
        let Some((rehearsal, database)) = self.rehearsal.take() else { return Ok(()) };
        self.database = database;
        self.expected.clear();
        rehearsal.finish()
    }

    /// Selects the database for all further keys. Database 0 alone needs no `SELECT`, which may be disabled.
    pub(super) fn select(&mut self, database: u32) -> anyhow::Result<()> {
        if database == self.database {
            return Ok(());
        }
        reply::success(self.call(&[b"SELECT", &word(database)])?)
            .with_context(|| format!("cannot select database {database} of the target"))?;
        self.database = database;
        Ok(())
    }

    pub(super) fn keys_count(&mut self, database: u32) -> anyhow::Result<u64> {
        self.select(database)?;
        reply::number(self.call(&[b"DBSIZE"])?).context("cannot count the keys of the target")
    }

    pub(super) fn time_ms(&mut self) -> anyhow::Result<u64> {
        Ok(reply::time_ms(self.call(&[b"TIME"])?)?)
    }

    /// Runs `check` while database 0 has a new key, whose name it gets. Only nodes of this cluster have that key; no command
    /// returns the identity of a cluster.
    pub(super) fn with_marker<T>(
        &mut self,
        check: impl FnOnce(&[u8]) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        self.refusals.require(refusals::IDENTITY)?;
        let key = format!("hoard-import-{:016x}", RandomState::new().hash_one(0)).into_bytes();
        self.select(0)?;
        reply::success(self.call(&[b"SET", &key, b"", b"EX", b"300"])?)
            .context("the target accepts no writes")?;
        let result = check(&key);
        reply::success(self.call(&[b"DEL", &key])?)?;
        result
    }

    pub(super) fn libraries(&mut self) -> anyhow::Result<Vec<Library>> {
        server_info::libraries(self.call(LIST_LIBRARIES)?)
            .context("cannot list the functions of the target")
    }

    /// The inner error is the reason why the library was rejected.
    pub(super) fn load(&mut self, library: &Library) -> anyhow::Result<Result<(), String>> {
        let words: [&[u8]; 4] = [b"FUNCTION", b"LOAD", b"REPLACE", &library.code];
        if let Err(reason) = self.check_size(&words) {
            return Ok(Err(reason));
        }
        Ok(reply::success(self.call(&words)?).map(drop).map_err(rejection))
    }

    /// Writes keys in one pipeline. Returns for each one the reason if it was rejected.
    pub(super) fn write(
        &mut self,
        records: &[Record<'_>],
    ) -> anyhow::Result<Vec<Result<(), String>>> {
        let mut outcomes = vec![Ok(()); records.len()];
        let (mut left, mut retries) = ((0..records.len()).collect::<Vec<_>>(), Retries::default());
        loop {
            let (mut pipeline, mut sent) = (Pipeline::default(), Vec::new());
            for index in std::mem::take(&mut left) {
                let start = pipeline.commands_count();
                outcomes[index] = self.encode(&records[index], &mut pipeline);
                sent.extend(
                    outcomes[index].is_ok().then(|| (index, start..pipeline.commands_count())),
                );
            }
            let mut interruption = None;
            let replies = split_interruption(self.send(&pipeline))?;
            for (index, commands) in sent {
                let replies =
                    replies.as_ref().map(|replies| &replies[commands]).map_err(String::clone);
                match replies.and_then(|replies| self.outcome(replies)) {
                    Ok(outcome) => outcomes[index] = outcome,
                    Err(reason) => {
                        interruption = Some(reason);
                        left.push(index);
                    }
                }
            }
            let Some(reason) = interruption else { break };
            if retries.is_first_failure() {
                self.resent_count += left.len() as u64;
            }
            retries.wait(&reason)?;
        }
        for (record, _) in records.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()) {
            if !matches!(&record.content, Content::Payload(it) if has_field_deadlines(it)) {
                self.expect_key(record.deadline_ms);
            }
        }
        Ok(outcomes)
    }

    /// Writes a collection in parts. `read` passes all of them to the upload, and returns the deadline of the key. It is
    /// called again for each attempt. After a failure, no part of the collection remains, unless the target has failed.
    pub(super) fn write_in_parts(
        &mut self,
        key: &[u8],
        mut read: impl FnMut(&mut Upload<'_>) -> Result<Option<u64>, KeyFailure>,
    ) -> Result<(), KeyFailure> {
        let fatal = |error| KeyFailure::Target(Failure::Fatal(error));
        self.check_size(&[key]).map_err(KeyFailure::Rejected)?;
        let (mut retries, mut has_sent) = (Retries::default(), false);
        loop {
            let mut upload = Upload::new(self, key);
            let result = read(&mut upload).and_then(|deadline_ms| upload.finish(deadline_ms));
            has_sent |= upload.has_sent();
            match result {
                Err(KeyFailure::Target(Failure::Interrupted(reason))) => {
                    self.resent_count += u64::from(retries.is_first_failure());
                    retries.wait(&reason).map_err(fatal)?;
                }
                Ok(()) | Err(KeyFailure::Target(_)) => return result,
                Err(failure) => {
                    if has_sent {
                        self.call(&[b"DEL", key]).map_err(fatal)?;
                    }
                    return Err(failure);
                }
            }
        }
    }

    /// Deletes the keys that exist.
    pub(super) fn delete(&mut self, keys: &[Vec<u8>]) -> anyhow::Result<()> {
        let keys: Vec<_> = keys.iter().filter(|key| self.accepts_name(key)).collect();
        let mut pipeline = Pipeline::default();
        keys.iter().for_each(|key| pipeline.push(&[b"DEL", key]));
        for (key, reply) in keys.into_iter().zip(self.call_all(&pipeline)?) {
            if let Err(error) = reply::success(reply)
                && self.call(&[b"EXISTS", key])? == Value::Integer(1)
            {
                bail!("cannot delete key {}: {}", quoted(key), rejection(error));
            }
        }
        Ok(())
    }

    /// Returns false for a name that is too long for a request.
    pub(super) fn accepts_name(&self, key: &[u8]) -> bool {
        self.check_size(&[key]).is_ok()
    }

    /// Runs `read` on the selected database, with one node after the other until it succeeds.
    pub(super) fn read<T>(
        &mut self,
        mut read: impl FnMut(&mut Connection) -> Result<T, Failure>,
    ) -> anyhow::Result<T> {
        let mut retries = Retries::default();
        loop {
            let connection = self.connection.take().map_or_else(|| self.connect_to_next_node(), Ok);
            match connection.and_then(|mut it| Ok((read(&mut it)?, it))) {
                Ok((value, connection)) => {
                    self.connection = Some(connection);
                    return Ok(value);
                }
                Err(Failure::Fatal(error)) => return Err(error),
                Err(failure) => retries.wait(&failure.to_string())?,
            }
        }
    }

    /// Adds a node for the case that the others fail.
    pub(super) fn add_node_if(
        &mut self,
        addr: &RemoteAddr,
        is_member: impl FnOnce(&Endpoint) -> bool,
    ) {
        let node = self.nodes[0].at(addr);
        if self.nodes.iter().all(|it| it.url.addr != *addr) && is_member(&node) {
            self.nodes.push(node);
        }
    }

    /// Fails if a database has fewer keys than were written to it and have not expired.
    pub(super) fn verify(&mut self) -> anyhow::Result<()> {
        for (database, expected) in std::mem::take(&mut self.expected) {
            self.read(compression::settle)?;
            let count = self.keys_count(database)?;
            let expected_count = expected.count_at(self.time_ms()?);
            if count < expected_count {
                bail!(
                    "database {database} of the target has only {count} of the {expected_count} \
                     copied keys: the others were evicted (--maxmemory), deleted by a client, or \
                     lost in a restart"
                );
            }
        }
        Ok(())
    }

    fn expect_key(&mut self, deadline_ms: Option<u64>) {
        self.expected.entry(self.database).or_default().add(deadline_ms);
    }

    /// Adds the commands for a record. Adds none if it cannot be written.
    fn encode(&self, record: &Record<'_>, pipeline: &mut Pipeline) -> Result<(), String> {
        let (key, deadline) = (record.key, record.deadline_ms.map(word));
        let mut push = |words: &[&[u8]]| self.check_size(words).map(|()| pipeline.push(words));
        match (&record.content, deadline.as_deref()) {
            (Content::String { value, fresh_ms: None }, None) => push(&[b"SET", key, value]),
            (Content::String { value, fresh_ms: None }, Some(deadline)) => {
                push(&[b"SET", key, value, b"PXAT", deadline])
            }
            (Content::String { value, fresh_ms: Some(fresh_ms) }, deadline) => {
                push(&[b"HOARD.SET", key, value, b"SOFT", &word(fresh_ms.max(&1))])?;
                deadline.map_or(Ok(()), |deadline| push(&[b"PEXPIREAT", key, deadline]))
            }
            (Content::Payload(_), _) if self.refusals.contains(refusals::RESTORE) => {
                Err("the target refuses RESTORE".to_owned())
            }
            (Content::Payload(payload), deadline) => {
                let payload = to_restorable(payload).ok_or("its encoding is unknown")?;
                push(&[b"RESTORE", key, deadline.unwrap_or(b"0"), &payload, b"REPLACE", b"ABSTTL"])
            }
            (Content::Commands(commands), _) => {
                let commands: Vec<Vec<&[u8]>> =
                    commands.iter().map(|it| it.iter().map(Vec::as_slice).collect()).collect();
                commands.iter().try_for_each(|words| self.check_size(words))?;
                commands.iter().try_for_each(|words| push(words))
            }
        }
    }

    /// A node closes the connection after a request that is too long.
    fn check_size(&self, words: &[&[u8]]) -> Result<(), String> {
        let lengths = || words.iter().map(|word| word.len());
        let (longest, sum) = (lengths().max().unwrap_or(0), lengths().sum::<usize>());
        let bytes = if sum > self.value_bytes_max + REQUEST_EXTRA_BYTES { sum } else { longest };
        if bytes <= self.value_bytes_max {
            return Ok(());
        }
        let limit = ByteSize(self.value_bytes_max as u64);
        Err(format!("{bytes} bytes are more than --max-value {limit} of the target"))
    }

    /// The outcome of the commands for one key. The outer error is the reason to send them again, the inner one a rejection.
    fn outcome(&self, replies: &[Value]) -> Result<Result<(), String>, String> {
        if let Some(node) = self.redirect(replies) {
            return Err(format!("a key was redirected to {node}"));
        }
        if let Some(error) = temporary_error(replies) {
            return Err(format!("{} replied: {error}", self.nodes[0]));
        }
        let is_behind = |it: &Value| matches!(it, Value::Error(it) if error_code(it) == "MISCONF");
        if replies.iter().any(is_behind) {
            return Err(format!("the disk of {} is behind or has failed (MISCONF)", self.nodes[0]));
        }
        let error = replies.iter().find_map(|reply| match reply {
            Value::Error(text) => Some(BadReply::Error(text.clone())),
            _ => None,
        });
        Ok(error.map_or(Ok(()), |error| Err(rejection(error))))
    }

    fn redirect(&self, replies: &[Value]) -> Option<Endpoint> {
        replies.iter().find_map(|reply| match reply {
            Value::Error(text) if self.follows_redirects && error_code(text) == "MOVED" => {
                let (host, port) = text.rsplit(' ').next()?.rsplit_once(':')?;
                let addr = format!("{host}:{port}").parse().or(format!("[{host}]:{port}").parse());
                Some(self.nodes[0].at(&addr.ok()?))
            }
            _ => None,
        })
    }

    /// Sends a command that can be repeated, until its outcome is known.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        Ok(self.call_all(&Pipeline::of(words))?.remove(0))
    }

    fn call_all(&mut self, pipeline: &Pipeline) -> anyhow::Result<Vec<Value>> {
        let mut retries = Retries::default();
        loop {
            let replies = split_interruption(self.send(pipeline))?;
            match replies.and_then(|replies| self.outcome(&replies).map(|_| replies)) {
                Ok(replies) => return Ok(replies),
                Err(reason) => retries.wait(&reason)?,
            }
        }
    }

    /// Sends commands once.
    fn send(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        if let Some((rehearsal, _)) = &mut self.rehearsal {
            return Ok(rehearsal.answer(pipeline, &self.refusals));
        }
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect_to_next_node()?,
        };
        let replies = connection.send(pipeline).inspect_err(|_| pause(LOST_CONNECTION_PAUSE))?;
        let is_full = |reply: &Value| matches!(reply, Value::Error(it) if error_code(it) == "OOM");
        if replies.iter().any(is_full) {
            let reason = "the target is full (OOM): raise its --maxmemory, or add nodes";
            return Err(match compression::settle(&mut connection)? {
                true => Failure::Interrupted(reason.to_owned()),
                false => anyhow!(reason).into(),
            });
        }
        if let Some(node) = self.redirect(&replies) {
            self.nodes.retain(|it| it.url.addr != node.url.addr);
            self.nodes.insert(self.nodes.len().min(1), node);
            return Ok(replies);
        }
        self.failures_count = temporary_error(&replies).map_or(0, |_| self.failures_count + 1);
        self.connection = (self.failures_count < NODE_FAILURES_COUNT_MAX).then_some(connection);
        Ok(replies)
    }

    fn connect_to_next_node(&mut self) -> Result<Connection, Failure> {
        self.nodes.rotate_left(1);
        self.failures_count = 0;
        let mut connection = Connection::open(&self.nodes[0])?;
        connection.declare_independence()?;
        if self.database != 0 {
            connection.select(self.database)?;
        }
        Ok(connection)
    }
}

/// Separates the failure after which commands may be sent again, the inner error, from those that end the transfer.
fn split_interruption<T>(result: Result<T, Failure>) -> anyhow::Result<Result<T, String>> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Failure::Interrupted(reason)) => Ok(Err(reason)),
        Err(failure) => Err(failure.into()),
    }
}

fn rejection(error: BadReply) -> String {
    format!("the target replied: {error}")
}

/// Converts newer encodings, such as the streams of Redis 8.8.
fn to_restorable(payload: &[u8]) -> Option<Cow<'_, [u8]>> {
    if is_restorable(payload) {
        return Some(payload.into());
    }
    let converted = Payload::from_dump(payload).ok()?.to_dump();
    is_restorable(&converted).then_some(converted.into())
}

/// Returns true for the collections that `RESTORE` of every release decodes.
///
/// Replicas decode a payload when they apply it. So this list must not grow with the store: in a cluster with two releases,
/// only some of the replicas would accept a newer encoding.
fn is_restorable(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(1 | 2 | 4 | 5 | 10..=21)) || has_field_deadlines(payload)
}

/// Returns true for a hash with deadlines of fields. From type 22 on, Redis and Valkey have different numbers.
fn has_field_deadlines(payload: &[u8]) -> bool {
    let &[kind, .., low, high, _, _, _, _, _, _, _, _] = payload else { return false };
    match u16::from_le_bytes([low, high]) {
        VALKEY_RDB_VERSION_MIN.. => kind == 22,
        _ => matches!(kind, 24 | 25),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_encodings_that_every_release_decodes_are_restored() {
        let restorable = |version: u8| -> Vec<u8> {
            let payload = |kind| [kind, 0, version, 0, 1, 2, 3, 4, 5, 6, 7, 8];
            (20..=u8::MAX).filter(|&kind| is_restorable(&payload(kind))).collect()
        };
        assert_eq!(restorable(14), [20, 21, 24, 25], "Redis 8.8");
        assert_eq!(restorable(80), [20, 21, 22], "Valkey 9");
        assert!(!is_restorable(&[]));
    }
}
