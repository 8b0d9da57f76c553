//! Divides a pipeline into one run of commands for each partition, finds their leaders, and retries.

pub(crate) mod batch;
pub(crate) mod forwarded;
pub(crate) mod leader;
pub(crate) mod messages;
pub(crate) mod plan;

use std::sync::Arc;

use scatterhoard_command::{encode_error, parse};
use scatterhoard_resp::{Args, Encoder, Protocol};

use self::batch::{Batch, Queued, SlowCommand};
use super::context::ServerContext;
use super::execute::job_request::Request;
use super::request::RequestContext;
use crate::clock::WallClock as _;
use crate::outcome::{ErrorKind, ReplyKind};

/// Serves a command with keys as a batch of one, and appends its reply. The caller counts an error.
pub(crate) async fn serve_one(
    core: &Arc<ServerContext>,
    context: RequestContext,
    request: Request<'_>,
    out: &mut Vec<u8>,
) -> ReplyKind {
    serve_timed(core, context, request, out).await.0
}

/// The same, and returns the commands for the slow log.
pub(crate) async fn serve_timed(
    core: &Arc<ServerContext>,
    context: RequestContext,
    request: Request<'_>,
    out: &mut Vec<u8>,
) -> (ReplyKind, Vec<SlowCommand>) {
    let (mut batch, mut buffer) = (Box::new(Batch::new(core, context)), Vec::new());
    if let Request::Command(args, _) = request {
        Encoder::new(&mut buffer, Protocol::Resp2).request(args);
    }
    loop {
        batch.begin();
        let queued = batch.add(request, 0..buffer.len());
        assert!(queued != Queued::Alone, "callers pass only commands with keys");
        while !Box::pin(batch.finish(&buffer, out)).await {}
        if queued == Queued::Added {
            return (batch.last_kind, batch.slow_commands);
        }
    }
}

/// As [`serve_one`], for a command that is not parsed yet.
pub(crate) async fn call(
    core: &Arc<ServerContext>,
    context: RequestContext,
    args: Args<'_>,
    out: &mut Vec<u8>,
) -> ReplyKind {
    match parse(args, core.shared.wall.now()) {
        Ok(command) => serve_one(core, context, Request::Command(args, &command), out).await,
        Err(error) => {
            encode_error(&mut Encoder::new(out, context.protocol), &error);
            ReplyKind::Error(ErrorKind::Other)
        }
    }
}
