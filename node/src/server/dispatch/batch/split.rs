//! Commands with keys in several slots of the sharded database, on the any-key port: divides them into one piece for each
//! partition, and merges the replies. Each piece is atomic, the whole command is not.
//!
//! A write is a fence, so that a later command for another partition cannot overtake one of its pieces.

use std::collections::BTreeMap;
use std::ops::Range;

use scatterhoard_command::{Command, Keys, keys_of_read, keys_of_write};
use scatterhoard_resp::{Args, Encoder, Protocol, reply_length};
use scatterhoard_ring::{DatabaseSlot, Feature, Slot, SlotRange};
use scatterhoard_store::{Division, MANY_KEYS_COUNT, Reply};

use super::{Batch, Intake, PartKind, Queued};
use crate::origin::Origin;
use crate::outcome::{ErrorKind, Outcome, ReplyKind};
use crate::partition::routing_table::RoutingTable;
use crate::peer::forward::reply_of;
use crate::server::dispatch::plan::{Plan, plan_request};
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::{JobRequest, Request};
use crate::server::execute::result::CommandResult;
use crate::server::execute::run::Execution;
use crate::server::request::Effect;

/// Keys that are read or written in about a millisecond.
const PIECE_KEYS_COUNT_MAX: usize = 1024;

/// The relation of a piece to its command.
pub(super) struct Piece {
    shape: Shape,
    effect: Effect,
    /// The indexes of its keys among those of the command.
    places: Vec<u32>,
    pub(super) is_last: bool,
}

/// The reply to a command, from those to its pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Sum,
    Items,
    Ok,
}

impl Piece {
    /// Makes this a piece of the whole command, after another piece was divided again.
    pub(super) fn place_in(&mut self, outer: &Self) {
        self.places.iter_mut().for_each(|place| *place = outer.places[*place as usize]);
        self.is_last &= outer.is_last;
    }

    pub(super) fn keys_count(&self) -> usize {
        self.places.len()
    }
}

fn shape_and_words<'a, Op>(division: Division<'_, 'a, Op>) -> (Shape, Vec<&'a [u8]>) {
    let shape = match division {
        Division::Counted(..) => Shape::Sum,
        Division::Listed(..) => Shape::Items,
        Division::Paired(..) => Shape::Ok,
    };
    (shape, division.words())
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
        let (route, map) =
            (routes.partition_of(DatabaseSlot { database, slot }), routes.cluster_map());
        let (Some(route), Some(map)) = (route, map) else {
            // The map says whether database 0 is sharded.
            self.intake = self.intake.max(Intake::OnePartition);
            return match origin {
                Origin::Cluster => self.put_rejection(position, &ErrorReply::CrossSlot),
                Origin::AnyKey | Origin::Peer => self.push(position, PartKind::Postponed),
            };
        };
        let Request::Command(args, command) = request else {
            return self.put_rejection(position, &ErrorReply::CrossSlot);
        };
        let Some(mut keys) = divisible_keys(command).filter(|_| origin != Origin::Cluster) else {
            return self.put_rejection(position, &ErrorReply::CrossSlot);
        };
        if origin == Origin::AnyKey && request.effect() == Effect::Writes && !self.add_fence() {
            return Queued::FinishFirst;
        }
        // A node of an earlier version takes only one slot in each command.
        let by_slot = !map.versions.allows(Feature::WholeRuns);
        let is_local =
            route.led().is_some() && self.lanes.iter().all(|it| it.partition != route.id);
        if (is_local || !by_slot)
            && args.len() < MANY_KEYS_COUNT
            && (route.slots == SlotRange::ALL
                || keys.all(|key| route.slots.contains(Slot::for_key(key))))
        {
            return self.route(routes, slot, Execution::InPartition, request, position);
        }
        if origin == Origin::Peer {
            // The sender has another map.
            self.intake = Intake::Nothing;
            return self.push(position, PartKind::Postponed);
        }
        let is_ordered = self.intake != Intake::AnyPartition;
        if is_ordered && !self.parts.is_empty() {
            return Queued::FinishFirst;
        }
        self.round.tries_count += 1;
        if self.round.request_prefault(position.len()) {
            return Queued::FinishFirst;
        }
        (self.intake, self.round.tries_count) = (Intake::AnyPartition, 0);
        self.add_pieces(routes, command, by_slot);
        self.intake = if is_ordered { Intake::Nothing } else { Intake::AnyPartition };
        Queued::Added
    }

    fn add_pieces(&mut self, routes: &RoutingTable, command: &Command<'_>, by_slot: bool) {
        let divided = match command {
            Command::Read(read) => read.division().map(shape_and_words),
            Command::Write(write) => write.division().map(shape_and_words),
            _ => None,
        };
        let (shape, words) = divided.expect("the command can be divided");
        let (name, width, database) =
            (words[0], if shape == Shape::Ok { 2 } else { 1 }, self.database);
        let route_of = |slot| {
            routes.partition_of(DatabaseSlot { database, slot }).expect("a map has all slots")
        };
        let mut groups = BTreeMap::<Slot, Vec<u32>>::new();
        for (place, key) in (0..).zip(words[1..].iter().step_by(width)) {
            let slot = Slot::for_key(key);
            groups
                .entry(if by_slot { slot } else { route_of(slot).slots.first() })
                .or_default()
                .push(place);
        }
        let pieces = groups
            .iter()
            .flat_map(|(&slot, all)| all.chunks(PIECE_KEYS_COUNT_MAX).map(move |it| (slot, it)));
        let mut pieces = pieces.peekable();
        while let Some((slot, places)) = pieces.next() {
            let own =
                places.iter().flat_map(|&place| &words[1 + place as usize * width..][..width]);
            let own: Vec<_> = std::iter::once(name).chain(own.copied()).collect();
            let copy = JobRequest::of_command(Args::from(&own), self.round.wall);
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
            let (effect, is_last) = (request.effect(), pieces.peek().is_none());
            self.keep_copy(copy, Some(Piece { shape, effect, places: places.to_vec(), is_last }));
        }
        self.must_wait = true;
    }
}

/// Merges the results of all pieces of a command. It is done if all pieces are done, and not done if none is. Otherwise its
/// outcome is unknown. Only a read may return the error of one piece.
pub(super) fn merge(mut pieces: Vec<(Piece, CommandResult)>, protocol: Protocol) -> CommandResult {
    let Piece { shape, effect, .. } = pieces[0].0;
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

    fn merged(shape: Shape, effect: Effect, results: [CommandResult; 2]) -> CommandResult {
        let pieces =
            [vec![0, 2], vec![1]].map(|places| Piece { shape, effect, places, is_last: false });
        merge(pieces.into_iter().zip(results).collect(), Protocol::Resp2)
    }

    #[test]
    fn a_divided_write_is_not_done_only_if_no_piece_was_done() {
        let write = |results| merged(Shape::Ok, Effect::Writes, results);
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
        let count = |other| merged(Shape::Sum, Effect::Reads, [Plain(Reply::Int(2)), other]);
        assert_eq!(count(encoded(b":3\r\n")), Plain(Reply::Int(5)));
        assert_eq!(count(encoded(OOM)), encoded(OOM));
        assert_eq!(count(encoded(b"$3\r\nab")), Failed(ErrorReply::ClusterDown));
        let results =
            [encoded(b"*2\r\n$1\r\na\r\n$1\r\nc\r\n"), Plain(Reply::Array(vec![Reply::Nil]))];
        assert_eq!(
            merged(Shape::Items, Effect::Reads, results),
            encoded(b"*3\r\n$1\r\na\r\n$-1\r\n$1\r\nc\r\n")
        );
    }
}
