//! The keys of an export: the node fetches the data file of each partition, as a backup does, and converts it.
//!
//! Nothing of a partition is written before its file is complete, so a failover or a reshape only repeats the transfer. A
//! large file waits on a disk, in the first folder that has room for it.

use std::io::{self, ErrorKind, Write as _};
use std::ops::ControlFlow;
use std::path::PathBuf;

use scatterhoard_ring::Slot;
use scatterhoard_store::dump::export::{Cancelled, Pass, RdbVersion};
use scatterhoard_store::{Cursor, Store, UnixMillis};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::message::{PageRequest, Piece, Purpose};
use super::pages::{PageReader, encode};
use super::{ExportError, LEADER_TIMEOUT, Writer};
use crate::clock::WallClock as _;
use crate::config::Config;
use crate::origin::Origin;
use crate::partition::long_work::{off_loop, on_other_thread};
use crate::server::dispatch::leader::LeaderSearch;
use crate::storage::{FormatError, RangeReader, Spool};

/// Transfers of one partition that may break off. Each may take minutes.
const INTERRUPTIONS_COUNT_MAX: u32 = 5;

enum FetchError {
    /// No leader has begun the file.
    NoLeader,
    Interrupted,
    Folder(io::Error),
}

/// The keys of a file that are wanted, and their format.
#[derive(Clone, Copy)]
struct Conversion {
    page: PageRequest,
    version: RdbVersion,
    /// The number of the database, for messages.
    database: u8,
    /// Not later than the instant of the file, so that no key is left out which was alive then.
    now: UnixMillis,
}

impl Writer {
    /// Passes on the keys from the slot of this page on, one partition at a time.
    pub(super) async fn copy_range(
        &mut self,
        mut page: PageRequest,
        version: RdbVersion,
    ) -> Result<(), ExportError> {
        let database = self.core.shared.database_number(Origin::AnyKey, page.database);
        loop {
            let now = self.core.shared.wall.now();
            let file = self.fetch(PageRequest { purpose: Purpose::Copy, ..page }).await?;
            let next = Slot::new(file.slots().last().number() + 1).filter(|&it| it <= page.last);
            self.convert(file, Conversion { page, version, database, now }).await?;
            let Some(next) = next else { return Ok(()) };
            page.cursor = Cursor::at_slot(next).number();
        }
    }

    async fn fetch(&self, page: PageRequest) -> Result<RangeReader, ExportError> {
        let mut folders = spool_folders(&self.core.shared.config).into_iter();
        let (mut folder, mut full, mut interruptions_count) = (folders.next(), None, 0);
        loop {
            match self.fetch_into(Spool::new(folder.clone()), page).await {
                Ok(file) => return Ok(file),
                Err(FetchError::NoLeader) => return Err(self.no_leader(page)),
                Err(FetchError::Folder(error)) if folder.is_some() => {
                    let is_full =
                        matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
                    full = full.or(folder.filter(|_| is_full));
                    folder = folders.next();
                    // Only a node that may write nowhere uses its memory. A full disk suggests that the file is too large for that.
                    if let (None, Some(full)) = (&folder, &full) {
                        return Err(ExportError::NoRoom(full.clone()));
                    }
                }
                Err(FetchError::Interrupted | FetchError::Folder(_)) => {
                    interruptions_count += 1;
                    if interruptions_count == INTERRUPTIONS_COUNT_MAX {
                        return Err(ExportError::Unsteady);
                    }
                }
            }
        }
    }

    async fn fetch_into(
        &self,
        mut spool: Spool,
        page: PageRequest,
    ) -> Result<RangeReader, FetchError> {
        let (core, mut has_begun) = (&self.core, false);
        let mut search = LeaderSearch::patient(core, Instant::now() + LEADER_TIMEOUT);
        while !has_begun {
            let destination = search.next(page.start()).await.map_err(|_| FetchError::NoLeader)?;
            let Some(mut reader) = PageReader::open(core, destination, page).await else {
                continue;
            };
            while let Some(Piece { end, bytes }) = reader.next(core).await {
                has_begun |= !bytes.is_empty();
                let written = off_loop(move || spool.write_all(&bytes).map(|()| spool));
                spool = written.await.map_err(FetchError::Folder)?;
                if end.is_some() {
                    return off_loop(move || RangeReader::open(spool)).await.map_err(
                        |it| match it {
                            FormatError::Io(error) => FetchError::Folder(error),
                            _ => FetchError::Interrupted,
                        },
                    );
                }
            }
        }
        Err(FetchError::Interrupted)
    }

    async fn convert(&mut self, file: RangeReader, how: Conversion) -> Result<(), ExportError> {
        let (sender, mut pieces) = mpsc::channel(1);
        let converting = on_other_thread(move || {
            let end = file.slots().last();
            file.read(|store| match how.encode_all(store, end, &sender) {
                Ok(()) => ControlFlow::Continue(()),
                Err(Cancelled) => ControlFlow::Break(()),
            })
        });
        let sending = async move {
            while let Some(Piece { end, bytes }) = pieces.recv().await {
                match end {
                    Some(end) => self.send_end(bytes, end, Purpose::Copy).await?,
                    None => self.send_bytes(bytes).await?,
                }
            }
            Ok(())
        };
        let (converted, sent) = tokio::join!(biased; converting, sending);
        sent.and(converted.map_err(ExportError::Unreadable))
    }
}

impl Conversion {
    /// `end` is the last slot of the store. Blocks while the reader is behind.
    fn encode_all(
        self,
        store: &Store,
        end: Slot,
        pieces: &mpsc::Sender<Piece>,
    ) -> Result<(), Cancelled> {
        let Self { page: PageRequest { cursor, last, .. }, version, database, now } = self;
        let mut next = Some(Cursor::new(cursor));
        while let Some(cursor) = next.filter(|it| it.slot().is_some_and(|it| it <= end)) {
            let page = store.export_page(cursor, last, Pass::Write, now.max(store.stamp()));
            encode(&page, database, version, pieces)?;
            next = page.next;
        }
        Ok(())
    }
}

/// The folders of the node come first: that for temporary files is often in memory.
fn spool_folders(config: &Config) -> Vec<PathBuf> {
    let redis_dir = config.redis_paths.as_ref().map(|it| it.dir.clone());
    let own = [redis_dir, config.data_dir.clone(), config.redis_state_dir.clone()];
    own.into_iter().flatten().chain([std::env::temp_dir()]).collect()
}
