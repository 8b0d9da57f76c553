//! The functions that programs can call: those of Redis, and bounded replacements for those of Lua.

mod base;
mod bit;
mod cjson;
mod cmsgpack;
mod math;
mod os;
pub(crate) mod redis;
mod register;
mod string;
mod structs;
mod table;

use std::cell::{Cell, RefCell};

use scatterhoard_resp::Protocol;

use crate::arguments::{Index, Native, Result};
use crate::vm::Stack;
use crate::{FunctionInfo, sandbox};

/// Nesting of replies, JSON and MessagePack. It is the default of `cjson`, and fits the stacks of Lua and Rust.
pub(crate) const DEPTH_MAX: usize = 1000;

type Functions = &'static [(&'static str, Native)];

/// The state of the functions during one run.
#[derive(Default)]
pub(crate) struct Session {
    /// Set by `redis.setresp`.
    pub(crate) protocol: Cell<Protocol>,
    /// Source and line of an uncaught error.
    pub(crate) error_place: Cell<Option<String>>,
    /// `Some` while the top level of a library runs.
    pub(crate) registered: RefCell<Option<Vec<FunctionInfo>>>,
    random: Cell<u64>,
    json: Cell<cjson::Settings>,
    /// Reused for the replies of commands.
    reply: Cell<Vec<u8>>,
}

impl Session {
    pub(crate) fn reset(&self, random_seed: u64) {
        self.protocol.take();
        self.error_place.take();
        self.json.take();
        self.random.set(math::initial_state(random_seed));
    }
}

pub(crate) fn install(stack: &mut Stack<'_>, globals: Index, load_globals: Index) -> Result {
    stack.set_functions(globals, base::FUNCTIONS)?;
    for (name, functions) in [
        ("bit", bit::FUNCTIONS),
        ("cmsgpack", cmsgpack::FUNCTIONS),
        ("coroutine", base::COROUTINE_FUNCTIONS),
        ("math", math::FUNCTIONS),
        ("os", os::FUNCTIONS),
        ("string", string::FUNCTIONS),
        ("struct", structs::FUNCTIONS),
        ("table", table::FUNCTIONS),
    ] {
        add_module(stack, globals, name, functions)?;
    }
    let module = add_module(stack, globals, "cjson", cjson::FUNCTIONS)?;
    cjson::set_constants(stack, module)?;
    let module = add_module(stack, globals, "redis", redis::FUNCTIONS)?;
    redis::set_constants(stack, module)?;
    stack.push_field(globals, "redis")?;
    stack.set_field(globals, "server")?;
    for (name, functions) in register::MODULES {
        let module = add_module(stack, load_globals, name, functions)?;
        redis::set_constants(stack, module)?;
        sandbox::reject_unknown_names(stack, module)?;
    }
    Ok(())
}

/// Creates or extends a global table, and replaces it with a proxy. Pushes the table.
fn add_module(
    stack: &mut Stack<'_>,
    globals: Index,
    name: &str,
    functions: Functions,
) -> Result<Index> {
    let mut module = stack.push_field(globals, name)?;
    if stack.is_absent(module) {
        module = stack.push_table(0)?;
    }
    stack.set_functions(module, functions)?;
    sandbox::push_proxy(stack, module)?;
    stack.set_field(globals, name)?;
    Ok(module)
}
