//! The command line beyond its arguments: variables, hidden passwords, completions and man pages.

pub(crate) mod generated;
pub(crate) mod passwords;
pub(crate) mod unknown_variables;
pub(crate) mod variables;
