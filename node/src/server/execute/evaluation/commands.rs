//! Single commands inside scripts and transactions.

use std::time::Duration;

use scatterhoard_command::{
    Command, CommandError, DiskWait, Glob, KeyspaceCommand, PubSubQuery, ScanKind, ServerCommand,
    SessionCommand, TopicKind, encode_error, encode_reply, keys_of_read, keys_of_write,
};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::Database;
use scatterhoard_store::{Cursor, Overlay, Read, Reply, Sort, ValueType, Write};
use tokio::time::Instant;

use super::{Abort, Evaluator, Message};
use crate::origin::Origin;
use crate::outcome::ReplyKind;
use crate::partition::admission::Admitted;
use crate::pubsub::{Name, Scope};
use crate::server::cursor::{cursor_number, parse_cursor};
use crate::server::errors::put_error_reply;
use crate::server::execute::local_read::{LocalRead, NotServed, View};

/// Number of keys that are examined while the store is locked.
const PAGE_KEYS_COUNT: usize = 2048;

const NOT_ALLOWED: CommandError =
    CommandError::Unsupported("This Redis command is not allowed from script");

const NOT_ATOMIC: CommandError = CommandError::Unsupported(
    "this command needs several partitions, so it cannot be a part of an atomic operation. KEYS, SCAN, DBSIZE, \
     RANDOMKEY and FLUSHDB can in unsharded databases",
);

/// Checks that a keyspace command can be a part of a script or a transaction in this database.
pub(crate) fn check_keyspace_command(
    command: &KeyspaceCommand<'_>,
    database: Database,
) -> Result<(), CommandError> {
    use KeyspaceCommand::{Count, Flush, Keys, RandomKey, Scan};
    match command {
        Count | Keys { .. } | Scan(_) | RandomKey | Flush(_) if !database.is_sharded() => Ok(()),
        _ => Err(NOT_ATOMIC),
    }
}

/// Writes the reply to `TIME`.
pub(crate) fn put_time(reply: &mut Encoder<'_>, since_epoch: Duration) {
    reply.array(2);
    reply.bulk(since_epoch.as_secs().to_string().as_bytes());
    reply.bulk(since_epoch.subsec_micros().to_string().as_bytes());
}

/// Writes the reply to `SCAN`.
pub(crate) fn put_page(reply: &mut Encoder<'_>, next: u64, keys: &[impl AsRef<[u8]>]) {
    reply.array(2);
    reply.bulk(next.to_string().as_bytes());
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bulk(key.as_ref()));
}

