//! A safe interface to the C API of Lua 5.1. All `unsafe` code of the crate is here.
//!
//! The interface of `mlua` does not fit: its errors are userdata, where scripts expect strings and tables, and
//! the values that Rust holds share one stack of 8,000 slots, which the arguments of one call can fill.
//!
//! The `unsafe` blocks rely on these rules:
//!
//! 1. A Lua error (`longjmp`) crosses no Rust frame with a destructor. Methods of [`Stack`] cannot raise one:
//!    they use raw accesses and protected calls, there are no finalizers, and the allocator refuses nothing
//!    while Rust code runs. Only the callbacks at the end of this file raise errors.
//! 2. Each method checks its indexes, the types at them, and the room on the stack.
//! 3. A borrowed string stays on the stack: removal needs `&mut`, and is impossible for pinned values.
#![allow(unsafe_code)]

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::{self, NonNull};
use std::rc::Rc;
use std::{mem, slice};

use mlua_sys::{self as ffi, lua_State};

use crate::Host;
use crate::api::Session;
use crate::arguments::{Fault, Frame, Index, Kind, Native, Result, Return};
use crate::budget::Budget;
use crate::sandbox::Stored;

/// Smaller blocks are never refused, because Lua allocates some error messages outside of protected calls.
const REFUSED_BYTES_MIN: usize = 1024;
/// The parser gets its input in pieces, so that it can be stopped.
const SOURCE_PIECE_BYTES: usize = 256;
/// More than the registers of any Lua function (`MAXSTACK`).
const FRAME_SLOTS_MAX: c_int = 256;

/// The host of the current run.
#[derive(Default)]
pub(crate) struct HostSlot(Cell<Option<NonNull<dyn Host>>>);

impl HostSlot {
    /// Makes `host` available while `body` runs.
    pub(crate) fn lend<T>(&self, host: &mut dyn Host, body: impl FnOnce() -> T) -> T {
        struct Clear<'a>(&'a HostSlot);
        impl Drop for Clear<'_> {
            fn drop(&mut self) {
                self.0.0.set(None);
            }
        }
        let _clear = Clear(self);
        // SAFETY: only the lifetime changes, and `Clear` removes the pointer before the borrow ends.
        self.0.set(Some(unsafe { mem::transmute::<&mut dyn Host, NonNull<dyn Host>>(host) }));
        body()
    }

    pub(crate) fn with<T>(&self, body: impl FnOnce(&mut dyn Host) -> T) -> Option<T> {
        let mut host = self.0.take()?;
        // SAFETY: `lend` has not returned, and the slot is empty while the reference exists.
        let result = body(unsafe { host.as_mut() });
        self.0.set(Some(host));
        Some(result)
    }
}

#[derive(Default)]
struct Shared {
    budget: Budget,
    session: Session,
    /// The Lua thread that runs C code in a protected call. `None` while Rust code runs.
    running: Cell<Option<NonNull<lua_State>>>,
    /// The budget may ask for fewer instructions per poll than a hook is set to.
    is_hook_stale: Cell<bool>,
}

/// A Lua state with the unchanged libraries `base`, `coroutine`, `table`, `string` and `math`.
pub(crate) struct Vm {
    state: *mut lua_State,
    shared: Rc<Shared>,
}

impl Vm {
    pub(crate) fn new() -> Self {
        let shared = Rc::<Shared>::default();
        // SAFETY: `shared` outlives the state. Only a refused allocation could fail these calls.
        unsafe {
            let state = ffi::lua_newstate(allocate, Rc::as_ptr(&shared).cast_mut().cast());
            for open in
                [ffi::luaopen_base, ffi::luaopen_table, ffi::luaopen_string, ffi::luaopen_math]
            {
                ffi::lua_pushcfunction(state, open);
                ffi::lua_call(state, 0, 0);
            }
            Self { state, shared }
        }
    }

    /// The emptied stack of the main thread.
    pub(crate) fn stack(&mut self) -> Stack<'_> {
        unsafe {
            ffi::lua_settop(self.state, 0);
            Stack::new(self.state)
        }
    }
}

