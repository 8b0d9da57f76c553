//! Export of keys and functions as an RDB file, for `SYNC` and `HOARD.EXPORT`.
//!
//! A task [copies] one partition after the other, each at one instant, and waits for its reader.
//!
//! A survey of all keys comes first: the version is at the start of a file, and `SYNC` has no errors after its first byte.
//! After a later failure, the connection of `SYNC` is closed without the end mark.

mod backup;
mod command;
mod copies;
mod message;
mod pages;
#[cfg(test)]
mod recorded;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_command::{ExportContent, ExportOptions};
use scatterhoard_replication::copy::Interrupted;
use scatterhoard_ring::{ClusterMap, Database, GroupId, SlotRange};
use scatterhoard_store::Cursor;
use scatterhoard_store::dump::export::{RdbVersion, Trailer, database_header, file_header};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::sync::DropGuard;

pub(super) use self::command::ExportState;
use self::message::{PageEnd, PageRequest, PieceRequest, Purpose};
use self::pages::PageReader;
pub(crate) use self::pages::handle_request;
use crate::clock::WallClock as _;
use crate::control::map::metadata;
use crate::origin::Origin;
use crate::peer::paged::PagedResponses;
use crate::server::context::ServerContext;
use crate::server::dispatch::leader::LeaderSearch;
use crate::storage::FormatError;

/// Each export of a node may hold a thread, and the copy of a partition.
const EXPORTS_COUNT_MAX: usize = 8;

/// An export ends if its reader takes nothing for this long, as any connection that does not read its replies.
const READER_TIMEOUT: Duration = Duration::from_secs(60);

/// Time that an export waits for a leader. Longer than a failover, because the client would have to start again.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A reader gets an empty chunk or piece after this time, so that it can tell long work from a failure.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The exports of a node's clients, and the pages that it serves for those of other nodes.
pub(crate) struct Exports {
    turns: Arc<Semaphore>,
    pages: PagedResponses<PieceRequest>,
}

impl Default for Exports {
    fn default() -> Self {
        Self {
            turns: Arc::new(Semaphore::new(EXPORTS_COUNT_MAX)),
            pages: PagedResponses::default(),
        }
    }
}

/// The file is incomplete. No data has changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("this node already runs {EXPORTS_COUNT_MAX} exports; try again later")]
    TooMany,
    #[error("{0}; `hoard export --skip-unsupported` leaves it out")]
    Unsupported(String),
    #[error("the export found no leader for {0}; see `hoard status`, and try again")]
    NoLeader(String),
    #[error("the survey of the keys has made no progress; try again")]
    Interrupted,
    #[error(
        "the copy of a partition was interrupted several times; the log of its leader has the reason"
    )]
    Unsteady,
    #[error("{} has no room for the temporary copy of a partition; free some space", .0.display())]
    NoRoom(PathBuf),
    #[error("cannot read the temporary copy of a partition: {0}")]
    Unreadable(FormatError),
    #[error("the export has ended, because it was not read for a minute or the node stops")]
    Abandoned,
    #[error("the backup was interrupted: {0}")]
    Backup(Interrupted),
}

/// The next bytes of a file, and the progress since the previous chunk.
#[derive(Default)]
pub(crate) struct Chunk {
    /// Empty during the survey.
    pub(crate) bytes: Bytes,
    /// Keys that the survey has found.
    pub(crate) found_count: u32,
    pub(crate) written_count: u32,
    pub(crate) tagged_count: u32,
    /// A sentence for each key that is left out.
    pub(crate) skipped: Vec<Bytes>,
    /// The bytes are the trailer.
    pub(crate) is_last: bool,
}

/// A running export. It is cancelled when it is dropped.
pub(crate) struct Export {
    _task: DropGuard,
    chunks: mpsc::Receiver<Result<Chunk, ExportError>>,
}

impl Export {
    /// Starts to export the keys that a port covers.
    pub(crate) fn begin(
        core: &Arc<ServerContext>,
        origin: Origin,
        content: ExportContent,
        options: ExportOptions,
    ) -> Result<Self, ExportError> {
        let turn = Arc::clone(&core.exports.turns).try_acquire_owned();
        let turn = turn.map_err(|_| ExportError::TooMany)?;
        let (chunks, receiver) = mpsc::channel(1);

        let mut writer =
            Writer { core: Arc::clone(core), options, chunks, trailer: Trailer::default() };
        let writing = async move {
            if let Err(error) = writer.write_file(origin, content).await {
                drop(turn);
                let _unread = writer.chunks.send(Err(error)).await;
            }
        };
        Ok(Self { _task: core.shared.spawn_guarded(writing), chunks: receiver })
    }

    pub(crate) async fn next(&mut self) -> Result<Chunk, ExportError> {
        match timeout(KEEP_ALIVE_INTERVAL, self.chunks.recv()).await {
            Ok(chunk) => chunk.unwrap_or(Err(ExportError::Abandoned)),
            Err(_) => Ok(Chunk::default()),
        }
    }
}

struct Writer {
    core: Arc<ServerContext>,
    options: ExportOptions,
    chunks: mpsc::Sender<Result<Chunk, ExportError>>,
    trailer: Trailer,
}

