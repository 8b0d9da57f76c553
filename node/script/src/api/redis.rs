//! The module `redis`, also named `server`.

use scatterhoard_resp::{Args, Double, Protocol};

use super::Functions;
use crate::arguments::{Fault, Index, Kind, Result, Return, one, until_nul};
use crate::budget::Buffer;
use crate::vm::Stack;
use crate::{LogLevel, from_resp, number, to_resp};

/// The Redis version that the commands and replies follow.
pub const REDIS_VERSION: &str = "7.4.2";
/// A larger buffer for replies is not kept.
const KEPT_REPLY_BYTES_MAX: usize = 64 << 10;
/// Bytes that are hashed between two polls.
const HASHED_PIECE_BYTES: usize = 16 << 10;

pub(super) const FUNCTIONS: Functions = &[
    ("acl_check_cmd", check_command),
    ("breakpoint", |stack| one(stack.push_boolean(false))),
    ("call", call),
    ("debug", |_| Ok(Return::Values(0))),
    ("error_reply", error_reply),
    ("log", log),
    ("pcall", protected_call),
    ("replicate_commands", |stack| one(stack.push_boolean(true))),
    ("set_repl", set_replication),
    ("setresp", set_protocol),
    ("sha1hex", sha1_hex),
    ("status_reply", status_reply),
];

pub(super) fn set_constants(stack: &mut Stack<'_>, module: Index) -> Result {
    let parts = REDIS_VERSION.split('.').flat_map(str::parse::<u32>);
    for (name, value) in [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
        ("REDIS_VERSION_NUM", parts.fold(0, |number, part| number << 8 | part)),
    ] {
        stack.push_number(value.into())?;
        stack.set_field(module, name)?;
    }
    stack.push_bytes(REDIS_VERSION.as_bytes())?;
    stack.set_field(module, "REDIS_VERSION")
}

/// Pushes `{err = text}`. The first of several words is the code; a single word gets the code `ERR`.
pub(crate) fn push_error(stack: &mut Stack<'_>, text: &[u8]) -> Result<Index> {
    let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
    stack.push_bytes(&[code, to_resp::trim_line_end(text)].concat())?;
    stack.wrap_in_table("err")
}

/// An error table with the code `ERR`.
pub(super) fn fail(stack: &mut Stack<'_>, text: &str) -> Fault {
    push_error(stack, format!("ERR {text}").as_bytes()).err().unwrap_or(Fault::Raised)
}

fn command<'a>(stack: &mut Stack<'a>) -> Result<Vec<&'a [u8]>> {
    let count = stack.top();
    if count == 0 {
        return Err(fail(stack, "Please specify at least one argument for this redis lib call"));
    }
    let mut args = Vec::with_capacity(count as usize);
    for index in 1..=count {
        if stack.kind(index) == Kind::Number {
            // The addition turns -0 into 0, which Redis passes as an integer.
            let text = Double(stack.number_argument(index)? + 0.0).to_string();
            stack.push_bytes(text.as_bytes())?;
            stack.replace(index);
        }
        let Some(arg) = stack.pinned_bytes(index) else {
            return Err(fail(stack, "Lua redis lib command arguments must be strings or integers"));
        };
        args.push(arg);
    }
    // The host copies the arguments, and all of them can be the same large string.
    stack.budget().require(args.iter().map(|arg| arg.len()).sum())?;
    Ok(args)
}

fn call(stack: &mut Stack<'_>) -> Result<Return> {
    let (args, session, budget) = (command(stack)?, stack.session(), stack.budget());
    let mut reply = session.reply.take();
    reply.clear();
    budget.host.with(|host| host.call(Args::from(&args), session.protocol.get(), &mut reply));
    budget.poll()?;
    budget.require(reply.len())?;
    from_resp::push(stack, &reply)?;
    let is_error = reply.starts_with(b"-");
    if reply.capacity() <= KEPT_REPLY_BYTES_MAX {
        session.reply.set(reply);
    }
    if is_error { Err(Fault::Raised) } else { Ok(Return::Values(1)) }
}

fn protected_call(stack: &mut Stack<'_>) -> Result<Return> {
    match call(stack) {
        Err(Fault::Raised) => Ok(Return::Values(1)),
        other => other,
    }
}

fn check_command(stack: &mut Stack<'_>) -> Result<Return> {
    let args = command(stack)?;
    if stack.budget().host.with(|host| host.has_command(Args::from(&args))) != Some(true) {
        return Err(fail(stack, "Invalid command passed to redis.acl_check_cmd()"));
    }
    let is_allowed = stack.budget().host.with(|host| host.allows(Args::from(&args))) == Some(true);
    one(stack.push_boolean(is_allowed))
}

const WRONG_ARGUMENTS: &[u8] = b"ERR wrong number or type of arguments";

fn error_reply(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() != 1 || stack.kind(1) != Kind::String {
        return one(push_error(stack, WRONG_ARGUMENTS));
    }
    let text = until_nul(stack.bytes_argument(1)?);
    one(push_error(stack, text.strip_prefix(b"-").unwrap_or(text)))
}

fn status_reply(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() != 1 || stack.kind(1) != Kind::String {
        return one(push_error(stack, WRONG_ARGUMENTS));
    }
    one(stack.wrap_in_table("ok"))
}

fn sha1_hex(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() != 1 {
        return Err(fail(stack, "wrong number of arguments"));
    }
    let mut hash = sha1_smol::Sha1::new();
    for piece in stack.bytes(1).unwrap_or_default().chunks(HASHED_PIECE_BYTES) {
        stack.budget().charge(piece.len())?;
        hash.update(piece);
    }
    one(stack.push_bytes(hash.digest().to_string().as_bytes()))
}

pub(super) fn log(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() < 2 {
        return Err(fail(stack, "redis.log() requires two arguments or more."));
    }
    let level = match stack.number(1).map(number::truncate) {
        Some(0) => LogLevel::Debug,
        Some(1) => LogLevel::Verbose,
        Some(2) => LogLevel::Notice,
        Some(3) => LogLevel::Warning,
        Some(_) => return Err(fail(stack, "Invalid debug level.")),
        None => return Err(fail(stack, "First argument must be a number (log level).")),
    };
    let mut message = Buffer::new(stack.budget());
    for index in 2..=stack.top() {
        let Some(part) = stack.bytes(index) else { continue };
        message.append(if index == 2 { b"" } else { b" " })?;
        message.append(part)?;
    }
    // The top level of a library runs again in each engine, and would repeat its messages.
    if stack.session().registered.borrow().is_none() {
        stack.budget().host.with(|host| host.log(level, &message));
        stack.budget().poll()?;
    }
    Ok(Return::Values(0))
}

fn set_protocol(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() != 1 {
        return Err(fail(stack, "redis.setresp() requires one argument."));
    }
    stack.session().protocol.set(match stack.number(1).map(number::truncate) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        _ => return Err(fail(stack, "RESP version must be 2 or 3.")),
    });
    Ok(Return::Values(0))
}

/// Only checks its argument: all writes are replicated.
fn set_replication(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() != 1 {
        return Err(fail(stack, "redis.set_repl() requires two arguments."));
    }
    if !(0..=3).contains(&stack.number(1).map_or(0, number::truncate)) {
        return Err(fail(
            stack,
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ));
    }
    Ok(Return::Values(0))
}
