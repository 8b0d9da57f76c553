//! `WAITAOF` outside of transactions, and `HOARD.WRITTEN`: the connection is watched while the client waits.

use std::pin::pin;
use std::sync::Arc;

use scatterhoard_command::{DiskWait, QueueCommand, UnblockMode};
use scatterhoard_resp::Encoder;

use super::{NextAction, Session};
use crate::server::clients::Signal;
use crate::server::commands::persistence::disk_wait::{self, Waiter};
use crate::server::commands::rows::BucketReader;

impl Session {
    pub(super) async fn serve_disk_wait(&mut self, wait: DiskWait) -> NextAction {
        let core = Arc::clone(self.control.core());
        let mut waiter = Waiter::new(&core, self.control.origin(), wait, self.control.writes);
        let Some(end) = self.block_during(waiter.wait()).await else { return NextAction::Close };
        if end == UnblockMode::Timeout {
            self.control.writes = waiter.writes_after();
            let mut reply = Encoder::new(&mut self.out, self.control.protocol());
            disk_wait::put_reply(&core, wait, waiter.counts(), &mut reply);
        }
        self.control.count_error_reply(&self.out);
        NextAction::Continue
    }

    pub(super) async fn serve_queue_wait(&mut self, wait: QueueCommand<'_>) -> NextAction {
        let reader = BucketReader::new(self.control.core(), self.control.context());
        let protocol = self.control.protocol();
        let mut reply = Vec::new();
        let end =
            self.block_during(reader.serve(wait, &mut Encoder::new(&mut reply, protocol))).await;
        match end {
            None => return NextAction::Close,
            Some(UnblockMode::Timeout) if reply.is_empty() => {
                reader.put_timeout(&mut Encoder::new(&mut self.out, protocol));
            }
            Some(_) => self.out.append(&mut reply),
        }
        self.control.count_error_reply(&self.out);
        NextAction::Continue
    }

    /// Returns `None` if the client has gone. The caller replies, except after [`UnblockMode::Error`].
    async fn block_during(&mut self, waiting: impl Future<Output = ()>) -> Option<UnblockMode> {
        let client = Arc::clone(self.control.client());
        let mut signals = client.begin_blocking();
        client.set_blocked(true);
        let mut waiting = pin!(waiting);
        let end = loop {
            tokio::select! {
                biased;
                () = &mut waiting => break Some(UnblockMode::Timeout),
                signal = signals.recv() => if let Some(Signal::Unblock(mode)) = signal {
                    break Some(mode);
                },
                () = self.socket.queue_until_closed() => break None,
                () = self.control.wait_for_pushes() => if self.flush().await.is_err() {
                    break None;
                },
            }
        };
        client.end_blocking();
        // The wait does not count as the duration of a command.
        self.control.begin_batch(0);
        if end == Some(UnblockMode::Error) {
            let mut reply = Encoder::new(&mut self.out, self.control.protocol());
            reply.error("UNBLOCKED", "client unblocked via CLIENT UNBLOCK");
        }
        end
    }
}
