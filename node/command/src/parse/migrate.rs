//! `MIGRATE`.

use super::{Parsed, Request, is_option, server, table};
use crate::{CommandError, Credentials, Migration, ServerCommand};

/// Replaces a timeout that is not positive, as in Redis.
const DEFAULT_TIMEOUT_MS: u64 = 1000;

table! { Generic;
    migrate "host port key destination-db timeout [COPY] [REPLACE] [AUTH password|AUTH2 username password] [KEYS key [key ...]]"
        [Write @Keyspace @Dangerous] [RW access delete] "2.6.0" "Moves keys to another server"
        complexity "O(n) in the bytes of the values" tips nondeterministic_output;
}

fn migrate(request: Request<'_>) -> Parsed<'_> {
    let (mut copy, mut replace, mut credentials) = (false, false, None);
    let (mut keys, mut options) = (vec![request.word(3)], request.options_from(6));
    while let Some(word) = options.next() {
        if is_option(word, "COPY") {
            copy = true;
        } else if is_option(word, "REPLACE") {
            replace = true;
        } else if is_option(word, "AUTH") || is_option(word, "AUTH2") {
            let user = is_option(word, "AUTH2").then(|| options.value()).transpose()?;
            credentials = Some(Credentials { user, password: options.value()? });
        } else if !is_option(word, "KEYS") {
            return Err(CommandError::Syntax);
        } else if request.word(3).is_empty() {
            keys = options.by_ref().collect();
        } else {
            return Err(CommandError::MigrateKeyWithKeys);
        }
    }
    let timeout_ms = u64::try_from(request.integer(5)?).ok().filter(|&ms| ms > 0);
    server(ServerCommand::Migrate(Box::new(Migration {
        host: request.word(1),
        port: u16::try_from(request.integer(2)?).map_err(|_| CommandError::NotAnInteger)?,
        database: request.integer(4)?,
        timeout_ms: timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS),
        keys,
        copy,
        replace,
        credentials,
    })))
}
