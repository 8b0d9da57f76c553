//! Commands for a node or its whole keyspace.

use super::{
    Parsed, Request, find_option, generic::database, is_option, keyspace, server, session, table,
};
use crate::{
    Command, CommandError, DatabaseCommand, FlushMode, KeyspaceCommand, ServerCommand,
    SessionCommand, number,
};

table! { Server;
    dbsize [Readonly Fast @Keyspace] "1.0.0" "Returns the number of keys"
        tips request_policy:all_shards response_policy:agg_sum;
    flushall "[ASYNC|SYNC]" [Write @Keyspace @Dangerous] "1.0.0" "Deletes all keys"
        complexity "O(n) in the number of all keys" tips request_policy:all_shards response_policy:all_succeeded;
    flushdb "[ASYNC|SYNC]" [Write @Keyspace @Dangerous] "1.0.0" "Deletes all keys of the selected database"
        complexity "O(n) in the number of all keys" tips request_policy:all_shards response_policy:all_succeeded;
    swapdb "index1 index2" [Write Fast @Keyspace @Dangerous] "4.0.0" "Not supported for two different databases";
    info "[section [section ...]]" [Loading Stale @Dangerous] "1.0.0" "Returns state and statistics of this node"
        tips nondeterministic_output request_policy:all_shards response_policy:special;
    time [Loading Stale Fast] "2.6.0" "Returns the time of this node" tips nondeterministic_output;
    role [NoScript Loading Stale Fast @Admin @Dangerous] "2.8.12" "Returns the role of this node: master";
    lastsave [Loading Stale Fast @Admin @Dangerous] "1.0.0" "Returns the time of the last save"
        tips nondeterministic_output;
    monitor [Admin NoScript Loading Stale] "1.0.0" "Streams the commands of clients";
    lolwut "[VERSION version]" [Readonly Fast] "5.0.0" "Returns a picture and the version";
}

parsers! { request;
    dbsize => keyspace(KeyspaceCommand::Count);
    flushall => keyspace(KeyspaceCommand::FlushAll(flush_mode(request)?));
    flushdb => keyspace(KeyspaceCommand::Flush(flush_mode(request)?));
    info => server(ServerCommand::Info { sections: request.words_from(1) });
    time => server(ServerCommand::Time);
    role => server(ServerCommand::Role);
    lastsave => server(ServerCommand::LastSave);
    monitor => session(SessionCommand::Monitor);
}

fn flush_mode(request: Request<'_>) -> Result<FlushMode, CommandError> {
    let modes = [("SYNC", FlushMode::Sync), ("ASYNC", FlushMode::Async)];
    match request.len() {
        1 => Ok(FlushMode::Unspecified),
        2 => find_option(request.word(1), &modes).ok_or(CommandError::Syntax),
        _ => Err(CommandError::Syntax),
    }
}

/// There is one picture, so the version is only validated. As in Redis, other arguments are never an error.
fn lolwut(request: Request<'_>) -> Parsed<'_> {
    if request.len() > 2 && is_option(request.word(1), "VERSION") {
        request.integer(2)?;
    }
    server(ServerCommand::Lolwut)
}

fn swapdb(request: Request<'_>) -> Parsed<'_> {
    for (index, name) in [(1, "first"), (2, "second")] {
        number::int32(request.word(index)).map_err(|_| CommandError::SwapIndex(name))?;
    }
    let (one, other) = (database(request.word(1))?, database(request.word(2))?);
    Ok(Command::Database(DatabaseCommand::Swap { one, other }))
}
