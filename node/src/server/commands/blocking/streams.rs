//! The start of a blocking read of streams.

use std::pin::pin;

use scatterhoard_command::{Command, first_stream_id_index, parse};
use scatterhoard_resp::{Args, Protocol, Value};
use scatterhoard_store::{MultiKeyRead, MultiKeyWrite, Read, StreamCursor, Write};

use super::{BLOCKED_AFTER, Blocking, NOTHING};
use crate::clock::WallClock as _;
use crate::outcome::ReplyKind;
use crate::peer::forward::decode_reply;
use crate::server::dispatch;
use crate::server::request::RequestContext;

impl Blocking<'_> {
    /// Returns the reply. If the future is dropped while the client waits, the command pops nothing.
    pub(crate) async fn serve(self) -> Vec<u8> {
        match &self.command {
            Command::Read(Read::MultiKey(MultiKeyRead::ReadStreams { keys, cursors, .. }))
                if cursors.iter().any(|cursor| !matches!(cursor, StreamCursor::After { .. }))
                    && self.location().is_some() =>
            {
                self.serve_from_last_ids(keys, cursors).await
            }
            // The first attempt creates the consumer, and returns its pending entries.
            Command::Write(Write::MultiKey(MultiKeyWrite::ReadGroups { .. })) => {
                match self.read_groups_once().await {
                    (NOTHING, _) => self.wait_and_attempt().await,
                    (_, reply) => reply,
                }
            }
            _ => self.wait_and_attempt().await,
        }
    }

    /// Executes `XREADGROUP` without blocking. If it is held for other clients, the session checks its connection.
    async fn read_groups_once(&self) -> (ReplyKind, Vec<u8>) {
        let words = without_timeout(self.args);
        let mut attempt = pin!(self.execute(Args::from(&words)));
        if let Ok(reply) = tokio::time::timeout(BLOCKED_AFTER, &mut attempt).await {
            return reply;
        }
        self.client.set_blocked(true);
        let reply = attempt.await;
        self.client.set_blocked(false);
        reply
    }

    /// Replaces each `$` and `+` by the ID of the last entry, so that all attempts start at the same position.
    async fn serve_from_last_ids(&self, keys: &[&[u8]], cursors: &[StreamCursor]) -> Vec<u8> {
        let mut ids = Vec::new();
        for (at, key) in keys
            .iter()
            .enumerate()
            .filter(|&(at, _)| !matches!(cursors[at], StreamCursor::After { .. }))
        {
            match (self.last_id(key).await, cursors[at]) {
                (Err(reply), _) => return reply,
                (Ok(None), _) => ids.push((at, b"0".to_vec())),
                (Ok(Some(id)), StreamCursor::Last) => ids.push((at, id)),
                // `+` returns this entry.
                (Ok(Some(_)), _) => {}
            }
        }
        let first = first_stream_id_index(self.args).expect("the request was parsed as XREAD");
        let mut words: Vec<_> = self.args.iter().collect();
        ids.iter().for_each(|(at, id)| words[first + at] = id);
        let args = Args::from(&words);
        let command =
            parse(args, self.core.shared.wall.now()).expect("only valid IDs were inserted");
        Blocking { args, command, ..self.clone() }.wait_and_attempt().await
    }

    /// The ID of the last entry of a stream, or the error reply.
    async fn last_id(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Vec<u8>> {
        let words: [&[u8]; 6] = [b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"];
        let (args, mut reply) = (Args::from(&words), Vec::new());
        let context =
            RequestContext::new(self.context.port, self.context.selected, Protocol::Resp2);
        dispatch::call(&self.core, context, args, &mut reply).await;
        let Some(Value::Array(entries)) = decode_reply(&reply) else { return Err(reply) };
        Ok(match entries.first() {
            Some(Value::Array(entry)) if let Some(Value::Bulk(id)) = entry.first() => {
                Some(id.clone())
            }
            _ => None,
        })
    }
}

/// A valid `XREADGROUP` without its `BLOCK` options. The leader does not let this overtake woken clients.
fn without_timeout(args: Args<'_>) -> Vec<&[u8]> {
    let (mut words, mut kept) = (args.iter(), Vec::new());
    kept.extend(words.next());
    while let Some(option) = words.next() {
        let values_count = match &option.to_ascii_uppercase()[..] {
            b"BLOCK" => {
                words.next();
                continue;
            }
            b"STREAMS" => usize::MAX,
            b"GROUP" => 2,
            b"NOACK" => 0,
            _ => 1,
        };
        kept.push(option);
        kept.extend(words.by_ref().take(values_count));
    }
    kept
}
