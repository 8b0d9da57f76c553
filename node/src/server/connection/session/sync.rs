//! `SYNC`: sends an RDB file between two equal marks, as Redis does without a disk, and closes the connection.
//!
//! `redis-cli --cluster backup` understands this form without announcing it, so `REPLCONF capa eof` is not required.

use scatterhoard_resp::Args;
use tokio::time::Instant;
use tracing::warn;

use super::{NextAction, Session, Until};
use crate::server::commands::export::{Chunk, Export, ExportError, KEEP_ALIVE_INTERVAL};

const MARK_BYTES: usize = 40;

impl Session {
    pub(super) async fn serve_sync(&mut self, args: Args<'_>) -> NextAction {
        let (export, first) = match self.survey().await {
            Ok(Some(started)) => started,
            Ok(None) => return NextAction::Close,
            Err(text) => {
                self.put_fatal(&text);
                return NextAction::Continue;
            }
        };
        if let Err(error) = self.send_file(args, export, first).await {
            // Keys do not belong into the log.
            let reason = match error {
                ExportError::Unsupported(_) => {
                    "a new value does not fit into RDB; the next SYNC names it".to_owned()
                }
                error => error.to_string(),
            };
            warn!(client = %self.control.client().addr, reason, "SYNC ended with an incomplete file");
        }
        // No push may follow, because a client looks for the mark only at the end.
        self.close().await;
        NextAction::Close
    }

    /// Waits for the first bytes of the file. Until then, clients accept an error, and skip line feeds. `None`: the client
    /// has gone.
    async fn survey(&mut self) -> Result<Option<(Export, Chunk)>, String> {
        let (mut export, mut written_at) = (self.control.begin_sync()?, Instant::now());
        while self.write_out(Until::Sent).await.is_ok() {
            let chunk = export.next().await.map_err(|error| error.to_string())?;
            if !chunk.bytes.is_empty() {
                return Ok(Some((export, chunk)));
            }
            if written_at.elapsed() >= KEEP_ALIVE_INTERVAL {
                self.out.push(b'\n');
                written_at = Instant::now();
            }
        }
        Ok(None)
    }

    /// Only a complete file gets the second mark. Stops if the client has gone, or has lost its permission.
    async fn send_file(
        &mut self,
        args: Args<'_>,
        mut export: Export,
        mut chunk: Chunk,
    ) -> Result<(), ExportError> {
        let rng = &self.control.core().shared.rng;
        let mut mark = [(); 3].map(|()| format!("{:016x}", rng.next_u64())).concat();
        mark.truncate(MARK_BYTES);
        self.out.extend_from_slice(format!("$EOF:{mark}\r\n").as_bytes());
        while self.authorize_again(args).is_ok() {
            self.out.extend_from_slice(&chunk.bytes);
            if chunk.is_last {
                self.out.extend_from_slice(mark.as_bytes());
            }
            if self.write_out(Until::Sent).await.is_err() || chunk.is_last {
                break;
            }
            chunk = export.next().await?;
        }
        Ok(())
    }
}
