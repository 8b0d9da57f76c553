//! `MONITOR`: shows the commands of clients when they are received. Their outcome is not known then.

use scatterhoard_command::{CommandSpec, MonitorHead, resolve, write_monitor_line};
use scatterhoard_resp::{Args, Encoder};
use scatterhoard_ring::Database;

use super::ConnectionState;
use crate::clock::WallClock as _;
use crate::pubsub::{Scope, TooManyMonitors};
use crate::server::clients::monitoring;

impl ConnectionState {
    pub(super) async fn start_monitor(&mut self, reply: &mut Encoder<'_>) {
        if !self.client.is_monitor()
            && let Err(error) = self.monitor_scope().await
        {
            return self.put_error_text(reply, &error.to_string());
        }
        reply.ok();
    }

    /// Makes the client a monitor of the nodes in its current scope.
    pub(super) async fn monitor_scope(&mut self) -> Result<(), TooManyMonitors> {
        let scope = self.scope();
        self.core.clients.monitors.add(&self.client.subscriber, scope)?;
        self.client.set_monitor(true);
        self.feed_readers = match scope {
            Scope::Node => None,
            Scope::Cluster => Some(monitoring::follow_members(&self.core, self.client.id).await),
        };
        Ok(())
    }

    /// Writes the queued lines, because none may follow the next reply.
    pub(super) async fn stop_monitor(&mut self, out: &mut Vec<u8>) {
        if self.client.is_monitor() {
            self.close_monitor();
            self.client.subscriber.drain(self.protocol, out).await;
        }
    }

    pub(super) fn close_monitor(&mut self) {
        if self.client.is_monitor() {
            self.feed_readers = None;
            self.core.clients.monitors.remove(&self.client.subscriber);
            self.client.set_monitor(false);
        }
    }

    /// Shows a command to the monitors, before it is executed. Costs one atomic load if there are none.
    pub(crate) fn feed_monitors(&self, spec: &CommandSpec, args: Args<'_>) {
        if self.core.clients.monitors.is_active() {
            self.send_lines(spec, args);
        }
    }

    /// As in Redis, the commands of a transaction are shown with its `EXEC`.
    #[cold]
    fn send_lines(&self, spec: &CommandSpec, args: Args<'_>) {
        let transaction = &self.transaction;
        let is_queued = transaction.is_open && spec.is_queued_in_transaction();
        if is_queued || self.client.is_monitor() && matches!(spec.name, "reset" | "quit") {
            return;
        }
        let (time, database) = (self.core.shared.wall.now(), self.database.index());
        let mut head = MonitorHead { time, database, source: &self.client.monitor_source() };
        let mut send = |spec: &CommandSpec, args: Args<'_>| {
            head.database = selected_index(spec, args).unwrap_or(head.database);
            let mut line = Vec::new();
            write_monitor_line(&mut line, &head, spec, args);
            self.core.clients.monitors.send(line);
        };
        if spec.name == "exec" && !transaction.is_aborted && !transaction.has_failed_watch {
            transaction.for_each_command(|args| {
                if let Ok(spec) = resolve(args) {
                    send(spec, args);
                }
            });
        }
        send(spec, args);
    }
}

/// The index of the database, if this is a valid `SELECT`.
fn selected_index(spec: &CommandSpec, args: Args<'_>) -> Option<u8> {
    let word = args.get(1).filter(|_| spec.name == "select")?;
    Some(Database::with_index(str::from_utf8(word).ok()?.parse().ok()?)?.index())
}
