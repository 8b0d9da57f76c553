//! Single requests that a leader evaluates, and `COPY` to another database.

use std::collections::BTreeMap;
use std::sync::Arc;

use scatterhoard_command::{
    AtomicCommand, Command, DatabaseCommand, ProgramName, encode_error, parse,
};
use scatterhoard_resp::{Args, Encoder, Protocol, Value};
use scatterhoard_ring::{Database, Slot};
use scatterhoard_store::OpError;
use tokio::time::Instant;

use super::{Op, OpOutcome, RetryingExecutor};
use crate::clock::WallClock as _;
use crate::origin::Origin;
use crate::partition::Partition;
use crate::peer::forward::decode_reply;
use crate::server::batch::unavailability;
use crate::server::errors::ErrorReply;
use crate::server::evaluation::{self, Caller};

/// Maximum number of partitions that are tried for a script without declared keys. More than two are needed only if
/// it chooses its first key by chance or by the time.
const ATTEMPTS_COUNT_MAX: usize = 4;

impl RetryingExecutor {
    /// Evaluates a request without declared keys: first in any partition, then in that of the first key it uses.
    pub(super) async fn serve_anywhere(&self, op: &Op<'_>) -> OpOutcome {
        let led = self.core.partitions.routing.load().led_shards();
        let mut slot = led.first().map_or(Slot::FIRST, |partition| partition.slots.first());
        for _ in 0..ATTEMPTS_COUNT_MAX {
            let served = self.serve_one(slot, op, None).await;
            let OpOutcome::Encoded(reply) = &served else { return served };
            let Some(needed) = evaluation::redirected_slot(reply) else { return served };
            slot = needed;
        }
        OpOutcome::Refused(ErrorReply::CrossSlot)
    }

    /// `None`: not executed, and may be retried.
    pub(super) async fn evaluate_locally(
        &self,
        partition: &Arc<Partition>,
        op: &Op<'_>,
        args: Args<'_>,
    ) -> Option<OpOutcome> {
        if let Some(error) = unavailability(&self.core, partition, Instant::now()) {
            return Some(OpOutcome::Refused(error));
        }
        if !self.has_room(0) {
            return Some(OpOutcome::Refused(ErrorReply::ReplyTooBig));
        }
        let mut request = Vec::new();
        Encoder::new(&mut request, Protocol::Resp2).request(args);
        let caller =
            Caller { origin: self.origin, protocol: self.protocol, requester: self.requester };
        let forwarded = self.forwarded_write(partition);
        let pending = evaluation::submit(&self.core, partition, caller, request, forwarded);
        match pending.outcome_by(self.write_deadline()).await {
            Ok(mut replies) => {
                let reply = evaluation::take_encoded_reply(&mut replies, 0)?;
                self.add_held_bytes(reply.len());
                Some(OpOutcome::Encoded(reply))
            }
            Err(error) => op.failure(error),
        }
    }

    /// Encodes a request for its leader, with the slot and the scripts that it may lack.
    pub(super) fn encode_routed(
        &self,
        slot: Slot,
        (args, command): (Args<'_>, &Command<'_>),
        out: &mut Encoder<'_>,
    ) {
        let Command::Atomic(command @ (AtomicCommand::Script(_) | AtomicCommand::Exec { .. })) =
            command
        else {
            return out.request(args);
        };
        self.core.scripts.load_sources(command);
        let cached = command.programs().into_iter().filter_map(|program| match program {
            ProgramName::Sha(sha) => self.core.scripts.get(sha).map(|script| (script.id(), script)),
            ProgramName::Source(_) | ProgramName::Function(_) => None,
        });
        let scripts: BTreeMap<_, _> = cached.collect();
        out.array(3 + scripts.len() + args.len());
        for word in ["HOARD.ROUTE", &slot.to_string(), &scripts.len().to_string()] {
            out.bulk(word.as_bytes());
        }
        scripts.values().for_each(|script| out.bulk(script.source()));
        args.iter().for_each(|word| out.bulk(word));
    }

    /// Serves a command that names a database, and appends its reply.
    pub(crate) async fn serve_database(self, command: DatabaseCommand<'_>, out: &mut Vec<u8>) {
        match (command.within(self.selected), command) {
            (Ok(Some(_)), DatabaseCommand::Copy { from, to, replace, .. }) => {
                let words = [b"COPY", from, to, b"REPLACE"];
                out.extend(self.call(&words[..3 + usize::from(replace)]).await);
            }
            (Ok(_), _) => Encoder::new(out, self.protocol).ok(),
            (Err(_), DatabaseCommand::Copy { from, to, database, replace })
                if self.origin == Origin::AnyKey =>
            {
                let options: &[&[u8]] =
                    if replace { &[b"ABSTTL", b"REPLACE"] } else { &[b"ABSTTL"] };
                out.extend(self.copy(from, (database, to), options).await);
            }
            (Err(error), _) => encode_error(&mut Encoder::new(out, self.protocol), &error),
        }
    }

    /// Copies a value and its deadline: an atomic read, then an atomic write with these options of `RESTORE`.
    async fn copy(
        self,
        from: &[u8],
        (database, to): (Database, &[u8]),
        options: &[&[u8]],
    ) -> Vec<u8> {
        let read = self
            .call(&[b"HOARD.EXEC", b"0", b"2", b"DUMP", from, b"2", b"PEXPIRETIME", from])
            .await;
        let Some(Value::Array(replies)) = decode_reply(&read) else { return read };
        let (payload, deadline) = match &replies[..] {
            [Value::Bulk(payload), Value::Integer(deadline)] => {
                (payload, deadline.max(&0).to_string())
            }
            [Value::Error(text), _] => return format!("-{text}\r\n").into_bytes(),
            _ => return b":0\r\n".to_vec(),
        };
        if payload.len() > self.core.shared.value_bytes_max() {
            return format!("-{}\r\n", OpError::TooLong).into_bytes();
        }
        let words = [&[b"RESTORE", to, deadline.as_bytes(), payload], options].concat();
        let writer = Self::new(&self.core, self.origin, self.protocol).with_database(database);
        match writer.call(&words).await {
            reply if reply.starts_with(b"+") => b":1\r\n".to_vec(),
            reply if reply.starts_with(b"-BUSYKEY") => b":0\r\n".to_vec(),
            error => error,
        }
    }

    async fn call(&self, words: &[&[u8]]) -> Vec<u8> {
        let (args, mut reply) = (Args::from(words), Vec::new());
        match parse(args, self.core.shared.wall.now()) {
            Ok(command) => {
                self.serve_command(args, command, &mut reply).await;
            }
            Err(error) => encode_error(&mut Encoder::new(&mut reply, self.protocol), &error),
        }
        reply
    }
}
