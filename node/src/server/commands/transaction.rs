//! The transaction of a connection: watched keys, and the commands after `MULTI`.
//!
//! `EXEC` becomes one [`JobRequest`], with the tokens of the watched keys and all commands on data. So no
//! retry and no other node can execute a part of it. Commands about the connection or the node, such as `SELECT` or
//! `CONFIG GET`, are executed by the session after that request has succeeded.
//!
//! The exception is a [plain](crate::server::execute::plain) transaction, which a batch may divide.

use std::sync::Arc;

use scatterhoard_command::acl::User;
use scatterhoard_command::{
    AtomicCommand, Command, CommandError, ExportCommand, OwnedCommand, SaveCommand, ServerCommand,
    SessionCommand,
};
use scatterhoard_resp::{Args, Limits};
use scatterhoard_ring::Database;
use scatterhoard_store::Overlay;

use crate::server::execute::evaluation::check_keyspace_command;
use crate::server::execute::job_request::{Body, JobRequest, WatchedKey};
use crate::server::execute::script_user::ScriptUser;

/// Room for the words that are added to a transaction when it is forwarded.
const ADDED_WORDS_COUNT_MAX: usize = 4096;

const TOO_LARGE: CommandError = CommandError::Unsupported(
    "the transaction is too large for one request (--max-value plus 8 MiB); send its commands in several transactions",
);

const TWO_DATABASES: CommandError = CommandError::Unsupported(
    "a transaction cannot use keys of two databases: they are replicated separately",
);

const AFTER_LOCAL_CHANGE: CommandError = CommandError::Unsupported(
    "commands with keys cannot follow HELLO or FUNCTION in a transaction; send those before MULTI",
);

const MIGRATE_WITH_KEYS: CommandError = CommandError::Unsupported(
    "MIGRATE cannot be atomic with other commands on keys; send it outside of the transaction",
);

/// Watched keys and queued commands.
#[derive(Default)]
pub(crate) struct Transaction {
    /// True between `MULTI` and its end.
    pub(crate) is_open: bool,
    /// The user and its rules at `MULTI`.
    pub(crate) user: Option<Arc<User>>,
    /// A command was rejected: `EXEC` fails.
    pub(crate) is_aborted: bool,
    /// A `WATCH` has failed, and the client may have sent the transaction already: `EXEC` returns nil.
    pub(crate) has_failed_watch: bool,
    /// The database after the queued `SELECT` commands.
    pub(crate) selected: Option<Database>,
    /// The database of the keys, as it was selected: `hoard shard` may change its meaning before `EXEC`.
    pub(crate) database: Option<Database>,
    /// The error for commands with keys, after a command that the session would have to execute before them.
    conflict: Option<CommandError>,
    watched: Vec<WatchedKey>,
    /// The commands for the leader.
    commands: Vec<OwnedCommand>,
    /// The commands for the session, each with its position among all commands.
    pub(crate) local_commands: Vec<(usize, OwnedCommand)>,
    pub(crate) commands_count: usize,
    /// Its size in a message to the leader. Commands for the session count with their memory.
    request_bytes: usize,
    /// The number of words in that message.
    words_count: usize,
    held_bytes: usize,
}

/// The component that executes a queued command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Executor {
    Leader,
    Session,
}

