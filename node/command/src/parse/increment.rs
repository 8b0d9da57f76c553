//! Parser for `INCREX`. Its errors have the texts and the order of Redis 8.8.

use scatterhoard_store::{Addend, Expiry, Increment, LongDouble, Write};

use super::{Parsed, Request, expiry::TimeUnit, is_option, write};
use crate::{CommandError, number};

#[derive(Clone, Copy)]
enum Delta {
    Integer(i64),
    Float(LongDouble),
}

/// The options of a request. None may be repeated.
#[derive(Default)]
struct Given<'a> {
    delta: Option<Delta>,
    min: Option<&'a [u8]>,
    max: Option<&'a [u8]>,
    deadline: Option<(TimeUnit, &'a [u8])>,
    saturates: bool,
    persists: bool,
    keeps_deadline: bool,
}

pub(super) fn increx(request: Request<'_>) -> Parsed<'_> {
    let given = Given::parse(request)?;
    let addend = given.addend()?;
    let Given { saturates, keeps_deadline, .. } = given;
    let expiry = match given.deadline {
        Some((unit, word)) => request.expiry(unit, word)?,
        None if keeps_deadline => {
            return Err(CommandError::Argument("ENX flag requires an expiration"));
        }
        None if given.persists => Expiry::Clear,
        None => Expiry::Keep,
    };
    let increment = Box::new(Increment { addend, saturates, expiry, keeps_deadline });
    write(Write::Increment { increment, key: request.word(1) })
}

impl<'a> Given<'a> {
    fn parse(request: Request<'a>) -> Result<Self, CommandError> {
        let (mut given, mut options) = (Self::default(), request.options_from(2));
        while let Some(word) = options.next() {
            let has_expiry = given.persists || given.deadline.is_some();
            if is_option(word, "BYINT") && given.delta.is_none() {
                let error = CommandError::Argument("Increment is not an integer or out of range");
                given.delta = Some(Delta::Integer(number::integer(options.value()?).ok_or(error)?));
            } else if is_option(word, "BYFLOAT") && given.delta.is_none() {
                given.delta = Some(Delta::Float(float_delta(options.value()?)?));
            } else if is_option(word, "LBOUND") && given.min.is_none() {
                given.min = Some(options.value()?);
            } else if is_option(word, "UBOUND") && given.max.is_none() {
                given.max = Some(options.value()?);
            } else if is_option(word, "SATURATE") && !given.saturates {
                given.saturates = true;
            } else if is_option(word, "ENX") && !given.keeps_deadline && !given.persists {
                given.keeps_deadline = true;
            } else if is_option(word, "PERSIST") && !given.keeps_deadline && !has_expiry {
                given.persists = true;
            } else {
                let unit = TimeUnit::of_option(word).filter(|_| !has_expiry);
                given.deadline = Some((unit.ok_or(CommandError::Syntax)?, options.value()?));
            }
        }
        Ok(given)
    }

    fn addend(&self) -> Result<Addend, CommandError> {
        Ok(match self.delta.unwrap_or(Delta::Integer(1)) {
            Delta::Integer(delta) => {
                let texts = [
                    "LBOUND is not an integer or out of range",
                    "UBOUND is not an integer or out of range",
                ];
                let [min, max] = self.bounds(number::integer, [i64::MIN, i64::MAX], texts)?;
                Addend::Integer { delta, min, max }
            }
            Delta::Float(delta) => {
                let texts = ["LBOUND is not a valid float", "UBOUND is not a valid float"];
                let largest = LongDouble::largest();
                let [min, max] = self.bounds(LongDouble::parse, [-largest, largest], texts)?;
                Addend::Float { delta, min, max }
            }
        })
    }

    /// The lower and the upper bound, each with its default and the text of its error.
    fn bounds<T: PartialOrd + Copy>(
        &self,
        parse: fn(&[u8]) -> Option<T>,
        defaults: [T; 2],
        texts: [&'static str; 2],
    ) -> Result<[T; 2], CommandError> {
        let min =
            self.min.map_or(Some(defaults[0]), parse).ok_or(CommandError::Argument(texts[0]))?;
        let max =
            self.max.map_or(Some(defaults[1]), parse).ok_or(CommandError::Argument(texts[1]))?;
        if min > max {
            return Err(CommandError::Argument("LBOUND can't be greater than UBOUND"));
        }
        Ok([min, max])
    }
}

fn float_delta(word: &[u8]) -> Result<LongDouble, CommandError> {
    match LongDouble::parse(word) {
        Some(delta) if delta.is_finite() => Ok(delta),
        Some(_) => Err(CommandError::Argument("BYFLOAT increment cannot be Infinity")),
        None => Err(CommandError::Argument("Increment is not a valid float")),
    }
}
