//! Snapshot installation: receives Raft snapshots, at most one for each replica.
//!
//! Invariant: the messages of one snapshot are installed in order, each once. An incomplete snapshot is
//! dropped if no message arrives within [`PIECE_TIMEOUT`].

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::ReplicaId;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use crate::raft::Vote;
use crate::state_machine::{Corrupt, SnapshotInstaller};

/// Timeout for the next message of a snapshot. It is longer than the sender's timeout for a response.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

/// The incoming snapshots.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    incoming: Mutex<HashMap<ReplicaId, IncomingSnapshot>>,
    /// The latest session number. Numbers are unique, so that a late message cannot join another sender's
    /// snapshot.
    last_session: AtomicU64,
}

/// An incoming snapshot, incomplete or complete.
pub(crate) struct IncomingSnapshot {
    session: u64,
    /// Number of the expected message.
    next_number: u64,
    pub(crate) vote: Vote,
    pub(crate) installer: Box<dyn SnapshotInstaller>,
    last_received: Instant,
    /// Stops the snapshot's watcher. Otherwise snapshots in quick succession would leave as many watchers
    /// behind.
    stop_token: CancellationToken,
    _stop_guard: DropGuard,
}

impl SnapshotReceiver {
    /// Starts a snapshot for a replica and drops an incomplete one. The caller must also run [`Self::watch`].
    pub(crate) fn open(
        &self,
        replica: ReplicaId,
        vote: Vote,
        installer: Box<dyn SnapshotInstaller>,
    ) -> u64 {
        let session = self.last_session.fetch_add(1, Ordering::Relaxed) + 1;
        let stop_token = CancellationToken::new();
        let _stop_guard = stop_token.clone().drop_guard();
        let last_received = Instant::now();
        let snapshot = IncomingSnapshot {
            session,
            next_number: 0,
            vote,
            installer,
            last_received,
            stop_token,
            _stop_guard,
        };
        self.incoming.lock().insert(replica, snapshot);
        session
    }

    /// Installs a message. Returns true if it was the expected message and valid.
    pub(crate) fn receive_message(
        &self,
        replica: ReplicaId,
        session: u64,
        number: u64,
        install: impl FnOnce(&mut dyn SnapshotInstaller) -> Result<(), Corrupt>,
    ) -> bool {
        let mut incoming = self.incoming.lock();
        let Some(snapshot) = incoming.get_mut(&replica) else { return false };
        if (snapshot.session, snapshot.next_number) != (session, number) {
            return false;
        }
        snapshot.next_number += 1;
        snapshot.last_received = Instant::now();
        let installed = install(&mut *snapshot.installer);
        if let Err(error) = installed {
            warn!(%replica, %error, "snapshot installation failed");
            incoming.remove(&replica);
        }
        installed.is_ok()
    }

    /// Removes and returns the snapshot if it is complete.
    pub(crate) fn close(
        &self,
        replica: ReplicaId,
        session: u64,
        count: u64,
    ) -> Option<IncomingSnapshot> {
        let mut incoming = self.incoming.lock();
        let is_complete = |snapshot: &IncomingSnapshot| {
            (snapshot.session, snapshot.next_number) == (session, count)
                && snapshot.installer.backlog().is_none()
        };
        if !incoming.get(&replica).is_some_and(is_complete) {
            return None;
        }
        incoming.remove(&replica)
    }

    /// Drops the incoming snapshot of a replica.
    pub(crate) fn discard(&self, replica: ReplicaId) {
        self.incoming.lock().remove(&replica);
    }

    /// Waits until the snapshot is removed, and drops it if its next message times out.
    pub(crate) async fn watch(&self, replica: ReplicaId, session: u64) {
        while let Some((deadline, stop_token)) = self.next_deadline(replica, session) {
            tokio::select! {
                biased;
                () = stop_token.cancelled() => return,
                () = sleep_until(deadline) => {}
            }
        }
    }

    /// The deadline of the next message, and a token that is cancelled when the snapshot is removed. `None`
    /// if the snapshot was removed, or has timed out and is dropped by this call.
    fn next_deadline(
        &self,
        replica: ReplicaId,
        session: u64,
    ) -> Option<(Instant, CancellationToken)> {
        let mut incoming = self.incoming.lock();
        let snapshot = incoming.get(&replica).filter(|snapshot| snapshot.session == session)?;
        let deadline = snapshot.last_received + PIECE_TIMEOUT;
        if Instant::now() < deadline {
            return Some((deadline, snapshot.stop_token.clone()));
        }
        info!(%replica, messages = snapshot.next_number, "snapshot installation aborted: the sender timed out");
        incoming.remove(&replica);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Weak};

    use tokio::time::advance;

    use super::*;

