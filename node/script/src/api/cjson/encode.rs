//! `cjson.encode`.

use super::{ARRAY_MARK, DEPTH_MAX, OFF, ON, Settings};
use crate::arguments::{Fault, Index, Kind, Result, Return, one};
use crate::budget::Buffer;
use crate::number;
use crate::vm::Stack;

pub(super) fn encode(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() != 1 {
        return Err(stack.bad_argument(1, "expected 1 argument"));
    }
    let mut writer = Writer { out: Buffer::new(stack.budget()), settings: Settings::load(stack)? };
    writer.value(stack, 1, 0)?;
    one(stack.push_bytes(&writer.out))
}

fn unsupported(kind: Kind, reason: &str) -> Fault {
    Fault::text(format!("Cannot serialise {}: {reason}", kind.name()))
}

fn is_marked_as_array(stack: &mut Stack<'_>, table: Index) -> Result<bool> {
    let Some(metatable) = stack.push_metatable(table)? else { return Ok(false) };
    let mark = stack.push_field(metatable, ARRAY_MARK)?;
    let is_marked = stack.is_true(mark);
    stack.truncate(metatable - 1);
    Ok(is_marked)
}

struct Writer<'a> {
    out: Buffer<'a>,
    settings: Settings,
}

impl Writer<'_> {
    fn text(&mut self, text: &str) -> Result {
        Ok(self.out.append(text.as_bytes())?)
    }

    fn value(&mut self, stack: &mut Stack<'_>, value: Index, depth: usize) -> Result {
        match stack.kind(value) {
            Kind::None | Kind::Nil | Kind::Userdata => self.text("null"),
            Kind::Boolean => self.text(if stack.is_true(value) { "true" } else { "false" }),
            Kind::Number => self.number(stack.number_argument(value)?),
            Kind::String => self.string(stack.bytes(value).unwrap_or_default()),
            Kind::Table => self.table(stack, value, depth + 1),
            kind @ (Kind::Function | Kind::Thread) => Err(unsupported(kind, "type not supported")),
        }
    }

    fn number(&mut self, value: f64) -> Result {
        match if value.is_finite() { ON } else { self.settings.encode_invalid } {
            OFF => Err(unsupported(Kind::Number, "must not be NaN or Inf")),
            ON if value.is_nan() => self.text("nan"),
            ON => self.text(&number::format(value, self.settings.precision as usize)),
            _ => self.text("null"),
        }
    }

    fn string(&mut self, mut rest: &[u8]) -> Result {
        self.text("\"")?;
        while let Some(at) =
            rest.iter().position(|byte| matches!(byte, 0..32 | 127 | b'"' | b'\\' | b'/'))
        {
            self.out.append(&rest[..at])?;
            match rest[at] {
                8 => self.text("\\b")?,
                12 => self.text("\\f")?,
                b'\t' => self.text("\\t")?,
                b'\n' => self.text("\\n")?,
                b'\r' => self.text("\\r")?,
                byte @ (0..32 | 127) => self.text(&format!("\\u{byte:04x}"))?,
                byte => self.out.append(&[b'\\', byte])?,
            }
            rest = &rest[at + 1..];
        }
        self.out.append(rest)?;
        self.text("\"")
    }

    /// The length of the array for a table; `None` if it becomes an object.
    fn array_length(&self, stack: &mut Stack<'_>, table: Index) -> Result<Option<i32>> {
        let Settings { sparse_convert, sparse_ratio, sparse_safe, .. } = self.settings;
        if is_marked_as_array(stack, table)? {
            return Ok(Some(stack.length(table) as i32));
        }
        let Some((count @ 1.., last)) = stack.array_shape(table)? else { return Ok(None) };
        if sparse_ratio > 0 && i64::from(last) > sparse_safe.max(i64::from(count) * sparse_ratio) {
            return match sparse_convert {
                OFF => Err(unsupported(Kind::Table, "excessively sparse array")),
                _ => Ok(None),
            };
        }
        Ok(Some(last))
    }

    fn table(&mut self, stack: &mut Stack<'_>, table: Index, depth: usize) -> Result {
        if depth > DEPTH_MAX.min(self.settings.encode_depth as usize) {
            return Err(Fault::text(format!("Cannot serialise, excessive nesting ({depth})")));
        }
        let Some(last) = self.array_length(stack, table)? else {
            return self.object(stack, table, depth);
        };
        self.text("[")?;
        for position in 1..=last {
            if position > 1 {
                self.text(",")?;
            }
            let item = stack.push_item(table, position)?;
            self.value(stack, item, depth)?;
            stack.truncate(item - 1);
        }
        self.text("]")
    }

    fn object(&mut self, stack: &mut Stack<'_>, table: Index, depth: usize) -> Result {
        self.text("{")?;
        let mut separator = "";
        stack.each(table, |stack, key, value| {
            self.text(std::mem::replace(&mut separator, ","))?;
            let quote = match stack.kind(key) {
                Kind::Number => "\"",
                Kind::String => "",
                kind => return Err(unsupported(kind, "table key must be a number or string")),
            };
            self.text(quote)?;
            self.value(stack, key, depth)?;
            self.text(quote)?;
            self.text(":")?;
            self.value(stack, value, depth).map(|()| true)
        })?;
        self.text("}")
    }
}
