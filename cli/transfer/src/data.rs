//! Backup, restore, import and export.

pub mod backup;
pub mod export;
pub(crate) mod large_file;
pub mod transfer;
