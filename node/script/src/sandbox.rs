//! The read-only environment of programs.
//!
//! Programs see each shared table only through a proxy: an empty table whose metatable forwards reads and
//! rejects writes. Functions that bypass metatables check for proxies.

use crate::api;
use crate::arguments::{Fault, Index, Kind, Native, Result, Return};
use crate::vm::Stack;

const READ_ONLY: &str = "Attempt to modify a readonly table";

/// Functions with access to files, to the environments of other programs, or to finalizers.
const REMOVED: [&str; 6] = ["dofile", "loadfile", "print", "getfenv", "setfenv", "newproxy"];

/// Values in the registry of Lua, which programs cannot access.
#[derive(Clone, Copy)]
pub(crate) enum Stored {
    /// The global variables of a run.
    Globals = 1,
    /// The global variables of the top level of a library.
    LoadGlobals,
    /// The table behind each proxy.
    Targets,
    /// The cache of compiled programs.
    Programs,
    /// The functions of the library that is being loaded.
    Callbacks,
    ErrorHandler,
    /// The original function `next`.
    Next,
    /// The function `coroutine.create`.
    CreateCoroutine,
    /// A function for `a < b`, with metamethods.
    LessThan,
    /// A function for `table[key]`, with metamethods.
    Lookup,
    /// The string `__index`. An aborted run cannot create strings.
    IndexName,
    /// The strings `KEYS` and `ARGV`.
    KeysName,
    ArgsName,
}

pub(crate) fn install(stack: &mut Stack<'_>, error_handler: Native) -> Result {
    let globals = stack.push_globals()?;
    fill_registry(stack, globals, error_handler)?;
    for name in REMOVED {
        stack.push_nil()?;
        stack.set_field(globals, name)?;
    }
    let load_globals = stack.push_stored(Stored::LoadGlobals)?;
    api::install(stack, globals, load_globals)?;
    reject_unknown_names(stack, globals)?;
    reject_unknown_names(stack, load_globals)?;

    let string = stack.push_bytes(b"")?;
    let metatable = stack.push_metatable(string)?.expect("the string library sets it");
    stack.push_field(globals, "string")?;
    let visible = stack.wrap_in_table("__index")?;
    push_proxy(stack, visible)?;
    stack.set_field(metatable, "__metatable")?;

    let proxy = push_proxy(stack, globals)?;
    stack.push_copy(proxy)?;
    stack.set_field(globals, "_G")?;
    stack.set_globals();
    Ok(())
}

fn fill_registry(stack: &mut Stack<'_>, globals: Index, error_handler: Native) -> Result {
    for stored in [Stored::LoadGlobals, Stored::Targets, Stored::Programs] {
        stack.push_table(0)?;
        stack.store(stored);
    }
    stack.push_copy(globals)?;
    stack.store(Stored::Globals);
    stack.push_nil()?;
    stack.capture(error_handler)?;
    stack.store(Stored::ErrorHandler);
    stack.push_field(globals, "next")?;
    stack.store(Stored::Next);
    let coroutine = stack.push_field(globals, "coroutine")?;
    stack.push_field(coroutine, "create")?;
    stack.store(Stored::CreateCoroutine);
    stack.load(b"local a, b = ... return a < b", c"=sort")?;
    stack.store(Stored::LessThan);
    stack.load(b"local table, key = ... return table[key]", c"=gsub")?;
    stack.store(Stored::Lookup);
    for (stored, name) in
        [(Stored::IndexName, "__index"), (Stored::KeysName, "KEYS"), (Stored::ArgsName, "ARGV")]
    {
        stack.push_bytes(name.as_bytes())?;
        stack.store(stored);
    }
    Ok(())
}

/// Selects the global variables that programs see. It also works after an abort.
pub(crate) fn expose(stack: &mut Stack<'_>, globals: Stored) -> Result {
    let proxy = stack.push_globals()?;
    let metatable = stack.push_metatable(proxy)?.expect("a proxy has a metatable");
    stack.push_stored(Stored::IndexName)?;
    stack.push_stored(globals)?;
    stack.set(metatable)?;
    stack.truncate(proxy - 1);
    Ok(())
}

pub(crate) fn reject_unknown_names(stack: &mut Stack<'_>, table: Index) -> Result {
    let metatable = stack.push_table(0)?;
    stack.set_functions(metatable, &[("__index", unknown_name)])?;
    stack.set_metatable(table);
    Ok(())
}

fn unknown_name(stack: &mut Stack<'_>) -> Result<Return> {
    let name = String::from_utf8_lossy(stack.bytes_argument(2)?);
    Err(Fault::text(format!("Script attempted to access nonexistent global variable '{name}'")))
}

pub(crate) fn push_proxy(stack: &mut Stack<'_>, target: Index) -> Result<Index> {
    let proxy = stack.push_table(0)?;
    stack.push_copy(target)?;
    let metatable = stack.wrap_in_table("__index")?;
    stack.set_functions(metatable, &[("__newindex", |_| Err(Fault::text(READ_ONLY)))])?;
    stack.push_copy(proxy)?;
    stack.set_field(metatable, "__metatable")?;
    stack.set_metatable(proxy);
    let targets = stack.push_stored(Stored::Targets)?;
    stack.push_copy(proxy)?;
    stack.push_copy(target)?;
    stack.set(targets)?;
    stack.truncate(proxy);
    Ok(proxy)
}

/// If the first argument is a proxy, replaces it with its table and returns true.
pub(crate) fn resolve_proxy(stack: &mut Stack<'_>) -> Result<bool> {
    let Some(metatable) = stack.push_metatable(1)? else { return Ok(false) };
    let targets = stack.push_stored(Stored::Targets)?;
    let target = stack.push_copy(1)?;
    stack.get(targets);
    let is_proxy = stack.kind(target) == Kind::Table;
    if is_proxy {
        stack.replace(1);
    }
    stack.truncate(metatable - 1);
    Ok(is_proxy)
}

/// Fails if the first argument is a proxy.
pub(crate) fn check_writable(stack: &mut Stack<'_>) -> Result {
    if resolve_proxy(stack)? { Err(stack.raise(READ_ONLY.as_bytes())) } else { Ok(()) }
}
