//! Parsed commands that own their arguments, so that they can outlive the buffer of their connection.

use scatterhoard_resp::{Args, OwnedArgs};
use scatterhoard_store::UnixMillis;
use self_cell::self_cell;

use crate::{AtomicCommand, Command, CommandError, CommandSpec, ScriptCall, resolve, resolve_name};

type Parsed<'a> = Result<Command<'a>, CommandError>;

self_cell!(
    struct Cell {
        owner: OwnedArgs,
        #[covariant]
        dependent: Parsed,
    }
);

/// A copy of a request, and the result of parsing it.
pub struct OwnedCommand(Cell, Option<&'static CommandSpec>);

impl OwnedCommand {
    /// The memory of a command without words.
    pub const EMPTY_BYTES: usize = size_of::<(Self, OwnedArgs, Parsed<'_>)>();

    /// Copies and [parses](crate::parse()) a request.
    #[must_use]
    pub fn parse(args: Args<'_>, now: UnixMillis) -> Self {
        match resolve(args) {
            Ok(spec) => Self::parse_as(spec, args, now),
            Err(error) => Self(Cell::new(OwnedArgs::new(args), |_| Err(error)), None),
        }
    }

    /// The same for a request for which [`resolve`] has returned this entry.
    #[must_use]
    pub fn parse_as(spec: &'static CommandSpec, args: Args<'_>, now: UnixMillis) -> Self {
        Self(Cell::new(OwnedArgs::new(args), |owned| spec.parse(owned.args(), now)), Some(spec))
    }

    /// Its entry in the command table, as [`resolve_name`] finds it.
    #[must_use]
    pub fn spec(&self) -> Option<&'static CommandSpec> {
        self.1.or_else(|| resolve_name(self.args()))
    }

    /// Copies a request that was parsed as this call.
    #[must_use]
    pub fn of_script(args: Args<'_>, call: &ScriptCall<'_>) -> Self {
        let cell = Cell::new(OwnedArgs::new(args), |owned| {
            Ok(Command::Atomic(AtomicCommand::Script(call.with_args(owned.args()))))
        });
        Self(cell, None)
    }

    /// The words of the request.
    #[must_use]
    pub fn args(&self) -> Args<'_> {
        self.0.borrow_owner().args()
    }

    /// The command.
    ///
    /// # Errors
    /// The request is invalid.
    pub fn command(&self) -> Result<&Command<'_>, &CommandError> {
        self.0.borrow_dependent().as_ref()
    }

    /// Its memory, if the command refers to each word once.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let owned = self.0.borrow_owner();
        Self::EMPTY_BYTES + owned.held_bytes() + owned.args().len() * size_of::<&[u8]>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copied_script_call_equals_a_parsed_one() {
        let sha = "a".repeat(40);
        for line in ["EVAL code 1 key a b", &format!("EVALSHA_RO {sha} 0"), "FCALL f 2 k l"] {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let parsed = OwnedCommand::parse(Args::from(&words), UnixMillis::default());
            let Ok(Command::Atomic(AtomicCommand::Script(call))) = parsed.command() else {
                panic!("{line} is a call");
            };
            let copied = OwnedCommand::of_script(parsed.args(), call);
            assert_eq!((copied.args(), copied.command()), (Args::from(&words), parsed.command()));
        }
    }
}
