//! Commands about the node.

mod memory_stats;

use std::time::Duration;

use scatterhoard_command::{MemoryCommand, ServerCommand, write_help, write_query};
use scatterhoard_resp::Encoder;
use scatterhoard_script::REDIS_VERSION;

use super::persistence::{disk_wait, saves};
use super::slowlog::serve_slow_log;
use super::{ConnectionState, NextAction, functions, keyspace, migrate, scripts};
use crate::admin::info;
use crate::admin::roles::{self, Address, Role};
use crate::origin::Origin;
use crate::server::context::ServerContext;
use crate::server::execute::evaluation::put_time;
use crate::shared::VERSION;

/// Maximum sleep. A longer one is a mistake, and would block a connection for nothing.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The picture of `LOLWUT`: an acorn with three replicas.
const PICTURE: &str = r"
    _|_           _|_           _|_
  (#####)       (#####)       (#####)
   |   | . . . . |   | . . . . |   |
    \_/           \_/           \_/
";

impl ConnectionState {
    pub(super) async fn serve_node(
        &mut self,
        command: ServerCommand<'_>,
        out: &mut Vec<u8>,
    ) -> NextAction {
        let start = out.len();
        let mut reply = Encoder::new(out, self.protocol);
        match command {
            ServerCommand::Info { sections } => reply.verbatim(&self.info_text(&sections).await),
            ServerCommand::Script(command) => {
                let served = scripts::serve(&self.core, self.origin, command, &mut reply).await;
                served.unwrap_or_else(|error| self.put_error(&mut reply, &error));
            }
            ServerCommand::Function(command) => {
                let serving = functions::serve(&self.core, self.origin, command, &mut reply);
                Box::pin(serving).await.unwrap_or_else(|error| error.put(&mut reply));
                self.count_error_reply(&out[start..]);
            }
            ServerCommand::Config(command) => self.serve_config(command, &mut reply).await,
            ServerCommand::Command(query) => write_query(&mut reply, &query),
            ServerCommand::Cluster(command) => return self.serve_cluster(command, out).await,
            ServerCommand::DebugSleep { duration_ms } => {
                tokio::time::sleep(Duration::from_millis(duration_ms).min(SLEEP_MAX)).await;
                reply.ok();
            }
            ServerCommand::DebugError(text) => {
                out.extend(format!("-{}\r\n", text.replace(['\r', '\n'], " ")).bytes());
            }
            ServerCommand::Latency(command) => self.serve_latency(command, &mut reply),
            ServerCommand::SlowLog(command) => serve_slow_log(&self.core, command, &mut reply),
            ServerCommand::Memory(command) => serve_memory(&self.core, command, &mut reply),
            ServerCommand::Time => put_time(&mut reply, self.core.shared.wall.report()),
            ServerCommand::Role => {
                roles::settle(&self.core.admin, self.origin).await;
                put_role(&self.core, self.origin, &mut reply);
            }
            ServerCommand::LastSave => reply.integer(saves::last_save_secs(&self.core) as i64),
            ServerCommand::Save(command) => {
                match saves::serve(&self.core, self.origin, command).await {
                    Ok(text) => reply.simple(text),
                    Err(text) => self.put_error_text(&mut reply, &text),
                }
            }
            ServerCommand::Shutdown(it) => Box::pin(self.shut_down(it, &mut reply)).await,
            ServerCommand::WaitForDisks(wait) => self.poll_disks(wait, &mut reply).await,
            ServerCommand::Queue(command) => Box::pin(self.serve_queue(*command, out)).await,
            ServerCommand::Export(command) => self.serve_export(command, &mut reply).await,
            ServerCommand::Modules => reply.array(0),
            ServerCommand::Acl(command) => {
                return Box::pin(self.serve_acl(command, &mut reply)).await;
            }
            ServerCommand::Help(topic) => write_help(&mut reply, topic),
            ServerCommand::Migrate(migration) => {
                let source = (self.origin, self.database);
                Box::pin(migrate::serve(&self.core, source, &migration, &mut reply)).await;
                self.count_error_reply(&out[start..]);
            }
            ServerCommand::Lolwut => reply.verbatim(&picture()),
        }
        NextAction::Continue
    }

    async fn info_text(&self, sections: &[&[u8]]) -> String {
        // It asks all leaders, so no group of sections has it.
        if matches!(sections, [only] if only.eq_ignore_ascii_case(b"otherport")) {
            let count = keyspace::other_port_keys_count(&self.core, self.client.origin);
            let count = Box::pin(count).await.map(|it| it.to_string()).unwrap_or_default();
            return format!("# Otherport\r\nother_port_keys:{count}\r\n");
        }
        if info::has_role(sections) {
            roles::settle(&self.core.admin, self.origin).await;
            let is_master = roles::is_master(&self.core.admin, self.origin);
            self.client.update_details(|details| details.saw_master = Some(is_master));
        }
        let viewer = info::Viewer { origin: self.origin, database: self.resolved_database() };
        let text = info::text(&self.core.admin, viewer, sections);
        let text = saves::amend_info(&self.core, text);
        if !info::has_keyspace(sections) {
            return text;
        }
        let sizes = keyspace::database_sizes(&self.core, self.origin, self.client.origin).await;
        info::put_keyspace(text, &sizes)
    }
}

/// Serves a command about the node inside a script or a transaction. Returns false if it is not allowed there.
pub(crate) fn serve_at_once(
    core: &ServerContext,
    viewer: info::Viewer,
    command: &ServerCommand<'_>,
    reply: &mut Encoder<'_>,
) -> bool {
    match command {
        ServerCommand::LastSave => reply.integer(saves::last_save_secs(core) as i64),
        // The writes of a script are not even in the log yet.
        ServerCommand::WaitForDisks(wait) => {
            disk_wait::put_reply(core, *wait, disk_wait::DiskCounts::default(), reply)
        }
        ServerCommand::Info { sections } => {
            reply.verbatim(&saves::amend_info(core, info::text(&core.admin, viewer, sections)))
        }
        ServerCommand::Command(query) => write_query(reply, query),
        ServerCommand::Help(topic) => write_help(reply, topic),
        ServerCommand::Memory(command) => serve_memory(core, *command, reply),
        ServerCommand::SlowLog(command) => serve_slow_log(core, *command, reply),
        _ => return false,
    }
    true
}

/// The reply to `LOLWUT`.
fn picture() -> String {
    format!("{PICTURE}\nScatterhoard {VERSION}, compatible with Redis ver. {REDIS_VERSION}\n")
}

/// The reply to `ROLE`.
fn put_role(core: &ServerContext, origin: Origin, reply: &mut Encoder<'_>) {
    let offset = info::replication_offset(&core.admin);
    match roles::role(&core.admin, origin) {
        Role::Master { replicas } => {
            reply.array(3);
            reply.bulk(b"master");
            reply.integer(offset as i64);
            reply.array(replicas.len());
            for Address { host, port } in replicas {
                reply.bulk_array([host, port.to_string(), offset.to_string()]);
            }
        }
        Role::Replica { master, is_connected } => {
            reply.array(5);
            reply.bulks(["slave", &master.host]);
            reply.integer(master.port.into());
            reply.bulks([if is_connected { "connected" } else { "connect" }]);
            reply.integer(if is_connected { offset as i64 } else { -1 });
        }
    }
}

/// Serves `MEMORY` without a key.
fn serve_memory(core: &ServerContext, command: MemoryCommand, reply: &mut Encoder<'_>) {
    match command {
        MemoryCommand::Doctor => reply.verbatim(&info::memory_advice(&core.admin)),
        MemoryCommand::Stats => memory_stats::put_memory_stats(core, reply),
        // The allocator returns unused memory by itself.
        MemoryCommand::Purge => reply.ok(),
        MemoryCommand::MallocStats => {
            reply.bulk(b"Stats not supported for the current allocator");
        }
    }
}
