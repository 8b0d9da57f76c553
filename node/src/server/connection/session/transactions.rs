//! `MULTI`, `EXEC`, `DISCARD`, `WATCH` and `UNWATCH` of a session.

use std::ops::Range;
use std::sync::Arc;

use scatterhoard_command::{
    Command, CommandError, CommandSpec, CrossSlot, OwnedCommand, ScriptCommand, ServerCommand,
    SessionCommand, TransactionCommand, encode_error, keys_in_transaction, slot_of_keys,
};
use scatterhoard_resp::{Args, Encoder, Value, reply_length};
use scatterhoard_ring::{Database, DatabaseSlot, Slot};

use super::{NextAction, Session};
use crate::origin::Origin;
use crate::outcome::{ErrorKind, ReplyKind};
use crate::partition::admission::FullMembers;
use crate::server::commands::transaction::Transaction;
use crate::server::context::Route;
use crate::server::dispatch;
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::{JobRequest, Request};
use crate::server::execute::plain;
use crate::server::execute::script_user::ScriptUser;
use crate::users::Context;

impl Session {
    /// Replies to an unknown or forbidden command, or one with a wrong number of arguments.
    pub(super) fn reject(&mut self, args: Args<'_>, range: Range<usize>, error: &CommandError) {
        let transaction = &mut self.control.transaction;
        match error {
            CommandError::ExecArity => *transaction = Transaction::default(),
            CommandError::Busy(_) | CommandError::Denied(_)
                if args[0].eq_ignore_ascii_case(b"exec") =>
            {
                *transaction = Transaction::default();
                let text = format!("EXECABORT Transaction discarded because of: {error}");
                return self.batch.put_error(range, &CommandError::Scripting(text));
            }
            _ => transaction.is_aborted = transaction.is_open,
        }
        let is_forbidden = transaction.is_open && is_forbidden_in_transaction(args);
        self.batch
            .put_error(range, if is_forbidden { &CommandError::NotInTransaction } else { error });
    }

    /// Queues a command after `MULTI`.
    pub(super) fn queue(
        &mut self,
        spec: &'static CommandSpec,
        args: Args<'_>,
        range: Range<usize>,
    ) {
        let owned = OwnedCommand::parse_as(spec, args, self.batch.round.wall);
        let command = owned.command().ok();
        let selected = self.control.transaction.selected.unwrap_or(self.control.database());
        let database = self.batch.resolve(selected);
        let error = command.and_then(|command| {
            let is_out_of_memory = || spec.needs_memory() && self.lacks_memory(database, command);
            let error = self.routing_error(selected, command);
            let error = error.and_then(|it| self.unless_divided(it, selected, &owned));
            let full = || ErrorReply::OutOfMemory(FullMembers::own(&self.control.core().shared));
            error.or_else(|| is_out_of_memory().then(full))
        });
        if let Some(error) = error {
            self.control.transaction.is_aborted = true;
            self.batch.put_rejection(range, &error);
            return;
        }
        match command {
            Some(Command::Session(SessionCommand::Select { database })) => {
                let selected = Database::with_index(*database).unwrap_or(selected);
                self.control.transaction.selected = Some(selected);
            }
            // Later commands of the transaction may need the script.
            Some(Command::Server(ServerCommand::Script(ScriptCommand::Load(source)))) => {
                self.control.core().scripts.keep(source);
            }
            Some(_) | None => {}
        }
        let limits = self.control.limits();
        match self.control.transaction.queue(selected, database, owned, limits) {
            Ok(()) => self.batch.put_ready(range, |out| out.simple("QUEUED")),
            Err(error) => self.reject(args, range, &error),
        }
    }

    /// As in Redis Cluster, each command is checked when it is queued, and all together by `EXEC`.
    fn routing_error(&self, selected: Database, command: &Command<'_>) -> Option<ErrorReply> {
        let database = self.batch.resolve(selected);
        let keys = database
            .is_sharded()
            .then(|| keys_in_transaction(command))
            .filter(|it| it.clone().next().is_some())?;
        let core = self.control.core();
        match slot_of_keys(keys) {
            Err(CrossSlot) => Some(ErrorReply::CrossSlot),
            Ok(_) if self.control.client().origin.in_database(selected) != Origin::Cluster => None,
            Ok(slot) => match core.route(DatabaseSlot { database, slot }) {
                Route::Remote { node, .. } => Some(core.moved(slot, node)),
                Route::Local(_) | Route::Electing | Route::Down | Route::Absent => None,
            },
        }
    }

