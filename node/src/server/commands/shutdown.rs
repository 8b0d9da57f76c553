//! `SHUTDOWN`: asks the program to stop the node, as SIGTERM does.
//!
//! It is meant for the stop scripts of a replaced Redis, so other machines may not send it. `NOSAVE` discards nothing: the
//! writes were acknowledged.

use std::convert::Infallible;
use std::time::Duration;

use scatterhoard_command::{PauseScope, Shutdown};
use scatterhoard_resp::Encoder;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::ConnectionState;
use super::persistence::saves;
use crate::admin::startup;

/// The pause of writes is renewed, so that it ends by itself if the save fails or the client is killed.
const PAUSE_TIME: Duration = Duration::from_secs(1);

/// Reason why the command has no effect.
#[derive(Debug, thiserror::Error)]
enum ShutdownError {
    #[error(
        "SHUTDOWN is not supported without a redis.conf; use `hoard leave`, or send SIGTERM to the node"
    )]
    NotEnabled,
    #[error(
        "SHUTDOWN needs a connection over loopback or the Unix socket; or send SIGTERM to the node"
    )]
    NotLocal,
    #[error("this node has not joined its cluster yet, and knows no users; send SIGTERM to it")]
    UsersUnknown,
    #[error("No shutdown in progress.")]
    NotStopping,
    #[error("a shutdown cannot be aborted; start the node again")]
    Stopping,
    #[error("Errors trying to SHUTDOWN. Check logs.")]
    NotSaved,
}

impl ConnectionState {
    /// Returns only after an error. Otherwise the connection ends with the node.
    pub(super) async fn shut_down(&self, command: Shutdown, reply: &mut Encoder<'_>) {
        self.client.set_blocked(true);
        let pauses = !self.core.shared.is_persistent();
        let Err(error) = tokio::select! {
            biased;
            result = self.stop_node(command) => result,
            never = self.pause_writes(), if pauses && command != Shutdown::Stop => Ok(never),
        };
        self.client.set_blocked(false);
        self.put_error_text(reply, &error.to_string());
    }

    async fn stop_node(&self, command: Shutdown) -> Result<Infallible, ShutdownError> {
        self.check_shutdown()?;
        let core = &self.core;
        match command {
            Shutdown::Abort if *core.stop_request.borrow() => return Err(ShutdownError::Stopping),
            Shutdown::Abort => return Err(ShutdownError::NotStopping),
            Shutdown::Stop => {}
            // A part of the keys must not replace the dump.
            _ if core.shared.settings.is_importing() || startup::is_loading(&core.admin) => {}
            Shutdown::Save | Shutdown::TrySave => {
                if !saves::save_last(core, self.origin).await && command == Shutdown::Save {
                    return Err(ShutdownError::NotSaved);
                }
            }
        }
        info!(client = %self.client.addr, "shutdown requested");
        core.stop_request.send_replace(true);
        std::future::pending().await
    }

    fn check_shutdown(&self) -> Result<(), ShutdownError> {
        let is_local = self.client.socket_path.get().is_some()
            || self.client.addr.ip().to_canonical().is_loopback();
        if self.core.stop_request.is_closed() {
            Err(ShutdownError::NotEnabled)
        } else if !is_local || self.client.login.is_importer() {
            Err(ShutdownError::NotLocal)
        } else if !self.core.shared.is_admitted() {
            Err(ShutdownError::UsersUnknown)
        } else {
            Ok(())
        }
    }

    /// Without a data folder, a write after the start of the last save would be lost.
    async fn pause_writes(&self) -> Infallible {
        loop {
            self.core.clients.pause(PauseScope::Writes, Instant::now() + PAUSE_TIME);
            sleep(PAUSE_TIME / 10).await;
        }
    }
}
