//! The command line beyond its arguments: variables, completions and man pages.

pub(crate) mod generated;
pub(crate) mod unknown_variables;
pub(crate) mod variables;