    /// Leaves the decision about a command with keys in several slots to `EXEC`, if that may divide it.
    fn unless_divided(
        &self,
        error: ErrorReply,
        selected: Database,
        owned: &OwnedCommand,
    ) -> Option<ErrorReply> {
        let is_any_key = self.control.client().origin.in_database(selected) == Origin::AnyKey;
        if error != ErrorReply::CrossSlot || !is_any_key || plain::effect_of(owned).is_none() {
            return Some(error);
        }
        let map = self.control.core().shared.cluster_map.newest()?;
        (!map.databases.divides_plain_multi).then_some(ErrorReply::NotDivided)
    }

    /// Returns true if this node is full and would execute the command. Other leaders check their memory at `EXEC`.
    fn lacks_memory(&self, database: Database, command: &Command<'_>) -> bool {
        let core = self.control.core();
        core.partitions.memory.is_full() && {
            let slot = keys_in_transaction(command).next().map(Slot::for_key);
            let route = core.route(DatabaseSlot { database, slot: slot.unwrap_or(Slot::FIRST) });
            matches!(route, Route::Local(_) | Route::Absent)
        }
    }

    pub(super) async fn serve_transaction(
        &mut self,
        command: TransactionCommand<'_>,
        range: Range<usize>,
        buffer: &[u8],
    ) -> NextAction {
        let transaction = &mut self.control.transaction;
        let result = match (command, transaction.is_open) {
            (TransactionCommand::Multi, true) => Err(CommandError::NestedMulti),
            (TransactionCommand::Watch { .. }, true) => Err(CommandError::WatchInMulti),
            (TransactionCommand::Exec, false) => Err(CommandError::WithoutMulti("EXEC")),
            (TransactionCommand::Discard, false) => Err(CommandError::WithoutMulti("DISCARD")),
            (TransactionCommand::Multi, false) => {
                transaction.is_open = true;
                self.control.transaction.user = Some(self.control.client().login.user());
                Ok(())
            }
            (TransactionCommand::Discard | TransactionCommand::Unwatch, _) => {
                *transaction = Transaction::default();
                Ok(())
            }
            (TransactionCommand::Watch { keys }, false) => {
                Box::pin(self.watch(keys, buffer)).await;
                return NextAction::Continue;
            }
            (TransactionCommand::Exec, true) => {
                let transaction = std::mem::take(transaction);
                return self.exec(transaction, range, buffer).await;
            }
        };
        self.batch.put_ready(range, |out| match &result {
            Ok(()) => out.ok(),
            Err(error) => encode_error(out, error),
        });
        NextAction::Continue
    }

    async fn watch(&mut self, keys: Vec<&[u8]>, buffer: &[u8]) {
        self.finish_batch(buffer).await;
        self.control.slow.has_waited = true;
        let words: Vec<_> =
            std::iter::once(&b"HOARD.WATCH"[..]).chain(keys.iter().copied()).collect();
        let (request, before) =
            (JobRequest::of_command(Args::from(&words), self.batch.round.wall), self.out.len());
        let (core, context) = (self.control.core(), self.control.context());
        let kind =
            dispatch::serve_one(core, context, Request::Atomic(&request), &mut self.out).await;
        self.begin_batch();
        // After `MOVED`, a client continues on another connection, and uses this one for other transactions.
        let mut has_failed = matches!(kind, ReplyKind::Error(kind) if kind != ErrorKind::Moved);
        if let Some(Value::Array(tokens)) = crate::peer::forward::decode_reply(&self.out[before..])
        {
            let database = self.control.database();
            let limits = self.control.limits();
            let added = words[1..].iter().zip(&tokens).try_for_each(|(key, token)| {
                let token = if let Value::Bulk(token) = token { &token[..] } else { &[] };
                self.control.transaction.watch(database, (key, token), limits)
            });
            self.out.truncate(before);
            let mut reply = Encoder::new(&mut self.out, self.control.protocol());
            has_failed = added.is_err();
            match added {
                Ok(()) => reply.ok(),
                Err(error) => encode_error(&mut reply, &error),
            }
        }
        self.control.transaction.has_failed_watch |= has_failed;
        self.control.count_error_reply(&self.out[before..]);
        self.drop_suppressed(before);
    }

