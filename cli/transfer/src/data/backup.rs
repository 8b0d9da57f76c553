//! Backups: `hoard backup`, `hoard restore`, and the check of a backup.
//!
//! A backup is a `folder` with the data file of each partition, as its leader has sent it, and a `manifest`. Each file
//! is exact at one index of its log; different files have different times.
//!
//! - The manifest is written last, and assigns each slot to exactly one file. Otherwise an aborted backup, or one during a
//!   reshape, would look complete.
//! - A restore loads one file at a time into a store, and sends its `keys` as commands. So the target may have any size
//!   and hash seed. It first loads all files once, so that a damaged backup changes nothing.
//! - Pending writes are listed, but not restored: those that have reached their database since would be written twice.

mod checksum;
mod contents;
mod create;
mod database_settings;
mod destination;
mod folder;
mod keys;
mod manifest;
mod node;
mod restore;
mod users;

pub use self::contents::check;
pub use self::create::run as create;
pub use self::folder::is_backup;
pub use self::restore::run as restore;