impl Transaction {
    pub(crate) fn watched_count(&self) -> usize {
        self.watched.len()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Adds a key with its token from the leader. The limits of a request apply to the whole transaction.
    pub(crate) fn watch(
        &mut self,
        database: Database,
        (key, token): (&[u8], &[u8]),
        limits: Limits,
    ) -> Result<(), CommandError> {
        self.check_size(limits)?;
        self.use_database(database)?;
        let watched = WatchedKey::new(key, token);
        self.count_words([key.len(), token.len()].into_iter());
        self.held_bytes += watched.held_bytes();
        self.watched.push(watched);
        self.check_size(limits)
    }

    /// Adds a command. Invalid arguments are reported by `EXEC`. `selected` now means `database`.
    pub(crate) fn queue(
        &mut self,
        selected: Database,
        database: Database,
        owned: OwnedCommand,
        limits: Limits,
    ) -> Result<(), CommandError> {
        if self.is_aborted {
            return Ok(());
        }
        let had_keys = self.database.is_some();
        let executor = owned
            .command()
            .map_or(Ok(Executor::Leader), |it| self.admit(selected, database, it))?;
        if !had_keys && self.database.is_some() && !self.local_commands.is_empty() {
            self.pass_times_to_leader();
        }
        let lengths = owned.args().iter().map(<[u8]>::len);
        self.held_bytes += owned.held_bytes();
        match executor {
            Executor::Leader => {
                self.count_words(std::iter::once(digits_count(owned.args().len())).chain(lengths));
                self.commands.push(owned);
            }
            Executor::Session => {
                self.request_bytes += lengths.map(|length| length + 64).sum::<usize>();
                self.local_commands.push((self.commands_count, owned));
            }
        }
        self.commands_count += 1;
        self.check_size(limits)
    }

    /// Lets the leader execute each `TIME` before the first key. The session would read its clock after all later commands.
    fn pass_times_to_leader(&mut self) {
        let mut of_leader = std::mem::take(&mut self.commands).into_iter();
        for (position, owned) in std::mem::take(&mut self.local_commands) {
            let placed_count = self.commands.len() + self.local_commands.len();
            self.commands.extend(of_leader.by_ref().take(position - placed_count));
            if matches!(owned.command(), Ok(Command::Server(ServerCommand::Time))) {
                // Its bytes are counted already.
                self.words_count += 1 + owned.args().len();
                self.commands.push(owned);
            } else {
                self.local_commands.push((position, owned));
            }
        }
        self.commands.extend(of_leader);
    }

    fn admit(
        &mut self,
        selected: Database,
        database: Database,
        command: &Command<'_>,
    ) -> Result<Executor, CommandError> {
        match command {
            Command::Read(read) if !Overlay::supports_read(read) => {
                Err(CommandError::NotInTransaction)
            }
            Command::Write(write) if !Overlay::supports(write) => {
                Err(CommandError::NotInTransaction)
            }
            Command::Read(_)
            | Command::Write(_)
            | Command::Database(_)
            | Command::Atomic(AtomicCommand::Script(_)) => {
                self.use_database(selected).map(|()| Executor::Leader)
            }
            Command::Lease(_)
            | Command::Atomic(_)
            | Command::Session(SessionCommand::Monitor)
            | Command::Server(
                ServerCommand::Save(SaveCommand::Save)
                | ServerCommand::Shutdown(_)
                | ServerCommand::Queue(_)
                | ServerCommand::Export(
                    ExportCommand::Sync
                    | ExportCommand::Begin(_)
                    | ExportCommand::Plan
                    | ExportCommand::Partition(_)
                    | ExportCommand::Next,
                ),
            ) => Err(CommandError::NotInTransaction),
            Command::Keyspace(command) => match check_keyspace_command(command, database) {
                Ok(()) => self.use_database(selected).map(|()| Executor::Leader),
                Err(error) => self.exclude_keys(error),
            },
            Command::Server(ServerCommand::Migrate(_)) => self.exclude_keys(MIGRATE_WITH_KEYS),
            Command::Session(SessionCommand::Hello(_))
            | Command::Server(ServerCommand::Function(_)) => {
                // Executed after the commands with keys, so only earlier ones are in the right order.
                self.conflict = Some(AFTER_LOCAL_CHANGE);
                Ok(Executor::Session)
            }
            // Either could execute these. Without commands for the session, transactions can be pipelined.
            Command::Session(SessionCommand::Ping { .. } | SessionCommand::Echo { .. })
            | Command::Server(ServerCommand::Time)
                if self.database.is_some() =>
            {
                Ok(Executor::Leader)
            }
            // By the leader, to keep the order with the messages of scripts.
            Command::Session(SessionCommand::Publish { .. }) => Ok(Executor::Leader),
            Command::Session(_) | Command::Server(_) | Command::Transaction(_) => {
                Ok(Executor::Session)
            }
        }
    }

    /// Admits a command only if the transaction has no keys.
    fn exclude_keys(&mut self, error: CommandError) -> Result<Executor, CommandError> {
        if self.database.is_some() {
            return Err(error);
        }
        self.conflict = Some(error);
        Ok(Executor::Session)
    }

    fn use_database(&mut self, database: Database) -> Result<(), CommandError> {
        match &self.conflict {
            Some(error) => Err(error.clone()),
            None if *self.database.get_or_insert(database) != database => Err(TWO_DATABASES),
            None => Ok(()),
        }
    }

    /// Adds words of these lengths to the size of the message.
    fn count_words(&mut self, lengths: impl Iterator<Item = usize>) {
        for length in lengths {
            self.request_bytes += "$\r\n\r\n".len() + digits_count(length) + length;
            self.words_count += 1;
        }
    }

    fn check_size(&self, limits: Limits) -> Result<(), CommandError> {
        let fits = self.request_bytes <= limits.request_bytes_max
            && self.words_count + ADDED_WORDS_COUNT_MAX <= limits.args_count_max;
        if fits { Ok(()) } else { Err(TOO_LARGE) }
    }

    /// Visits the queued commands in their order.
    pub(crate) fn for_each_command(&self, mut visit: impl FnMut(Args<'_>)) {
        let (mut of_leader, mut local) =
            (self.commands.iter(), self.local_commands.iter().peekable());
        for position in 0..self.commands_count {
            let local = local.next_if(|(at, _)| *at == position).map(|(_, owned)| owned);
            local.or_else(|| of_leader.next()).into_iter().for_each(|owned| visit(owned.args()));
        }
    }

    /// Takes the request for the leader; `None` if it has nothing to do.
    pub(crate) fn take_request(&mut self, user: Option<ScriptUser>) -> Option<Arc<JobRequest>> {
        let (watched, commands) =
            (std::mem::take(&mut self.watched), std::mem::take(&mut self.commands));
        let new =
            if self.local_commands.is_empty() { JobRequest::divisible } else { JobRequest::new };
        (self.words_count > 0).then(|| new(Body::Transaction { watched, commands }, user))
    }
}

fn digits_count(number: usize) -> usize {
    number.checked_ilog10().unwrap_or(0) as usize + 1
}
