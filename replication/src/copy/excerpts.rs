//! Excerpts: the steps of an entry that another Raft group depends on, saved without the writes before them.
//!
//! In the mode `snapshot`, a sole replica writes without the log, so only a new snapshot could bring its file up to date.
//! Instead, the file gets the excerpts since its snapshot, in their order. Their effect *must not* depend on the state.
//!
//! Excerpts do not change the position of a file, so a recovery could prefer the file of another replica that lacks them.
//! They are therefore used only while no such file exists. Other groups log all writes, and append these to their files.

use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use scatterhoard_ring::{LogPosition, PersistenceMode};

use super::format::Record;
use super::open_file::OpenFile;
use crate::replica::{RaftReplica, position};

/// The excerpts that the current file lacks.
#[derive(Default)]
pub(super) struct Excerpts {
    /// True if the cluster version has them.
    pub(super) are_allowed: bool,
    unsaved: Vec<(LogPosition, Bytes)>,
    /// The last entry whose excerpt was not kept. A file needs that entry before it gets later excerpts.
    omitted: Option<LogPosition>,
}

impl Excerpts {
    /// Drops the excerpts of the entries that a file has.
    pub(super) fn record_synced(&mut self, end: Option<LogPosition>) {
        self.unsaved.retain(|(at, _)| Some(*at) > end);
    }

    /// The records for a file with this end. `None`: they would leave a gap.
    fn take_after(&mut self, end: LogPosition) -> Option<Vec<Record>> {
        self.record_synced(Some(end));
        let record = |(at, bytes): (LogPosition, Bytes)| Record::Excerpt(at.index, bytes);
        (self.omitted <= Some(end)).then(|| self.unsaved.drain(..).map(record).collect())
    }
}

impl RaftReplica {
    /// Returns true if [`Self::record_excerpt`] has a use for the bytes.
    #[must_use]
    pub fn takes_excerpts(&self) -> bool {
        let state = self.durability.state.lock();
        state.excerpts.are_allowed
            && state.persistence.mode == PersistenceMode::Snapshot
            && self.sole_after().is_some()
    }

    /// Records that the last entry has steps for which [`Self::sync_majority`] must wait, and passes them as an entry of their
    /// own. The leader must call this after it has applied each such entry, and before it proposes the next one.
    pub fn record_excerpt(&self, excerpt: Option<Bytes>) {
        let Some(at) = self.log().last_log_id().map(position) else { return };
        if excerpt.is_none() {
            self.durability.keep_appending();
        }
        let excerpts = &mut self.durability.state.lock().excerpts;
        match excerpt {
            Some(bytes) => excerpts.unsaved.push((at, bytes)),
            None => excerpts.omitted = Some(at),
        }
    }

    /// Appends the recorded excerpts to the file, and syncs it. Returns false if only the whole log can make them durable.
    pub async fn save_excerpts(&self) -> bool {
        if !self.takes_excerpts() {
            return false;
        }
        let mut output = self.durability.output.lock().await;
        let listed = output.idle_file().map(OpenFile::listed).filter(|it| !it.is_gone());
        let end = listed.and_then(|it| it.summary.lock().position);
        let end = end.filter(|&end| self.is_ahead_of_all_others(end));
        match end.and_then(|end| self.durability.state.lock().excerpts.take_after(end)) {
            None => false,
            Some(records) if records.is_empty() => true,
            Some(records) => {
                let mut file = output.begin_excerpts();
                let result = file.write_and_sync(records).await;
                result.map(|()| output.finish_excerpts(file)).is_ok()
            }
        }
    }

    /// Returns true if no other replica has ever had a log as long as this, or can get one without the applied entries.
    fn is_ahead_of_all_others(&self, end: LogPosition) -> bool {
        let membership = Arc::clone(&self.raft().metrics().borrow_watched().membership_config);
        let was_always_sole = membership.log_id().is_some_and(|it| it.index == 0);
        self.sole_after().is_some_and(|index| was_always_sole || end.index > index)
    }
}
