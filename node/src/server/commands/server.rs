//! Commands about the node.

use std::time::Duration;

use scatterhoard_command::{MemoryCommand, ServerCommand, write_help, write_query};
use scatterhoard_resp::Encoder;
use scatterhoard_store::UnixMillis;

use super::{ConnectionState, serve_slow_log};
use crate::admin::info;
use crate::clock::WallClock as _;
use crate::control::memory_usage::MemoryUsage;
use crate::server::context::ServerContext;
use crate::server::persistence::{disk_wait, saves};
use crate::server::session::NextAction;
use crate::server::{functions, keyspace, scripts};

/// Maximum sleep. A longer one is a mistake, and would block a connection for nothing.
const SLEEP_MAX: Duration = Duration::from_secs(60);

impl ConnectionState {
    pub(super) async fn serve_node(
        &mut self,
        command: ServerCommand<'_>,
        out: &mut Vec<u8>,
    ) -> NextAction {
        let mut reply = Encoder::new(out, self.protocol);
        match command {
            ServerCommand::Info { sections } => {
                let text = info::text(&self.core.admin, self.origin, &sections);
                let mut text = saves::amend_info(&self.core, text);
                if info::has_keyspace(&sections) {
                    let sizes = keyspace::database_sizes(&self.core, self.origin).await;
                    text = info::put_keyspace(text, &sizes);
                }
                reply.verbatim(&text);
            }
            ServerCommand::Script(command) => {
                let served = scripts::serve(&self.core, self.origin, command, &mut reply).await;
                served.unwrap_or_else(|error| self.put_error(&mut reply, &error));
            }
            ServerCommand::Function(command) => {
                let start = out.len();
                let mut reply = Encoder::new(out, self.protocol);
                Box::pin(functions::serve(&self.core, self.origin, command, &mut reply)).await;
                self.count_error_reply(&out[start..]);
            }
            ServerCommand::Config(command) => self.serve_config(command, &mut reply).await,
            ServerCommand::Command(query) => write_query(&mut reply, &query),
            ServerCommand::Cluster(command) => return self.serve_cluster(command, out).await,
            ServerCommand::DebugSleep { duration_ms } => {
                tokio::time::sleep(Duration::from_millis(duration_ms).min(SLEEP_MAX)).await;
                reply.ok();
            }
            ServerCommand::Latency(command) => self.serve_latency(command, &mut reply),
            ServerCommand::SlowLog(command) => serve_slow_log(&self.core, command, &mut reply),
            ServerCommand::Memory(command) => serve_memory(&self.core, command, &mut reply),
            ServerCommand::Time => put_time(&mut reply, self.core.shared.wall.now()),
            ServerCommand::Role => {
                reply.array(3);
                reply.bulk(b"master");
                reply.integer(info::replication_offset(&self.core.admin) as i64);
                reply.array(0);
            }
            ServerCommand::LastSave => reply.integer(saves::last_save_secs(&self.core) as i64),
            ServerCommand::Save(command) => {
                match saves::serve(&self.core, self.origin, command).await {
                    Ok(text) => reply.simple(text),
                    Err(text) => self.put_error_text(&mut reply, &text),
                }
            }
            ServerCommand::WaitForDisks(wait) => {
                disk_wait::serve_at_once(&self.core, self.origin, wait, &mut reply).await
            }
            ServerCommand::Export(command) => self.serve_export(command, &mut reply).await,
            ServerCommand::Modules => reply.array(0),
            ServerCommand::Acl(command) => {
                return Box::pin(self.serve_acl(command, &mut reply)).await;
            }
            ServerCommand::Help(topic) => write_help(&mut reply, topic),
        }
        NextAction::Continue
    }
}

/// Serves `MEMORY` without a key.
pub(in crate::server) fn serve_memory(
    core: &ServerContext,
    command: MemoryCommand,
    reply: &mut Encoder<'_>,
) {
    match command {
        MemoryCommand::Doctor => reply.verbatim(&info::memory_advice(&core.admin)),
        MemoryCommand::Stats => {
            let memory = MemoryUsage::measure(&core.control);
            let numbers = [
                ("peak.allocated", core.shared.stats.memory_peak_bytes()),
                ("total.allocated", memory.used_bytes()),
                ("dataset.bytes", memory.data_bytes),
                ("pending.writes.bytes", memory.pending_bytes),
                ("replication.log.bytes", memory.log_bytes),
                ("resident", memory.resident_bytes),
                ("keys.count", memory.keys_count),
                (
                    "keys.bytes-per-key",
                    memory.data_bytes.checked_div(memory.keys_count).unwrap_or(0),
                ),
            ];
            reply.map(numbers.len() + 1);
            for (name, number) in numbers {
                reply.bulk(name.as_bytes());
                reply.integer(i64::try_from(number).unwrap_or(i64::MAX));
            }
            reply.bulk(b"fragmentation");
            reply.double(memory.fragmentation());
        }
        // The allocator returns unused memory by itself.
        MemoryCommand::Purge => reply.ok(),
        MemoryCommand::MallocStats => {
            reply.bulk(b"Stats not supported for the current allocator");
        }
    }
}

/// Writes the reply to `TIME`.
pub(in crate::server) fn put_time(reply: &mut Encoder<'_>, now: UnixMillis) {
    reply.array(2);
    reply.bulk((now.millis() / 1000).to_string().as_bytes());
    reply.bulk((now.millis() % 1000 * 1000).to_string().as_bytes());
}
