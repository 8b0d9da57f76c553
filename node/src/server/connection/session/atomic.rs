//! Requests of a session that a leader evaluates: scripts, and whole transactions.

use std::ops::Range;
use std::sync::Arc;

use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::AtomicCommand;
use scatterhoard_resp::Args;

use super::Session;
use crate::server::dispatch::batch::{BatchRequest, Queued};
use crate::server::execute::job_request::JobRequest;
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
            self.finish_batch(buffer).await;
        }
        let user = ScriptUser::of(self.control.core(), self.control.client());
        let request = JobRequest::of_atomic(self.control.core(), (args, command), user).await;
        if range.len() >= PREFAULT_BYTES_MIN {
            self.begin_batch();
        }
        let request = match request {
            Ok(request) => request,
            Err(error) => return self.batch.put_rejection(range, &error),
        };
        if self.add_atomic(&request, range, buffer).await {
            return;
        }
        self.control.log_slow_commands(buffer);
        self.control.publish_command();
        let before = self.out.len();
        let executor = self.executor();
        Box::pin(executor.serve_atomic(request, &mut self.out)).await;
        self.control.count_error_reply(&self.out[before..]);
        self.control.count_call_error(args, &self.out[before..]);
        self.drop_suppressed(before);
        self.begin_batch();
    }

    /// Adds a request to the batch, or to the next one. Returns false if it has to be served alone.
    pub(super) async fn add_atomic(
        &mut self,
        request: &Arc<JobRequest>,
        range: Range<usize>,
        buffer: &[u8],
    ) -> bool {
        let request = BatchRequest::Atomic(request);
        matches!(self.batch.add(request, range.clone()), Queued::Added)
            || self.add_to_next_batch(request, range, buffer).await
    }
}
