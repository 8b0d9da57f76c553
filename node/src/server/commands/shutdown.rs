//! `SHUTDOWN`: asks the program to stop the node, as SIGTERM does.
//!
//! It is meant for the stop scripts of a replaced Redis, so other machines may not send it. `NOSAVE` only keeps the dump
//! as it is: the writes were acknowledged, so the data folder gets them.

use std::convert::Infallible;

use scatterhoard_command::Shutdown;
use scatterhoard_resp::Encoder;
use tracing::{info, warn};

use super::ConnectionState;
use super::persistence::redis_files::RedisFiles;
use super::persistence::saves;
use crate::admin::startup;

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
        let Err(error) = self.stop_node(command).await;
        self.client.set_blocked(false);
        self.put_error_text(reply, &error.to_string());
    }

    async fn stop_node(&self, command: Shutdown) -> Result<Infallible, ShutdownError> {
        self.check_shutdown()?;
        let core = &self.core;
        let _hold;
        match command {
            Shutdown::Abort if *core.stop_request.borrow() => return Err(ShutdownError::Stopping),
            Shutdown::Abort => return Err(ShutdownError::NotStopping),
            Shutdown::Stop => {}
            Shutdown::NoSave => core.redis_files.iter().for_each(RedisFiles::keep_dump_at_stop),
            // The dump has all keys.
            _ if core.shared.settings.is_importing() => {}
            Shutdown::Save | Shutdown::TrySave => {
                // Without a data folder, a write after the start of the last save would be lost.
                _hold = (!core.shared.is_persistent()).then(|| core.clients.hold_writes());
                if !self.save_all_writes().await && command == Shutdown::Save {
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

    /// Returns false after a failure, which is logged.
    async fn save_all_writes(&self) -> bool {
        let core = &self.core;
        if startup::is_loading(&core.admin) {
            warn!("no save before the keys are loaded");
            return false;
        }
        if !saves::wait_for_writes(core).await {
            warn!("no save: writes or scripts are still in progress");
            return false;
        }
        saves::save_last(core, self.origin).await
    }
}
