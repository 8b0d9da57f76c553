//! `WAITAOF` outside of transactions: the connection is watched while the client waits.

use std::pin::pin;
use std::sync::Arc;

use scatterhoard_command::{DiskWait, UnblockMode};
use scatterhoard_resp::Encoder;

use super::{NextAction, Session};
use crate::server::clients::Signal;
use crate::server::commands::persistence::disk_wait::{self, Waiter};

impl Session {
    pub(super) async fn serve_disk_wait(&mut self, wait: DiskWait) -> NextAction {
        let (core, client) = (Arc::clone(self.control.core()), Arc::clone(self.control.client()));
        let (mut waiter, mut signals) = (
            Waiter::new(&core, self.control.origin(), wait, self.control.writes),
            client.begin_blocking(),
        );
        client.set_blocked(true);
        let end = {
            let mut waiting = pin!(waiter.wait());
            loop {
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
            }
        };
        client.end_blocking();
        // The wait does not count as the duration of a command.
        self.control.begin_batch(0);
        let mut reply = Encoder::new(&mut self.out, self.control.protocol());
        match end {
            None => return NextAction::Close,
            Some(UnblockMode::Timeout) => {
                self.control.writes = waiter.writes_after();
                disk_wait::put_reply(&core, wait, waiter.counts(), &mut reply)
            }
            Some(UnblockMode::Error) => {
                reply.error("UNBLOCKED", "client unblocked via CLIENT UNBLOCK")
            }
        }
        self.control.count_error_reply(&self.out);
        NextAction::Continue
    }
}
