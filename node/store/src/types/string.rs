//! Strings.

pub(crate) mod conditional;
pub(crate) mod lcs;
