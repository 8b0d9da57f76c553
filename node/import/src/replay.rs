//! Executes append-only files in memory, as a server does at its start.
//!
//! The commands cannot be sent to a cluster instead: their keys may be in different partitions and databases, a key would
//! expire before the command that renews it, and a command in doubt could not be repeated.

mod databases;
mod later_commands;
mod placeholders;
mod programs;

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use scatterhoard_command::CommandError;
use scatterhoard_store::UnixMillis;

use self::databases::Databases;
use self::programs::Programs;
use crate::input::{BUFFER_BYTES, Input};
use crate::{CommandReader, Item, Problem, RdbReader, ReadError, is_rdb};

/// A damaged file could have any number of different failures.
const DESCRIPTIONS_COUNT_MAX: usize = 100;
const DESCRIPTION_CHARS_MAX: usize = 200;

/// The environment and the limits of a [`Replay`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ReplayOptions {
    /// Relative deadlines, which old servers have written, count from here.
    pub now: UnixMillis,
    /// A random number.
    pub hash_seed: u64,
    /// The longest string that a command may create, and the memory of a script.
    pub value_bytes_max: u32,
    /// A script ends after this many commands, or slices of a few hundred instructions.
    pub script_steps_max: u64,
}

impl ReplayOptions {
    /// Limits beyond those of a server; a script may run for some minutes.
    #[must_use]
    pub const fn new(now: UnixMillis, hash_seed: u64) -> Self {
        Self { now, hash_seed, value_bytes_max: i32::MAX as u32, script_steps_max: 50_000_000 }
    }
}

/// The reason why a command had no effect.
enum Failure {
    /// It also fails in a server, which continues with the next one. The text is its reply.
    Rejected(String),
    /// A server may execute it, so data may be missing.
    Unsupported(String),
}

impl Failure {
    fn syntax() -> Self {
        CommandError::Syntax.into()
    }

    fn unknown() -> Self {
        Self::Unsupported("it is unknown, or belongs to a module".to_owned())
    }
}

/// Servers write no invalid commands, so this is an option of another release.
impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        Self::Unsupported(error.to_string())
    }
}

/// The number of events with each description.
#[derive(Default)]
struct Tally(BTreeMap<String, u64>);

impl Tally {
    fn add(&mut self, text: &str) {
        let mut text = printable(text.as_bytes());
        if self.0.len() >= DESCRIPTIONS_COUNT_MAX && !self.0.contains_key(&text) {
            text = "various other commands".to_owned();
        }
        *self.0.entry(text).or_default() += 1;
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(text, count)| match count {
            1 => text.clone(),
            _ => format!("{text}, {count} times"),
        })
    }
}

fn printable(text: &[u8]) -> String {
    let plain = |&byte: &u8| if matches!(byte, b' '..=b'~') { char::from(byte) } else { '?' };
    text.iter().take(DESCRIPTION_CHARS_MAX).map(plain).collect()
}

/// The data of a server after some of its files. It needs about as much memory as a node with that data.
pub struct Replay {
    databases: Databases,
    programs: Programs,
    unsupported: Tally,
    rejected: Tally,
}

impl Replay {
    /// A server without data.
    #[must_use]
    pub fn new(options: ReplayOptions) -> Self {
        let (databases, programs) = (Databases::new(options), Programs::default());
        Self { databases, programs, unsupported: Tally::default(), rejected: Tally::default() }
    }

    /// Executes the next file: a dump, commands, or both.
    ///
    /// # Errors
    /// The file is invalid. After [`Problem::IncompleteCommand`], the data is that of all complete commands and transactions.
    pub fn load(&mut self, reader: impl Read) -> Result<(), ReadError> {
        let mut input = Input::new(BufReader::with_capacity(BUFFER_BYTES, reader));
        let commands = match input.peek().map_err(|problem| problem.at(0))? {
            None | Some(b'*' | b'#') => Some(CommandReader::from_input(input)),
            Some(first) if is_rdb(first) => {
                let mut dump = RdbReader::from_input(input)?;
                while let Some(item) = dump.read()? {
                    self.add(item);
                }
                dump.finish()?
            }
            Some(_) => return Err(Problem::UnknownFormat.at(0)),
        };
        let Some(mut commands) = commands else { return Ok(()) };
        self.databases.selected = 0;
        while let Some(atomic) = commands.read()? {
            for words in atomic {
                self.execute(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
            }
        }
        Ok(())
    }

    fn add(&mut self, item: Item) {
        match item {
            Item::Key(key) => {
                if let Err(Failure::Rejected(reason) | Failure::Unsupported(reason)) =
                    self.databases.add(&key)
                {
                    self.unsupported
                        .add(&format!("the key \"{}\" ({reason})", key.name.escape_ascii()));
                }
            }
            Item::Library(source) => self.execute(&[b"function", b"load", b"replace", &source]),
            Item::Property { name, value } if name == b"lua" => {
                self.execute(&[b"script", b"load", &value])
            }
            Item::Property { .. } => {}
            Item::Unsupported(description) => self.unsupported.add(&description),
        }
    }

    fn execute(&mut self, words: &[&[u8]]) {
        let result = match Programs::has_command(words[0]) {
            true => self.programs.execute(words, &mut self.databases),
            false => self.databases.execute(words).map(drop),
        };
        let (tally, reason) = match result {
            Ok(()) => return,
            Err(Failure::Rejected(reason)) => (&mut self.rejected, reason),
            Err(Failure::Unsupported(reason)) => (&mut self.unsupported, reason),
        };
        tally.add(&format!("the command {} ({reason})", printable(words[0]).to_uppercase()));
    }

    /// Describes the commands that have failed as they do in a server. The files of a server rarely have any, unless
    /// some are missing.
    pub fn failed_commands(&self) -> impl Iterator<Item = String> {
        self.rejected.lines()
    }

    /// The data, as the items of a dump.
    pub fn items(&self) -> impl Iterator<Item = Result<Item, Problem>> {
        let libraries = self.programs.libraries().map(|source| Item::Library(source.to_vec()));
        let others = self.unsupported.lines().map(Item::Unsupported).chain(libraries);
        others.map(Ok).chain(self.databases.items())
    }
}
