//! Commands that name a database. `COPY` to another one is an atomic read, then an atomic write.

use scatterhoard_command::{DatabaseCommand, OwnedCommand, encode_error, encode_reply, parse};
use scatterhoard_resp::{Args, Encoder, Value};
use scatterhoard_ring::Database;
use scatterhoard_store::{OpError, Reply};

use super::RetryingExecutor;
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, Outcome, ReplyKind};
use crate::peer::forward::decode_reply;
use crate::server::commands::key_move;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::execute::job_request::{Body, JobRequest};
use crate::server::request::RequestContext;

/// The destination of `COPY`.
struct Destination<'a> {
    database: Database,
    key: &'a [u8],
    replace: bool,
}

impl RetryingExecutor {
    /// Serves a command that names a database, and appends its reply.
    pub(crate) async fn serve_database(
        self,
        args: Args<'_>,
        command: DatabaseCommand<'_>,
        out: &mut Vec<u8>,
    ) {
        match (command.within(self.context.selected), command) {
            (Ok(Some(_)), DatabaseCommand::Copy { from, to, replace, .. }) => {
                let words = [b"COPY", from, to, b"REPLACE"];
                self.call(&words[..3 + usize::from(replace)], out).await;
            }
            (Ok(_), _) => Encoder::new(out, self.context.protocol).ok(),
            (Err(_), DatabaseCommand::Copy { from, to, database, replace })
                if self.context.origin == Origin::AnyKey =>
            {
                match self.copy(from, Destination { database, key: to, replace }).await {
                    Ok(reply) => {
                        encode_reply(&mut Encoder::new(out, self.context.protocol), &reply)
                    }
                    Err(encoded) => out.extend(encoded),
                }
            }
            (Err(_), DatabaseCommand::Move { database })
                if self.context.origin == Origin::AnyKey
                    && database != self.context.selected
                    && let Some(key) = args.get(1) =>
            {
                self.move_key(key, database, out).await;
            }
            (Err(error), _) => encode_error(&mut Encoder::new(out, self.context.protocol), &error),
        }
    }

    async fn move_key(&self, key: &[u8], selected: Database, out: &mut Vec<u8>) {
        if !self.wait_for_map().await {
            return put_error_reply(
                &mut Encoder::new(out, self.context.protocol),
                &ErrorReply::ClusterDown,
            );
        }
        let to = self.core.partitions.routing.load().database(self.context.port, selected);
        out.extend(key_move::serve(&self.core, key, self.database(), to).await);
    }

    /// Copies a value and its deadline. Returns the reply, or the encoded error of the read or the write.
    async fn copy(&self, from: &[u8], to: Destination<'_>) -> Result<Reply<'static>, Vec<u8>> {
        let now = self.core.shared.wall.now();
        let commands = [&b"DUMP"[..], b"PEXPIRETIME"]
            .map(|name| OwnedCommand::parse(Args::from(&[name, from]), now));
        let body = Body::Transaction { watched: Vec::new(), commands: commands.into() };
        let mut read = Vec::new();
        self.serve_atomic(JobRequest::new(body, None), &mut read).await;
        let Some(Value::Array(replies)) = decode_reply(&read) else { return Err(read) };
        let (payload, deadline) = match &replies[..] {
            [Value::Bulk(payload), Value::Integer(deadline)] => {
                (payload, deadline.max(&0).to_string())
            }
            [Value::Error(text), _] => return Ok(Reply::ErrorText(text.clone())),
            _ => return Ok(Reply::Int(0)),
        };
        if payload.len() > self.core.shared.value_bytes_max() {
            return Ok(Reply::Error(OpError::TooLong));
        }
        let words = [b"RESTORE", to.key, deadline.as_bytes(), payload, b"ABSTTL", b"REPLACE"];
        let context = RequestContext::new(self.context.port, to.database, self.context.protocol);
        let writer = Self::new(&self.core, RequestContext { origin: Origin::AnyKey, ..context });
        let mut written = Vec::new();
        match writer.call(&words[..5 + usize::from(to.replace)], &mut written).await {
            Outcome::Done(ReplyKind::Value) => Ok(Reply::Int(1)),
            Outcome::Done(ReplyKind::Error(ErrorKind::KeyExists)) => Ok(Reply::Int(0)),
            _ => Err(written),
        }
    }

    async fn call(&self, words: &[&[u8]], out: &mut Vec<u8>) -> Outcome {
        let args = Args::from(words);
        match parse(args, self.core.shared.wall.now()) {
            Ok(command) => self.serve_command(args, command, out).await,
            Err(error) => {
                encode_error(&mut Encoder::new(out, self.context.protocol), &error);
                Outcome::Done(ReplyKind::Error(ErrorKind::Other))
            }
        }
    }
}
