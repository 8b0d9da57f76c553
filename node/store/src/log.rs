//! The log of a partition: the encoding of its entries and steps, and the state that belongs to a log and not to keys.

pub(crate) mod codec;
pub(crate) mod entry;
pub(crate) mod log_switch;
pub(crate) mod receipts;
pub(crate) mod reshape;
pub(crate) mod step_class;
pub(crate) mod time;
pub(crate) mod undecided;
pub(crate) mod unlogged;
pub(crate) mod version;
pub(crate) mod write_codec;
