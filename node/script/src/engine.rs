//! Runs programs, and caches their compiled form.

use lru::LruCache;
use scatterhoard_resp::Protocol;

use crate::arguments::{Fault, Index, Kind, Result, Return, one, until_nul};
use crate::host::LoadHost;
use crate::sandbox::{self, Stored};
use crate::vm::{Stack, Vm};
use crate::{
    Aborted, FunctionInfo, Host, Library, LoadError, Program, Script, ScriptId, program, to_resp,
};

/// Far more than the scripts of an application, unless it generates them.
const CACHED_PROGRAMS_COUNT_MAX: usize = 1000;
/// Memory that an engine keeps between runs. It bounds the pause of a garbage collection.
const RETAINED_BYTES_MAX: usize = 16 << 20;
/// Growth since the last full garbage collection that is never a reason for another one.
const GARBAGE_BYTES_MIN: usize = 1 << 20;
/// Memory for compiling a program, and for the top level of a library.
const LOAD_BYTES_MAX: usize = 8 << 20;
/// Work of the top level of a library: at most a million instructions.
const LOAD_POLLS_COUNT_MAX: usize = 2000;

/// The input of one run.
#[derive(Clone, Copy, Debug)]
pub struct Invocation<'a> {
    /// The code.
    pub program: Program<'a>,
    /// `KEYS`, or the first argument of a function.
    pub keys: &'a [&'a [u8]],
    /// `ARGV`, or the second argument of a function.
    pub args: &'a [&'a [u8]],
    /// The protocol of the client.
    pub protocol: Protocol,
    /// The seed of `math.random`.
    pub random_seed: u64,
    /// Limit for values, buffers and the reply, in addition to the memory that the engine already has.
    /// More than 1 GiB counts as 1 GiB.
    pub memory_bytes_max: usize,
}

/// A Lua interpreter for one thread.
///
/// The local variables of a library exist once per engine. They are reset when one of its functions is
/// aborted, and when it leaves the cache.
pub struct Engine {
    vm: Vm,
    cache: Cache,
    /// Memory in use after the last full garbage collection between runs.
    live_bytes: usize,
}

impl Default for Engine {
    fn default() -> Self {
        let mut vm = Vm::new();
        let mut stack = vm.stack();
        stack.budget().start(usize::MAX);
        sandbox::install(&mut stack, handle_error).expect("it has no input and no limits");
        let live_bytes = stack.budget().used_bytes();
        Self {
            vm,
            cache: Cache { positions: LruCache::unbounded(), free_positions: Vec::new() },
            live_bytes,
        }
    }
}

impl Engine {
    /// Checks and compiles a script. This cannot be stopped, and constants that were chosen for equal hashes
    /// take quadratic time, so a thread that must not block should compile only small sources.
    ///
    /// # Errors
    /// If the shebang or the syntax is wrong, or the source exceeds a limit.
    pub fn compile(&mut self, source: &[u8]) -> std::result::Result<Script, LoadError> {
        let script = Script::parse(source)?;
        let mut stack = self.vm.stack();
        let result = self.cache.push(&mut stack, Program::Script(&script), LOAD_BYTES_MAX);
        let result = result
            .map_err(|fault| load_error(&mut stack, "compiling script (new function)", fault));
        self.release_memory();
        result.map(|()| script)
    }

    /// Compiles a library, and runs its top level to find its functions. The result depends only on the
    /// source. Work is limited, but not time, so a new source needs [`Engine::load_library_until`].
    ///
    /// # Errors
    /// As [`Engine::compile`], and if the top level fails, exceeds a limit or registers no function.
    pub fn load_library(&mut self, source: &[u8]) -> std::result::Result<Library, LoadError> {
        self.load_library_until(source, || false)
    }

    /// Like [`Engine::load_library`], and polls `must_stop` like [`Host::must_stop`].
    ///
    /// # Errors
    /// As [`Engine::load_library`], and if it was stopped.
    pub fn load_library_until(
        &mut self,
        source: &[u8],
        must_stop: impl FnMut() -> bool,
    ) -> std::result::Result<Library, LoadError> {
        let mut library = Library::parse(source)?;
        // In a used state, work and memory would depend on earlier programs.
        let mut fresh = Self::default();
        let stack = &mut fresh.vm.stack();
        stack.budget().start(LOAD_BYTES_MAX);
        library.functions = stack.budget().host.lend(&mut LoadHost(must_stop), || {
            let chunk = stack
                .load(program::code(source), c"@user_function")
                .map_err(|fault| load_error(stack, "compiling function", fault))?;
            stack.budget().stop_after(LOAD_POLLS_COUNT_MAX);
            register(stack, chunk)
                .map_err(|fault| load_error(stack, "registering functions", fault))
        })?;
        if library.functions.is_empty() {
            return Err(LoadError::new("No functions registered"));
        }
        self.cache.remove(&mut self.vm.stack(), library.id);
        Ok(library)
    }

