//! Commands for Lua scripts and functions.

use super::{Parsed, Request, container, find_option, help, is_option, server, table};
use crate::error::{ECHO_CHARS_MAX, printable};
use crate::{
    AtomicCommand, Command, CommandError, FunctionCommand, Glob, LoadPolicy, ProgramName,
    ScriptCall, ScriptCommand, ServerCommand, spec::Flag,
};

const OF_CODE: &str = "that of the Lua code";
const OF_SOURCE: &str = "O(n) in the size of the source code";

table! { Scripting;
    eval "script numkeys [key [key ...]] [arg [arg ...]]" [NoScript Stale SkipMonitor NoMandatoryKeys]
        [RW access update] "2.6.0" "Runs a Lua script" complexity OF_CODE;
    evalsha "sha1 numkeys [key [key ...]] [arg [arg ...]]" [NoScript Stale SkipMonitor NoMandatoryKeys]
        [RW access update] "2.6.0" "Runs a cached Lua script" complexity OF_CODE;
    eval_ro(eval) "script numkeys [key [key ...]] [arg [arg ...]]"
        [Readonly NoScript Stale SkipMonitor NoMandatoryKeys] [RO access]
        "7.0.0" "Runs a Lua script that only reads" complexity OF_CODE;
    evalsha_ro(evalsha) "sha1 numkeys [key [key ...]] [arg [arg ...]]"
        [Readonly NoScript Stale SkipMonitor NoMandatoryKeys] [RO access]
        "7.0.0" "Runs a cached Lua script that only reads" complexity OF_CODE;
    fcall "function numkeys [key [key ...]] [arg [arg ...]]" [NoScript Stale SkipMonitor NoMandatoryKeys]
        [RW access update] "7.0.0" "Calls a function" complexity OF_CODE;
    fcall_ro(fcall) "function numkeys [key [key ...]] [arg [arg ...]]"
        [Readonly NoScript Stale SkipMonitor NoMandatoryKeys] [RO access]
        "7.0.0" "Calls a function that only reads" complexity OF_CODE;
    script(container) [] "2.6.0" "The script cache" {
        load(load_script) "script" [NoScript Stale] "2.6.0" "Adds a script to the cache" complexity OF_SOURCE
            tips request_policy:all_nodes response_policy:all_succeeded;
        exists "sha1 [sha1 ...]" [NoScript] "2.6.0" "Returns which of the scripts are cached"
            complexity "O(n) in the number of scripts" tips request_policy:all_shards response_policy:agg_logical_and;
        show "sha1" [NoScript Stale] "8.0.0" "Returns the source code of a cached script";
        flush(flush_scripts) "[ASYNC|SYNC]" [NoScript] "2.6.0" "Empties the cache"
            complexity "O(n) in the number of scripts" tips request_policy:all_nodes response_policy:all_succeeded;
        kill [NoScript AllowBusy] "2.6.0" "Stops running scripts; they have no effect"
            tips request_policy:all_shards response_policy:one_succeeded;
        debug "YES|SYNC|NO" [NoScript] "3.2.0" "Accepts only NO: there is no debugger";
        help [Loading Stale] "5.0.0" "Prints this help";
    };
    function(container) [] "7.0.0" "Function libraries" {
        load "[REPLACE] function-code" [Write DenyOom NoScript] "7.0.0" "Adds a library to the cluster"
            complexity OF_SOURCE tips request_policy:all_shards response_policy:all_succeeded;
        delete "library-name" [Write NoScript] "7.0.0" "Deletes a library"
            tips request_policy:all_shards response_policy:all_succeeded;
        flush "[ASYNC|SYNC]" [Write NoScript] "7.0.0" "Deletes all libraries"
            tips request_policy:all_shards response_policy:all_succeeded;
        list "[LIBRARYNAME library-name-pattern] [WITHCODE]" [NoScript] "7.0.0" "Returns the libraries"
            complexity "O(n) in the number of functions" tips nondeterministic_output_order;
        dump [NoScript] "7.0.0" "Returns all libraries for FUNCTION RESTORE" complexity OF_SOURCE;
        restore "serialized-value [FLUSH|APPEND|REPLACE]" [Write DenyOom NoScript]
            "7.0.0" "Adds the libraries from FUNCTION DUMP" complexity OF_SOURCE
            tips request_policy:all_shards response_policy:all_succeeded;
        kill [NoScript AllowBusy] "7.0.0" "Stops running functions; they have no effect"
            tips request_policy:all_shards response_policy:one_succeeded;
        stats [NoScript AllowBusy] "7.0.0" "Returns the number of libraries and functions"
            tips nondeterministic_output request_policy:all_shards response_policy:special;
        help [Loading Stale] "7.0.0" "Prints this help";
    };
}

