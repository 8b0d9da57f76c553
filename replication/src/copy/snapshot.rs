//! A snapshot of a local replica, as the records of a file. It is made like [one for a follower](crate::snapshot), while
//! entries are applied.
//!
//! A piece can be newer than the index that was read before it. So the snapshot is complete only with the entries up to
//! the newest one in any piece. Otherwise a file could have half of a transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;
use scatterhoard_ring::{ClusterMap, SlotRange};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::format::{BatchEncoder, FileHeader, Record};
use super::states::Source;
use super::tap::Tap;
use crate::RaftReplica;
use crate::raft::LogEntry;
use crate::snapshot::{index_of, pause_after, wait_for_whole_entry};

/// Pauses add up until a timer can measure them.
const PAUSE_MIN: Duration = Duration::from_millis(2);

/// Reason why a snapshot or a file cannot be continued. Another attempt may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interrupted {
    /// The replica was closed.
    #[error("the replica has stopped")]
    Closed,
    /// The replica receives a snapshot, or has no data yet.
    #[error("the replica is catching up")]
    Replaced,
    /// Too many entries have queued up.
    #[error("it is too slow for the rate of writes")]
    TooSlow,
    /// An entry has read one slot to write another.
    #[error("a large collection was copied meanwhile")]
    CrossSlotEntry,
}

#[derive(Clone, Copy)]
enum Phase {
    /// The piece at this position is next.
    Pieces(u64),
    /// The entries up to this index are needed.
    Entries(u64),
    Complete,
}

pub(super) struct LocalSnapshot {
    group: Arc<RaftReplica>,
    /// Has the entries that follow the records so far.
    pub(super) tap: Arc<Tap>,
    start_index: u64,
    phase: Phase,
    has_several_pieces: bool,
    /// `None` if the snapshot is not paced.
    paused_until: Option<Instant>,
}

impl LocalSnapshot {
    pub(super) fn begin(
        group: &Arc<RaftReplica>,
        changed: Arc<Notify>,
    ) -> Result<Self, Interrupted> {
        let meta = group.durability.applier.meta();
        let tap = group
            .log()
            .last_log_id()
            .and_then(|_| group.log().tap(&group.transport.taps, meta.last_log_id, changed));
        let snapshot = Self {
            group: Arc::clone(group),
            tap: tap.ok_or(Interrupted::Replaced)?,
            start_index: index_of(&meta),
            phase: Phase::Pieces(0),
            has_several_pieces: false,
            paused_until: None,
        };
        snapshot.check_state().map(|()| snapshot)
    }

    /// Leaves most of the thread to clients.
    pub(super) fn paced(self) -> Self {
        Self { paused_until: Some(Instant::now()), ..self }
    }

    /// Checks that only the entries in the tap have changed the state since the start.
    fn check_state(&self) -> Result<(), Interrupted> {
        let installed = Source::Received(self.group.state_machine().installed_index());
        match self.group.durability.source().max(installed) {
            _ if self.group.failure().is_some() => Err(Interrupted::Closed),
            Source::Discarded => Err(Interrupted::Closed),
            Source::Received(index) if index > self.start_index => Err(Interrupted::Replaced),
            Source::Log | Source::Received(_) => Ok(()),
        }
    }

    /// The records of the next batch; `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Record>>, Interrupted> {
        let records = match self.phase {
            Phase::Pieces(position) => self.next_piece(position).await?,
            Phase::Entries(last) => {
                let (entries, has_more) = self.take_entries(last)?;
                if !has_more {
                    self.phase = Phase::Complete;
                }
                entries
                    .into_iter()
                    .map(Record::Entry)
                    .chain((!has_more).then_some(Record::Complete))
                    .collect()
            }
            Phase::Complete => return Ok(None),
        };
        self.check_state().map(|()| Some(records))
    }

    async fn next_piece(&mut self, position: u64) -> Result<Vec<Record>, Interrupted> {
        if let Some(until) = self.paused_until.filter(|&until| until >= Instant::now() + PAUSE_MIN)
        {
            tokio::time::sleep_until(until).await;
        }
        let (applier, state) = (&self.group.durability.applier, self.group.state_machine());
        wait_for_whole_entry(applier).await;
        let meta = applier.meta();
        let (mut records, mut has_more) = (Vec::new(), meta.last_log_id.is_some());
        while has_more {
            let entries;
            (entries, has_more) = self.take_entries(index_of(&meta))?;
            // The first piece contains the earlier entries.
            for entry in entries.into_iter().filter(|_| position != 0) {
                if let EntryPayload::Normal(payload) = entry.payload {
                    records.push(Record::SnapshotEntry(entry.log_id.index, payload.0));
                }
            }
        }
        let (start, mut piece) = (Instant::now(), Vec::new());
        let next = state.snapshot_piece(position, &mut piece);
        let end = Instant::now();
        self.paused_until =
            self.paused_until.map(|until| until.max(end) + pause_after(end - start, 1));
        records.push(Record::Piece(index_of(&meta), piece.into()));
        records.extend(next.is_none().then_some(Record::SnapshotEnd(meta)));
        self.has_several_pieces |= next.is_some();
        self.phase = next.map_or_else(|| Phase::Entries(state.newest_index()), Phase::Pieces);
        Ok(records)
    }

    fn take_entries(&self, last: u64) -> Result<(Vec<LogEntry>, bool), Interrupted> {
        let (entries, has_more) = self.tap.take(last)?;
        let breaks_snapshot = |entry: &LogEntry| matches!(&entry.payload, EntryPayload::Normal(it) if self.group.state_machine().breaks_snapshots(&it.0));
        if self.has_several_pieces && entries.iter().any(breaks_snapshot) {
            return Err(Interrupted::CrossSlotEntry);
        }
        Ok((entries, has_more))
    }
}

/// The bytes of a data file with the state of a leader at one committed entry. Entries that would break it wait.
pub struct SnapshotStream {
    snapshot: Result<LocalSnapshot, Interrupted>,
    header: Option<FileHeader>,
    encoder: BatchEncoder,
    _defers_cross_slot_entries: Arc<()>,
}

impl SnapshotStream {
    /// Begins a snapshot of a replica with these slots.
    #[must_use]
    pub fn begin(group: &Arc<RaftReplica>, slots: SlotRange, map: &ClusterMap) -> Self {
        Self {
            _defers_cross_slot_entries: group.log().snapshot_sender(),
            snapshot: LocalSnapshot::begin(group, Arc::default())
                .map(LocalSnapshot::paced)
                .inspect(|it| it.tap.is_for_backup.store(true, Ordering::Relaxed)),
            header: Some(FileHeader::new(group.spec(), slots, map)),
            encoder: BatchEncoder::new(group.spec().node.number() ^ group.applied_index()),
        }
    }

    /// The next bytes; `None` after the last ones.
    ///
    /// # Errors
    /// The bytes so far are not a complete file.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Interrupted> {
        tokio::task::yield_now().await;
        let snapshot = self.snapshot.as_mut().map_err(|reason| *reason)?;
        let records = match self.header.take() {
            Some(header) => Some(vec![Record::Header(header)]),
            None => snapshot.next().await.inspect_err(|&reason| self.snapshot = Err(reason))?,
        };
        Ok(records.map(|records| self.encoder.encode(&records).freeze()))
    }
}