    /// Runs a program, and appends its reply or its error to `out`. A program that is not in the cache is
    /// compiled first, which the host can stop too.
    ///
    /// # Errors
    /// If the run was aborted. `out` is unchanged then.
    pub fn run(
        &mut self,
        invocation: &Invocation<'_>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> std::result::Result<(), Aborted> {
        let (stack, start) = (&mut self.vm.stack(), out.len());
        let budget = stack.budget();
        stack.session().reset(invocation.random_seed);
        budget.host.lend(host, || {
            if let Err(fault) = execute(stack, &mut self.cache, invocation, out) {
                out.truncate(start);
                write_error(stack, invocation.program, fault, out);
            }
        });
        let result = budget.require(out.len() - start).inspect_err(|_| out.truncate(start));
        stack.truncate(0);
        if let Program::Function { library, .. } = invocation.program
            && result.is_err()
        {
            self.cache.remove(stack, library.id);
        }
        self.release_memory();
        result
    }

    fn release_memory(&mut self) {
        let stack = &mut self.vm.stack();
        let budget = stack.budget();
        if budget.used_bytes() <= 2 * self.live_bytes + GARBAGE_BYTES_MIN {
            return;
        }
        budget.start(usize::MAX);
        clear_arguments(stack).expect("the stack is empty, and there is no limit");
        stack.collect_garbage();
        self.live_bytes = budget.used_bytes();
        if self.live_bytes > RETAINED_BYTES_MAX {
            *self = Self::default();
        }
    }
}

/// The programs in [`Stored::Programs`], and the free positions between them. A script and a library never
/// have the same source, because only the shebang of a library has a name.
struct Cache {
    positions: LruCache<ScriptId, i32>,
    free_positions: Vec<i32>,
}

impl Cache {
    /// Pushes the function of a script, or the functions of a library by their lowercase names.
    fn push(&mut self, stack: &mut Stack<'_>, program: Program<'_>, memory_bytes: usize) -> Result {
        let (id, source, name) = match program {
            Program::Script(script) => (script.id(), script.source(), c"@user_script"),
            Program::Function { library, .. } => (library.id, library.source(), c"@user_function"),
        };
        let programs = stack.push_stored(Stored::Programs)?;
        if let Some(&position) = self.positions.get(&id) {
            stack.push_item(programs, position)?;
            return Ok(());
        }
        stack.budget().start(memory_bytes);
        let chunk = stack.load(program::code(source), name)?;
        if matches!(program, Program::Function { .. }) {
            register(stack, chunk)?;
        }
        stack.push_copy(stack.top())?;
        if self.positions.len() == CACHED_PROGRAMS_COUNT_MAX {
            self.free_positions.extend(self.positions.pop_lru().map(|(_, oldest)| oldest));
        }
        let position = self.free_positions.pop().unwrap_or(self.positions.len() as i32 + 1);
        stack.set_item(programs, position);
        self.positions.put(id, position);
        // An allocation may have aborted the run, and the next `Budget::start` would forget that.
        Ok(stack.budget().check()?)
    }

    fn remove(&mut self, stack: &mut Stack<'_>, id: ScriptId) {
        let Some(position) = self.positions.pop(&id) else { return };
        let programs = stack.push_stored(Stored::Programs).expect("the stack is empty");
        stack.push_nil().expect("the stack has one value");
        stack.set_item(programs, position);
        self.free_positions.push(position);
    }
}

/// Runs the top level of a library, and pushes the table of its functions.
fn register(stack: &mut Stack<'_>, chunk: Index) -> Result<Vec<FunctionInfo>> {
    let callbacks = stack.push_table(0)?;
    stack.push_copy(callbacks)?;
    stack.store(Stored::Callbacks);
    sandbox::expose(stack, Stored::LoadGlobals)?;
    stack.session().registered.replace(Some(Vec::new()));
    let result = stack.push_copy(chunk).and_then(|copy| stack.call(copy, None));
    let functions = stack.session().registered.take().unwrap_or_default();
    if !matches!(result, Err(Fault::Raised)) {
        stack.truncate(callbacks);
    }
    sandbox::expose(stack, Stored::Globals)?;
    stack.push_nil()?;
    stack.store(Stored::Callbacks);
    result.map(|()| functions)
}

