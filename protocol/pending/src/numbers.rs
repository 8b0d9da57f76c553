//! Decimal numbers as texts, and whether other types hold them exactly.

use std::fmt::LowerExp;
use std::str::FromStr;

use crate::Value;

/// Many programs write each `f64` with this number of digits, also if fewer identify it.
const DOUBLE_DIGITS: usize = 17;

/// The magnitude of a decimal number.
#[derive(Debug, PartialEq, Eq)]
pub struct Decimal {
    /// Without leading and trailing zeros.
    digits: String,
    /// Position of the last digit after the point: 2 for 0.25, -2 for 300.
    pub scale: i64,
}

impl Decimal {
    /// Parses a number, which may have a sign and an exponent.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let text = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let all = [whole, fraction].concat();
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = all.trim_end_matches('0');
        let scale = match digits.is_empty() {
            true => i64::MIN,
            false => digits.len() as i64 - whole.len() as i64 - exponent,
        };
        Some(Self { digits: digits.trim_start_matches('0').to_owned(), scale })
    }
}

/// Returns true if the text is a number with more digits than `F` holds, or out of its range.
#[must_use]
pub fn is_rounded_by<F: FromStr + LowerExp>(text: &str) -> bool {
    let (Some(decimal), Ok(float)) = (Decimal::parse(text), text.trim().parse::<F>()) else {
        return false;
    };
    let Some(shortest) = Decimal::parse(&format!("{float:e}")) else { return true };
    let count = decimal.digits.len();
    // Two texts of the shortest length can be equally near.
    let is_other_form = || {
        (count == shortest.digits.len() || count == DOUBLE_DIGITS)
            && Decimal::parse(&format!("{float:.*e}", count - 1)).as_ref() == Some(&decimal)
    };
    shortest != decimal && !is_other_form()
}

/// Returns true if the integer changes in a floating-point number with this many bits in its mantissa.
#[must_use]
pub fn exceeds_mantissa(integer: i64, bits: u32) -> bool {
    integer != 0 && integer.unsigned_abs().ilog2() - integer.trailing_zeros() >= bits
}

/// Parses a number in JSON. One that fits neither `i64` nor `f64` remains a text, which the database converts to the type of
/// its column.
#[must_use]
pub fn number(json: &str) -> Value {
    let exact = match json.contains(['.', 'e', 'E']) {
        true => {
            let is_exact =
                |number: &f64| Decimal::parse(&format!("{number:e}")) == Decimal::parse(json);
            json.parse().ok().filter(is_exact).map(Value::Float)
        }
        false => json.parse().ok().map(Value::Int),
    };
    exact.unwrap_or_else(|| json.into())
}
