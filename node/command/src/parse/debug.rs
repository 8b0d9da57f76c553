//! `DEBUG …`.

use super::{Parsed, Request, container, help, server, table};
use crate::error::printable;
use crate::{ServerCommand, number};

/// Longer than any error that a test of a client may imitate.
const ERROR_CHARS_MAX: usize = 1024;

table! { Server;
    debug(container) [Admin NoScript Loading Stale] "1.0.0" "Commands for tests" {
        error "string" [Admin NoScript Loading Stale] "3.0.0" "Replies with this error";
        sleep "seconds" [Admin NoScript Loading Stale] "1.0.0" "Replies after a delay";
        help [Admin NoScript Loading Stale] "5.0.0" "Prints this help";
    };
}

fn error(request: Request<'_>) -> Parsed<'_> {
    server(ServerCommand::DebugError(printable(request.word(2), ERROR_CHARS_MAX)))
}

/// An invalid or negative number becomes 0, like with `strtod` in Redis.
fn sleep(request: Request<'_>) -> Parsed<'_> {
    let seconds = number::float(request.word(2)).unwrap_or(0.0);
    // The cast saturates, and the result is below 2^63 as documented.
    let duration_ms = ((seconds * 1_000.0).round() as u64).min(i64::MAX as u64);
    server(ServerCommand::DebugSleep { duration_ms })
}
