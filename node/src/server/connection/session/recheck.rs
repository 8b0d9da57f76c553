//! Commands that wait before they run. The rules of their user may change meanwhile, so they are checked again.

use std::ops::Range;

use scatterhoard_command::{Command, CommandError, encode_error};
use scatterhoard_resp::{Args, Encoder};

use super::{NextAction, Session};
use crate::users;

impl Session {
    /// Sends the earlier replies, and waits until a command may run. Returns an action if it must not run after all.
    pub(super) async fn pause(
        &mut self,
        (args, command): (Args<'_>, &Command<'_>),
        range: Range<usize>,
        buffer: &[u8],
    ) -> Option<NextAction> {
        self.control.publish_command();
        self.finish_batch(buffer).await;
        if self.flush().await.is_err() {
            return Some(NextAction::Close);
        }
        self.control.pause(command).await;
        self.begin_batch();
        let error = self.authorize_again(args).err()?;
        self.reject(args, range, &error);
        Some(NextAction::Continue)
    }

    pub(super) fn authorize_again(&self, args: Args<'_>) -> Result<(), CommandError> {
        self.control.client().authorize_again(self.control.core(), args, users::Context::TopLevel)
    }

    /// Writes the error and returns true if a request is no longer allowed.
    pub(super) fn put_denial(&mut self, args: Args<'_>) -> bool {
        let (Err(error), start) = (self.authorize_again(args), self.out.len()) else {
            return false;
        };
        encode_error(&mut Encoder::new(&mut self.out, self.control.protocol()), &error);
        self.control.count_error_reply(&self.out[start..]);
        true
    }
}