parsers! { request;
    eval => call(request, ProgramName::Source(request.word(1)));
    load_script => script(ScriptCommand::Load(request.word(2)));
    exists => script(ScriptCommand::Exists(request.words_from(2)));
    show => script(ScriptCommand::Show(request.word(2)));
    kill => script(ScriptCommand::Kill);
    delete => function(FunctionCommand::Delete(request.word(2)));
    dump => function(FunctionCommand::Dump);
    stats => function(FunctionCommand::Stats);
}

const fn script(command: ScriptCommand<'_>) -> Parsed<'_> {
    server(ServerCommand::Script(command))
}

const fn function(command: FunctionCommand<'_>) -> Parsed<'_> {
    server(ServerCommand::Function(command))
}

fn invalid(text: &str) -> CommandError {
    CommandError::Scripting(format!("ERR {text}"))
}

fn evalsha(request: Request<'_>) -> Parsed<'_> {
    const SHA_CHARS: usize = 40;
    match request.word(1) {
        sha if sha.len() == SHA_CHARS => call(request, ProgramName::Sha(sha)),
        _ => Err(CommandError::NoScript),
    }
}

fn fcall(request: Request<'_>) -> Parsed<'_> {
    request.integer(2).map_err(|_| invalid("Bad number of keys provided"))?;
    call(request, ProgramName::Function(request.word(1)))
}

fn call<'a>(request: Request<'a>, program: ProgramName<'a>) -> Parsed<'a> {
    let keys_count = usize::try_from(request.integer(2)?)
        .map_err(|_| invalid("Number of keys can't be negative"))?;
    let words = request.words_from(3);
    if keys_count > words.len() {
        return Err(invalid("Number of keys can't be greater than number of args"));
    }
    let is_read_only = request.spec.flags.has(Flag::Readonly);
    Ok(Command::Atomic(AtomicCommand::Script(ScriptCall {
        program,
        is_read_only,
        words,
        keys_count,
    })))
}

fn has_flush_mode(request: Request<'_>) -> bool {
    let is_mode = |word| is_option(word, "SYNC") || is_option(word, "ASYNC");
    request.len() <= 3 && request.options_from(2).all(is_mode)
}

fn flush_scripts(request: Request<'_>) -> Parsed<'_> {
    match has_flush_mode(request) {
        true => script(ScriptCommand::Flush),
        false => Err(invalid("SCRIPT FLUSH only support SYNC|ASYNC option")),
    }
}

fn debug(request: Request<'_>) -> Parsed<'_> {
    match find_option(request.word(2), &[("NO", false), ("YES", true), ("SYNC", true)]) {
        Some(false) => script(ScriptCommand::NoDebug),
        Some(true) => Err(CommandError::Unsupported("there is no Lua debugger; use redis.log")),
        None => Err(invalid("Use SCRIPT DEBUG YES/SYNC/NO")),
    }
}

fn load(request: Request<'_>) -> Parsed<'_> {
    let last = request.len() - 1;
    if let Some(word) = (2..last).map(|at| request.word(at)).find(|it| !is_option(it, "REPLACE")) {
        return Err(invalid(&format!("Unknown option given: {}", printable(word, ECHO_CHARS_MAX))));
    }
    let policy = if last > 2 { LoadPolicy::Replace } else { LoadPolicy::Append };
    function(FunctionCommand::Load(request.word(last), policy))
}

fn flush(request: Request<'_>) -> Parsed<'_> {
    match has_flush_mode(request) {
        true => function(FunctionCommand::Flush),
        false if request.len() > 3 => Err(request.subcommand_arity()),
        false => Err(invalid("FUNCTION FLUSH only supports SYNC|ASYNC option")),
    }
}

fn list(request: Request<'_>) -> Parsed<'_> {
    let (mut pattern, mut with_code) = (None, false);
    let mut options = request.options_from(2);
    while let Some(word) = options.next() {
        if !with_code && is_option(word, "WITHCODE") {
            with_code = true;
        } else if pattern.is_none() && is_option(word, "LIBRARYNAME") {
            let name = options.next().ok_or_else(|| invalid("library name argument was not given"));
            pattern = Some(Glob::new(name?));
        } else {
            return Err(invalid(&format!("Unknown argument {}", printable(word, ECHO_CHARS_MAX))));
        }
    }
    function(FunctionCommand::List { pattern, with_code })
}

fn restore(request: Request<'_>) -> Parsed<'_> {
    let policies = [
        ("APPEND", LoadPolicy::Append),
        ("REPLACE", LoadPolicy::Replace),
        ("FLUSH", LoadPolicy::Flush),
    ];
    let policy = match request.len() {
        3 => LoadPolicy::Append,
        4 => find_option(request.word(3), &policies).ok_or_else(|| {
            invalid("Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
        })?,
        _ => return Err(request.subcommand_arity()),
    };
    function(FunctionCommand::Restore(request.word(2), policy))
}
