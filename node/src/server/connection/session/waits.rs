//! Commands that no batch executes. Most are served alone, and some may keep their connection waiting.

use std::ops::Range;

use scatterhoard_command::{
    ClientCommand, Command, ExportCommand, LeaseCommand, QueueCommand, SaveCommand, ServerCommand,
    SessionCommand,
};
use scatterhoard_resp::Args;

use super::{NextAction, Session};

impl Session {
    /// Returns true if a command neither depends on those of the batch nor changes them, and that batch has to wait.
    fn keeps_only_its_place(&mut self, command: &Command<'_>) -> bool {
        use ClientCommand::{Caching, GetName, Id, SetInfo, SetName};
        use SessionCommand::{Asking, Client, Echo, Ping, ReadOnly, ReadWrite, Select, Wait};
        match command {
            _ if !self.batch.has_to_wait() => false,
            Command::Session(Wait { replicas, .. }) if self.exceeds_majority(*replicas) => false,
            Command::Session(Select { database }) => {
                *database == i32::from(self.control.database().index())
            }
            Command::Session(Wait { .. }) => self.batch.add_fence(),
            Command::Session(Client(it)) => {
                matches!(it, Caching { .. } | GetName | Id | SetInfo { .. } | SetName { .. })
            }
            Command::Session(it) => {
                matches!(it, Ping { .. } | Echo { .. } | ReadOnly | ReadWrite | Asking)
            }
            _ => false,
        }
    }

    /// Returns true if `WAIT` has to ask the leaders.
    fn exceeds_majority(&self, replicas: i64) -> bool {
        replicas > 0 && replicas > self.control.acked_replicas_min()
    }

    pub(super) async fn serve_unbatched(
        &mut self,
        (args, command): (Args<'_>, Command<'_>),
        range: Range<usize>,
        buffer: &[u8],
    ) -> NextAction {
        if self.keeps_only_its_place(&command)
            && let Command::Session(command) = command
        {
            let mut reply = Vec::new();
            let next = self.control.serve_connection(command, &mut reply).await;
            self.control.count_call_error(args, &reply);
            self.batch.put_served(range, &reply);
            return next;
        }
        // The command waits for all earlier ones, and later ones wait for it.
        self.finish_batch(buffer).await;
        if may_block(&command) && self.flush().await.is_err() {
            // Earlier replies are sent first, so that they do not wait for this command.
            return NextAction::Close;
        }
        // The command may read the slow log.
        self.control.log_slow_commands(buffer);
        self.control.slow.has_waited = true;
        let before = self.out.len();
        let next = self.serve_or_wait(args, command).await;
        self.drop_suppressed(before);
        self.begin_batch();
        next
    }

    /// As [`Self::serve_alone`], outside of a transaction: the command may use the socket.
    async fn serve_or_wait(&mut self, args: Args<'_>, command: Command<'_>) -> NextAction {
        let wait = match command {
            Command::Server(wait) if watches_socket(&wait) => wait,
            Command::Session(SessionCommand::Wait { replicas, timeout_ms })
                if self.exceeds_majority(replicas) =>
            {
                if !self.put_denial(args) {
                    Box::pin(self.control.wait_for_followers(replicas, timeout_ms, &mut self.out))
                        .await;
                }
                return NextAction::Continue;
            }
            command => return self.serve_alone(args, command).await,
        };
        self.control.publish_command();
        self.wait_for_start(&Command::Server(wait.clone())).await;
        let next = match wait {
            _ if self.put_denial(args) => NextAction::Continue,
            ServerCommand::WaitForDisks(wait) => Box::pin(self.serve_disk_wait(wait)).await,
            ServerCommand::Queue(wait) => Box::pin(self.serve_queue_wait(*wait)).await,
            _ => Box::pin(self.serve_sync(args)).await,
        };
        self.control.count_call_error(args, &self.out);
        next
    }
}

/// Returns true if a command may block, so that earlier replies have to be sent first.
pub(super) fn may_block(command: &Command<'_>) -> bool {
    match command {
        Command::Lease(LeaseCommand::Wait { .. })
        | Command::Session(SessionCommand::Auth(_))
        | Command::Server(
            ServerCommand::Migrate(_)
            | ServerCommand::Shutdown(_)
            | ServerCommand::Save(SaveCommand::Save),
        ) => true,
        Command::Server(command) => watches_socket(command),
        Command::Session(SessionCommand::Hello(hello)) => hello.credentials.is_some(),
        Command::Lease(LeaseCommand::Get { .. })
        | Command::Read(_)
        | Command::Write(_)
        | Command::Atomic(_)
        | Command::Transaction(_)
        | Command::Database(_)
        | Command::Keyspace(_)
        | Command::Session(_) => false,
    }
}

fn watches_socket(command: &ServerCommand<'_>) -> bool {
    match command {
        ServerCommand::WaitForDisks(_) | ServerCommand::Export(ExportCommand::Sync) => true,
        ServerCommand::Queue(command) => matches!(**command, QueueCommand::Wait { .. }),
        _ => false,
    }
}
