//! Blocking reads of streams: their start, and the entries that become idle while they wait.

use std::pin::pin;
use std::time::Duration;

use scatterhoard_command::{Command, first_stream_id_index, parse};
use scatterhoard_resp::{Args, Protocol, Value};
use scatterhoard_store::{MultiKeyRead, MultiKeyWrite, Read, StreamCursor, Write};

use super::{BLOCKED_AFTER, Blocking, NOTHING};
use crate::clock::WallClock as _;
use crate::outcome::ReplyKind;
use crate::partition::wait_queue::RENEWAL_INTERVAL;
use crate::peer::forward::decode_reply;
use crate::server::dispatch;
use crate::server::request::RequestContext;

/// A read with `CLAIM` looks for idle entries this many times within its `min-idle-time`, but not more often than Redis.
const CLAIM_CHECKS_COUNT: u64 = 10;
const CLAIM_INTERVAL_MIN: Duration = Duration::from_millis(100);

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

    /// For each stream that the command reads with `CLAIM`: its key, the group, and the minimum idle time.
    fn claims(&self) -> Vec<(&[u8], &[u8], u64)> {
        let Command::Write(Write::MultiKey(MultiKeyWrite::ReadGroups {
            keys, cursors, group, ..
        })) = &self.command
        else {
            return Vec::new();
        };
        let streams = keys.iter().zip(cursors);
        streams.filter_map(|(key, cursor)| Some((*key, *group, cursor.idle_ms_min()?))).collect()
    }

    /// The longest wait before the leader is asked again.
    pub(super) fn renewal_interval(&self) -> Duration {
        self.claims().first().map_or(RENEWAL_INTERVAL, |&(_, _, idle_ms_min)| {
            Duration::from_millis(idle_ms_min / CLAIM_CHECKS_COUNT)
                .clamp(CLAIM_INTERVAL_MIN, RENEWAL_INTERVAL)
        })
    }

    /// Returns true if a read with `CLAIM` may find an entry. No write makes an entry idle, so the leader wakes nobody for that.
    /// Unlike an attempt, this is only a read: it has no unknown outcome.
    pub(super) async fn has_idle_entry(&self) -> bool {
        for (key, group, idle_ms_min) in self.claims() {
            let time = idle_ms_min.to_string();
            let words = [b"XPENDING", key, group, b"IDLE", time.as_bytes(), b"-", b"+", b"1"];
            if self.read_list(&words).await.is_ok_and(|entries| !entries.is_empty()) {
                return true;
            }
        }
        false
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
        Ok(match self.read_list(&words).await?.first() {
            Some(Value::Array(entry)) if let Some(Value::Bulk(id)) = entry.first() => {
                Some(id.clone())
            }
            _ => None,
        })
    }

    /// The items that a read returns, or the error reply.
    async fn read_list(&self, words: &[&[u8]]) -> Result<Vec<Value>, Vec<u8>> {
        let mut reply = Vec::new();
        let context =
            RequestContext::new(self.context.port, self.context.selected, Protocol::Resp2);
        dispatch::call(&self.core, context, Args::from(words), &mut reply).await;
        let Some(Value::Array(items)) = decode_reply(&reply) else { return Err(reply) };
        Ok(items)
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