    async fn exec(
        &mut self,
        mut transaction: Transaction,
        range: Range<usize>,
        buffer: &[u8],
    ) -> NextAction {
        self.batch.round.context.requester =
            self.control.requester(&Command::Transaction(TransactionCommand::Exec));
        if transaction.is_aborted || transaction.has_failed_watch {
            self.batch.put_ready(range, |out| match transaction.is_aborted {
                true => encode_error(out, &CommandError::ExecAborted),
                false => out.null_array(),
            });
            return NextAction::Continue;
        }
        let user = ScriptUser::of(self.control.core(), self.control.client());
        if user.is_some()
            && let Err(error) = self.authorize_queued(&transaction)
        {
            self.reject(Args::from(&[&b"EXEC"[..]]), range, &error);
            return NextAction::Continue;
        }
        let selected = self.control.database();
        let (request, database) =
            (transaction.take_request(user), transaction.database.unwrap_or(selected));
        if transaction.local_commands.is_empty()
            && database == selected
            && let Some(request) = &request
        {
            self.add_atomic(request, 0..0, buffer).await;
            return NextAction::Continue;
        }
        Box::pin(self.exec_alone(&transaction, request, database, buffer)).await
    }

    /// Executes a transaction that needs the session, or another database, after the earlier commands.
    async fn exec_alone(
        &mut self,
        transaction: &Transaction,
        request: Option<Arc<JobRequest>>,
        database: Database,
        buffer: &[u8],
    ) -> NextAction {
        self.finish_batch(buffer).await;
        self.control.publish_command();
        self.control.slow.has_waited = true;
        let (mut replies, before) = (Vec::new(), self.out.len());
        let is_executed = match request {
            Some(request) => {
                let (core, context) = (self.control.core(), self.context().with_database(database));
                let (kind, slow_commands) =
                    dispatch::serve_timed(core, context, Request::Atomic(&request), &mut replies)
                        .await;
                self.control.slow.timed.extend(slow_commands);
                kind == ReplyKind::Value
            }
            None => true,
        };
        let next = if is_executed {
            self.serve_local_commands(transaction, &replies).await
        } else {
            self.control.count_error_reply(&replies);
            self.out.extend_from_slice(&replies);
            NextAction::Continue
        };
        self.drop_suppressed(before);
        self.begin_batch();
        next
    }

    /// Checks the commands again if the rules have changed since `MULTI`. One denial discards all of them.
    fn authorize_queued(&self, transaction: &Transaction) -> Result<(), CommandError> {
        let (core, client, mut result) = (self.control.core(), self.control.client(), Ok(()));
        if !transaction.user.as_ref().is_some_and(|it| Arc::ptr_eq(it, &client.login.user())) {
            self.control.publish_command();
            transaction.for_each_command(|args| {
                if result.is_ok() {
                    result = client.authorize_again(core, args, Context::Transaction);
                }
            });
        }
        result
    }

    /// Executes the commands for the session, and merges their replies with the array from the leader, if it had a part.
    async fn serve_local_commands(
        &mut self,
        transaction: &Transaction,
        of_leader: &[u8],
    ) -> NextAction {
        let header_bytes =
            of_leader.iter().position(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        let mut remaining = &of_leader[header_bytes..];
        Encoder::new(&mut self.out, self.control.protocol()).array(transaction.commands_count);
        let (mut replied_count, mut next) = (0, NextAction::Continue);
        for (position, owned) in &transaction.local_commands {
            for _ in replied_count..*position {
                let Some(length) = reply_length(remaining) else { return NextAction::Close };
                self.out.extend_from_slice(&remaining[..length]);
                remaining = &remaining[length..];
            }
            replied_count = position + 1;
            let (args, before) = (owned.args(), self.out.len());
            let command = owned.command().expect("the leader gets invalid commands").clone();
            if self.serve_alone(args, command).await == NextAction::Close {
                next = NextAction::Close;
            }
            // `CLIENT REPLY OFF` has no reply, but the array needs one.
            if self.out.len() == before {
                Encoder::new(&mut self.out, self.control.protocol()).ok();
            }
            if self.update_share().is_err() {
                return NextAction::Close;
            }
            tokio::task::yield_now().await;
        }
        self.out.extend_from_slice(remaining);
        next
    }
}

/// Returns true for the unsupported command that Redis rejects only in a transaction.
fn is_forbidden_in_transaction(args: Args<'_>) -> bool {
    args.get(0).is_some_and(|it| it.eq_ignore_ascii_case(b"psync"))
}