    const REPLICA: ReplicaId = ReplicaId::new(7);

    /// A state that lives as long as its token.
    struct TestInstaller(
        #[expect(dead_code, reason = "keeps a reference that the test counts")] Arc<()>,
    );

    impl SnapshotInstaller for TestInstaller {
        fn install_piece(&mut self, _: u64, piece: &[u8]) -> Result<(), Corrupt> {
            if piece == b"corrupt" { Err(Corrupt("piece")) } else { Ok(()) }
        }

        fn install_entry(&mut self, _: u64, _: &[u8]) -> Result<(), Corrupt> {
            Ok(())
        }

        fn finish(self: Box<Self>, _: u64) {}
    }

    fn receive(snapshots: &SnapshotReceiver, session: u64, number: u64, piece: &[u8]) -> bool {
        snapshots
            .receive_message(REPLICA, session, number, |install| install.install_piece(1, piece))
    }

    /// Opens a snapshot and runs its watcher. The returned pointer is valid as long as the state; the watcher
    /// holds `watcher_token`.
    fn open(snapshots: &Arc<SnapshotReceiver>, watcher_token: &Arc<()>) -> (u64, Weak<()>) {
        let token = Arc::new(());
        let state = Arc::downgrade(&token);
        let vote = Vote::new_committed(1, REPLICA);
        let session = snapshots.open(REPLICA, vote, Box::new(TestInstaller(token)));
        let (watched, watcher_token) = (Arc::clone(snapshots), Arc::clone(watcher_token));
        tokio::spawn(async move {
            watched.watch(REPLICA, session).await;
            drop(watcher_token);
        });
        (session, state)
    }

    fn exists(state: &Weak<()>) -> bool {
        state.strong_count() > 0
    }

    async fn advance_time(time: Duration) {
        // The first yield lets the watcher sleep, the second lets it act.
        tokio::task::yield_now().await;
        advance(time).await;
        tokio::task::yield_now().await;
    }

    #[tokio::test(start_paused = true)]
    async fn an_incomplete_snapshot_is_dropped_after_a_timeout() {
        let (snapshots, watcher_token) = (Arc::new(SnapshotReceiver::default()), Arc::default());
        let (session, state) = open(&snapshots, &watcher_token);
        for number in 0..3 {
            advance_time(PIECE_TIMEOUT - Duration::from_millis(1)).await;
            assert!(receive(&snapshots, session, number, b"piece"), "not timed out yet");
        }
        advance_time(PIECE_TIMEOUT - Duration::from_millis(1)).await;
        assert!(exists(&state));
        advance_time(Duration::from_millis(2)).await;
        assert!(!exists(&state), "the snapshot must time out without a new one");
        assert!(!receive(&snapshots, session, 3, b"piece"));
        assert!(snapshots.close(REPLICA, session, 3).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_of_an_older_snapshot_does_not_drop_a_newer_one() {
        let (snapshots, watcher_token) = (Arc::new(SnapshotReceiver::default()), Arc::default());
        let (first, old) = open(&snapshots, &watcher_token);
        advance_time(PIECE_TIMEOUT / 2).await;
        let (second, new) = open(&snapshots, &watcher_token);
        assert!(!exists(&old) && exists(&new));
        advance_time(PIECE_TIMEOUT / 2 + Duration::from_millis(1)).await;
        assert!(exists(&new), "only half of the timeout has passed");
        assert_eq!(
            Arc::strong_count(&watcher_token),
            2,
            "the watcher of the older snapshot must end"
        );
        assert!(!receive(&snapshots, first, 0, b"piece"));
        assert!(receive(&snapshots, second, 0, b"piece"));
        advance_time(PIECE_TIMEOUT + Duration::from_millis(1)).await;
        assert!(!exists(&new));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_complete_snapshot_is_returned() {
        let (snapshots, watcher_token) = (Arc::new(SnapshotReceiver::default()), Arc::default());
        let (session, state) = open(&snapshots, &watcher_token);
        assert!(!receive(&snapshots, session, 1, b"piece"), "the first piece is missing");
        assert!(receive(&snapshots, session, 0, b"piece"));
        assert!(!receive(&snapshots, session, 0, b"piece"), "duplicate piece");
        assert!(snapshots.close(REPLICA, session, 2).is_none());
        let snapshot = snapshots.close(REPLICA, session, 1).expect("the snapshot is complete");
        advance_time(2 * PIECE_TIMEOUT).await;
        assert!(exists(&state), "a complete snapshot must not time out");
        drop(snapshot);

        let (session, state) = open(&snapshots, &watcher_token);
        assert!(!receive(&snapshots, session, 0, b"corrupt"));
        assert!(!exists(&state));
    }
}
