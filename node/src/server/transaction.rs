//! The transaction of a connection: watched keys, and the commands after `MULTI`.
//!
//! `EXEC` becomes one request, `HOARD.EXEC`, with the tokens of the watched keys and all commands on data. So no
//! retry and no other node can execute a part of it. Commands about the connection or the node, such as `SELECT` or
//! `CONFIG GET`, are executed by the session after that request has succeeded.

use scatterhoard_command::{
    AtomicCommand, Command, CommandError, ServerCommand, SessionCommand, parse,
};
use scatterhoard_resp::{Args, Decoded, Encoder, Limits, Protocol};
use scatterhoard_ring::Database;
use scatterhoard_store::{Overlay, Read, UnixMillis};

use super::evaluation::check_keyspace_command;
use super::retry::decoder;

/// Maximum number of words in a transaction, with room for those that are added when it is forwarded.
const WORDS_COUNT_MAX: usize = Limits::DEFAULT.args_count_max - 4096;

const TOO_LARGE: CommandError = CommandError::Unsupported(
    "the transaction is too large; send its commands in several transactions",
);

const TWO_DATABASES: CommandError = CommandError::Unsupported(
    "a transaction cannot use keys of two databases: they are replicated separately",
);

const AFTER_LOCAL_CHANGE: CommandError = CommandError::Unsupported(
    "commands with keys cannot follow HELLO or FUNCTION in a transaction; send those before MULTI",
);

/// Watched keys and queued commands.
#[derive(Default)]
pub(super) struct Transaction {
    /// True between `MULTI` and its end.
    pub(super) is_open: bool,
    /// A command was rejected: `EXEC` fails.
    pub(super) is_aborted: bool,
    /// A `WATCH` has failed, and the client may have sent the transaction already: `EXEC` returns nil.
    pub(super) has_failed_watch: bool,
    /// The database after the queued `SELECT` commands.
    pub(super) selected: Option<Database>,
    /// The database of the keys.
    pub(super) database: Option<Database>,
    /// The error for commands with keys, after a command that the session would have to execute before them.
    conflict: Option<CommandError>,
    watched: Words,
    /// The commands for the leader, each after its number of words.
    commands: Words,
    /// The commands for the session, each with its position among all commands.
    pub(super) local_commands: Vec<(usize, Vec<Vec<u8>>)>,
    local_bytes: usize,
    pub(super) commands_count: usize,
}

/// Encoded words of a request.
#[derive(Default)]
struct Words {
    bytes: Vec<u8>,
    count: usize,
}

impl Words {
    fn push(&mut self, word: &[u8]) {
        Encoder::new(&mut self.bytes, Protocol::Resp2).bulk(word);
        self.count += 1;
    }
}

/// The component that executes a queued command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Executor {
    Leader,
    Session,
}

impl Transaction {
    pub(super) fn watched_count(&self) -> usize {
        self.watched.count / 2
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.watched.bytes.len() + self.commands.bytes.len() + self.local_bytes
    }

    /// Adds a key with its token from the leader. `bytes_max` limits the whole transaction.
    pub(super) fn watch(
        &mut self,
        database: Database,
        (key, token): (&[u8], &[u8]),
        bytes_max: usize,
    ) -> Result<(), CommandError> {
        self.check_size(bytes_max)?;
        self.use_database(database)?;
        self.watched.push(key);
        self.watched.push(token);
        self.check_size(bytes_max)
    }

    /// Adds a command. `command` is `None` if its arguments are invalid, which is reported by `EXEC`.
    pub(super) fn queue(
        &mut self,
        database: Database,
        (args, command): (Args<'_>, Option<&Command<'_>>),
        bytes_max: usize,
    ) -> Result<(), CommandError> {
        if self.is_aborted {
            return Ok(());
        }
        match command.map_or(Ok(Executor::Leader), |command| self.admit(database, command))? {
            Executor::Leader => {
                self.commands.push(args.len().to_string().as_bytes());
                args.iter().for_each(|word| self.commands.push(word));
            }
            Executor::Session => {
                self.local_bytes += args.iter().map(|word| word.len() + 64).sum::<usize>();
                self.local_commands
                    .push((self.commands_count, args.iter().map(<[u8]>::to_vec).collect()));
            }
        }
        self.commands_count += 1;
        self.check_size(bytes_max)
    }

    fn admit(
        &mut self,
        database: Database,
        command: &Command<'_>,
    ) -> Result<Executor, CommandError> {
        match command {
            Command::Read(Read::Lookup { .. } | Read::Pending { .. }) => {
                Err(CommandError::NotInTransaction)
            }
            Command::Write(write) if !Overlay::supports(write) => {
                Err(CommandError::NotInTransaction)
            }
            Command::Read(_)
            | Command::Write(_)
            | Command::Database(_)
            | Command::Atomic(AtomicCommand::Script(_)) => {
                self.use_database(database).map(|()| Executor::Leader)
            }
            Command::Lease(_) | Command::Atomic(_) | Command::Session(SessionCommand::Monitor) => {
                Err(CommandError::NotInTransaction)
            }
            Command::Keyspace(command) => match check_keyspace_command(command, database) {
                Ok(()) => self.use_database(database).map(|()| Executor::Leader),
                Err(error) => self.exclude_keys(error),
            },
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

    fn check_size(&self, bytes_max: usize) -> Result<(), CommandError> {
        let fits = self.held_bytes() <= bytes_max
            && self.watched.count + self.commands.count <= WORDS_COUNT_MAX;
        if fits { Ok(()) } else { Err(TOO_LARGE) }
    }

    /// Visits the queued commands in their order.
    pub(super) fn for_each_command(&self, mut visit: impl FnMut(Args<'_>)) {
        let (request, mut decoder) = (self.request().unwrap_or_default(), decoder());
        let decoded = decoder.decode(&request);
        let mut of_leader = if let Ok(Decoded::Request(request)) = &decoded
            && let Ok(Command::Atomic(AtomicCommand::Exec { commands, .. })) =
                parse(request.args(), UnixMillis::default())
        {
            commands.into_iter()
        } else {
            Vec::new().into_iter()
        };
        let mut local = self.local_commands.iter().peekable();
        for position in 0..self.commands_count {
            if let Some((_, words)) = local.next_if(|(at, _)| *at == position) {
                visit(Args::from(words));
            } else if let Some(words) = of_leader.next() {
                visit(Args::from(&words));
            }
        }
    }

    /// The encoded request for the leader; `None` if it has nothing to do.
    pub(super) fn request(&self) -> Option<Vec<u8>> {
        let words_count = self.watched.count + self.commands.count;
        (words_count > 0).then(|| {
            let mut request = Vec::with_capacity(self.held_bytes() + 64);
            let mut head = Encoder::new(&mut request, Protocol::Resp2);
            head.array(2 + words_count);
            head.bulk(b"HOARD.EXEC");
            head.bulk(self.watched.count.to_string().as_bytes());
            request.extend_from_slice(&self.watched.bytes);
            request.extend_from_slice(&self.commands.bytes);
            request
        })
    }
}
