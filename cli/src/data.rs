//! Commands that move data into and out of a cluster, or check it: backup, restore, import, export and check.

pub(crate) mod backup;
pub(crate) mod check;
pub(crate) mod export;
pub(crate) mod large_file;
pub(crate) mod transfer;