impl Evaluator<'_> {
    /// Executes a command that is not a script or a transaction.
    pub(super) fn execute(
        &mut self,
        command: &Command<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), Abort> {
        let database = self.partition.id.database();
        match command {
            Command::Read(read) if !Overlay::supports_read(read) => encode_error(out, &NOT_ALLOWED),
            Command::Read(read) => self.read(read, out)?,
            Command::Write(write) if Overlay::supports(write) => self.write(write, out)?,
            Command::Database(command) => match command.within(self.selected()) {
                Ok(Some(write)) => self.write(&write, out)?,
                Ok(None) => out.ok(),
                Err(error) => encode_error(out, &error),
            },
            Command::Keyspace(command) => match check_keyspace_command(command, database) {
                // A scan would miss a key whose entry is applied between two pages.
                Ok(()) if self.draft.overlaps() => return Err(Abort::NotAlone),
                Ok(()) => self.keyspace(command, out)?,
                Err(error) => encode_error(out, &error),
            },
            Command::Session(SessionCommand::PubSub(query)) => self.query_pubsub(query, out)?,
            Command::Session(command) => self.session(command, out),
            Command::Server(ServerCommand::Time) => {
                put_time(out, self.partition.clock.report(Instant::now()))
            }
            Command::Server(command) if self.serve_node(command, out) => {}
            Command::Write(_)
            | Command::Lease(_)
            | Command::Atomic(_)
            | Command::Transaction(_)
            | Command::Server(_) => encode_error(out, &NOT_ALLOWED),
        }
        Ok(())
    }

    /// The database of the partition, as the client has selected it.
    pub(super) fn selected(&self) -> Database {
        let number = self.core.shared.database_number(self.origin, self.partition.id.database());
        Database::with_index(number.into()).expect("a map has only valid numbers")
    }

    fn serve_node(&self, command: &ServerCommand<'_>, out: &mut Encoder<'_>) -> bool {
        let viewer = crate::admin::info::Viewer {
            origin: self.origin,
            database: self.partition.id.database(),
        };
        (self.core.node_commands)(self.core, viewer, command, out)
    }

    fn read(&mut self, read: &Read<'_>, out: &mut Encoder<'_>) -> Result<(), Abort> {
        if !self.admit_patterns(read.sort_with_patterns(), out)
            || !self.admit_keys(keys_of_read(read), out)?
        {
            return Ok(());
        }
        // That change would end the tracking at once, and with `NOLOOP` perhaps without an invalidation.
        if self.reader.is_some() && keys_of_read(read).any(|key| self.draft.is_in_flight(key)) {
            return Err(Abort::NotAlone);
        }
        self.commands_count += 1;
        self.has_tracked_keys |= self.reader.is_some();
        let local = LocalRead {
            core: self.core,
            partition: self.partition,
            slot: self.slot,
            read,
            reader: self.reader,
        };
        let (lookups, served) = self.draft.view(|overlay, store| {
            let view = View::Draft(store, overlay);
            let execute = || local.execute(view, |bytes| self.room_for(bytes));
            let result = store.untouched_if(self.draft.no_touch, execute);
            (view.lookups(read, &result), result.map(|reply| encode_reply(out, &reply)))
        });
        self.lookups += lookups;
        match served {
            Ok(()) => Ok(()),
            Err(NotServed::TooLong) => self.read_long(read, out),
            Err(NotServed::TooBig | NotServed::Later) => Err(Abort::ReplyTooBig),
        }
    }

    fn write(&mut self, write: &Write<'_>, out: &mut Encoder<'_>) -> Result<(), Abort> {
        let (partition, buffer) = (self.partition, &mut Vec::new());
        if self.is_atomic {
            partition.linked_slots.mark(write);
        }
        let admitted = match write.has_long_conversion() {
            true => self.run_long(|_| Ok(partition.admit_in_job(write, buffer)))?,
            false => partition.admit_in_job(write, buffer),
        };
        match admitted {
            Ok(admitted) => self.write_admitted(&admitted, out)?,
            Err(rejection) => put_error_reply(out, &rejection.into()),
        }
        Ok(())
    }

    pub(super) fn write_admitted(
        &mut self,
        admitted: &Admitted<'_, '_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), Abort> {
        let write = admitted.write();
        if self.admit_patterns(write.sort_with_patterns(), out)
            && self.admit_keys(keys_of_write(write), out)?
        {
            self.commands_count += 1;
            let reply = self.write_to_draft(admitted)?;
            self.write_kind = Some(ReplyKind::of(&reply));
            encode_reply(out, &reply);
        }
        Ok(())
    }

    /// Returns true if the request may use the keys of the patterns of `SORT`. Otherwise writes the error.
    fn admit_patterns(&self, sort: Option<&Sort<'_>>, out: &mut Encoder<'_>) -> bool {
        let sort = sort.filter(|_| self.partition.id.database().is_sharded());
        let checked = sort.map_or(Ok(()), Sort::check_single_slot);
        checked.map_err(|error| encode_reply(out, &Reply::Error(error))).is_ok()
    }

    fn session(&mut self, command: &SessionCommand<'_>, out: &mut Encoder<'_>) {
        match *command {
            SessionCommand::Ping { message: None } => out.simple("PONG"),
            SessionCommand::Ping { message: Some(message) } | SessionCommand::Echo { message } => {
                out.bulk(message)
            }
            SessionCommand::Select { database }
                if database == i32::from(self.selected().index()) =>
            {
                out.ok()
            }
            SessionCommand::Select { database } if Database::with_index(database).is_none() => {
                encode_error(out, &CommandError::DatabaseOutOfRange)
            }
            SessionCommand::Select { .. } => {
                out.error(
                    "ERR",
                    "a script cannot select another database: databases are replicated separately",
                );
            }
            // A committed entry is on at least this many followers.
            SessionCommand::Wait { .. } => {
                out.integer((self.partition.group.voters_count() / 2) as i64)
            }
            SessionCommand::WaitForFiles => {
                self.serve_node(&ServerCommand::WaitForDisks(DiskWait::default()), out);
            }
            SessionCommand::Publish { kind, channel, message } => {
                let receivers_count = self.core.partitions.pubsub.receivers_count(kind, channel);
                out.integer(i64::try_from(receivers_count).unwrap_or(i64::MAX));
                self.messages_bytes += size_of::<Message>() + channel.len() + message.len();
                self.messages.push(Message {
                    kind,
                    channel: channel.to_vec(),
                    payload: message.to_vec(),
                });
            }
            _ => encode_error(out, &NOT_ALLOWED),
        }
    }

    fn query_pubsub(&self, query: &PubSubQuery<'_>, out: &mut Encoder<'_>) -> Result<(), Abort> {
        // Requests from peers come from the any-key port.
        let scope = if self.origin == Origin::Cluster { Scope::Node } else { Scope::Cluster };
        match query {
            PubSubQuery::SubscribersCounts { kind, channels } => {
                out.array(2 * channels.len());
                for channel in channels.iter() {
                    out.bulk(channel);
                    out.integer(
                        self.core.partitions.pubsub.subscribers_count(scope, *kind, channel) as i64,
                    );
                }
            }
            PubSubQuery::PatternsCount => {
                let count =
                    match self.core.partitions.pubsub.topics_count(scope, TopicKind::Pattern) {
                        Some(count) => count,
                        None => self.list_topics(scope, TopicKind::Pattern, None)?.len(),
                    };
                out.integer(count as i64);
            }
            PubSubQuery::Channels { kind, pattern } => {
                let names = self.list_topics(scope, *kind, *pattern)?;
                out.array(names.len());
                names.iter().for_each(|name| out.bulk(name));
            }
        }
        Ok(())
    }

    fn list_topics(
        &self,
        scope: Scope,
        kind: TopicKind,
        pattern: Option<Glob<'_>>,
    ) -> Result<Vec<Name>, Abort> {
        let (mut names, mut last, mut bytes) = (Vec::new(), None::<Name>, 0);
        loop {
            let page = self.core.partitions.pubsub.names_after(scope, kind, last.as_deref());
            let Some(end) = page.last() else { return Ok(names) };
            last = Some(end.clone());
            for name in page {
                self.check_time()?;
                if pattern.is_none_or(|pattern| pattern.matches(&name)) {
                    bytes += name.len();
                    self.check_size(bytes)?;
                    names.push(name);
                }
            }
        }
    }

    fn keyspace(
        &mut self,
        command: &KeyspaceCommand<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), Abort> {
        match command {
            KeyspaceCommand::Count => {
                out.integer(self.draft.view(|overlay, store| overlay.keys_count(store)) as i64);
            }
            KeyspaceCommand::Keys { pattern } => {
                let (_, keys) = self.scan(Cursor::START, usize::MAX, Some(*pattern), None)?;
                out.array(keys.len());
                keys.iter().for_each(|key| out.bulk(key));
            }
            KeyspaceCommand::Scan(scan) => {
                let count = usize::try_from(scan.count).unwrap_or(usize::MAX);
                let (next, keys) = match scan.kind {
                    ScanKind::Any | ScanKind::Only(_) => self.scan(
                        parse_cursor(scan.cursor),
                        count,
                        scan.pattern,
                        scan.kind.value_type(),
                    )?,
                    ScanKind::Absent => (Cursor::START, Vec::new()),
                };
                put_page(out, cursor_number(next), &keys);
            }
            KeyspaceCommand::RandomKey => match self.random_key()? {
                Some(key) => out.bulk(&key),
                None => out.null(),
            },
            KeyspaceCommand::Flush(_)
                if self.partition.delays_removal_from(self.partition.slots) =>
            {
                return Err(Abort::NotDone);
            }
            KeyspaceCommand::Flush(_) => {
                self.draft.flush();
                out.ok();
            }
            _ => encode_error(out, &NOT_ATOMIC),
        }
        Ok(())
    }

    /// Examines about `count` keys. Returns the next cursor, and the keys that match.
    fn scan(
        &self,
        mut cursor: Cursor,
        mut count: usize,
        pattern: Option<Glob<'_>>,
        value_type: Option<ValueType>,
    ) -> Result<(Cursor, Vec<Vec<u8>>), Abort> {
        let (mut keys, mut bytes) = (Vec::new(), 0);
        loop {
            self.check_time()?;
            self.draft.view(|overlay, store| {
                let matches = |key: &[u8]| {
                    pattern.is_none_or(|pattern| pattern.matches(key))
                        && value_type
                            .is_none_or(|wanted| overlay.value_type(store, key) == Some(wanted))
                };
                let page = overlay.scan(store, cursor, count.min(PAGE_KEYS_COUNT), &matches);
                bytes +=
                    page.keys.iter().map(|key| key.len() + size_of::<Vec<u8>>()).sum::<usize>();
                self.check_size(bytes)?;
                keys.extend(page.keys.into_iter().map(<[u8]>::to_vec));
                (cursor, count) = (page.next, count.saturating_sub(page.live_count));
                Ok(())
            })?;
            if cursor == Cursor::START || count == 0 {
                return Ok((cursor, keys));
            }
        }
    }

    /// A random key, or else a random one of the first page that has keys.
    fn random_key(&self) -> Result<Option<Vec<u8>>, Abort> {
        let mut key = self.draft.view(|overlay, store| {
            overlay.random_key(store, self.core.shared.rng.next_u64()).map(<[u8]>::to_vec)
        });
        let mut next = Some(Cursor::START);
        while let (None, Some(cursor)) = (&key, next) {
            let (after, mut keys) = self.scan(cursor, PAGE_KEYS_COUNT, None, None)?;
            let at = self.core.shared.rng.next_u64().checked_rem(keys.len() as u64);
            key = at.map(|at| keys.swap_remove(at as usize));
            next = Some(after).filter(|&it| it != Cursor::START);
        }
        Ok(key)
    }
}
