//! Reads and writes: their declarations, arguments, descriptions and replies, and the execution of those that are not
//! specific to one type of value. [`crate::types`] executes the others.

pub(crate) mod description;
pub(crate) mod generic;
pub(crate) mod inspect;
pub(crate) mod key_move;
pub(crate) mod keys;
pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod lookup;
pub(crate) mod op;
pub(crate) mod packed;
pub(crate) mod pending;
pub(crate) mod read;
pub(crate) mod reply;
pub(crate) mod restore;
pub(crate) mod scan;
pub(crate) mod write;
