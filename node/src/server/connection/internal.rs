//! Commands that the HTTP interface executes, like those of a client on the any-key port.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use scatterhoard_command::Command;
use scatterhoard_resp::{Args, Protocol, ReplyLimits, Value};
use scatterhoard_ring::Database;

use crate::admin::context::{CommandExecutor, CommandFailure, DatabaseChoice};
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, ReplyKind};
use crate::server::commands::keyspace;
use crate::server::context::ServerContext;
use crate::server::dispatch::{self, plan::plan};
use crate::server::execute::job_request::Request;
use crate::server::request::RequestContext;

/// Executes the commands of the HTTP interface.
pub(crate) struct InternalExecutor(pub(crate) Arc<ServerContext>);

impl CommandExecutor for InternalExecutor {
    fn execute<'a>(
        &'a self,
        database: DatabaseChoice,
        words: &'a [&'a [u8]],
    ) -> BoxFuture<'a, Result<Value, CommandFailure>> {
        let (core, port) = (&self.0, Origin::AnyKey);
        async move {
            let (args, protocol, mut reply) = (Args::from(words), Protocol::Resp3, Vec::new());
            if words.iter().any(|word| word.len() > core.shared.value_bytes_max()) {
                return Err(failure("ERR an argument is longer than --max-value"));
            }
            let command = scatterhoard_command::parse(args, core.shared.wall.now());
            if let Ok(command) = &command {
                core.clients.wait_until_unpaused(command).await;
            }
            let any_key = RequestContext::new(port, Database::ZERO, protocol);
            let context = match database {
                DatabaseChoice::Selected(selected) => any_key.with_database(selected),
                DatabaseChoice::Sharded => RequestContext { port: Origin::Cluster, ..any_key },
            };
            let kind = match command {
                Ok(Command::Keyspace(command)) => {
                    keyspace::serve_command(core, port, database, &command, protocol, &mut reply)
                        .await
                }
                Ok(command) if plan(&command, Database::ZERO).is_some() => {
                    let request = Request::Command(args, &command);
                    dispatch::serve_one(core, context, request, &mut reply).await
                }
                Ok(_) => return Err(failure("ERR this command needs a connection")),
                Err(error) => return Err(failure(&error.to_string())),
            };
            match (Value::decode(&reply, ReplyLimits::DEFAULT), kind) {
                (Ok(Some((Value::Error(text), _))), ReplyKind::Error(kind)) => {
                    Err(CommandFailure { kind, text })
                }
                (Ok(Some((value, _))), _) => Ok(value),
                (Ok(None) | Err(_), _) => Err(failure("ERR the reply is too large")),
            }
        }
        .boxed()
    }

    fn count_tagged<'a>(
        &'a self,
        database: DatabaseChoice,
        tag: &'a [u8],
    ) -> BoxFuture<'a, Option<u64>> {
        keyspace::count_tagged(&self.0, database, tag).boxed()
    }
}

fn failure(text: &str) -> CommandFailure {
    CommandFailure { kind: ErrorKind::Other, text: text.to_owned() }
}
