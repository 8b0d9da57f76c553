//! Commands with keys in several slots of the sharded database, on the any-key port: divides them into one piece for each
//! partition, and merges the replies. Each piece is atomic, the whole command is not. The same holds for a plain
//! [transaction]. Programs rely on the atomicity of that and of `MSET`, so both need `divide-plain-multi`.
//!
//! A write is a fence, so that a later command for another partition cannot overtake one of its pieces.

mod transaction;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use scatterhoard_command::{
    Command, Keys, OwnedCommand, keys_in_transaction, keys_of_read, keys_of_write,
};
use scatterhoard_resp::{Args, Encoder, Protocol, reply_length};
use scatterhoard_ring::{DatabaseSlot, Slot, SlotRange};
use scatterhoard_store::{Division, MANY_KEYS_COUNT, Reply, UnixMillis};

use super::{Batch, Intake, PartKind, Queued};
use crate::origin::Origin;
use crate::outcome::{ErrorKind, Outcome, ReplyKind};
use crate::partition::routing_table::RoutingTable;
use crate::peer::forward::reply_of;
use crate::server::dispatch::plan::{Plan, plan_request};
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::{Body, JobRequest, Request};
use crate::server::execute::result::CommandResult;
use crate::server::execute::run::Execution;
use crate::server::request::Effect;

/// Keys that are read or written in about a millisecond.
const PIECE_KEYS_COUNT_MAX: usize = 1024;

/// The relation of a piece to its command.
pub(super) struct Piece {
    shape: Shape,
    pub(super) effect: Effect,
    /// The indexes of its keys among those of the command.
    places: Vec<u32>,
    pub(super) is_last: bool,
}

/// The reply to a command, from those to its pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Shape {
    Sum,
    Items,
    Ok,
    /// A command of a transaction that has one key.
    Undivided,
    /// The commands of a transaction, each with the place of its first key.
    Commands(Arc<[(Shape, u32)]>),
}

/// The request of a piece, with a slot of its partition.
struct PieceRequest {
    slot: Slot,
    places: Vec<u32>,
    copy: Arc<JobRequest>,
}

impl Piece {
    /// Makes this a piece of the whole command, after another piece was divided again.
    pub(super) fn place_in(&mut self, outer: &Self) {
        self.places.iter_mut().for_each(|place| *place = outer.places[*place as usize]);
        self.is_last &= outer.is_last;
        self.shape = outer.shape.clone();
    }

    pub(super) fn keys_count(&self) -> usize {
        self.places.len()
    }
}

/// The words of a command: its name, and then equally many for each key.
struct Words<'a> {
    shape: Shape,
    all: Vec<&'a [u8]>,
    width: usize,
}

impl<'a> Words<'a> {
    /// The command can be divided, or its only key is its first argument.
    fn new(args: Args<'a>, command: &Command<'a>) -> Self {
        match command {
            Command::Read(read) if let Some(division) = read.division() => Self::of(division),
            Command::Write(write) if let Some(division) = write.division() => Self::of(division),
            _ => {
                Self { shape: Shape::Undivided, all: args.iter().collect(), width: args.len() - 1 }
            }
        }
    }

    fn of<Op>(division: Division<'_, 'a, Op>) -> Self {
        let (shape, width) = match division {
            Division::Counted(..) => (Shape::Sum, 1),
            Division::Listed(..) => (Shape::Items, 1),
            Division::Paired(..) => (Shape::Ok, 2),
        };
        Self { shape, all: division.words(), width }
    }

    fn slots(&self) -> impl Iterator<Item = Slot> {
        self.all[1..].iter().step_by(self.width).map(|key| Slot::for_key(key))
    }

    /// Copies the command with only these keys.
    fn select(&self, places: impl Iterator<Item = u32>) -> OwnedCommand {
        let own =
            places.flat_map(|place| &self.all[1 + place as usize * self.width..][..self.width]);
        let own: Vec<_> = std::iter::once(self.all[0]).chain(own.copied()).collect();
        // The time only limits durations, and a later one could reject them.
        OwnedCommand::parse(Args::from(&own), UnixMillis::default())
    }

