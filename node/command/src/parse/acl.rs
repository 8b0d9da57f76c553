//! `ACL …`.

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
        deluser "username [username ...]" [Admin NoScript Loading Stale] "6.0.0" "Deletes users, and closes their connections";
        dryrun "username command [arg [arg ...]]" [Admin NoScript Loading Stale] "7.0.0" "Checks if a user may run a command";
        genpass "[bits]" [NoScript Loading Stale] "6.0.0" "Returns a random password";
        getuser "username" [Admin NoScript Loading Stale] "6.0.0" "Returns the permissions of a user";
        list [Admin NoScript Loading Stale] "6.0.0" "Returns the rules of all users";
        load [Admin NoScript Loading Stale] "6.0.0" "Replaces all users by those in the file of this node";
        log "[count|RESET]" [Admin NoScript Loading Stale] "6.0.0" "Returns or clears the recent denials of this node";
        setuser "username [rule [rule ...]]" [Admin NoScript Loading Stale] "6.0.0" "Creates or changes a user on all nodes";
        users [Admin NoScript Loading Stale] "6.0.0" "Returns the names of all users";
        whoami [NoScript Loading Stale] "6.0.0" "Returns the user of this connection";
        help [Loading Stale] "6.0.0" "Prints this help";
    };
}

fn acl(command: AclCommand<'_>) -> Parsed<'_> {
    server(ServerCommand::Acl(command))
}

parsers! { request;
    deluser => acl(AclCommand::DeleteUsers(request.words_from(2)));
    dryrun => acl(AclCommand::DryRun(request.word(2), request.words_from(3)));
    getuser => acl(AclCommand::GetUser(request.word(2)));
    list => acl(AclCommand::List);
    load => acl(AclCommand::Load);
    setuser => acl(AclCommand::SetUser(request.word(2), request.words_from(3)));
    users => acl(AclCommand::Users);
    whoami => acl(AclCommand::WhoAmI);
}

fn genpass(request: Request<'_>) -> Parsed<'_> {
    let bits = match request.len() {
        2 => 256,
        3 => request.integer(2)?,
        _ => return Err(request.subcommand_arity()),
    };
    match usize::try_from(bits) {
        Ok(bits @ 1..=4096) => acl(AclCommand::GeneratePassword(bits.div_ceil(4))),
        Ok(_) | Err(_) => Err(CommandError::Unsupported(
            "ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        )),
    }
}

fn log(request: Request<'_>) -> Parsed<'_> {
    acl(match request.len() {
        2 => AclCommand::Log(10),
        3 if is_option(request.word(2), "RESET") => AclCommand::ResetLog,
        3 => AclCommand::Log(request.integer(2)?.try_into().unwrap_or(0)),
        _ => return Err(request.subcommand_arity()),
    })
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
