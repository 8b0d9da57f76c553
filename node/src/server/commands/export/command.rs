//! `REPLCONF` and `HOARD.EXPORT`. The session itself sends the file of `SYNC`.

use scatterhoard_command::{CommandError, ExportCommand, ExportContent, ExportOptions, SyncOption};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::Database;

use super::{Chunk, Export};
use crate::origin::Origin;
use crate::server::commands::{ConnectionState, keyspace};

/// A replica would replace its data, report its link as up, and never get a write.
const NO_REPLICAS: &str = "Scatterhoard replicates only between its own nodes; `hoard export` and `redis-cli --rdb` write an RDB file";

/// The options of a connection for `SYNC`, and its running `HOARD.EXPORT`.
#[derive(Default)]
pub(crate) struct ExportState {
    is_server: bool,
    wants_only_file: bool,
    content: ExportContent,
    running: Option<Export>,
    /// True if the running export is an RDB file, false if it is a part of a backup.
    is_rdb: bool,
}

impl ConnectionState {
    pub(crate) async fn serve_export(&mut self, command: ExportCommand, reply: &mut Encoder<'_>) {
        match command {
            ExportCommand::Configure(options) => {
                for option in options {
                    match option {
                        SyncOption::ListeningPort => self.export.is_server = true,
                        SyncOption::FileOnly(is_on) => self.export.wants_only_file = is_on,
                        SyncOption::Content(content) => self.export.content = content,
                    }
                }
                reply.ok();
            }
            ExportCommand::Acknowledge => {}
            ExportCommand::Sync => self.put_error(reply, &CommandError::NotInTransaction),
            ExportCommand::Begin(options) => {
                self.export.running = None;
                self.export.is_rdb = true;
                match Export::begin(&self.core, self.client.origin, ExportContent::All, options) {
                    Ok(export) => self.export.running = Some(export),
                    Err(error) => return self.put_error_text(reply, &error.to_string()),
                }
                reply.ok();
            }
            ExportCommand::Plan => Box::pin(self.serve_backup_plan(reply)).await,
            ExportCommand::Partition(id) => {
                self.export.running = None;
                self.export.is_rdb = false;
                self.export.running = Box::pin(self.begin_backup_file(id, reply)).await;
            }
            ExportCommand::Next => {
                let Some(mut export) = self.export.running.take() else {
                    return self
                        .put_error_text(reply, "no export is running; send HOARD.EXPORT BEGIN");
                };
                match export.next().await {
                    Ok(chunk) => {
                        let sharded_count = match chunk.is_last && self.omits_sharded_database() {
                            true => {
                                Box::pin(keyspace::other_port_keys_count(
                                    &self.core,
                                    Origin::AnyKey,
                                ))
                                .await
                            }
                            false => None,
                        };
                        put_chunk(reply, &chunk, sharded_count);
                        self.export.running = (!chunk.is_last).then_some(export);
                    }
                    Err(error) => self.put_error_text(reply, &error.to_string()),
                }
            }
        }
    }

    fn omits_sharded_database(&self) -> bool {
        let map = self.core.shared.cluster_map.newest();
        self.export.is_rdb
            && self.client.origin == Origin::AnyKey
            && map.is_some_and(|it| it.any_key_number(Database::ZERO).is_none())
    }

    /// Starts the export for `SYNC`, or returns the text of an error.
    pub(crate) fn begin_sync(&self) -> Result<Export, String> {
        if self.export.is_server && !self.export.wants_only_file {
            return Err(NO_REPLICAS.to_owned());
        }
        Export::begin(&self.core, self.client.origin, self.export.content, ExportOptions::default())
            .map_err(|error| error.to_string())
    }
}

fn put_chunk(reply: &mut Encoder<'_>, chunk: &Chunk, sharded_count: Option<u64>) {
    let numbers = [
        ("found", chunk.found_count),
        ("written", chunk.written_count),
        ("tagged", chunk.tagged_count),
        ("last", chunk.is_last.into()),
    ];
    reply.map(numbers.len() + 2 + usize::from(sharded_count.is_some()));
    if let Some(count) = sharded_count {
        reply.named_numbers(&[("sharded", count)]);
    }
    reply.named_numbers(&numbers.map(|(name, number)| (name, number.into())));
    reply.bulk(b"skipped");
    reply.bulk_array(&chunk.skipped);
    reply.bulk(b"bytes");
    reply.bulk(&chunk.bytes);
}
