//! Commands that the leader of a partition evaluates before it logs their effects: scripts and transactions.

use scatterhoard_resp::Args;
use scatterhoard_ring::Slot;

use crate::{Command, Glob, Keys, keys_of_read, keys_of_write};

/// A command that is evaluated by the leader, as one atomic operation.
#[derive(Clone, Debug, PartialEq)]
pub enum AtomicCommand<'a> {
    /// `EVAL`, `EVALSHA`, `FCALL`, and their `_RO` forms.
    Script(ScriptCall<'a>),
    /// `HOARD.WATCH`: an array with a token for each key. A session sends it for `WATCH`.
    Watch {
        /// At least one.
        keys: Vec<&'a [u8]>,
    },
    /// `HOARD.EXEC`: a whole transaction. A session sends it for `EXEC`.
    Exec {
        /// Keys, with their tokens from [`Self::Watch`].
        watched: Vec<(&'a [u8], &'a [u8])>,
        /// The words of each command.
        commands: Vec<Vec<&'a [u8]>>,
    },
    /// `HOARD.ROUTE`: one of the other commands, with information that its leader may lack.
    Routed {
        /// A slot of the partition that evaluates the command, which may have no keys.
        slot: Slot,
        /// Source code of the scripts that the command names by their SHA-1, as far as the sender has it.
        scripts: Vec<&'a [u8]>,
        /// The words of the command.
        command: Vec<&'a [u8]>,
    },
}

/// A call of a script or a function.
#[derive(Clone, Debug, PartialEq)]
pub struct ScriptCall<'a> {
    /// The code to run.
    pub program: ProgramName<'a>,
    /// True for the `_RO` forms.
    pub is_read_only: bool,
    /// The keys, then the other arguments.
    pub(crate) words: Vec<&'a [u8]>,
    pub(crate) keys_count: usize,
}

/// The code that a [`ScriptCall`] runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgramName<'a> {
    /// A script with this source code.
    Source(&'a [u8]),
    /// The cached script with this SHA-1, as received.
    Sha(&'a [u8]),
    /// The function with this name, in any case.
    Function(&'a [u8]),
}

impl<'a> ScriptCall<'a> {
    /// The declared keys.
    #[must_use]
    pub fn keys(&self) -> &[&'a [u8]] {
        &self.words[..self.keys_count]
    }

    /// The other arguments.
    #[must_use]
    pub fn args(&self) -> &[&'a [u8]] {
        &self.words[self.keys_count..]
    }

    /// The same call for a copy of its request.
    pub(crate) fn with_args<'b>(&self, args: Args<'b>) -> ScriptCall<'b> {
        let name = args.get(1).expect("a call names its program");
        let program = match self.program {
            ProgramName::Source(_) => ProgramName::Source(name),
            ProgramName::Sha(_) => ProgramName::Sha(name),
            ProgramName::Function(_) => ProgramName::Function(name),
        };
        let words = args.words_from(args.len() - self.words.len());
        ScriptCall { program, is_read_only: self.is_read_only, words, keys_count: self.keys_count }
    }
}

impl AtomicCommand<'_> {
    /// Returns true if the command certainly changes nothing.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::Watch { .. } | Self::Script(ScriptCall { is_read_only: true, .. }))
    }
}

/// The keys of a command that is a part of a transaction.
#[must_use]
pub fn keys_in_transaction<'r, 'a>(command: &'r Command<'a>) -> Keys<'r, 'a> {
    match command {
        Command::Read(read) => keys_of_read(read),
        Command::Write(write) => keys_of_write(write),
        Command::Atomic(AtomicCommand::Script(call)) => Keys::listed(call.keys()),
        _ => Keys::listed(&[]),
    }
}

/// A command that controls the transaction of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionCommand<'a> {
    /// `MULTI`
    Multi,
    /// `EXEC`
    Exec,
    /// `DISCARD`
    Discard,
    /// `WATCH key…`
    Watch {
        /// At least one.
        keys: Vec<&'a [u8]>,
    },
    /// `UNWATCH`
    Unwatch,
}

/// `SCRIPT …`
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptCommand<'a> {
    /// `SCRIPT LOAD source`: the SHA-1.
    Load(&'a [u8]),
    /// `SCRIPT EXISTS sha…`: 1 or 0 for each.
    Exists(Vec<&'a [u8]>),
    /// `SCRIPT SHOW sha`: the source code.
    Show(&'a [u8]),
    /// `SCRIPT FLUSH`
    Flush,
    /// `SCRIPT KILL` and `FUNCTION KILL`.
    Kill,
    /// `SCRIPT DEBUG NO`: `+OK`.
    NoDebug,
}

/// `FUNCTION …`
#[derive(Clone, Debug, PartialEq)]
pub enum FunctionCommand<'a> {
    /// `FUNCTION LOAD [REPLACE] source`: the name of the library.
    Load(&'a [u8], LoadPolicy),
    /// `FUNCTION RESTORE payload [policy]`
    Restore(&'a [u8], LoadPolicy),
    /// `FUNCTION DELETE library`
    Delete(&'a [u8]),
    /// `FUNCTION FLUSH`
    Flush,
    /// `FUNCTION LIST`
    List {
        /// Only libraries with such a name.
        pattern: Option<Glob<'a>>,
        /// Includes the source code.
        with_code: bool,
    },
    /// `FUNCTION DUMP`
    Dump,
    /// `FUNCTION STATS`
    Stats,
}

/// The effect of new libraries on existing ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadPolicy {
    /// A library with the same name is an error.
    Append,
    /// A library with the same name is replaced.
    Replace,
    /// All libraries are deleted first.
    Flush,
}
