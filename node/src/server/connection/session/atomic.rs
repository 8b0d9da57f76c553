//! Requests of a session that a leader evaluates: scripts, and whole transactions.

use std::ops::Range;
use std::sync::Arc;

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::AtomicCommand;
use scatterhoard_resp::Args;

use super::Session;
use crate::server::dispatch::batch::Queued;
use crate::server::execute::job_request::{JobRequest, Request};
use crate::server::execute::script_user::ScriptUser;

impl Session {
    /// Serves a script, or one of the commands with which nodes send transactions.
    pub(super) async fn serve_atomic(
        &mut self,
        (args, command): (Args<'_>, &AtomicCommand<'_>),
        range: Range<usize>,
        buffer: &[u8],
    ) {
        if range.len() >= PREFAULT_BYTES_MIN {
            // Earlier writes do not wait for its copy.
            Box::pin(self.finish_batch(buffer)).await;
        }
        let user = ScriptUser::of(self.control.core(), self.control.client());
        let request = JobRequest::of_atomic(self.control.core(), (args, command), user).await;
        if range.len() >= PREFAULT_BYTES_MIN {
            self.begin_batch();
        }
        match request {
            Ok(request) => self.add_atomic(&request, range, buffer).await,
            Err(error) => _ = self.batch.put_rejection(range, &error),
        }
    }

    /// Adds a request to the batch, or to the next one.
    pub(super) async fn add_atomic(
        &mut self,
        request: &Arc<JobRequest>,
        range: Range<usize>,
        buffer: &[u8],
    ) {
        let request = Request::Atomic(request);
        if self.batch.add(request, range.clone()) == Queued::FinishFirst {
            Box::pin(self.add_to_next_batch(request, range, buffer)).await;
        }
    }
}
