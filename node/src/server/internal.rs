//! Commands that the HTTP interface executes, like those of a client on the any-key port.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use scatterhoard_command::{Command, encode_error};
use scatterhoard_resp::{Args, Encoder, Protocol, ReplyLimits, Value};

use crate::admin::context::{CommandExecutor, DatabaseChoice};
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::server::context::ServerContext;
use crate::server::keyspace;
use crate::server::retry::RetryingExecutor;

/// Executes the commands of the HTTP interface.
pub(crate) struct InternalExecutor(pub(crate) Arc<ServerContext>);

impl CommandExecutor for InternalExecutor {
    fn execute<'a>(
        &'a self,
        database: DatabaseChoice,
        words: &'a [&'a [u8]],
    ) -> BoxFuture<'a, Value> {
        async move {
            let (args, protocol, mut reply) = (Args::from(words), Protocol::Resp3, Vec::new());
            if words.iter().any(|word| word.len() > self.0.shared.value_bytes_max()) {
                return Value::Error("ERR an argument is longer than --max-value".to_owned());
            }
            let command = scatterhoard_command::parse(args, self.0.shared.wall.now());
            if let Ok(command) = &command {
                self.0.clients.wait_until_unpaused(command).await;
            }
            let executor = RetryingExecutor::new(&self.0, Origin::AnyKey, protocol);
            let executor = match database {
                DatabaseChoice::Selected(selected) => executor.with_database(selected),
                DatabaseChoice::Sharded => executor.with_sharded_database(),
            };
            match command {
                Ok(Command::Keyspace(command)) => {
                    keyspace::serve_admin(&self.0, database, &command, protocol, &mut reply).await;
                }
                Ok(command) => {
                    executor.serve_command(args, command, &mut reply).await;
                }
                Err(error) => encode_error(&mut Encoder::new(&mut reply, protocol), &error),
            }
            match Value::decode(&reply, ReplyLimits::DEFAULT) {
                Ok(Some((value, _))) => value,
                Ok(None) | Err(_) => Value::Error("ERR the reply is too large".to_owned()),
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