fn execute(
    stack: &mut Stack<'_>,
    cache: &mut Cache,
    invocation: &Invocation<'_>,
    out: &mut Vec<u8>,
) -> Result {
    let handler = stack.push_stored(Stored::ErrorHandler)?;
    // With a margin, because an accepted program needs a different amount in another state.
    cache.push(stack, invocation.program, 2 * LOAD_BYTES_MAX).map_err(|fault| match fault {
        Fault::Raised | Fault::Text(_) if matches!(invocation.program, Program::Script(_)) => {
            Fault::text(load_error(stack, "compiling script (new function)", fault).0)
        }
        other => other,
    })?;
    stack.budget().start(invocation.memory_bytes_max);
    let mut function = stack.top();
    match invocation.program {
        Program::Script(_) => {
            let globals = stack.push_stored(Stored::Globals)?;
            for (name, strings) in
                [(Stored::KeysName, invocation.keys), (Stored::ArgsName, invocation.args)]
            {
                // No script can keep a reference, so a table that the last one has not reshaped is as good as new.
                let last = stack.push_stored(name)?;
                stack.get(globals);
                if stack.plain_capacity(last) == Some(strings.len()) {
                    set_strings(stack, last, strings)?;
                } else {
                    stack.push_stored(name)?;
                    push_strings(stack, strings)?;
                    stack.set(globals)?;
                }
            }
            stack.truncate(function);
        }
        Program::Function { name, .. } => {
            clear_arguments(stack)?;
            function = stack.push_field(function, name.to_ascii_lowercase())?;
            if stack.is_absent(function) {
                return Err(Fault::text("Function not found"));
            }
            push_strings(stack, invocation.keys)?;
            push_strings(stack, invocation.args)?;
        }
    }
    stack.call(function, Some(handler))?;
    stack.truncate(function.min(stack.top()));
    to_resp::write(stack, function, invocation.protocol, out)
}

fn push_strings(stack: &mut Stack<'_>, strings: &[&[u8]]) -> Result {
    let table = stack.push_table(strings.len())?;
    set_strings(stack, table, strings)
}

fn set_strings(stack: &mut Stack<'_>, table: Index, strings: &[&[u8]]) -> Result {
    for (position, string) in (1..).zip(strings) {
        stack.push_bytes(string)?;
        stack.set_item(table, position);
    }
    Ok(())
}

fn clear_arguments(stack: &mut Stack<'_>) -> Result {
    let globals = stack.push_stored(Stored::Globals)?;
    for name in ["KEYS", "ARGV"] {
        stack.push_nil()?;
        stack.set_field(globals, name)?;
    }
    stack.truncate(globals - 1);
    Ok(())
}

/// Records the place of an uncaught error, and converts its value to a string unless it is a table.
fn handle_error(stack: &mut Stack<'_>) -> Result<Return> {
    let frame = (1..=u8::MAX).map_while(|level| stack.frame(level)).find(|frame| !frame.is_native);
    stack.session().error_place.set(frame.map(|frame| format!("{}:{}", frame.source, frame.line)));
    if matches!(stack.kind(1), Kind::Table | Kind::String) {
        return Ok(Return::Values(1));
    }
    let globals = stack.push_stored(Stored::Globals)?;
    let to_string = stack.push_field(globals, "tostring")?;
    stack.push_copy(1)?;
    one(stack.call_for_value(to_string))
}

/// The text of an error, starting with its code.
fn error_text(stack: &mut Stack<'_>, fault: Fault) -> Vec<u8> {
    let top = stack.top();
    let text = match fault {
        Fault::Text(text) => Some(format!("ERR {text}").into_bytes()),
        Fault::Raised if stack.kind(top) == Kind::Table => {
            let field = stack.push_field(top, "err").ok();
            field.and_then(|field| stack.bytes(field)).map(|text| until_nul(text).to_vec())
        }
        Fault::Raised => stack.bytes(top).map(|text| [b"ERR ", until_nul(text)].concat()),
        Fault::Aborted => None,
    };
    text.unwrap_or_else(|| b"ERR unknown error".to_vec())
}

fn write_error(stack: &mut Stack<'_>, program: Program<'_>, fault: Fault, out: &mut Vec<u8>) {
    let mut text = error_text(stack, fault);
    if let Some(place) = stack.session().error_place.take() {
        let suffix = match program {
            Program::Script(script) => format!(" script: {}, on {place}.", script.id()),
            Program::Function { name, .. } => format!(" script: {name}, on {place}."),
        };
        text.extend_from_slice(suffix.as_bytes());
    }
    to_resp::line(out, b'-', &text);
}

fn load_error(stack: &mut Stack<'_>, activity: &str, fault: Fault) -> LoadError {
    let text = match stack.budget().check() {
        Ok(()) => String::from_utf8_lossy(&error_text(stack, fault)).into_owned(),
        Err(Aborted::Stopped) => "ERR FUNCTION LOAD timeout".to_owned(),
        Err(Aborted::OutOfMemory) => "ERR not enough memory".to_owned(),
    };
    // Redis repeats the code only for errors of running code.
    let text =
        text.strip_prefix("ERR ").filter(|_| activity.starts_with("compiling")).unwrap_or(&text);
    LoadError::new(format!("Error {activity}: {text}"))
}
