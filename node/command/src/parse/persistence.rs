//! Commands for data files and RDB files.

use scatterhoard_store::dump::export::RdbVersion;

use super::{Parsed, Request, is_option, server, table};
use crate::error::{ECHO_CHARS_MAX, printable};
use crate::{
    CommandError, ExportCommand, ExportContent, ExportOptions, SaveCommand, ServerCommand,
    Shutdown, SyncOption, number,
};

const ALL_KEYS: &str = "O(n) in the number of all keys";

table! { Server;
    save [Admin NoScript NoAsyncLoading NoMulti] "1.0.0" "Writes new data files, and waits for them" complexity ALL_KEYS;
    bgsave "[SCHEDULE]" [Admin NoScript NoAsyncLoading] "1.0.0" "Starts to write new data files";
    bgrewriteaof [Admin NoScript NoAsyncLoading] "1.0.0" "Starts to replace the data files by compact ones";
    shutdown "[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]" [Admin NoScript Loading Stale NoMulti AllowBusy] "1.0.0" "Stops the node" complexity ALL_KEYS;
    sync [Admin NoScript NoAsyncLoading NoMulti] "1.0.0" "Sends an RDB file, and closes the connection" complexity ALL_KEYS;
    replconf "[option value [option value ...]]" [Admin NoScript Loading Stale AllowBusy] "3.0.0" "Sets options for SYNC";
}

parsers! { request;
    save => server(ServerCommand::Save(SaveCommand::Save));
    bgrewriteaof => server(ServerCommand::Save(SaveCommand::Rewrite));
    sync => server(ServerCommand::Export(ExportCommand::Sync));
}

fn bgsave(request: Request<'_>) -> Parsed<'_> {
    server(ServerCommand::Save(match request.len() {
        1 => SaveCommand::Background,
        2 if is_option(request.word(1), "SCHEDULE") => SaveCommand::Scheduled,
        _ => return Err(CommandError::Syntax),
    }))
}

fn shutdown(request: Request<'_>) -> Parsed<'_> {
    const OPTIONS: [&str; 5] = ["NOSAVE", "SAVE", "NOW", "FORCE", "ABORT"];
    let mut given = [false; OPTIONS.len()];
    for at in 1..request.len() {
        let option = OPTIONS.iter().position(|it| is_option(request.word(at), it));
        given[option.ok_or(CommandError::Syntax)?] = true;
    }
    let [no_save, save, now, force, abort] = given;
    if no_save && save || abort && (no_save || save || now || force) {
        return Err(CommandError::Syntax);
    }
    server(ServerCommand::Shutdown(match (abort, save, force) {
        (true, _, _) => Shutdown::Abort,
        (false, true, true) => Shutdown::TrySave,
        (false, true, false) => Shutdown::Save,
        (false, false, _) if no_save => Shutdown::NoSave,
        (false, false, _) => Shutdown::Stop,
    }))
}

fn replconf(request: Request<'_>) -> Parsed<'_> {
    if request.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let mut options = Vec::new();
    for (name, value) in request.pairs_from(1) {
        let integer = || number::integer(value).ok_or(CommandError::NotAnInteger);
        options.push(match name.to_ascii_lowercase().as_slice() {
            b"ack" | b"getack" => return server(ServerCommand::Export(ExportCommand::Acknowledge)),
            b"capa" | b"ip-address" | b"version" => continue,
            b"listening-port" => integer().map(|_| SyncOption::ListeningPort)?,
            b"rdb-only" => SyncOption::FileOnly(zero_or_one(integer()?)?),
            b"rdb-filter-only" => SyncOption::Content(match value {
                b"" => ExportContent::Nothing,
                _ if is_option(value, "FUNCTIONS") => ExportContent::Functions,
                _ => {
                    return Err(CommandError::Argument(
                        "rdb-filter-only supports only 'functions'",
                    ));
                }
            }),
            _ => return Err(CommandError::SyncOption(printable(name, ECHO_CHARS_MAX))),
        });
    }
    server(ServerCommand::Export(ExportCommand::Configure(options)))
}

pub(super) fn zero_or_one(number: i64) -> Result<bool, CommandError> {
    match number {
        0 | 1 => Ok(number == 1),
        _ => Err(CommandError::Argument("value is out of range, value must between 0 and 1")),
    }
}

/// `HOARD.EXPORT`
pub(super) fn export(request: Request<'_>) -> Parsed<'_> {
    if request.len() == 2 && is_option(request.word(1), "NEXT") {
        return server(ServerCommand::Export(ExportCommand::Next));
    }
    if request.len() == 2 && is_option(request.word(1), "PLAN") {
        return server(ServerCommand::Export(ExportCommand::Plan));
    }
    if request.len() == 3 && is_option(request.word(1), "PARTITION") {
        let id = number::integer(request.word(2)).and_then(|it| u16::try_from(it).ok());
        let id = id.ok_or(CommandError::NotAnInteger)?;
        return server(ServerCommand::Export(ExportCommand::Partition(id)));
    }
    if !is_option(request.word(1), "BEGIN") {
        return Err(CommandError::Syntax);
    }
    let (mut words, mut options) = (request.options_from(2), ExportOptions::default());
    while let Some(word) = words.next() {
        if is_option(word, "SKIP") {
            options.skips_unsupported = true;
        } else if is_option(word, "VERSION") {
            let version = u8::try_from(words.integer()?).ok().and_then(RdbVersion::from_number);
            // It would lose functions.
            let version = version.filter(|&it| it != RdbVersion::Redis5);
            let unknown = CommandError::Argument("the RDB version must be 10, 12, 14 or 80");
            options.version = Some(version.ok_or(unknown)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    server(ServerCommand::Export(ExportCommand::Begin(options)))
}