impl Drop for Vm {
    fn drop(&mut self) {
        assert!(self.shared.running.get().is_none());
        unsafe { ffi::lua_close(self.state) }
    }
}

/// The Lua stack of a native function, or of the engine. Methods that push a value return its index.
pub(crate) struct Stack<'a> {
    state: *mut lua_State,
    shared: &'a Shared,
    /// Lua guarantees room up to here.
    reserved: Index,
    /// Values up to here cannot be removed or replaced.
    pinned: Cell<Index>,
}

impl<'a> Stack<'a> {
    /// `state` must belong to a [`Vm`], and its current frame must have no other `Stack` during `'a`.
    unsafe fn new(state: *mut lua_State) -> Self {
        let mut shared = ptr::null_mut();
        unsafe {
            ffi::lua_getallocf(state, &mut shared);
            let reserved = ffi::lua_gettop(state) + ffi::LUA_MINSTACK;
            Self { state, shared: &*shared.cast(), reserved, pinned: Cell::new(0) }
        }
    }

    pub(crate) fn budget(&self) -> &'a Budget {
        &self.shared.budget
    }

    pub(crate) fn session(&self) -> &'a Session {
        &self.shared.session
    }

    pub(crate) fn top(&self) -> Index {
        unsafe { ffi::lua_gettop(self.state) }
    }

    fn has(&self, index: Index) -> bool {
        (1..=self.top()).contains(&index)
    }

    /// Checks that `count` values can be removed, and returns the index of the first one.
    fn operands(&mut self, count: c_int) -> Index {
        let rest = self.top() - count;
        assert!(count >= 0 && rest >= self.pinned.get());
        rest + 1
    }

    pub(crate) fn kind(&self, index: Index) -> Kind {
        if !self.has(index) {
            return Kind::None;
        }
        Kind::from_code(unsafe { ffi::lua_type(self.state, index) })
    }

    pub(crate) fn is_true(&self, index: Index) -> bool {
        self.has(index) && unsafe { ffi::lua_toboolean(self.state, index) != 0 }
    }

    pub(crate) fn is_native(&self, index: Index) -> bool {
        self.has(index) && unsafe { ffi::lua_iscfunction(self.state, index) != 0 }
    }

    /// A number, or a string that contains one.
    pub(crate) fn number(&self, index: Index) -> Option<f64> {
        let is_number = self.has(index) && unsafe { ffi::lua_isnumber(self.state, index) != 0 };
        is_number.then(|| unsafe { ffi::lua_tonumber(self.state, index) })
    }

    /// A string, or a number, which becomes a string on the stack.
    pub(crate) fn bytes(&self, index: Index) -> Option<&[u8]> {
        let mut length = 0;
        let start = self
            .has(index)
            .then(|| unsafe { ffi::lua_tolstring(self.state, index, &mut length) })?;
        (!start.is_null()).then(|| unsafe { slice::from_raw_parts(start.cast(), length) })
    }

    /// Like [`Stack::bytes`]; all values up to `index` must stay until the native function returns.
    pub(crate) fn pinned_bytes(&self, index: Index) -> Option<&'a [u8]> {
        let bytes = ptr::from_ref(self.bytes(index)?);
        self.pinned.set(self.pinned.get().max(index));
        Some(unsafe { &*bytes })
    }

    pub(crate) fn length(&self, table: Index) -> usize {
        assert_eq!(self.kind(table), Kind::Table);
        unsafe { ffi::lua_objlen(self.state, table) }
    }

    /// The room for items in a table that has no room for other keys, and no metatable.
    pub(crate) fn plain_capacity(&self, index: Index) -> Option<usize> {
        let capacity = (self.kind(index) == Kind::Table)
            .then(|| unsafe { lua_plaincapacity(self.state, index) });
        capacity?.try_into().ok()
    }

    pub(crate) fn truncate(&mut self, top: Index) {
        self.operands(self.top() - top);
        unsafe { ffi::lua_settop(self.state, top) }
    }

    /// Pops a value, and overwrites the one at `index`.
    pub(crate) fn replace(&mut self, index: Index) {
        assert!(index > self.pinned.get() && index < self.top());
        unsafe { ffi::lua_replace(self.state, index) }
    }

    /// Moves the top value down to `index`.
    pub(crate) fn insert(&mut self, index: Index) {
        assert!(index > self.pinned.get() && index <= self.top());
        unsafe { ffi::lua_insert(self.state, index) }
    }

    /// Makes room for one value, which `push` adds.
    #[inline]
    fn push(&self, push: impl FnOnce(*mut lua_State)) -> Result<Index> {
        let index = self.top() + 1;
        if index > self.reserved && unsafe { ffi::lua_checkstack(self.state, 1) } == 0 {
            return Err(Fault::text("stack overflow"));
        }
        push(self.state);
        Ok(index)
    }

    pub(crate) fn push_nil(&self) -> Result<Index> {
        self.push(|state| unsafe { ffi::lua_pushnil(state) })
    }

    /// Pushes `cjson.null`, the only userdata of programs.
    pub(crate) fn push_null(&self) -> Result<Index> {
        self.push(|state| unsafe { ffi::lua_pushlightuserdata(state, ptr::null_mut()) })
    }

    pub(crate) fn push_boolean(&self, value: bool) -> Result<Index> {
        self.push(|state| unsafe { ffi::lua_pushboolean(state, value.into()) })
    }

    pub(crate) fn push_number(&self, value: f64) -> Result<Index> {
        self.push(|state| unsafe { ffi::lua_pushnumber(state, value) })
    }

    pub(crate) fn push_bytes(&self, bytes: &[u8]) -> Result<Index> {
        self.budget().admit(bytes.len())?;
        self.push(|state| unsafe {
            ffi::lua_pushlstring(state, bytes.as_ptr().cast(), bytes.len());
        })
    }

    pub(crate) fn push_table(&self, items_count: usize) -> Result<Index> {
        self.budget().admit(items_count.saturating_mul(16))?;
        self.push(|state| unsafe { ffi::lua_createtable(state, items_count as c_int, 0) })
    }

    /// Pushes a table with room for one field.
    pub(crate) fn push_wrapper(&self) -> Result<Index> {
        self.budget().admit(0)?;
        self.push(|state| unsafe { ffi::lua_createtable(state, 0, 1) })
    }

    pub(crate) fn push_copy(&self, index: Index) -> Result<Index> {
        assert!(self.has(index));
        self.push(|state| unsafe { ffi::lua_pushvalue(state, index) })
    }

    pub(crate) fn push_globals(&self) -> Result<Index> {
        self.push(|state| unsafe { ffi::lua_pushvalue(state, ffi::LUA_GLOBALSINDEX) })
    }

    /// Pops a table, which becomes the environment of all code that is loaded later.
    pub(crate) fn set_globals(&mut self) {
        let table = self.operands(1);
        assert_eq!(self.kind(table), Kind::Table);
        unsafe { ffi::lua_replace(self.state, ffi::LUA_GLOBALSINDEX) }
    }

    pub(crate) fn push_stored(&self, stored: Stored) -> Result<Index> {
        self.push(|state| unsafe {
            ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, stored as i32)
        })
    }

    /// Pops a value into the registry.
    pub(crate) fn store(&mut self, stored: Stored) {
        self.operands(1);
        unsafe { ffi::lua_rawseti_(self.state, ffi::LUA_REGISTRYINDEX, stored as i32) }
    }

    /// Replaces the top value with a function that has captured it.
    pub(crate) fn capture(&mut self, native: Native) -> Result<Index> {
        let index = self.operands(1);
        self.push(|state| unsafe { ffi::lua_pushlightuserdata(state, native as *mut c_void) })?;
        unsafe { ffi::lua_pushcclosure(self.state, enter_native, 2) };
        Ok(index)
    }

    /// Pushes the value that the running native function has captured.
    pub(crate) fn push_captured(&self) -> Result<Index> {
        assert!(unsafe { ffi::lua_getstack(self.state, 0, &mut mem::zeroed()) } != 0);
        self.push(|state| unsafe { ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1)) })
    }

    pub(crate) fn push_item(&self, table: Index, position: i32) -> Result<Index> {
        assert_eq!(self.kind(table), Kind::Table);
        self.push(|state| unsafe { ffi::lua_rawgeti_(state, table, position) })
    }

    /// Pops a value into a table.
    pub(crate) fn set_item(&mut self, table: Index, position: i32) {
        assert!(self.kind(table) == Kind::Table && table < self.operands(1));
        unsafe { ffi::lua_rawseti_(self.state, table, position) }
    }

    /// Replaces the key on top with its value.
    pub(crate) fn get(&mut self, table: Index) {
        assert!(self.kind(table) == Kind::Table && table < self.operands(1));
        unsafe { ffi::lua_rawget_(self.state, table) }
    }

    /// Pops a key and a value into a table.
    pub(crate) fn set(&mut self, table: Index) -> Result {
        let key = self.operands(2);
        assert_eq!(self.kind(table), Kind::Table);
        match self.kind(key) {
            Kind::Nil => return Err(self.raise(b"table index is nil")),
            Kind::Number if self.number(key).is_some_and(f64::is_nan) => {
                return Err(self.raise(b"table index is NaN"));
            }
            _ => unsafe { ffi::lua_rawset(self.state, table) },
        }
        Ok(())
    }

    /// Visits the entries as (key, value) until `visit` returns false. `visit` must not add keys to the table.
    pub(crate) fn each(
        &mut self,
        table: Index,
        mut visit: impl FnMut(&mut Self, Index, Index) -> Result<bool>,
    ) -> Result {
        assert_eq!(self.kind(table), Kind::Table);
        self.budget().charge_instruction()?;
        let (cursor, mut more) = (self.push_nil()?, true);
        while more {
            self.budget().charge(2)?;
            self.truncate(cursor);
            let value = self.push(|state| more = unsafe { ffi::lua_next(state, table) != 0 })?;
            // The key is a copy, because `lua_next` raises an error if its cursor was converted.
            more = more && visit(self, self.push_copy(cursor)?, value)?;
        }
        self.truncate(cursor - 1);
        Ok(())
    }

    pub(crate) fn push_metatable(&self, index: Index) -> Result<Option<Index>> {
        let mut found = self.has(index);
        let pushed = self
            .push(|state| found = found && unsafe { ffi::lua_getmetatable(state, index) != 0 })?;
        Ok(found.then_some(pushed))
    }

    /// Pops a table, which becomes the metatable of `table`.
    pub(crate) fn set_metatable(&mut self, table: Index) {
        let metatable = self.operands(1);
        assert!(self.kind(table) == Kind::Table && self.kind(metatable) == Kind::Table);
        unsafe { ffi::lua_setmetatable(self.state, table) };
    }

    /// Runs a protected call of the C API on `thread`.
    fn protected(&mut self, thread: *mut lua_State, call: impl FnOnce() -> c_int) -> Result {
        self.budget().charge_instruction()?;
        unsafe { set_hook(thread, self.budget()) };
        self.shared.running.set(NonNull::new(thread));
        let status = call();
        self.shared.running.set(None);
        self.shared.is_hook_stale.set(true);
        self.budget().check()?;
        if status <= ffi::LUA_YIELD { Ok(()) } else { Err(Fault::Raised) }
    }

    /// Calls `function` with the values above it, and replaces them all with the results or the error.
    pub(crate) fn call(&mut self, function: Index, handler: Option<Index>) -> Result {
        assert!(self.has(function) && function > self.pinned.get());
        assert!(handler.is_none_or(|handler| (1..function).contains(&handler)));
        let (state, count, handler) = (self.state, self.top() - function, handler.unwrap_or(0));
        self.protected(state, || unsafe { ffi::lua_pcall(state, count, ffi::LUA_MULTRET, handler) })
    }

    /// Resumes a suspended coroutine with the values above it, and replaces those with the results or the
    /// error. Lua's own function exits the process if it cannot allocate the stack of the coroutine.
    pub(crate) fn resume(&mut self, coroutine: Index) -> Result {
        assert!(self.kind(coroutine) == Kind::Thread && coroutine >= self.pinned.get());
        let (state, count) = (self.state, self.top() - coroutine);
        unsafe {
            let thread = ffi::lua_tothread(state, coroutine);
            let is_active = ffi::lua_getstack(thread, 0, &mut mem::zeroed()) != 0;
            match ffi::lua_status(thread) {
                ffi::LUA_YIELD => {}
                0 if thread == state => return Err(self.raise(b"cannot resume running coroutine")),
                0 if is_active => return Err(self.raise(b"cannot resume normal coroutine")),
                0 if ffi::lua_gettop(thread) > 0 => {}
                _ => return Err(self.raise(b"cannot resume dead coroutine")),
            }
            if ffi::lua_checkstack(thread, count) == 0 {
                return Err(Fault::text("too many arguments to resume"));
            }
            ffi::lua_xmove(state, thread, count);
            lua_setlevel(state, thread);
            let result = self.protected(thread, || ffi::lua_resume_(thread, count));
            self.budget().poll()?;
            let count = if result.is_ok() { ffi::lua_gettop(thread) } else { 1 };
            if ffi::lua_checkstack(state, count) == 0 {
                ffi::lua_pop(thread, count);
                return Err(Fault::text("too many results to resume"));
            }
            ffi::lua_xmove(thread, state, count);
            result
        }
    }

    /// Compiles source text, never bytecode, and pushes the function or the error.
    pub(crate) fn load(&mut self, source: &[u8], name: &CStr) -> Result<Index> {
        // The parser does not protect the name from the garbage collector (CVE-2025-49844).
        let anchor = self.push_bytes(name.to_bytes())?;
        self.push(|_| ())?;
        // Only the first byte marks bytecode. After a space, it is a syntax error.
        let source = if source.starts_with(b"\x1b") { b" \x1b" } else { source };
        let mut reader: Reader<'_> = (source.chunks(SOURCE_PIECE_BYTES), self.budget());
        let (state, reader) = (self.state, (&raw mut reader).cast());
        let result =
            self.protected(state, || unsafe { ffi::lua_load(state, read, reader, name.as_ptr()) });
        self.budget().check()?;
        self.replace(anchor);
        result.map(|()| anchor)
    }

    pub(crate) fn collect_garbage(&self) {
        unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOLLECT, 0) };
        self.budget().schedule_collection();
    }

    /// Describes an active function: 0 is the running one, 1 its caller.
    pub(crate) fn frame(&self, level: u8) -> Option<Frame> {
        unsafe {
            let text =
                |text: *const c_char| if text.is_null() { c"?" } else { CStr::from_ptr(text) };
            let mut info = mem::zeroed();
            if ffi::lua_getstack(self.state, level.into(), &mut info) == 0 {
                return None;
            }
            ffi::lua_getinfo(self.state, c"nSl".as_ptr(), &mut info);
            Some(Frame {
                name: text(info.name).to_string_lossy().into(),
                source: text(info.source).to_string_lossy().into(),
                short_source: text(info.short_src.as_ptr()).to_string_lossy().into(),
                line: info.currentline,
                is_method: text(info.namewhat) == c"method",
                is_native: text(info.what) == c"C",
            })
        }
    }
}

