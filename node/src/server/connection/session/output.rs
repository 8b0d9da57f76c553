//! The reply buffer of a session: sends replies and pushes in their order, and closes the connection.

use std::io::{self, ErrorKind};

use super::{Session, Until};
use crate::server::buffer::IDLE_BYTES_MAX;

impl Session {
    /// Pushes are sent after the replies to all earlier reads. If a client received the invalidation of a key
    /// first and its old value later, it would cache that value forever.
    pub(super) fn put_pushes(&mut self) {
        debug_assert!(self.batch.is_empty(), "all commands of the batch have replies");
        self.control.client().outbox.drain(self.control.protocol(), &mut self.out);
    }

    /// Returns true if pub/sub has work for the next flush.
    pub(super) fn has_messages(&self) -> bool {
        self.control.must_sync_subscriptions()
            || self.control.client().subscriber.queued_bytes() > 0
    }

    /// Sends the replies and the pending pushes.
    pub(super) fn flush(&mut self) -> impl Future<Output = io::Result<()>> {
        self.flush_until(Until::Sent)
    }

    pub(super) async fn flush_until(&mut self, until: Until) -> io::Result<()> {
        if self.control.must_sync_subscriptions() {
            self.update_share()?;
            Box::pin(self.control.sync_subscriptions()).await;
        }
        self.put_pushes();
        let mut left_bytes = self.control.client().subscriber.queued_bytes();
        // Messages count against the limit of their subscriber until they are sent.
        let until = if left_bytes > 0 { Until::Sent } else { until };
        loop {
            let subscriber = &self.control.client().subscriber;
            let taken = subscriber.drain_slice(left_bytes, self.control.protocol(), &mut self.out);
            left_bytes -= taken.ok_or(ErrorKind::OutOfMemory)?;
            self.write_out(until).await?;
            if left_bytes == 0 {
                return Ok(());
            }
            self.control.core().clients.push_turns.wait().await;
        }
    }

    /// Sends the buffer, without further pushes.
    pub(super) async fn write_out(&mut self, until: Until) -> io::Result<()> {
        self.control.end_batch(self.out.len());
        let result = match self.socket.try_send(&self.out).await {
            Ok(None) => Ok(()),
            Ok(Some(written)) => Box::pin(self.write_slowly(written, until)).await,
            Err(error) => Err(error),
        };
        self.out.clear();
        self.control.client().subscriber.record_written();
        if self.out.capacity() > IDLE_BYTES_MAX {
            self.out = Vec::new();
        }
        if result.is_err() {
            // Nothing may follow the lost bytes. This kills the client, which ends the session at its next wait.
            self.control.client().subscriber.close();
            tokio::task::yield_now().await;
        }
        result
    }

    async fn write_slowly(&mut self, written: usize, until: Until) -> io::Result<()> {
        let out = std::mem::take(&mut self.out);
        self.update_share()?;
        self.socket.send_rest(out, written, until, self.control.limits().auth_state).await?;
        // The wait counts neither as the duration of a command nor as idle time.
        self.control.begin_batch(0);
        Ok(())
    }

    /// Frees the spare capacity for replies before a wait.
    pub(super) fn free_output(&mut self) {
        self.out.shrink_to_fit();
        self.batch.shrink_to_fit();
        if self.update_share().is_err() {
            self.control.client().killed.cancel();
        }
    }

    /// Closes the connection after the last flush.
    pub(super) async fn close(&mut self) {
        self.control.core().clients.push_turns.wait().await;
        Box::pin(self.socket.shutdown()).await;
    }
}
