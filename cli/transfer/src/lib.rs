//! The commands of `hoard` that move [`data`] into and out of a cluster, without their command line.
//!
//! Each command gets its [`options`], prints its progress and its result, and returns an exit code. An error is a message
//! for the user. The other commands share the connections in [`remote`], and the [`output`].

pub mod data;
pub mod options;
pub mod output;
pub mod remote;
mod suspension;

use std::io::Write as _;
use std::process::ExitCode;

use scatterhoard_node::settings::units;

/// Exit code for an invalid command line or configuration.
pub const EXIT_USAGE: u8 = 2;

/// Prints to stdout, without control characters. Errors are ignored, because a closed pipe is not a failure.
pub fn print_text(text: &str) {
    let _unread = std::io::stdout().write_all(output::terminal::plain_text(text).as_bytes());
}

/// Prints an error in the options.
fn usage_error(error: &anyhow::Error) -> ExitCode {
    eprintln!("hoard: {error:#} (try --help)");
    EXIT_USAGE.into()
}
