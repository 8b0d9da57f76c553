//! Commands that arrive at a node which answers `PING`, but has no cluster yet. They wait for it, as those with keys do.

use scatterhoard_command::{ClientCommand, Command, ConfigCommand, ServerCommand, SessionCommand};
use tokio::time::timeout;

use super::Session;
use crate::admin::startup;
use crate::server::dispatch::leader::LEADER_TIMEOUT;

impl Session {
    /// Waits for a limited time. The rules of the user may have changed afterwards.
    pub(super) async fn wait_for_start(&mut self, command: &Command<'_>) {
        let core = self.control.core();
        if needs_cluster(command) && !core.shared.is_admitted() && !startup::is_loading(&core.admin)
        {
            let time = core.shared.config.contact_timeout + LEADER_TIMEOUT;
            let _late = timeout(time, Box::pin(startup::wait_until_serving(&core.admin))).await;
        }
    }
}

/// Returns false for commands about the connection or the process, which operators also need at a node without a cluster.
fn needs_cluster(command: &Command<'_>) -> bool {
    match command {
        Command::Session(SessionCommand::Client(it)) => matches!(it, ClientCommand::TrackingOn(_)),
        Command::Session(it) => matches!(
            it,
            SessionCommand::Publish { .. }
                | SessionCommand::Subscribe { .. }
                | SessionCommand::PubSub(_)
                | SessionCommand::Probe
        ),
        Command::Server(it) => !matches!(
            it,
            ServerCommand::Info { .. }
                | ServerCommand::Config(ConfigCommand::Get { .. })
                | ServerCommand::Command(_)
                | ServerCommand::Help(_)
                | ServerCommand::Latency(_)
                | ServerCommand::SlowLog(_)
                | ServerCommand::Memory(_)
                | ServerCommand::Role
                | ServerCommand::Shutdown(_)
                | ServerCommand::Time
        ),
        Command::Keyspace(_) | Command::Database(_) | Command::Lease(_) => true,
        // Their batch waits.
        Command::Read(_) | Command::Write(_) | Command::Atomic(_) | Command::Transaction(_) => {
            false
        }
    }
}
