//! `MONITOR`: shows the commands of this node's clients when they are received. Their outcome is not known then.

use scatterhoard_command::{CommandSpec, MonitorHead, resolve, write_monitor_line};
use scatterhoard_resp::{Args, Encoder};

use super::ConnectionState;
use crate::clock::WallClock as _;

impl ConnectionState {
    pub(super) fn start_monitor(&self, reply: &mut Encoder<'_>) {
        if !self.client.is_monitor()
            && let Err(error) = self.core.clients.monitors.add(&self.client.subscriber)
        {
            return self.put_error_text(reply, &error.to_string());
        }
        self.client.set_monitor(true);
        reply.ok();
    }

    /// Writes the queued lines, because none may follow the next reply.
    pub(super) async fn stop_monitor(&self, out: &mut Vec<u8>) {
        if self.client.is_monitor() {
            self.close_monitor();
            self.client.subscriber.drain(self.protocol, out).await;
        }
    }

    pub(super) fn close_monitor(&self) {
        if self.client.is_monitor() {
            self.core.clients.monitors.remove(&self.client.subscriber);
            self.client.set_monitor(false);
        }
    }

    /// Shows a command to the monitors, before it is executed. Costs one atomic load if there are none.
    pub(in crate::server) fn feed_monitors(&self, spec: &CommandSpec, args: Args<'_>) {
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
        let mut head = MonitorHead { time, database, source: &self.client.addr };
        let mut send = |spec: &CommandSpec, args: Args<'_>| {
            head.database = self.selected_index(spec, args).unwrap_or(head.database);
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

    /// The index of the database, if this is a valid `SELECT`.
    fn selected_index(&self, spec: &CommandSpec, args: Args<'_>) -> Option<u8> {
        let word = args.get(1).filter(|_| spec.name == "select")?;
        let database = self.check_database(str::from_utf8(word).ok()?.parse().ok()?);
        Some(database.ok()?.index())
    }
}
