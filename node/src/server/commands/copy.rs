//! Commands that name a database. `COPY` to another one is an atomic read, then an atomic write.

use std::sync::Arc;

use scatterhoard_command::{
    CommandError, DatabaseCommand, OwnedCommand, encode_error, encode_reply,
};
use scatterhoard_resp::{Args, Encoder, Value};
use scatterhoard_ring::Database;
use scatterhoard_store::{OpError, Reply};

use super::key_move;
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::outcome::{ErrorKind, ReplyKind};
use crate::peer::forward::decode_reply;
use crate::server::context::ServerContext;
use crate::server::dispatch;
use crate::server::execute::job_request::{Body, JobRequest, Request};
use crate::server::request::RequestContext;

/// The target of `COPY`.
struct Target<'a> {
    database: Database,
    key: &'a [u8],
    replace: bool,
}

/// Serves a command that names a database, and appends its reply.
pub(crate) async fn serve(
    core: &Arc<ServerContext>,
    context: RequestContext,
    (args, command): (Args<'_>, DatabaseCommand<'_>),
    out: &mut Vec<u8>,
) {
    let (protocol, has_databases) = (context.protocol, context.origin == Origin::AnyKey);
    match (command.within(context.selected), command) {
        (Ok(Some(_)), DatabaseCommand::Copy { from, to, replace, .. }) => {
            let words = [b"COPY", from, to, b"REPLACE"];
            dispatch::call(core, context, Args::from(&words[..3 + usize::from(replace)]), out)
                .await;
        }
        (Ok(_), _) => Encoder::new(out, protocol).ok(),
        (Err(_), DatabaseCommand::Copy { from, to, database, replace }) if has_databases => {
            match copy(core, context, from, Target { database, key: to, replace }).await {
                Ok(reply) => encode_reply(&mut Encoder::new(out, protocol), &reply),
                Err(encoded) => out.extend(encoded),
            }
        }
        (Err(_), DatabaseCommand::Move { database })
            if has_databases
                && database != context.selected
                && let Some(key) = args.get(1) =>
        {
            out.extend(key_move::serve(core, &context, key, database).await);
        }
        (Err(error), _) => encode_error(&mut Encoder::new(out, protocol), &error),
    }
}

/// Copies a value and its deadline. Returns the reply, or the encoded error of the read or the write.
async fn copy(
    core: &Arc<ServerContext>,
    context: RequestContext,
    from: &[u8],
    to: Target<'_>,
) -> Result<Reply<'static>, Vec<u8>> {
    let RequestContext { port, selected, .. } = context;
    let writer = RequestContext::new(port, to.database, context.protocol);
    let now = core.shared.wall.now();
    let commands = [&b"DUMP"[..], b"PEXPIRETIME"]
        .map(|name| OwnedCommand::parse(Args::from(&[name, from]), now));
    let body = Body::Transaction { watched: Vec::new(), commands: commands.into() };
    let mut read = Vec::new();
    dispatch::serve_one(core, context, Request::Atomic(&JobRequest::new(body, None)), &mut read)
        .await;
    let Some(Value::Array(replies)) = decode_reply(&read) else { return Err(read) };
    // On the cluster port, the sharded database can have two numbers. A key that replaces itself would undo concurrent writes.
    if from == to.key
        && core.partitions.routing.load().database(port, selected) == to.database
        && port == Origin::Cluster
    {
        return Ok(Reply::ErrorText(CommandError::SameObject.to_string()));
    }
    let (payload, deadline) = match &replies[..] {
        [Value::Bulk(payload), Value::Integer(deadline)] => (payload, deadline.max(&0).to_string()),
        [Value::Error(text), _] => return Ok(Reply::ErrorText(text.clone())),
        _ => return Ok(Reply::Int(0)),
    };
    if payload.len() > core.shared.value_bytes_max() {
        return Ok(Reply::Error(OpError::TooLong));
    }
    let words = [b"RESTORE", to.key, deadline.as_bytes(), payload, b"ABSTTL", b"REPLACE"];
    let (writer, mut written) = (RequestContext { origin: Origin::AnyKey, ..writer }, Vec::new());
    match dispatch::call(
        core,
        writer,
        Args::from(&words[..5 + usize::from(to.replace)]),
        &mut written,
    )
    .await
    {
        ReplyKind::Value => Ok(Reply::Int(1)),
        ReplyKind::Error(ErrorKind::KeyExists) => Ok(Reply::Int(0)),
        _ => Err(written),
    }
}
