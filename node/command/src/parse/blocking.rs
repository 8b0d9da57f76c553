//! Timeouts of blocking commands.
//!
//! A blocking command parses to one attempt that does not block, which is its whole effect in a script or a
//! transaction. A session asks for the timeout separately.

use scatterhoard_resp::Args;
use scatterhoard_store::UnixMillis;

use super::{Request, stream_reads::StreamsRequest};
use crate::{CommandError, CommandSpec, number};

/// Maximum time for which a command blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockTimeout {
    /// No limit.
    Never,
    /// This number of milliseconds: `[1, 2^63)`.
    AfterMillis(u64),
}

impl CommandSpec {
    /// The timeout of a request for this command. `None` if the request does not block or is invalid.
    #[must_use]
    pub fn block_timeout(&'static self, args: Args<'_>) -> Option<BlockTimeout> {
        if !self.is_blocking() || !self.accepts(args.len()) {
            return None;
        }
        let request = Request { args, now: UnixMillis::default(), spec: self };
        (self.parser)(request).ok()?;
        match self.reads_streams() {
            true => StreamsRequest::parse(request).ok()?.timeout,
            false => request.block_timeout().ok(),
        }
    }
}

impl Request<'_> {
    /// Parses the timeout of a blocking command.
    pub(super) fn block_timeout(self) -> Result<BlockTimeout, CommandError> {
        let index = match self.spec.name {
            "blmpop" | "bzmpop" => 1,
            _ => self.len() - 1,
        };
        let seconds = number::float_in_range(self.word(index))
            .ok_or(CommandError::Argument("timeout is not a float or out of range"))?;
        // Rounds up, so that a short timeout does not become an unlimited one.
        let millis = (seconds * 1_000.0).ceil();
        if millis < 0.0 {
            return Err(CommandError::TimeoutNegative);
        }
        self.timeout_of(millis as u64)
    }

    /// Checks the range of a timeout. 0 is no limit.
    pub(super) fn timeout_of(self, millis: u64) -> Result<BlockTimeout, CommandError> {
        match millis {
            0 => Ok(BlockTimeout::Never),
            millis if millis.saturating_add(self.now.millis()) <= i64::MAX as u64 => {
                Ok(BlockTimeout::AfterMillis(millis))
            }
            _ => Err(CommandError::Argument("timeout is out of range")),
        }
    }
}
