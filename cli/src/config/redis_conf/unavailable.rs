//! Directives that allow commands in Redis which fail at a node. The node starts; `hoard check-config` exits with 3.
//!
//! Only a value beyond the default of Redis counts. The differences that every file has are in `docs/use/commands.md`.

use super::directives::{At, Directives};
use super::general::{DATABASES_COUNT, VALUE_BYTES_MAX};
use super::syntax::{self, Word};

/// The default of `client-query-buffer-limit`.
const QUERY_BYTES_DEFAULT: u64 = 1 << 30;

const LUA_TEXT: &str = "scripts that use getfenv, setfenv or newproxy fail";

/// Directives that are `no` by default, the command that they extend, and the consequence of another value.
const SWITCHES: [(&str, Option<&str>, &str); 5] = [
    (
        "enable-debug-command",
        Some("debug"),
        "DEBUG fails, except DEBUG SLEEP and DEBUG ERROR with the value yes",
    ),
    ("enable-module-command", Some("module"), "MODULE LOAD fails: a node cannot load modules"),
    ("enable-protected-configs", Some("config"), "CONFIG SET of dir and dbfilename fails"),
    ("lua-enable-deprecated-api", None, LUA_TEXT),
    ("lua-enable-insecure-api", None, LUA_TEXT),
];

/// Replaces the effects that the other modules have given to these directives, except errors.
pub(super) fn mark(conf: &mut Directives) {
    let is_cluster = matches!(last(conf, "cluster-enabled", syntax::yes_no), Some((_, true)));
    // Redis Cluster has only database 0, whatever the file says.
    if let Some((at, count)) = last(conf, "databases", syntax::number)
        && count > DATABASES_COUNT
        && !is_cluster
    {
        conf.unavailable(at, "commands that name a database above 15 fail: a node always has 16");
    }
    if let Some((at, bytes)) = last(conf, "proto-max-bulk-len", syntax::bytes)
        && bytes > VALUE_BYTES_MAX as u64
    {
        conf.unavailable(
            at,
            "commands with larger values than --max-value fail; it is at most 512mb",
        );
    }
    if let Some((at, bytes)) = last(conf, "client-query-buffer-limit", syntax::bytes)
        && bytes > QUERY_BYTES_DEFAULT
    {
        conf.unavailable(at, "requests of more than --max-value plus 8mb fail");
    }
    if let Some((at, kinds)) = last(conf, "cluster-slot-stats-enabled", syntax::list)
        && kinds.iter().any(|it| matches!(it.to_ascii_lowercase().as_str(), "yes" | "cpu" | "net"))
        && is_cluster
    {
        conf.unavailable(at, "CLUSTER SLOT-STATS fails with ORDERBY of CPU time or traffic");
    }
    for (name, command, text) in SWITCHES {
        if let Some((at, _)) = last(conf, name, |args| syntax::one_of(args, &["yes", "local"]))
            && !command.is_some_and(|it| is_disabled(conf, it))
        {
            conf.unavailable(at, text);
        }
    }
}

/// The value that holds, if `parse` accepts it.
fn last<T>(
    conf: &Directives,
    name: &str,
    parse: impl Fn(&[Word]) -> Result<T, String>,
) -> Option<(At, T)> {
    let (at, args) = conf.peek(name).pop()?;
    Some((at, parse(args).ok()?))
}

fn is_disabled(conf: &Directives, command: &str) -> bool {
    let mut names = conf.peek("rename-command").into_iter().filter_map(|(_, args)| args.first());
    names.any(|it| it.eq_ignore_ascii_case(command.as_bytes()))
}
