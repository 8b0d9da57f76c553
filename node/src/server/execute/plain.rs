//! Recognizes *plain* transactions, the only ones that `divide-plain-multi` divides.
//!
//! Caches send them as an `MSET` with deadlines, or as an `MGET`. Anything else may rely on atomicity: a divided job queue
//! would seem to work, and pop jobs without their data.

use scatterhoard_command::{Command, OwnedCommand, keys_in_transaction, slot_of_keys};
use scatterhoard_store::{ExpireCondition, SetCondition, SetReply, Write};

use super::job_request::Body;
use crate::server::request::Effect;

/// The effect of a command that a plain transaction may have.
pub(crate) fn effect_of(owned: &OwnedCommand) -> Option<Effect> {
    let (name, command) = (owned.spec()?.name, owned.command().ok()?);
    match (name, command) {
        ("get" | "mget" | "exists" | "ttl" | "pttl", _) => Some(Effect::Reads),
        ("setex" | "psetex" | "mset" | "del" | "unlink" | "persist", _)
        | (
            "set",
            Command::Write(Write::Set {
                when: SetCondition::Always, reply: SetReply::Done, ..
            }),
        )
        | (_, Command::Write(Write::Expire { when: ExpireCondition::Always, .. })) => {
            Some(Effect::Writes)
        }
        _ => None,
    }
}

/// The common effect of the commands of a plain transaction with keys in several slots.
pub(super) fn effect_across_slots(body: &Body) -> Option<Effect> {
    let Body::Transaction { watched, commands } = body else { return None };
    let effect = effect_of(commands.first()?)?;
    let is_plain = watched.is_empty() && commands.iter().all(|it| effect_of(it) == Some(effect));
    let keys = commands.iter().flat_map(OwnedCommand::command).flat_map(keys_in_transaction);
    (is_plain && slot_of_keys(keys).is_err()).then_some(effect)
}