unsafe extern "C" {
    /// Passes on the depth of C calls, which Lua limits.
    fn lua_setlevel(from: *mut lua_State, to: *mut lua_State);
    /// From `build/patches.rs`.
    fn lua_plaincapacity(state: *mut lua_State, table: c_int) -> c_int;
}

type Reader<'a> = (slice::Chunks<'a, u8>, &'a Budget);

unsafe extern "C-unwind" fn read(
    _: *mut lua_State,
    reader: *mut c_void,
    length: *mut usize,
) -> *const c_char {
    let (pieces, budget) = unsafe { &mut *reader.cast::<Reader<'_>>() };
    let piece = pieces.next().filter(|piece| budget.charge(piece.len()).is_ok()).unwrap_or(b"");
    unsafe { *length = piece.len() };
    piece.as_ptr().cast()
}

unsafe extern "C" fn allocate(
    shared: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    let Shared { budget, running, is_hook_stale, .. } = unsafe { &*shared.cast() };
    let is_aborted = new > old && budget.admit(new - old).is_err();
    let is_refused = is_aborted && new >= REFUSED_BYTES_MIN && running.get().is_some();
    if (!is_refused && budget.block_resized(old, new)) || is_aborted {
        is_hook_stale.set(true);
        if let Some(thread) = running.get() {
            // SAFETY: Lua allows this at any time, even in a signal handler.
            unsafe { set_hook(thread.as_ptr(), budget) };
        }
    }
    if is_refused {
        return ptr::null_mut();
    }
    let layout = |bytes| Layout::from_size_align(bytes, 8).expect("the budget limits sizes");
    // SAFETY: Lua passes the size with which `block` was allocated, or 0 without a block.
    let block = match (old, new) {
        (0, 0) => return ptr::null_mut(),
        (_, 0) => {
            unsafe { alloc::dealloc(block.cast(), layout(old)) };
            return ptr::null_mut();
        }
        (0, _) => unsafe { alloc::alloc(layout(new)) },
        _ => unsafe { alloc::realloc(block.cast(), layout(old), new) },
    };
    if block.is_null() { alloc::handle_alloc_error(layout(new)) } else { block.cast() }
}

unsafe fn set_hook(thread: *mut lua_State, budget: &Budget) {
    let count = budget.instructions_per_poll() as c_int;
    // Setting a hook restarts its count, so doing that every time could postpone it forever.
    if unsafe { ffi::lua_gethookcount(thread) } != count {
        unsafe { ffi::lua_sethook(thread, Some(hook), ffi::LUA_MASKCOUNT, count) };
    }
}

unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut ffi::lua_Debug) {
    let poll: Native = |stack| {
        // During a hook, Lua ends the frame shortly after the last value, so any step of the garbage collector
        // could free registers of the function. This call fails only if the values already cover them all.
        unsafe { ffi::lua_checkstack(stack.state, FRAME_SLOTS_MAX) };
        stack.budget().poll()?;
        if stack.budget().is_collection_due() {
            stack.collect_garbage();
        }
        Ok(Return::Values(0))
    };
    unsafe { run_native(state, poll) };
}

