//! Installs a snapshot in the store of a partition, slot by slot.
//!
//! A long entry among its parts is rehearsed on another thread, or executed in slices. Later parts wait in a backlog meanwhile. They are few,
//! because the sender gets no response until the backlog is empty.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use scatterhoard_replication::{Corrupt, SnapshotInstaller};
use scatterhoard_store::{EventFilter, SnapshotInstall};

use super::state_machine::PartitionStateMachine;

const DROPPED: Corrupt = Corrupt("snapshot, which was dropped");

pub(super) struct ReceivedSnapshot {
    installation: Arc<Mutex<Installation>>,
    /// Installs the backlog, while somebody waits for that.
    worker: Option<Shared<BoxFuture<'static, Result<(), Corrupt>>>>,
}

struct Installation {
    state_machine: Arc<PartitionStateMachine>,
    install: SnapshotInstall,
    /// A part is removed after it was installed.
    backlog: VecDeque<Part>,
}

#[derive(Clone)]
enum Part {
    Piece(u64, Bytes),
    Entry(u64, Bytes),
}

impl ReceivedSnapshot {
    pub(super) fn new(state_machine: Arc<PartitionStateMachine>, install: SnapshotInstall) -> Self {
        let installation = Installation { state_machine, install, backlog: VecDeque::new() };
        Self { installation: Arc::new(Mutex::new(installation)), worker: None }
    }
}

impl Installation {
    fn install_piece(&mut self, index: u64, piece: &[u8]) -> Result<(), Corrupt> {
        let mut store = self.state_machine.store.lock();
        let installed = store.install_piece(&mut self.install, index, piece);
        let newest = index.max(self.install.newest_index());
        self.state_machine.installed_index.fetch_max(newest, Ordering::Relaxed);
        self.state_machine.memory.update(&store);
        if store.may_reclaim() {
            self.state_machine.sweeper.wake();
        }
        installed.map_err(|_| Corrupt("piece of a partition's snapshot"))
    }

    /// Installs an entry, or returns the work to wait for before the next attempt.
    fn install_entry(
        &mut self,
        index: u64,
        entry: &Bytes,
    ) -> Result<Option<BoxFuture<'static, ()>>, Corrupt> {
        let (mut store, install) = (self.state_machine.store.lock(), Some(&self.install));
        if store.needs_compression_pause() {
            return Ok(Some(self.state_machine.pause_between_slices()));
        }
        if let Some(rehearsal) = store.plan_rehearsal((index, entry), install, EventFilter::default)
        {
            return Ok(Some(self.state_machine.rehearse(rehearsal, entry.clone())));
        }
        if store.execute_slice(index, entry, install) {
            return Ok(Some(self.state_machine.pause_between_slices()));
        }
        let applied = store.install_entry(&mut self.install, index, entry);
        self.state_machine.memory.update(&store);
        applied.map(|()| None).map_err(|_| Corrupt("entry of a partition's log"))
    }
}

/// Installs parts until none is left. Stops if the snapshot is dropped: another one may have begun.
async fn install_backlog(installation: Weak<Mutex<Installation>>) -> Result<(), Corrupt> {
    loop {
        let work = {
            let installation = installation.upgrade().ok_or(DROPPED)?;
            let mut installation = installation.lock();
            let work = match installation.backlog[0].clone() {
                Part::Piece(index, piece) => {
                    installation.install_piece(index, &piece).map(|()| None)?
                }
                Part::Entry(index, entry) => installation.install_entry(index, &entry)?,
            };
            if work.is_none() {
                installation.backlog.pop_front();
            }
            if installation.backlog.is_empty() {
                return Ok(());
            }
            work
        };
        match work {
            Some(work) => work.await,
            None => tokio::task::coop::consume_budget().await,
        }
    }
}

impl SnapshotInstaller for ReceivedSnapshot {
    fn install_piece(&mut self, index: u64, piece: &[u8]) -> Result<(), Corrupt> {
        let mut installation = self.installation.lock();
        if installation.backlog.is_empty() {
            return installation.install_piece(index, piece);
        }
        installation.backlog.push_back(Part::Piece(index, Bytes::copy_from_slice(piece)));
        Ok(())
    }

    fn install_entry(&mut self, index: u64, payload: &[u8]) -> Result<(), Corrupt> {
        let payload = Bytes::copy_from_slice(payload);
        let mut installation = self.installation.lock();
        if installation.backlog.is_empty() {
            if installation.install_entry(index, &payload)?.is_none() {
                return Ok(());
            }
            self.worker =
                Some(install_backlog(Arc::downgrade(&self.installation)).boxed().shared());
        }
        installation.backlog.push_back(Part::Entry(index, payload));
        Ok(())
    }

    fn backlog(&self) -> Option<BoxFuture<'static, Result<(), Corrupt>>> {
        let has_backlog = !self.installation.lock().backlog.is_empty();
        self.worker.clone().filter(|_| has_backlog).map(FutureExt::boxed)
    }

    fn finish(self: Box<Self>, index: u64) {
        let Installation { state_machine, install, backlog } = &mut *self.installation.lock();
        assert!(backlog.is_empty(), "a snapshot with a backlog is not complete");
        let mut store = state_machine.store.lock();
        store.finish_install(std::mem::take(install), index);
        state_machine.memory.update(&store);
        // The clock has advanced: without this, newly expired keys would stay until the next entry.
        if store.may_reclaim() {
            state_machine.sweeper.wake();
        }
        drop(store);
        state_machine.listener.snapshot_installed();
        state_machine.stats.count_snapshot();
    }
}
