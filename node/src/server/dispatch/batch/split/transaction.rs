//! Divides a [plain](crate::server::execute::plain) transaction into smaller ones, and merges their replies.
//!
//! All commands for one slot *must* stay in one piece, in their order. Otherwise `MSET` commits, `EXPIRE` fails, and the value
//! never expires. A piece is plain, too, so this also holds if a retry divides it again.
//!
//! The places of a piece count the keys of all commands.

use std::collections::BTreeMap;
use std::ops::Range;

use scatterhoard_command::CommandError;
use scatterhoard_resp::{Encoder, Protocol, reply_length};
use scatterhoard_ring::Slot;

use super::{Batch, PIECE_KEYS_COUNT_MAX, Piece, PieceRequest, Shape, Words};
use crate::origin::Origin;
use crate::outcome::ReplyKind;
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::{Body, JobRequest};
use crate::server::execute::result::CommandResult;
use crate::server::request::Effect;

/// The event loop copies all commands at once, and heartbeats wait meanwhile.
const COMMANDS_COUNT_MAX: usize = 1 << 17;

const TOO_LONG: CommandError = CommandError::Unsupported(
    "a transaction with keys in several slots may have 131072 commands; send them in several transactions",
);

impl Batch {
    /// Returns the effect of a request with keys in several slots, if it may be divided. Otherwise adds the error reply.
    pub(super) fn admit_transaction(
        &mut self,
        job: &JobRequest,
        position: Range<usize>,
    ) -> Option<Effect> {
        // The node of the client decides: the map of this one may be older.
        let is_on =
            self.round.context.origin == Origin::Peer || self.round.core.divides_plain_multi();
        let commands = job.owned_commands();
        let invalid = commands.iter().find_map(|it| it.command().err());
        let error = match (is_on, job.divided_effect, invalid) {
            (true, _, Some(error)) => error,
            (true, Some(_), None) if commands.len() > COMMANDS_COUNT_MAX => &TOO_LONG,
            (true, Some(effect), None) => return Some(effect),
            (_, effect, _) => {
                let error = match effect {
                    Some(_) => ErrorReply::NotDivided,
                    None if is_on && job.single().is_none() => ErrorReply::NotPlain,
                    None => ErrorReply::CrossSlot,
                };
                self.put_rejection(position, &error);
                return None;
            }
        };
        self.put_ready(position, |out| {
            out.error("EXECABORT", format_args!("Transaction discarded because of: {error}"));
        });
        None
    }
}

/// Only slots with the same `group_of` share a piece.
pub(super) fn divide(
    job: &JobRequest,
    group_of: impl Fn(Slot) -> Slot,
) -> (Shape, Vec<PieceRequest>) {
    let (mut words, mut shapes, mut place) = (Vec::new(), Vec::new(), 0);
    let mut slots = BTreeMap::<Slot, Vec<u32>>::new();
    for owned in job.owned_commands() {
        let own = Words::new(owned.args(), owned.command().expect("a plain command is valid"));
        shapes.push((own.shape.clone(), place));
        for slot in own.slots() {
            slots.entry(slot).or_default().push(place);
            place += 1;
        }
        words.push(own);
    }
    let mut groups = Vec::<(Slot, Vec<u32>)>::new();
    for (slot, places) in slots {
        let group = group_of(slot);
        match groups.last_mut() {
            Some((last, all))
                if *last == group && all.len() + places.len() <= PIECE_KEYS_COUNT_MAX =>
            {
                all.extend(places)
            }
            _ => groups.push((group, places)),
        }
    }
    let piece = |(slot, mut places): (Slot, Vec<u32>)| {
        places.sort_unstable();
        let commands =
            by_command(&shapes, &places).map(|(at, own)| words[at].select(own)).collect();
        let copy = JobRequest::divisible(Body::Transaction { watched: Vec::new(), commands }, None);
        PieceRequest { slot, places, copy }
    };
    let pieces = groups.into_iter().map(piece).collect();
    (Shape::Commands(shapes.into()), pieces)
}

/// The commands of a piece: the index of each in the whole transaction, and the places of its keys in the whole command.
fn by_command(
    commands: &[(Shape, u32)],
    mut places: &[u32],
) -> impl Iterator<Item = (usize, impl Iterator<Item = u32>)> {
    std::iter::from_fn(move || {
        let place = *places.first()?;
        let at = commands.partition_point(|&(_, first)| first <= place) - 1;
        let end = commands.get(at + 1).map_or(u32::MAX, |&(_, first)| first);
        let own = places.split_off(..places.partition_point(|&it| it < end))?;
        Some((at, own.iter().map(move |it| it - commands[at].1)))
    })
}

/// Merges the arrays of all pieces, command by command. `None`: one is malformed.
pub(super) fn merge(
    commands: &[(Shape, u32)],
    pieces: &[(Piece, CommandResult)],
    protocol: Protocol,
) -> Option<CommandResult> {
    let mut results = Vec::from_iter(commands.iter().map(|_| Vec::with_capacity(1)));
    for (piece, result) in pieces {
        let CommandResult::Encoded(_, array) = result else { return None };
        let mut rest = array.slice(array.iter().position(|&byte| byte == b'\n')? + 1..);
        for (at, places) in by_command(commands, &piece.places) {
            let reply = rest.split_to(reply_length(&rest).filter(|&it| it <= rest.len())?);
            let own = Piece { shape: commands[at].0.clone(), places: places.collect(), ..*piece };
            results[at].push((own, CommandResult::Encoded(ReplyKind::of_encoded(&reply), reply)));
        }
    }
    let mut merged = Vec::new();
    Encoder::new(&mut merged, protocol).array(commands.len());
    results.into_iter().for_each(|own| super::merge(own, protocol).put(&mut merged, protocol));
    Some(CommandResult::Encoded(ReplyKind::Value, merged.into()))
}
