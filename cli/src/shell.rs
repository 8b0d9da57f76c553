//! The command line beyond its arguments: variables, deprecated subcommands, completions and man pages.

pub(crate) mod deprecated;
pub(crate) mod generated;
pub(crate) mod unknown_variables;
pub(crate) mod variables;
