//! The calling convention of native functions: arguments, results and errors, with the texts of Lua.

use std::fmt::Display;

use crate::vm::Stack;
use crate::{Aborted, number};

/// Position on a Lua stack, from 1. The arguments come first.
pub(crate) type Index = i32;
pub(crate) type Result<T = ()> = std::result::Result<T, Fault>;
/// A Lua function that is written in Rust.
pub(crate) type Native = fn(&mut Stack<'_>) -> Result<Return>;

#[derive(Clone, Copy)]
pub(crate) enum Return {
    /// This many values from the top of the stack.
    Values(i32),
    /// Continues with the function of Lua that the native function replaces, which must have no upvalues.
    Original,
}

/// Returns the value that was just pushed.
pub(crate) fn one(pushed: Result<Index>) -> Result<Return> {
    pushed.map(|_| Return::Values(1))
}

#[derive(Debug)]
pub(crate) enum Fault {
    /// A message, which gets the position of the caller as a prefix.
    Text(Box<str>),
    /// The error value is on top of the stack.
    Raised,
    /// The budget has the reason.
    Aborted,
}

impl Fault {
    #[cold]
    pub(crate) fn text(text: impl Display) -> Self {
        Self::Text(text.to_string().into())
    }
}

impl From<Aborted> for Fault {
    fn from(_: Aborted) -> Self {
        Self::Aborted
    }
}

/// The type of a Lua value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    None,
    Nil,
    Boolean,
    Number,
    String,
    Table,
    Function,
    Thread,
    Userdata,
}

impl Kind {
    pub(crate) fn from_code(code: i32) -> Self {
        match code {
            mlua_sys::LUA_TNIL => Self::Nil,
            mlua_sys::LUA_TBOOLEAN => Self::Boolean,
            mlua_sys::LUA_TNUMBER => Self::Number,
            mlua_sys::LUA_TSTRING => Self::String,
            mlua_sys::LUA_TTABLE => Self::Table,
            mlua_sys::LUA_TFUNCTION => Self::Function,
            mlua_sys::LUA_TTHREAD => Self::Thread,
            _ => Self::Userdata,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::None => "no value",
            Self::Nil => "nil",
            Self::Boolean => "boolean",
            Self::Number => "number",
            Self::String => "string",
            Self::Table => "table",
            Self::Function => "function",
            Self::Thread => "thread",
            Self::Userdata => "userdata",
        }
    }
}

/// An active function.
pub(crate) struct Frame {
    pub(crate) name: String,
    pub(crate) source: String,
    pub(crate) short_source: String,
    /// Negative if unknown.
    pub(crate) line: i32,
    pub(crate) is_method: bool,
    pub(crate) is_native: bool,
}

/// The bytes that C code would use of a string.
pub(crate) fn until_nul(bytes: &[u8]) -> &[u8] {
    &bytes[..memchr::memchr(0, bytes).unwrap_or(bytes.len())]
}

impl<'a> Stack<'a> {
    /// An error message without a position.
    pub(crate) fn raise(&self, message: &[u8]) -> Fault {
        self.push_bytes(message).err().unwrap_or(Fault::Raised)
    }

    /// The prefix of error messages, such as `user_script:1: `.
    pub(crate) fn caller_position(&self) -> String {
        let caller = self.frame(1).filter(|frame| frame.line > 0);
        caller.map(|frame| format!("{}:{}: ", frame.short_source, frame.line)).unwrap_or_default()
    }

    /// Leaves the error value on top, unless the run is aborted.
    pub(crate) fn push_fault(&mut self, fault: Fault) {
        if let Fault::Text(text) = fault {
            self.truncate(0);
            self.raise((self.caller_position() + &text).as_bytes());
        }
    }

    pub(crate) fn bad_argument(&self, index: Index, reason: impl Display) -> Fault {
        let (name, is_method) =
            self.frame(0).map(|frame| (frame.name, frame.is_method)).unwrap_or_default();
        Fault::text(match index - Index::from(is_method) {
            0 if is_method => format!("calling '{name}' on bad self ({reason})"),
            index => format!("bad argument #{index} to '{name}' ({reason})"),
        })
    }