    /// Only slots with the same `group_of` share a piece.
    fn divide(self, group_of: impl Fn(Slot) -> Slot) -> (Shape, Vec<PieceRequest>) {
        let (mut groups, mut pieces) = (BTreeMap::<Slot, Vec<u32>>::new(), Vec::new());
        for (place, slot) in (0..).zip(self.slots()) {
            groups.entry(group_of(slot)).or_default().push(place);
        }
        for (slot, all) in groups {
            for places in all.chunks(PIECE_KEYS_COUNT_MAX) {
                let copy =
                    JobRequest::new(Body::Command(self.select(places.iter().copied())), None);
                pieces.push(PieceRequest { slot, places: places.to_vec(), copy });
            }
        }
        (self.shape, pieces)
    }
}

/// Returns true if a request that can be divided is short, and has only keys of these slots.
fn is_one_piece(request: Request<'_>, slots: SlotRange) -> bool {
    let contains = |key: &[u8]| slots.contains(Slot::for_key(key));
    match request {
        Request::Command(args, _) if args.len() >= MANY_KEYS_COUNT => false,
        Request::Atomic(job) if job.words_count() >= MANY_KEYS_COUNT => false,
        _ if slots == SlotRange::ALL => true,
        Request::Command(_, command) => divisible_keys(command).into_iter().flatten().all(contains),
        Request::Atomic(job) => job.commands().flat_map(keys_in_transaction).all(contains),
    }
}

/// The keys of a command that can be divided.
fn divisible_keys<'r, 'a>(command: &'r Command<'a>) -> Option<Keys<'r, 'a>> {
    match command {
        Command::Read(read) => read.division().map(|_| keys_of_read(read)),
        Command::Write(write) => write.division().map(|_| keys_of_write(write)),
        _ => None,
    }
}

