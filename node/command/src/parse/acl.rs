//! `ACL …`, for the only user.

use super::{Parsed, Request, container, help, is_option, server, table};
use crate::{
    AclCommand, CommandError, CommandFilter, CommandQuery, ServerCommand,
    error::{ECHO_CHARS_MAX, printable},
    spec::AclCategory,
};

table! { Server;
    acl(container) [] "6.0.0" "Users and their permissions" {
        cat "[category]" [NoScript Loading Stale] "6.0.0" "Returns the categories, or the commands in one"
            complexity "O(n) in the number of commands";
        getuser "username" [Admin NoScript Loading Stale] "6.0.0" "Returns the permissions of a user";
        list [Admin NoScript Loading Stale] "6.0.0" "Returns the rules of all users";
        users [Admin NoScript Loading Stale] "6.0.0" "Returns the names of all users";
        whoami [NoScript Loading Stale] "6.0.0" "Returns the user of this connection";
        help [Loading Stale] "6.0.0" "Prints this help";
    };
}

parsers! { request;
    getuser => server(ServerCommand::Acl(AclCommand::GetUser(request.word(2))));
    list => server(ServerCommand::Acl(AclCommand::List));
    users => server(ServerCommand::Acl(AclCommand::Users));
    whoami => server(ServerCommand::Acl(AclCommand::WhoAmI));
}

fn cat(request: Request<'_>) -> Parsed<'_> {
    let query = match request.words_from(2)[..] {
        [] => CommandQuery::Categories,
        [name] if AclCategory::ALL.iter().any(|it| is_option(name, &it.name()[1..])) => {
            CommandQuery::List(CommandFilter::Category(name))
        }
        [name] => return Err(CommandError::UnknownCategory(printable(name, ECHO_CHARS_MAX))),
        _ => return Err(request.subcommand_arity()),
    };
    server(ServerCommand::Command(query))
}