    fn bad_type(&self, index: Index, expected: Kind) -> Fault {
        let (expected, found) = (expected.name(), self.kind(index).name());
        self.bad_argument(index, format!("{expected} expected, got {found}"))
    }

    pub(crate) fn is_absent(&self, index: Index) -> bool {
        matches!(self.kind(index), Kind::None | Kind::Nil)
    }

    pub(crate) fn check_kind(&self, index: Index, kind: Kind) -> Result {
        if self.kind(index) == kind { Ok(()) } else { Err(self.bad_type(index, kind)) }
    }

    /// A string, but not a number.
    pub(crate) fn string(&self, index: Index) -> Option<&[u8]> {
        if self.kind(index) == Kind::String { self.bytes(index) } else { None }
    }

    pub(crate) fn bytes_argument(&self, index: Index) -> Result<&'a [u8]> {
        self.pinned_bytes(index).ok_or_else(|| self.bad_type(index, Kind::String))
    }

    pub(crate) fn number_argument(&self, index: Index) -> Result<f64> {
        self.budget().charge(self.string(index).map_or(1, <[u8]>::len))?;
        self.number(index).ok_or_else(|| self.bad_type(index, Kind::Number))
    }

    pub(crate) fn integer_argument(&self, index: Index) -> Result<i64> {
        self.number_argument(index).map(number::truncate)
    }

    pub(crate) fn integer_argument_or(&self, index: Index, default: i64) -> Result<i64> {
        if self.is_absent(index) { Ok(default) } else { self.integer_argument(index) }
    }

    pub(crate) fn push_field(&mut self, table: Index, name: impl AsRef<[u8]>) -> Result<Index> {
        let index = self.push_bytes(name.as_ref())?;
        self.get(table);
        Ok(index)
    }

    /// Pops a value into a table.
    pub(crate) fn set_field(&mut self, table: Index, name: impl AsRef<[u8]>) -> Result {
        let key = self.push_bytes(name.as_ref())?;
        self.insert(key - 1);
        self.set(table)
    }

    /// Replaces the top value with `{[name] = value}`.
    pub(crate) fn wrap_in_table(&mut self, name: &str) -> Result<Index> {
        let table = self.push_wrapper()? - 1;
        self.insert(table);
        self.set_field(table, name)?;
        Ok(table)
    }

    /// Adds functions to a table. Each one captures the value that it replaces.
    pub(crate) fn set_functions(&mut self, table: Index, functions: &[(&str, Native)]) -> Result {
        for &(name, native) in functions {
            self.push_field(table, name)?;
            self.capture(native)?;
            self.set_field(table, name)?;
        }
        Ok(())
    }

    /// Like [`Stack::call`], with exactly one result.
    pub(crate) fn call_for_value(&mut self, function: Index) -> Result<Index> {
        self.call(function, None)?;
        if self.top() < function {
            self.push_nil()?;
        }
        self.truncate(function);
        Ok(function)
    }

    /// Visits all entries as (key, value), and returns their number. It cannot be known earlier, because the
    /// garbage collector may remove entries of a weak table in the meantime.
    pub(crate) fn each_counted(
        &mut self,
        table: Index,
        mut visit: impl FnMut(&mut Self, Index, Index) -> Result,
    ) -> Result<usize> {
        let mut count = 0;
        self.each(table, |stack, key, value| {
            count += 1;
            visit(stack, key, value).map(|()| true)
        })?;
        Ok(count)
    }

    /// The number of keys and the largest one, if all are positive integers.
    pub(crate) fn array_shape(&mut self, table: Index) -> Result<Option<(i32, i32)>> {
        let mut shape = Some((0, 0));
        self.each(table, |stack, key, _| {
            let key = if stack.kind(key) == Kind::Number { stack.number(key) } else { None };
            let key = key.filter(|&key| key >= 1.0 && key.fract() == 0.0);
            shape = shape.zip(key).map(|((count, last), key)| (count + 1, (key as i32).max(last)));
            Ok(shape.is_some())
        })?;
        Ok(shape)
    }
}
