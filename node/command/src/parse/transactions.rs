//! Transaction commands, and the commands with which a node sends transactions to their leaders.

use scatterhoard_ring::Slot;

use super::{Options, Parsed, Request, table};
use crate::{AtomicCommand, Command, CommandError, TransactionCommand, number};

table! { Transactions;
    multi [NoScript Loading Stale Fast AllowBusy] "1.2.0" "Starts a transaction";
    exec [NoScript Loading Stale SkipSlowLog] "1.2.0" "Executes a transaction" complexity "that of its commands";
    discard [NoScript Loading Stale Fast AllowBusy] "2.0.0" "Discards a transaction";
    watch "key [key ...]" [NoScript Loading Stale Fast AllowBusy] [RO]
        "2.2.0" "Lets the next transaction fail if one of the keys changes" complexity "O(n) in the number of keys";
    unwatch [NoScript Loading Stale Fast AllowBusy] "2.2.0" "Stops watching keys";
    "hoard.watch"(watch_tokens) "key [key ...]" [NoScript Fast] [RO]
        "1.0.0" "Used between nodes: watches keys and returns their tokens" complexity "O(n) in the number of keys";
    "hoard.exec"(whole_transaction) "count [word [word ...]]" [NoScript]
        "1.0.0" "Used between nodes: executes a whole transaction" complexity "that of its commands";
    "hoard.route"(routed) "slot count word [word ...]" [NoScript]
        "1.0.0" "Used between nodes: executes a command in a slot, with its scripts" complexity "that of the command";
}

parsers! { request;
    multi => Ok(Command::Transaction(TransactionCommand::Multi));
    exec => Ok(Command::Transaction(TransactionCommand::Exec));
    discard => Ok(Command::Transaction(TransactionCommand::Discard));
    watch => Ok(Command::Transaction(TransactionCommand::Watch { keys: request.words_from(1) }));
    unwatch => Ok(Command::Transaction(TransactionCommand::Unwatch));
    watch_tokens => Ok(Command::Atomic(AtomicCommand::Watch { keys: request.words_from(1) }));
}

/// `HOARD.EXEC count [key token]… [count command argument…]…`. Each count is the number of words after it.
fn whole_transaction(request: Request<'_>) -> Parsed<'_> {
    let mut words = request.options_from(1);
    let watched = counted(&mut words)?;
    let (pairs, []) = watched.as_chunks() else { return Err(CommandError::Syntax) };
    let watched = pairs.iter().map(|&[key, token]| (key, token)).collect();
    let mut commands = Vec::new();
    while words.remaining() > 0 {
        commands.push(counted(&mut words)?);
    }
    Ok(Command::Atomic(AtomicCommand::Exec { watched, commands }))
}

/// `HOARD.ROUTE slot count script… command argument…`
fn routed(request: Request<'_>) -> Parsed<'_> {
    let slot = u16::try_from(request.integer(1)?).ok().and_then(Slot::new);
    let slot = slot.ok_or(CommandError::BadSlot)?;
    let mut words = request.options_from(2);
    let scripts = counted(&mut words)?;
    Ok(Command::Atomic(AtomicCommand::Routed { slot, scripts, command: words.collect() }))
}

/// A number, and that many words.
fn counted<'a>(words: &mut Options<'a>) -> Result<Vec<&'a [u8]>, CommandError> {
    let count = number::integer(words.value()?).and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|&count| count <= words.remaining()).ok_or(CommandError::Syntax)?;
    Ok(words.take(count).collect())
}
