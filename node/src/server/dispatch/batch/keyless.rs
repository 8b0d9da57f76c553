//! Commands without keys. They join a batch that has to wait anyway, so that they do not cost another round.
//!
//! `PUBLISH` is sent when all earlier commands have replies. A later script or transaction that publishes is rolled
//! back, and retried after it. `PING`, `WAIT` and their like only keep their place among the replies.

use std::ops::Range;

use scatterhoard_command::{Command, SessionCommand};
use scatterhoard_ring::Slot;

use super::{Batch, Intake, PartKind, Queued, Role};
use crate::outcome::ReplyKind;
use crate::partition::routing_table::RoutingTable;
use crate::server::execute::job_request::Request;
use crate::server::execute::result::Message;
use crate::server::execute::run::{Execution, Run};
use crate::server::request::reads_partition;

/// A longer message is not worth its copy.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

impl Batch {
    #[inline(never)]
    pub(super) fn add_keyless(
        &mut self,
        routes: &RoutingTable,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Queued {
        let Request::Command(_, command) = request else { return Queued::Alone };
        let is_waiting = self.must_wait && self.runs.len() + self.lanes.len() > 0;
        // A job would wait for the writes of other clients.
        let has_writes =
            self.runs.iter().any(Run::has_work) || self.lanes.iter().any(|it| it.has_writes);
        match *command {
            Command::Session(SessionCommand::Publish { kind, channel, message })
                if self.role == Role::Session
                    && is_waiting
                    && position.len() <= MESSAGE_BYTES_MAX =>
            {
                let (channel, payload) = (channel.to_vec(), message.to_vec());
                self.messages.push_back(Message { kind, channel, payload });
                self.round.writes_bytes += position.len();
                self.round.context.follows_message = true;
                if self.first_intake() != Intake::AnyPartition {
                    self.intake = Intake::Nothing;
                }
                self.push(position, PartKind::Message)
            }
            _ if reads_partition(command)
                && !self.database.is_sharded()
                && (has_writes || self.role != Role::Session) =>
            {
                self.route(routes, Slot::FIRST, Execution::Evaluated, request, position)
            }
            _ => {
                self.round.tries_count = 0;
                Queued::Alone
            }
        }
    }

    /// Adds the reply to a command that the session has served and counted.
    pub(crate) fn put_served(&mut self, position: Range<usize>, reply: &[u8]) {
        self.round.ready.extend_from_slice(reply);
        self.push_ready(position, PartKind::Ready, ReplyKind::Value);
    }
}
