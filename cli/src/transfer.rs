//! Transfer of keys into a cluster: `hoard import`.
//!
//! A source reads keys, and passes them to the [`sink`] in the forms of [`record`]. The sink knows nothing about their
//! origin, and writes them with ordinary commands, so the nodes of the target may have any release. The only source is
//! a running server ([`source`]). Each key that the source has from the start to the end is either written or listed
//! in the [`report`]; otherwise the transfer fails.

mod connection;
mod endpoint;
mod failure;
mod import;
mod record;
mod reply;
mod report;
mod server_info;
mod sink;
mod source;

pub(crate) use self::import::run as import;
