//! `HOARD.EXPORT PLAN` and `PARTITION`: a backup on a port for clients, which may be all that its machine reaches.

use scatterhoard_resp::{Args, Encoder};
use scatterhoard_ring::PartitionId;
use tokio::sync::mpsc;

use super::{Chunk, Export, ExportError, READER_TIMEOUT};
use crate::admin::backup::{BackupFile, current_plan};
use crate::server::commands::ConnectionState;
use crate::stats::ErrorCode;
use crate::users::Context;

type Chunks = mpsc::Sender<Result<Chunk, ExportError>>;

impl ConnectionState {
    pub(super) async fn serve_backup_plan(&mut self, reply: &mut Encoder<'_>) {
        if !self.may_back_up(reply) {
            return;
        }
        match current_plan(&self.core.admin, |it| it.any_key).await {
            Ok(plan) => reply.bulk(serde_json::json!(plan).to_string().as_bytes()),
            Err(reason) => self.put_unavailable(reply, &reason),
        }
    }

    pub(super) async fn begin_backup_file(
        &mut self,
        id: u16,
        reply: &mut Encoder<'_>,
    ) -> Option<Export> {
        if !self.may_back_up(reply) {
            return None;
        }
        let file = BackupFile::open(&self.core.admin, PartitionId::new(id)).await;
        let file = file.inspect_err(|reason| self.put_unavailable(reply, reason)).ok()?;
        reply.integer(file.estimated_bytes.cast_signed());
        let (sender, chunks) = mpsc::channel(1);
        Some(Export { _task: self.core.shared.spawn_guarded(send_file(file, sender)), chunks })
    }

    /// As over HTTP: a backup has all keys, and the hashes of all passwords. Encodes a denial.
    fn may_back_up(&self, reply: &mut Encoder<'_>) -> bool {
        let check = |words: &[&[u8]]| {
            self.client.authorize_again(&self.core, Args::from(words), Context::TopLevel)
        };
        let result = check(&[b"SYNC"]).and_then(|()| check(&[b"ACL", b"LIST"]));
        result.inspect_err(|denial| self.put_error(reply, denial)).is_ok()
    }

    fn put_unavailable(&self, reply: &mut Encoder<'_>, reason: &str) {
        self.core.shared.stats.count_error(ErrorCode::from_text("CLUSTERDOWN"));
        reply.error("CLUSTERDOWN", reason);
    }
}

/// Ends early if the reader is too slow, which then gets [`ExportError::Abandoned`].
async fn send_file(mut file: BackupFile, chunks: Chunks) {
    loop {
        let piece = file.next_piece().await.map_err(ExportError::Backup);
        let is_last = !matches!(piece, Ok(Some(_)));
        let chunk = piece.map(|bytes| Chunk {
            bytes: bytes.unwrap_or_default(),
            is_last,
            ..Chunk::default()
        });
        if chunks.send_timeout(chunk, READER_TIMEOUT).await.is_err() || is_last {
            return;
        }
    }
}