unsafe extern "C-unwind" fn enter_native(state: *mut lua_State) -> c_int {
    // SAFETY: `Stack::capture` has stored the pointer, and programs have no access to upvalues.
    unsafe {
        let native = ffi::lua_touserdata(state, ffi::lua_upvalueindex(2));
        run_native(state, mem::transmute::<*mut c_void, Native>(native))
    }
}

/// Runs Rust code for Lua, and raises its error after all of its values are dropped.
unsafe fn run_native(state: *mut lua_State, native: Native) -> c_int {
    unsafe {
        let mut stack = Stack::new(state);
        let Shared { budget, running, is_hook_stale, .. } = stack.shared;
        running.set(None);
        let body = std::panic::AssertUnwindSafe(|| match native(&mut stack) {
            Ok(Return::Values(count)) if !(0..=stack.top()).contains(&count) => unreachable!(),
            Ok(outcome) => Some(outcome),
            Err(fault) => {
                stack.pinned.set(0);
                stack.push_fault(fault);
                None
            }
        });
        // Unwinding would leave Lua with pointers into frames that no longer exist.
        let outcome = std::panic::catch_unwind(body).unwrap_or_else(|_| std::process::abort());
        running.set(NonNull::new(state));
        if budget.charge_instruction().is_err() {
            // The refused allocation raises the only error that skips the handler of `xpcall`, which would
            // run without hooks. If the error is caught, the next instruction raises it again.
            ffi::lua_newuserdata(state, REFUSED_BYTES_MIN);
        }
        if is_hook_stale.take() {
            set_hook(state, budget);
        }
        match outcome {
            Some(Return::Values(count)) => count,
            Some(Return::Original) => {
                ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).map_or(0, |run| run(state))
            }
            None => ffi::lua_error(state),
        }
    }
}