impl Batch {
    pub(super) fn add_across_slots(
        &mut self,
        routes: &RoutingTable,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Queued {
        let (origin, database) = (self.round.context.origin, self.database);
        let slot = Plan::CrossSlot.slot(routes, request);
        let Some(route) = routes.partition_of(DatabaseSlot { database, slot }) else {
            // The map says whether database 0 is sharded.
            self.intake = self.intake.max(Intake::OnePartition);
            return match origin {
                Origin::Cluster => self.put_rejection(position, &ErrorReply::CrossSlot),
                Origin::AnyKey | Origin::Peer => self.push(position, PartKind::Postponed),
            };
        };
        let (effect, bytes) = match request {
            _ if origin == Origin::Cluster => {
                return self.put_rejection(position, &ErrorReply::CrossSlot);
            }
            // The node of the client decides: the map of a leader may be older.
            Request::Command(_, Command::Write(write))
                if matches!(write.division(), Some(Division::Paired(..)))
                    && origin == Origin::AnyKey
                    && !self.round.core.divides_plain_multi() =>
            {
                return self.put_rejection(position, &ErrorReply::NotDivided);
            }
            Request::Command(_, command) if divisible_keys(command).is_some() => {
                (request.effect(), position.len())
            }
            Request::Command(..) => return self.put_rejection(position, &ErrorReply::CrossSlot),
            Request::Atomic(job) => match self.admit_transaction(job, position.clone()) {
                Some(effect) => (effect, job.words_bytes()),
                None => return Queued::Added,
            },
        };
        if origin == Origin::AnyKey && effect == Effect::Writes && !self.add_fence() {
            return Queued::FinishFirst;
        }
        if is_one_piece(request, route.slots) {
            return self.route(routes, slot, Execution::InPartition, request, position);
        }
        if origin == Origin::Peer {
            // The sender has another map.
            self.intake = Intake::Nothing;
            return self.push(position, PartKind::Postponed);
        }
        let next_intake = if self.may_share_round(request) { self.intake } else { Intake::Nothing };
        if next_intake == Intake::Nothing && !self.parts.is_empty() {
            return Queued::FinishFirst;
        }
        self.round.tries_count += 1;
        if self.round.request_prefault(bytes) {
            return Queued::FinishFirst;
        }
        (self.intake, self.round.tries_count) = (Intake::AnyPartition, 0);
        self.add_pieces(routes, request, effect);
        self.intake = next_intake;
        Queued::Added
    }

    fn add_pieces(&mut self, routes: &RoutingTable, whole: Request<'_>, effect: Effect) {
        let database = self.database;
        let route_of = |slot| {
            routes.partition_of(DatabaseSlot { database, slot }).expect("a map has all slots")
        };
        let group_of = |slot| route_of(slot).slots.first();
        let (shape, pieces) = match whole {
            Request::Command(args, command) => Words::new(args, command).divide(group_of),
            Request::Atomic(job) => transaction::divide(job, group_of),
        };
        let mut pieces = pieces.into_iter().peekable();
        while let Some(PieceRequest { slot, places, copy }) = pieces.next() {
            let request = Request::of_copy(&copy);
            let execution = match plan_request(request, database) {
                Some(Plan::Direct(slot)) => Execution::InSlot(slot),
                Some(_) | None => Execution::InPartition,
            };
            if self.is_full() || self.route(routes, slot, execution, request, 0..0) != Queued::Added
            {
                self.postpone(route_of(slot).id, 0..0);
            }
            self.keys_count += places.len();
            let is_last = pieces.peek().is_none();
            self.keep_copy(copy, Some(Piece { shape: shape.clone(), effect, places, is_last }));
        }
        self.must_wait = true;
    }
}

/// Merges the results of all pieces of a command. It is done if all pieces are done, and not done if none is. Otherwise its
/// outcome is unknown. Only a read may return the error of one piece.
pub(super) fn merge(mut pieces: Vec<(Piece, CommandResult)>, protocol: Protocol) -> CommandResult {
    let (shape, effect) = (pieces[0].0.shape.clone(), pieces[0].0.effect);
    let error_of = |(_, result): &(Piece, CommandResult)| match result.outcome() {
        Outcome::Done(ReplyKind::Error(kind)) => Some(kind),
        _ => None,
    };
    if let Some(first) = pieces.iter().position(|piece| error_of(piece).is_some()) {
        let may_have_effect = |piece| error_of(piece).is_none_or(|kind| kind == ErrorKind::InDoubt);
        if effect == Effect::Writes && pieces.iter().any(may_have_effect) {
            return CommandResult::Failed(ErrorReply::InDoubt);
        }
        return pieces.swap_remove(first).1;
    }
    let merged = match shape {
        Shape::Ok => Some(CommandResult::Plain(Reply::Ok)),
        Shape::Sum => pieces
            .iter()
            .map(|(_, it)| number_of(it))
            .sum::<Option<_>>()
            .map(|it| CommandResult::Plain(Reply::Int(it))),
        Shape::Items => merge_items(pieces, protocol),
        Shape::Undivided => pieces.pop().map(|(_, result)| result),
        Shape::Commands(commands) => transaction::merge(&commands, &pieces, protocol),
    };
    // A reply of another node is malformed.
    let error =
        if effect == Effect::Writes { ErrorReply::InDoubt } else { ErrorReply::ClusterDown };
    merged.unwrap_or(CommandResult::Failed(error))
}

fn number_of(result: &CommandResult) -> Option<i64> {
    match result {
        CommandResult::Plain(Reply::Int(number)) => Some(*number),
        CommandResult::Encoded(_, bytes) if let Some(Reply::Int(number)) = reply_of(bytes) => {
            Some(number)
        }
        _ => None,
    }
}

/// Puts the encoded items into the order of their keys.
fn merge_items(
    mut pieces: Vec<(Piece, CommandResult)>,
    protocol: Protocol,
) -> Option<CommandResult> {
    for (_, result) in pieces.iter_mut().filter(|it| matches!(it.1, CommandResult::Plain(_))) {
        let mut encoded = Vec::new();
        result.put(&mut encoded, protocol);
        *result = CommandResult::Encoded(ReplyKind::Value, encoded.into());
    }
    let mut items = vec![&[][..]; pieces.iter().map(|(piece, _)| piece.places.len()).sum()];
    for (piece, result) in &pieces {
        let CommandResult::Encoded(_, array) = result else { return None };
        let mut rest = &array[array.iter().position(|&byte| byte == b'\n')? + 1..];
        for &place in &piece.places {
            items[place as usize] = rest.split_off(..reply_length(rest)?)?;
        }
    }
    let mut merged = Vec::with_capacity(pieces.iter().map(|(_, result)| result.bytes() + 4).sum());
    Encoder::new(&mut merged, protocol).array(items.len());
    items.into_iter().for_each(|item| merged.extend_from_slice(item));
    Some(CommandResult::Encoded(ReplyKind::Value, merged.into()))
}

#[cfg(test)]
mod tests {
    use scatterhoard_store::OpError;

