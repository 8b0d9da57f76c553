//! `COMMAND …`.

use super::{Parsed, Request, help, is_option, server, table};
use crate::{CommandError, CommandFilter, CommandQuery, Glob, ServerCommand};

table! { Server;
    command [Loading Stale @Connection] "2.8.13" "Returns information about commands"
        complexity "O(n) in the number of commands" arity -1 tips nondeterministic_output_order {
        count [Loading Stale @Connection] "2.8.13" "Returns the number of commands";
        docs "[command-name [command-name ...]]" [Loading Stale @Connection]
            "7.0.0" "Returns the documentation of commands" complexity "O(n) in the number of commands"
            tips nondeterministic_output_order;
        getkeys "command [arg [arg ...]]" [Loading Stale @Connection] "2.8.13" "Returns the keys in a command"
            complexity "O(n) in the number of arguments";
        getkeysandflags "command [arg [arg ...]]" [Loading Stale @Connection]
            "7.0.0" "Returns the keys in a command, and how it accesses them"
            complexity "O(n) in the number of arguments";
        info "[command-name [command-name ...]]" [Loading Stale @Connection]
            "2.8.13" "Returns the properties of commands" complexity "O(n) in the number of commands"
            tips nondeterministic_output_order;
        list "[FILTERBY <MODULE module-name|ACLCAT category|PATTERN pattern>]" [Loading Stale @Connection]
            "7.0.0" "Returns the names of commands" complexity "O(n) in the number of commands"
            tips nondeterministic_output_order;
        help [Loading Stale @Connection] "5.0.0" "Prints this help";
    };
}

fn query(query: CommandQuery<'_>) -> Parsed<'_> {
    server(ServerCommand::Command(query))
}

parsers! { request;
    command => query(CommandQuery::All);
    count => query(CommandQuery::Count);
    info => query(CommandQuery::Info { names: request.words_from(2) });
    docs => query(CommandQuery::Docs { names: request.words_from(2) });
    getkeys => query(CommandQuery::GetKeys { words: request.words_from(2) });
    getkeysandflags => query(CommandQuery::GetKeysAndFlags { words: request.words_from(2) });
}

fn list(request: Request<'_>) -> Parsed<'_> {
    let mut options = request.options_from(2);
    let filter = match options.next() {
        None => CommandFilter::All,
        Some(word) if is_option(word, "FILTERBY") && request.len() == 5 => {
            let (by, value) = (options.value()?, options.value()?);
            if is_option(by, "MODULE") {
                CommandFilter::Module
            } else if is_option(by, "ACLCAT") {
                CommandFilter::Category(value)
            } else if is_option(by, "PATTERN") {
                CommandFilter::Pattern(Glob::new(value))
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Some(_) => return Err(CommandError::Syntax),
    };
    query(CommandQuery::List(filter))
}
