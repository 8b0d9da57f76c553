//! The modules `redis` and `server` at the top level of a library: `register_function`.

use super::Functions;
use super::redis::{self, fail};
use crate::arguments::{Index, Kind, Result, Return};
use crate::sandbox::Stored;
use crate::vm::Stack;
use crate::{Flags, FunctionInfo, program};

/// Names and descriptions of one library. A loop could otherwise make them far larger than the source.
const METADATA_BYTES_MAX: usize = 1 << 20;
/// Far more than a library that is written by hand has.
const FUNCTIONS_COUNT_MAX: usize = 1000;

/// They differ only in the texts of errors, which name the function as the library has called it.
pub(super) const MODULES: [(&str, Functions); 2] = [
    ("redis", &[("log", redis::log), (NAME, |stack| register(stack, "redis.register_function"))]),
    ("server", &[("log", redis::log), (NAME, |stack| register(stack, "server.register_function"))]),
];

const NAME: &str = "register_function";

fn register(stack: &mut Stack<'_>, called: &str) -> Result<Return> {
    let mut registered = stack.session().registered.borrow_mut();
    let Some(functions) = registered.as_mut() else {
        return Err(fail(stack, &format!("{called} can only be called on FUNCTION LOAD command")));
    };
    // Both forms leave the callback at index 2.
    let info = match stack.top() {
        1 => named_arguments(stack, called)?,
        2 => positional_arguments(stack, called)?,
        _ => return Err(fail(stack, &format!("wrong number of arguments to {called}"))),
    };
    program::check_name(&info.name).map_err(|text| fail(stack, text))?;
    let (callbacks, key) = (stack.push_stored(Stored::Callbacks)?, info.name.to_ascii_lowercase());
    let existing = stack.push_field(callbacks, &key)?;
    if !stack.is_absent(existing) {
        return Err(fail(stack, "Function already exists in the library"));
    }
    functions.push(info);
    let bytes =
        |info: &FunctionInfo| info.name.len() + info.description.as_ref().map_or(0, String::len);
    if functions.len() > FUNCTIONS_COUNT_MAX
        || functions.iter().map(bytes).sum::<usize>() > METADATA_BYTES_MAX
    {
        return Err(fail(
            stack,
            "Library has too many functions, or too long names and descriptions",
        ));
    }
    stack.push_copy(2)?;
    stack.set_field(callbacks, key)?;
    Ok(Return::Values(0))
}

fn text(stack: &mut Stack<'_>, index: Index, error: &str) -> Result<String> {
    let text = stack.bytes(index).map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    stack.budget().charge_bytes(text.as_ref().map_or(0, String::len))?;
    text.ok_or_else(|| fail(stack, error))
}

fn require(stack: &mut Stack<'_>, index: Index, kind: Kind, error: &str) -> Result {
    if stack.kind(index) == kind { Ok(()) } else { Err(fail(stack, error)) }
}

fn positional_arguments(stack: &mut Stack<'_>, called: &str) -> Result<FunctionInfo> {
    let name = text(stack, 1, &format!("first argument to {called} must be a string"))?;
    require(stack, 2, Kind::Function, &format!("second argument to {called} must be a function"))?;
    Ok(FunctionInfo { name, description: None, flags: Flags::default() })
}

fn named_arguments(stack: &mut Stack<'_>, called: &str) -> Result<FunctionInfo> {
    let error = &format!(
        "calling {called} with a single argument is only applicable to Lua table \
                 (representing named arguments)."
    );
    require(stack, 1, Kind::Table, error)?;
    let callback = stack.push_nil()?;
    let (mut name, mut description, mut flags) = (None, None, Flags::default());
    stack.each(1, |stack, key, value| {
        let error = &format!("named argument key given to {called} is not a string");
        let key = text(stack, key, error)?.to_ascii_lowercase();
        let must_be = |kind| format!("{key} argument given to {called} must be a {kind}");
        match key.as_str() {
            "function_name" => name = Some(text(stack, value, &must_be("string"))?),
            "description" => description = Some(text(stack, value, &must_be("string"))?),
            "flags" => flags = read_flags(stack, value, called)?,
            "callback" => {
                require(stack, value, Kind::Function, &must_be("function"))?;
                stack.push_copy(value)?;
                stack.replace(callback);
            }
            _ => return Err(fail(stack, &format!("unknown argument given to {called}"))),
        }
        Ok(true)
    })?;
    let name =
        name.ok_or_else(|| fail(stack, &format!("{called} must get a function name argument")))?;
    require(stack, callback, Kind::Function, &format!("{called} must get a callback argument"))?;
    Ok(FunctionInfo { name, description, flags })
}

fn read_flags(stack: &mut Stack<'_>, table: Index, called: &str) -> Result<Flags> {
    let error = &format!("flags argument to {called} must be a table representing function flags");
    require(stack, table, Kind::Table, error)?;
    let mut flags = Flags::default();
    for position in 1.. {
        stack.budget().charge(1)?;
        let item = stack.push_item(table, position)?;
        if stack.is_absent(item) {
            break;
        }
        if !stack.bytes(item).is_some_and(|name| flags.set(&name.to_ascii_lowercase())) {
            return Err(fail(stack, "unknown flag given"));
        }
        stack.truncate(item - 1);
    }
    Ok(flags)
}