    use super::CommandResult::{Failed, Plain};
    use super::*;
    use crate::peer::forward::version_1;

    const OOM: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";

    fn encoded(bytes: &'static [u8]) -> CommandResult {
        let Outcome::Done(kind) = version_1::outcome_of(bytes) else { panic!("no redirection") };
        CommandResult::Encoded(kind, bytes.into())
    }

    fn merged(shape: &Shape, effect: Effect, results: [CommandResult; 2]) -> CommandResult {
        let pieces = [vec![0, 2], vec![1]].map(|places| Piece {
            shape: shape.clone(),
            effect,
            places,
            is_last: false,
        });
        merge(pieces.into_iter().zip(results).collect(), Protocol::Resp2)
    }

    #[test]
    fn a_divided_write_is_not_done_only_if_no_piece_was_done() {
        let write = |results| merged(&Shape::Ok, Effect::Writes, results);
        assert_eq!(write([encoded(b"+OK\r\n"), Plain(Reply::Ok)]), Plain(Reply::Ok));
        for other in
            [encoded(OOM), Failed(ErrorReply::ClusterDown), Plain(Reply::Error(OpError::TooLong))]
        {
            assert_eq!(write([encoded(OOM), other]), encoded(OOM));
        }
        let in_doubt = [
            Failed(ErrorReply::InDoubt),
            encoded(b"-INDOUBT lost\r\n"),
            Plain(Reply::Error(OpError::InDoubt)),
        ];
        for other in in_doubt.into_iter().chain([Plain(Reply::Ok)]) {
            assert_eq!(write([encoded(OOM), other]), Failed(ErrorReply::InDoubt));
        }
        assert_eq!(write([Plain(Reply::Ok), encoded(OOM)]), Failed(ErrorReply::InDoubt));
    }

    #[test]
    fn a_divided_read_returns_its_items_in_order_or_the_error_of_a_piece() {
        let count = |other| merged(&Shape::Sum, Effect::Reads, [Plain(Reply::Int(2)), other]);
        assert_eq!(count(encoded(b":3\r\n")), Plain(Reply::Int(5)));
        assert_eq!(count(encoded(OOM)), encoded(OOM));
        assert_eq!(count(encoded(b"$3\r\nab")), Failed(ErrorReply::ClusterDown));
        let results =
            [encoded(b"*2\r\n$1\r\na\r\n$1\r\nc\r\n"), Plain(Reply::Array(vec![Reply::Nil]))];
        assert_eq!(
            merged(&Shape::Items, Effect::Reads, results),
            encoded(b"*3\r\n$1\r\na\r\n$-1\r\n$1\r\nc\r\n")
        );
    }
}
