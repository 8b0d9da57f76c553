//! `DUMP` and `RESTORE`.

use scatterhoard_store::dump::unknown_type;
use scatterhoard_store::{Expiry, InitialAccess, Read, UnixMillis, Write};

use super::{Parsed, Request, is_option, read, table, write};
use crate::CommandError;

table! { Generic;
    dump "key" [Readonly] [RO access] "2.6.0" "Returns a value in the format for RESTORE"
        complexity "O(n) in the bytes of the value" tips nondeterministic_output;
    restore "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"
        [Write DenyOom @Keyspace @Dangerous] [OW update] "2.6.0" "Sets a key to a value that DUMP returned"
        complexity "O(n) in the bytes of the value";
    "restore-asking"(restore) "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"
        [Write DenyOom Asking @Keyspace @Dangerous] [OW update] "3.0.0" "RESTORE, as sent by MIGRATE in a cluster"
        complexity "O(n) in the bytes of the value";
}

parsers! { request;
    dump => read(Read::Dump { key: request.word(1) });
}

/// The store checks the payload, because the error for an existing key has priority.
fn restore(request: Request<'_>) -> Parsed<'_> {
    let (mut replace, mut is_absolute, mut idle_secs, mut frequency) = (false, false, None, None);
    let mut options = request.options_from(4);
    while let Some(word) = options.next() {
        if is_option(word, "REPLACE") {
            replace = true;
        } else if is_option(word, "ABSTTL") {
            is_absolute = true;
        } else if is_option(word, "IDLETIME") && frequency.is_none() {
            let secs = u64::try_from(options.integer()?);
            idle_secs = Some(secs.map_err(|_| CommandError::RestoreNegative("IDLETIME"))?);
        } else if is_option(word, "FREQ") && idle_secs.is_none() {
            let counter = u8::try_from(options.integer()?);
            frequency = Some(counter.map_err(|_| CommandError::RestoreFrequency)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let expiry = match u64::try_from(request.integer(2)?) {
        Err(_) => return Err(CommandError::RestoreNegative("TTL")),
        Ok(0) => Expiry::Clear,
        Ok(millis) if is_absolute => Expiry::At(UnixMillis::new(millis)),
        Ok(millis) => Expiry::After(millis),
    };
    if let Some((kind, version)) = unknown_type(request.word(3)) {
        return Err(CommandError::RestoreType(kind, version));
    }
    let idle = InitialAccess::IdleSecs(idle_secs.unwrap_or(0));
    let access = frequency.map_or(idle, InitialAccess::Frequency);
    write(Write::Restore {
        key: request.word(1),
        payload: request.word(3),
        expiry,
        replace,
        access,
    })
}
