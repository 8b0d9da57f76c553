//! Converts the result of a program to a reply. Redis, "Lua API reference", "Data type conversion".

use scatterhoard_resp::{Double, Encoder, Protocol};

use crate::api::DEPTH_MAX;
use crate::arguments::{Index, Kind, Result, until_nul};
use crate::number;
use crate::vm::Stack;

pub(crate) fn write(
    stack: &mut Stack<'_>,
    value: Index,
    protocol: Protocol,
    out: &mut Vec<u8>,
) -> Result {
    Writer { start: out.len(), out, protocol }.value(stack, value, 0)
}

/// Appends a reply of one line, which need not be UTF-8. Line breaks become spaces.
pub(crate) fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    out.extend(without_line_breaks(text));
    out.extend_from_slice(b"\r\n");
}

fn without_line_breaks(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte })
}

pub(crate) fn trim_line_end(text: &[u8]) -> &[u8] {
    let last = text.iter().rposition(|byte| !matches!(byte, b'\r' | b'\n'));
    &text[..last.map_or(0, |last| last + 1)]
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
    protocol: Protocol,
}

impl Writer<'_> {
    fn encoder(&mut self) -> Encoder<'_> {
        Encoder::new(self.out, self.protocol)
    }

    /// Checks the budget before a value is written, and returns it if it is a string.
    fn admit<'s>(&self, stack: &'s Stack<'_>, value: Index) -> Result<Option<&'s [u8]>> {
        let string = stack.string(value);
        let bytes = string.map_or(0, <[u8]>::len);
        stack.budget().require(self.out.len() - self.start + bytes)?;
        stack.budget().charge_bytes(bytes)?;
        Ok(string)
    }

    fn field<'s>(
        &self,
        stack: &'s mut Stack<'_>,
        table: Index,
        name: &str,
    ) -> Result<Option<&'s [u8]>> {
        let field = stack.push_field(table, name)?;
        self.admit(stack, field)
    }

    fn value(&mut self, stack: &mut Stack<'_>, value: Index, depth: usize) -> Result {
        let string = self.admit(stack, value)?;
        match stack.kind(value) {
            Kind::String => self.encoder().bulk(string.unwrap_or_default()),
            Kind::Number => self.encoder().integer(stack.number(value).map_or(0, number::truncate)),
            Kind::Boolean if stack.session().protocol.get() == Protocol::Resp3 => {
                self.encoder().boolean(stack.is_true(value))
            }
            Kind::Boolean if stack.is_true(value) => self.encoder().integer(1),
            Kind::Table if depth == DEPTH_MAX => {
                line(self.out, b'-', b"ERR reached lua stack limit")
            }
            Kind::Table => {
                let top = stack.top();
                if stack.plain_capacity(value).is_some() {
                    self.array(stack, value, depth + 1)?;
                } else if !self.scalar(stack, value)? {
                    stack.truncate(top);
                    self.aggregate(stack, value, depth + 1)?;
                }
                stack.truncate(top);
            }
            _ => self.encoder().null(),
        }
        Ok(())
    }

    /// Writes a table that stands for a single value. Returns false for other tables.
    fn scalar(&mut self, stack: &mut Stack<'_>, table: Index) -> Result<bool> {
        let double = stack.push_field(table, "double")?;
        if let Some(text) = self.field(stack, table, "err")? {
            line(self.out, b'-', trim_line_end(until_nul(text)));
        } else if let Some(text) = self.field(stack, table, "ok")? {
            line(self.out, b'+', until_nul(text));
        } else if stack.kind(double) == Kind::Number {
            let text = Double(stack.number_argument(double)?).to_string();
            self.number(b',', text.as_bytes());
        } else if let Some(text) = self.field(stack, table, "big_number")? {
            self.number(b'(', text);
        } else {
            return self.verbatim(stack, table);
        }
        Ok(true)
    }

    fn number(&mut self, kind: u8, text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.encoder().bulk(&without_line_breaks(text).collect::<Vec<_>>()),
            Protocol::Resp3 => line(self.out, kind, text),
        }
    }

    fn verbatim(&mut self, stack: &mut Stack<'_>, table: Index) -> Result<bool> {
        let fields = stack.push_field(table, "verbatim_string")?;
        if stack.kind(fields) != Kind::Table {
            return Ok(false);
        }
        let Some(format) = self.field(stack, fields, "format")? else { return Ok(false) };
        let mut prefix = *b"   :";
        prefix[..3].iter_mut().zip(until_nul(format)).for_each(|(to, from)| *to = *from);
        let Some(text) = self.field(stack, fields, "string")? else { return Ok(false) };
        match self.protocol {
            Protocol::Resp2 => self.encoder().bulk(text),
            Protocol::Resp3 => {
                line(self.out, b'=', (prefix.len() + text.len()).to_string().as_bytes());
                self.out.extend(prefix.iter().chain(text).chain(b"\r\n"));
            }
        }
        Ok(true)
    }

    /// Writes a header before the entries that begin at `start`.
    fn insert_header(
        &mut self,
        stack: &Stack<'_>,
        start: usize,
        write: impl FnOnce(&mut Encoder<'_>),
    ) -> Result {
        let entries_bytes = self.out.len() - start;
        write(&mut self.encoder());
        self.out[start..].rotate_left(entries_bytes);
        Ok(stack.budget().charge_bytes(entries_bytes)?)
    }

    fn aggregate(&mut self, stack: &mut Stack<'_>, table: Index, depth: usize) -> Result {
        let start = self.out.len();
        let map = stack.push_field(table, "map")?;
        if stack.kind(map) == Kind::Table {
            let count = stack.each_counted(map, |stack, key, value| {
                self.value(stack, key, depth)?;
                self.value(stack, value, depth)
            })?;
            return self.insert_header(stack, start, |out| out.map(count));
        }
        let set = stack.push_field(table, "set")?;
        if stack.kind(set) == Kind::Table {
            let count = stack.each_counted(set, |stack, key, _| self.value(stack, key, depth))?;
            return self.insert_header(stack, start, |out| out.set(count));
        }
        self.array(stack, table, depth)
    }

    fn array(&mut self, stack: &mut Stack<'_>, table: Index, depth: usize) -> Result {
        let top = stack.top();
        let mut count = 0;
        while !stack.is_absent(stack.push_item(table, count + 1)?) {
            stack.budget().charge(1)?;
            stack.truncate(top);
            count += 1;
        }
        self.encoder().array(count as usize);
        for position in 1..=count {
            stack.truncate(top);
            let item = stack.push_item(table, position)?;
            self.value(stack, item, depth)?;
        }
        Ok(())
    }
}
