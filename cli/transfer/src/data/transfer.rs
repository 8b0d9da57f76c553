//! Transfer of keys into a cluster: `hoard import`.
//!
//! A source reads keys, and passes them to the `sink` in the forms of `record`. The sink knows nothing about their
//! origin, and writes them with ordinary commands, so the nodes of the target may have any release. Sources are a running
//! server (`source`), the files of one (`file`), and backups. Each key that the source has from the start to the end is
//! either written or listed in the `report`; otherwise the transfer fails. `follow` also copies later changes, and
//! `verify` compares both sides.

pub(crate) mod connection;
mod destination;
pub mod endpoint;
pub(crate) mod failure;
mod file;
mod follow;
mod import;
mod key_scan;
mod key_writer;
pub(crate) mod location;
mod parts;
mod primaries;
pub(crate) mod record;
mod refusals;
pub(crate) mod reply;
pub(crate) mod report;
mod routes;
mod scope;
pub(crate) mod server_info;
mod sink;
mod source;
mod target;
mod verify;

pub use self::file::takeover;
pub use self::import::run as import;
pub(crate) use self::key_writer::{KeyWriter, Route};
pub(crate) use self::target::{CopyPlan, Target};
