//! Appends the entries of a log to its current file, and syncs it.
//!
//! In the mode `always`, each write includes its sync. In the others, syncs run beside the writes, because in `everysec` a commit
//! waits for the write, and must not wait for the device. [`super::pacing`] decides when they begin.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::pacing::{self, NextSync, Syncing, Unsynced};
use super::{Failure, Writer};
use crate::copy::durability::Stage;
use crate::copy::format::Record;
use crate::copy::states::{Output, Tail};
use crate::copy::{DataFile, Interrupted};

impl Writer<'_> {
    /// Appends to the current file until the replica is closed.
    pub(super) async fn append_entries(&self) {
        let durability = &self.group.durability;
        // A file has one sync at a time, so only those of replaced files can precede it.
        let (sender, mut syncs) = mpsc::unbounded_channel();
        let writing = async move {
            let (mut synced_at, mut sync_at) = (Instant::now(), None);
            while !self.is_closed() {
                let appended = durability.appended.notified();
                let appended = durability.closed.run_until_cancelled(appended);
                match sync_at.take() {
                    Some(at) => drop(timeout_at(at, appended).await),
                    None => drop(appended.await),
                }
                self.resume().await;
                let mut output = durability.output.lock().await;
                self.flush(&mut output, self.syncing()).await;
                let is_wanted = durability.report().synced < durability.state.lock().wanted;
                if let Some(Tail { file, .. }) = output.tail().filter(|it| !it.file.is_synced()) {
                    let now = Instant::now();
                    let (since_sync, is_large) = (now - synced_at, file.has_much_unsynced());
                    match pacing::next_sync(Unsynced { since_sync, is_wanted, is_large }) {
                        NextSync::After(wait) => sync_at = Some(now + wait),
                        NextSync::Now => {
                            if let Some(sync) = file.begin_sync() {
                                synced_at = now;
                                let _receiver_outlives_the_sender = sender.send(sync);
                            }
                        }
                    }
                }
                drop(output);
                if let Some(pause) = pacing::pause_after_write(self.mode(), is_wanted) {
                    sleep(pause).await;
                }
            }
        };
        let syncing = async {
            while let Some(sync) = syncs.recv().await {
                if let Some(file) = sync.await.filter(|it| self.is_current(it)) {
                    self.publish(&file);
                }
                durability.appended.notify_one();
            }
        };
        tokio::join!(biased; writing, syncing);
    }

    fn syncing(&self) -> Syncing {
        let state = self.group.durability.state.lock();
        pacing::syncing(state.persistence.mode, state.is_alone)
    }

    fn is_current(&self, file: &Arc<DataFile>) -> bool {
        self.current.lock().as_ref().is_some_and(|it| Arc::ptr_eq(&it.file, file))
    }

    /// Writes the queued entries to the current file, if it gets entries, and reports its state.
    pub(super) async fn flush(&self, output: &mut Output, syncing: Syncing) {
        let durability = &self.group.durability;
        let Some(tail) = output.tail() else { return };
        let result = self.write_queued(tail, syncing).await;
        if syncing == Syncing::Now {
            self.publish(tail.file.listed());
        } else if let Some(written) = tail.file.written() {
            self.update_report(|it| it.written = Some(written));
            if durability.required_stage() == Some(Stage::Written) {
                self.group.log().record_synced(Some(written));
            }
        }
        if result.is_ok() && (!tail.file.is_synced() || self.needs_entries(tail.file.listed())) {
            return;
        }
        if matches!(result, Err(Failure::Interrupted(Interrupted::TooSlow))) {
            let path = self.folder.path(&tail.file.listed().name);
            warn!(path = %path.display(), "the disk is too slow for the writes; starting a new file. Use a faster disk, or the mode snapshot");
        }
        match result {
            Ok(()) => output.rest(),
            Err(Failure::Disk(_)) => output.fail(),
            Err(Failure::Interrupted(_)) => output.close(),
        }
        self.report_state(output);
        durability.requested.notify_one();
    }

    /// Writes the entries that are queued now.
    pub(super) async fn write_queued(
        &self,
        Tail { file, tap }: &mut Tail,
        syncing: Syncing,
    ) -> Result<(), Failure> {
        // Before the entries are taken: otherwise they might have been replaced, and their successors applied.
        let applied = self.group.durability.applier.applied().map_or(0, |it| it.index);
        let last = tap.last_index()?.unwrap_or(0);
        loop {
            let (entries, has_more) = tap.take(last)?;
            let applied = (!entries.is_empty()).then_some(Record::Applied(applied));
            let records = entries.into_iter().map(Record::Entry).chain(applied).collect();
            match syncing {
                Syncing::Later(thread) => file.write_unsynced(records, thread).await?,
                Syncing::Now if has_more => file.write(records).await?,
                Syncing::Now => file.write_and_sync(records).await?,
            }
            if !has_more {
                break;
            }
        }
        assert!(syncing != Syncing::Now || file.is_synced(), "the write includes its sync");
        if tap.last_index() != Ok(None) {
            self.group.durability.appended.notify_one();
        }
        Ok(())
    }
}
