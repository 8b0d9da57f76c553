//! Pages of an export. For the survey, the leader copies a page under its lease, and another thread examines it.
//!
//! The data file of a partition travels as one long page.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::Target;
use scatterhoard_ring::NodeId;
use scatterhoard_store::Cursor;
use scatterhoard_store::dump::export::{Cancelled, ExportPage, Pass, RdbVersion};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::message::{PageEnd, PageRequest, Piece, PieceRequest, Purpose};
use super::{KEEP_ALIVE_INTERVAL, READER_TIMEOUT};
use crate::admin::backup::BackupFile;
use crate::origin::Origin;
use crate::partition::long_work::on_other_thread;
use crate::peer::incoming::Reply;
use crate::peer::paged::{PagingLimits, Polls};
use crate::peer::request::Request as _;
use crate::server::context::{Route, ServerContext};
use crate::server::dispatch::leader::Destination;

/// Each served page holds a thread, until its reader times out if that has gone. Further requests are retried.
const LIMITS: PagingLimits =
    PagingLimits { count_max: 32, idle_time_max: READER_TIMEOUT.saturating_add(PIECE_TIMEOUT) };

/// Time for a majority to confirm a leader that has no lease.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for a read, a keep-alive interval, and the transfer of a piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(5);

/// A key may be as long as a value.
const SHOWN_KEY_BYTES_MAX: usize = 128;

/// One attempt to read a page.
pub(super) enum PageReader {
    Local(mpsc::Receiver<Piece>),
    Remote(Target, PieceRequest),
}

impl PageReader {
    /// `None`: the page has no leader now.
    pub(super) async fn open(
        core: &ServerContext,
        destination: Destination,
        page: PageRequest,
    ) -> Option<Self> {
        match destination {
            Destination::Local(_) => Self::open_local(core, page).await,
            Destination::Remote(target) => {
                let request = PieceRequest { nonce: core.shared.rng.next_u64(), number: 0, page };
                Some(Self::Remote(target, request))
            }
            Destination::Absent => None,
        }
    }

    async fn open_local(core: &ServerContext, request: PageRequest) -> Option<Self> {
        let Route::Local(partition) = core.route(request.start()) else { return None };
        let version = RdbVersion::from_number(request.version)?;
        let (pieces, receiver) = mpsc::channel(1);
        if request.purpose == Purpose::Copy {
            let map = core.shared.cluster_map.newest()?;
            core.shared.spawn(send_file(BackupFile::begin(&partition, &map).await?, pieces));
            return Some(Self::Local(receiver));
        }
        let read = partition.read(Instant::now() + READ_TIMEOUT, |store, now| {
            let time = partition.time_of_scan(store, now);
            store.export_page(Cursor::new(request.cursor), request.last, Pass::Survey, time)
        });
        let page = read.await?;
        let database = core.shared.database_number(Origin::AnyKey, request.database);
        core.shared.tasks.spawn(on_other_thread(move || {
            let _noticed_by_the_reader = encode(&page, database, version, &pieces);
        }));
        Some(Self::Local(receiver))
    }

    /// `None`: the attempt has failed.
    pub(super) async fn next(&mut self, core: &ServerContext) -> Option<Piece> {
        match self {
            Self::Local(pieces) => {
                timeout(KEEP_ALIVE_INTERVAL, pieces.recv()).await.unwrap_or(Some(Piece::default()))
            }
            Self::Remote(target, request) => {
                let call =
                    request.call(&core.shared.peers, *target, Instant::now() + PIECE_TIMEOUT);
                request.number += 1;
                call.await.ok()
            }
        }
    }
}

/// Sends no end if the file is interrupted.
async fn send_file(mut file: BackupFile, pieces: mpsc::Sender<Piece>) {
    while let Ok(bytes) = file.next_piece().await {
        let is_last = bytes.is_none();
        let piece = Piece { end: is_last.then(PageEnd::default), bytes: bytes.unwrap_or_default() };
        if pieces.send(piece).await.is_err() || is_last {
            return;
        }
    }
}

/// Blocks while the reader is behind.
pub(super) fn encode(
    page: &ExportPage,
    database: u8,
    version: RdbVersion,
    pieces: &mpsc::Sender<Piece>,
) -> Result<(), Cancelled> {
    let send = |bytes, end| pieces.blocking_send(Piece { end, bytes }).map_err(|_| Cancelled);
    let encoded = page.encode(version, &mut |bytes| send(Bytes::copy_from_slice(bytes), None))?;
    let sentences = encoded.unsupported.iter().map(|(key, reason)| {
        let shown = key[..key.len().min(SHOWN_KEY_BYTES_MAX)].escape_ascii();
        let more = if key.len() > SHOWN_KEY_BYTES_MAX { "..." } else { "" };
        Bytes::from(format!("the key \"{shown}\"{more} in database {database} {reason}"))
    });
    let end = PageEnd {
        next: page.next.map(Cursor::number),
        keys_count: page.keys_count as u32,
        tagged_count: page.tagged_count as u32,
        has_streams: page.has_streams,
        unsupported: sentences.collect(),
    };
    // After a large string, the buffer is much larger than its content.
    send(Bytes::copy_from_slice(&encoded.rest), Some(end))
}

/// Handles another node's request for a piece.
pub(crate) fn handle_request(
    core: &Arc<ServerContext>,
    from: NodeId,
    request: PieceRequest,
    reply: Reply<PieceRequest>,
) {
    let (key, pages) = ((from, request.nonce), &core.exports.pages);
    if request.number == 0
        && let Some(polls) = pages.open(key, LIMITS)
    {
        let core = Arc::clone(core);
        Arc::clone(&core.shared).spawn(async move { serve(&core, request.page, polls).await });
    }
    pages
        .pass(key, request, reply)
        .unwrap_or_else(|it| it.refuse("unknown page, or too many pages"));
}

async fn serve(core: &ServerContext, page: PageRequest, mut polls: Polls<PieceRequest>) {
    let (mut reader, mut expected) = (PageReader::open_local(core, page).await, 0);
    while let Some((PieceRequest { number, .. }, reply)) = polls.next().await {
        let piece = match &mut reader {
            Some(reader) if number == expected => reader.next(core).await,
            Some(_) | None => None,
        };
        let Some(piece) = piece else { return reply.refuse("this node cannot serve the page") };
        reply.send(&piece);
        if piece.end.is_some() {
            return;
        }
        expected += 1;
    }
}
