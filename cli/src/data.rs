//! Commands that move data into and out of a cluster, or check it: backup, restore, import, export and check.

pub(crate) mod check;
mod options;

pub(crate) use scatterhoard_transfer::data::{backup, export, transfer};