impl Writer {
    async fn write_file(
        &mut self,
        origin: Origin,
        content: ExportContent,
    ) -> Result<(), ExportError> {
        // Another node may have just created a database or a library.
        let map = metadata::current_map(&self.core.control, Instant::now() + LEADER_TIMEOUT);
        let map =
            Box::pin(map).await.ok_or_else(|| ExportError::NoLeader("the controller".into()))?;
        let (ranges, libraries) = match content {
            ExportContent::All => {
                (ranges(&self.core, &map, origin).await?, &map.libraries.sources[..])
            }
            ExportContent::Functions => (Vec::new(), &map.libraries.sources[..]),
            ExportContent::Nothing => (Vec::new(), &[][..]),
        };
        let first_page =
            |(database, slots): (Database, SlotRange), version: RdbVersion| PageRequest {
                database,
                cursor: Cursor::at_slot(slots.first()).number(),
                last: slots.last(),
                version: version.number(),
                purpose: Purpose::Survey,
            };
        let mut version = self.options.version.unwrap_or(RdbVersion::Redis7_0);
        let mut has_streams = false;
        for &range in &ranges {
            has_streams |= self.survey(first_page(range, version)).await?;
        }
        if self.options.version.is_none() && !has_streams && libraries.is_empty() {
            version = RdbVersion::Redis5;
        }
        self.send_bytes(file_header(version, self.core.shared.wall.now(), libraries).into())
            .await?;
        for of_database in ranges.chunk_by(|one, other| one.0 == other.0) {
            let number = self.core.shared.database_number(origin, of_database[0].0);
            self.send_bytes(database_header(number).into()).await?;
            for &range in of_database {
                self.copy_range(first_page(range, version), version).await?;
            }
        }
        let bytes = Bytes::copy_from_slice(&self.trailer.clone().finish());
        self.send(Chunk { bytes, is_last: true, ..Chunk::default() }).await
    }

    /// Passes on the counts of this page and all later ones. Returns true if they have a stream.
    async fn survey(&mut self, mut page: PageRequest) -> Result<bool, ExportError> {
        let mut has_streams = false;
        loop {
            let end = self.survey_page(page).await?;
            let next = end.next;
            has_streams |= end.has_streams;
            self.send_end(Bytes::new(), end, Purpose::Survey).await?;
            match next {
                None => return Ok(has_streams),
                Some(next) if next > page.cursor => page.cursor = next,
                Some(_) => return Err(ExportError::Interrupted),
            }
        }
    }

    /// Passes on the last piece of a page, with its counts.
    async fn send_end(
        &mut self,
        bytes: Bytes,
        end: PageEnd,
        purpose: Purpose,
    ) -> Result<(), ExportError> {
        if let Some(first) = end.unsupported.first().filter(|_| !self.options.skips_unsupported) {
            return Err(ExportError::Unsupported(String::from_utf8_lossy(first).into_owned()));
        }
        let mut chunk = Chunk { bytes, ..Chunk::default() };
        if purpose == Purpose::Survey {
            chunk.found_count = end.keys_count;
        } else {
            chunk.written_count = end.keys_count.saturating_sub(end.unsupported.len() as u32);
            (chunk.tagged_count, chunk.skipped) = (end.tagged_count, end.unsupported);
        }
        self.send(chunk).await
    }

    async fn survey_page(&mut self, page: PageRequest) -> Result<PageEnd, ExportError> {
        let core = Arc::clone(&self.core);
        let mut search = LeaderSearch::patient(&core, Instant::now() + LEADER_TIMEOUT);
        while let Ok(destination) = search.next(page.start()).await {
            if let Some(mut reader) = PageReader::open(&core, destination, page).await {
                while let Some(piece) = reader.next(&core).await {
                    match piece.end {
                        Some(end) => return Ok(end),
                        // Ends the export if its reader has gone.
                        None => self.send(Chunk::default()).await?,
                    }
                }
            }
        }
        Err(self.no_leader(page))
    }

    fn no_leader(&self, page: PageRequest) -> ExportError {
        let slot = page.start().slot.number();
        let index = self.core.shared.database_number(Origin::AnyKey, page.database);
        ExportError::NoLeader(format!("slot {slot} of database {index}"))
    }

    async fn send_bytes(&mut self, bytes: Bytes) -> Result<(), ExportError> {
        self.send(Chunk { bytes, ..Chunk::default() }).await
    }

    async fn send(&mut self, chunk: Chunk) -> Result<(), ExportError> {
        self.trailer.update(&chunk.bytes);
        // The other thread may have the next piece ready at once.
        tokio::task::yield_now().await;
        self.chunks
            .send_timeout(Ok(chunk), READER_TIMEOUT)
            .await
            .map_err(|_| ExportError::Abandoned)
    }
}

/// The slots of the file: all on the any-key port, and on the cluster port those that this node leads now.
async fn ranges(
    core: &ServerContext,
    map: &ClusterMap,
    origin: Origin,
) -> Result<Vec<(Database, SlotRange)>, ExportError> {
    if origin == Origin::AnyKey {
        let all = (0..).map_while(Database::with_index).map(|it| map.any_key_database(it));
        return Ok(all.filter(|&it| map.is_open(it)).map(|it| (it, SlotRange::ALL)).collect());
    }
    // A client asks each node in turn. A partition without a leader would be in none of the files.
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let routes = core.partitions.routing.load();
        let map = routes.cluster_map().map_or(map, |map| &**map);
        let unserved = map.partitions_of(Database::ZERO).map(|(&id, _)| id).find(|&id| {
            map.partitioning.reshape_of(id).is_some()
                || routes.leader_of(GroupId::Partition(id)).is_none()
        });
        let Some(id) = unserved else {
            return Ok(routes.led_shards().iter().map(|it| (Database::ZERO, it.slots)).collect());
        };
        if Instant::now() >= deadline {
            return Err(ExportError::NoLeader(format!("partition {}", id.number())));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
