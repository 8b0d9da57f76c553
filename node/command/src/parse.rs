//! Parses the arguments of a request into a command.
//!
//! Each module has the table entries and the parsers of one group of commands, or of one command with
//! subcommands. [`crate::table`] describes how to add a command.

/// Defines parsers that consist of one expression.
macro_rules! parsers {
    ($request:ident; $($name:ident => $parsed:expr;)*) => {$(
        #[allow(unused_variables, reason = "many commands have no arguments")]
        fn $name($request: crate::parse::Request<'_>) -> crate::parse::Parsed<'_> {
            $parsed
        }
    )*};
}

pub(crate) mod acl;
pub(crate) mod bitmaps;
mod blocking;
pub(crate) mod client;
pub(crate) mod cluster;
mod collections;
pub(crate) mod command;
pub(crate) mod compare;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod debug;
pub(crate) mod dump;
mod expiry;
pub(crate) mod filters;
pub(crate) mod generic;
pub(crate) mod geo;
pub(crate) mod hash_expiry;
pub(crate) mod hashes;
pub(crate) mod hoard;
pub(crate) mod hyperloglog;
mod increment;
pub(crate) mod latency;
pub(crate) mod lists;
pub(crate) mod memory;
pub(crate) mod migrate;
pub(crate) mod module;
pub(crate) mod object;
pub(crate) mod persistence;
pub(crate) mod pubsub;
pub(crate) mod queues;
pub(crate) mod restore;
pub(crate) mod rows;
pub(crate) mod scripting;
pub(crate) mod server;
pub(crate) mod sets;
pub(crate) mod slowlog;
pub(crate) mod sort;
pub(crate) mod sorted_ranges;
pub(crate) mod sorted_sets;
pub(crate) mod stream_groups;
mod stream_reads;
pub(crate) mod streams;
pub(crate) mod strings;
pub(crate) mod transactions;
mod unsupported;

pub use blocking::BlockTimeout;
pub use stream_reads::first_stream_id_index;
pub(crate) use unsupported::{unsupported_command, unsupported_subcommand};

use scatterhoard_resp::Args;
use scatterhoard_store::{Read, UnixMillis, Write};

use crate::{
    Command, CommandError, CommandSpec, KeyspaceCommand, ServerCommand, SessionCommand,
    error::{ECHO_CHARS_MAX, printable},
    lookup::find,
    number, resolve,
    table::table,
};

/// Parses a request. `now` is the wall clock, used to check the range of deadlines.
///
/// Calls [`resolve`] and then [`CommandSpec::parse`].
///
/// # Errors
/// The errors of [`resolve`], and invalid arguments.
pub fn parse(args: Args<'_>, now: UnixMillis) -> Result<Command<'_>, CommandError> {
    resolve(args)?.parse(args, now)
}

impl CommandSpec {
    /// Parses a request for which [`resolve`] returned this entry.
    ///
    /// # Errors
    /// Invalid arguments.
    ///
    /// # Panics
    /// With fewer arguments than [`CommandSpec::accepts`].
    pub fn parse<'a>(
        &'static self,
        args: Args<'a>,
        now: UnixMillis,
    ) -> Result<Command<'a>, CommandError> {
        (self.parser)(Request { args, now, spec: self })
    }
}

/// Parser function of one command.
pub(crate) type ParseFn = for<'a> fn(Request<'a>) -> Parsed<'a>;

/// A key or a setting, and its value.
type Pair<'a> = (&'a [u8], &'a [u8]);

pub(crate) type Parsed<'a> = Result<Command<'a>, CommandError>;

const fn read(read: Read<'_>) -> Parsed<'_> {
    Ok(Command::Read(read))
}

const fn write(write: Write<'_>) -> Parsed<'_> {
    Ok(Command::Write(write))
}

const fn keyspace(command: KeyspaceCommand<'_>) -> Parsed<'_> {
    Ok(Command::Keyspace(command))
}

const fn session(command: SessionCommand<'_>) -> Parsed<'_> {
    Ok(Command::Session(command))
}

const fn server(command: ServerCommand<'_>) -> Parsed<'_> {
    Ok(Command::Server(command))
}

/// A command without its required subcommand. [`resolve`] already rejects it.
fn container(request: Request<'_>) -> Parsed<'_> {
    Err(CommandError::WrongArity(request.spec.name))
}

/// `… HELP` of any command with subcommands.
fn help(request: Request<'_>) -> Parsed<'_> {
    let command = find(request.word(0)).expect("the request was resolved by this name");
    server(ServerCommand::Help(command))
}

/// A request whose number of arguments is already checked.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    args: Args<'a>,
    now: UnixMillis,
    spec: &'static CommandSpec,
}

impl<'a> Request<'a> {
    /// Number of words, including the command's name.
    fn len(self) -> usize {
        self.args.len()
    }

    /// The word at this index; the name is at 0.
    fn word(self, index: usize) -> &'a [u8] {
        self.args.get(index).expect("the number of arguments was checked")
    }

    /// The words from this index on.
    fn words_from(self, first: usize) -> Vec<&'a [u8]> {
        self.args.words_from(first)
    }

    /// Pairs of words from this index on. An odd word at the end is ignored.
    fn pairs_from(self, first: usize) -> Vec<Pair<'a>> {
        let mut words = self.args.iter().skip(first);
        std::iter::from_fn(|| Some((words.next()?, words.next()?))).collect()
    }

    fn integer(self, index: usize) -> Result<i64, CommandError> {
        number::integer(self.word(index)).ok_or(CommandError::NotAnInteger)
    }

    /// Parses a timeout in milliseconds: `[0, 2^63)`.
    fn timeout_ms(self, index: usize) -> Result<u64, CommandError> {
        let number = number::integer(self.word(index)).ok_or(CommandError::TimeoutNotAnInteger)?;
        u64::try_from(number).map_err(|_| CommandError::TimeoutNegative)
    }

    /// An iterator over the options from this index on.
    fn options_from(self, first: usize) -> Options<'a> {
        Options { args: self.args, next: first }
    }

    /// The error for a subcommand with too many arguments, if its arity has no maximum.
    fn subcommand_arity(self) -> CommandError {
        let name = printable(self.word(1), ECHO_CHARS_MAX);
        CommandError::SubcommandArity { name, command: self.spec.words().0 }
    }
}

/// Iterator over options and their values.
struct Options<'a> {
    args: Args<'a>,
    next: usize,
}

impl<'a> Options<'a> {
    /// The value of the last returned option.
    fn value(&mut self) -> Result<&'a [u8], CommandError> {
        self.next().ok_or(CommandError::Syntax)
    }

    /// The next word as a number.
    fn integer(&mut self) -> Result<i64, CommandError> {
        number::integer(self.value()?).ok_or(CommandError::NotAnInteger)
    }

    fn remaining(&self) -> usize {
        self.args.len().saturating_sub(self.next)
    }
}

impl<'a> Iterator for Options<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let word = self.args.get(self.next)?;
        self.next += 1;
        Some(word)
    }
}

/// Looks up a word in a list of options. Ignores the case.
fn find_option<T: Copy>(word: &[u8], meanings: &[(&str, T)]) -> Option<T> {
    meanings.iter().find(|(option, _)| is_option(word, option)).map(|&(_, meaning)| meaning)
}

/// Returns true if the word is this option. Ignores the case.
fn is_option(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}
