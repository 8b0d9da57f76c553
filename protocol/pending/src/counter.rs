//! The new value of a counter, as a database computes it.

use crate::{ApplyError, Json, Value};

/// Returns `current * factor + amount`. `NULL` counts as 0.
pub(crate) fn linear(current: &Value, factor: i64, amount: i64) -> Result<Value, ApplyError> {
    match current {
        Value::Null => Ok(Value::Int(amount)),
        Value::Int(number) => {
            multiply_add(*number, factor, amount).map(Value::Int).ok_or(ApplyError::Overflow)
        }
        Value::Float(number) => {
            let product = number * factor as f64;
            let sum = product + amount as f64;
            let keeps_amount = (sum - product - amount as f64).abs() < 0.5;
            if keeps_amount { Ok(Value::Float(sum)) } else { Err(ApplyError::Overflow) }
        }
        Value::Json(json) => {
            let sum = Json::new(decimal(json.as_str(), factor, amount)?);
            sum.map(Value::Json).map_err(|_| ApplyError::Overflow)
        }
        // Decimal types are stored as texts, and so are loaded numbers that do not fit `f64`.
        Value::Text(text) => decimal(text, factor, amount).map(Value::Text),
        Value::Bool(_) | Value::Bytes(_) | Value::Timestamp(_) => Err(ApplyError::OtherType),
    }
}

pub(crate) fn multiply_add(number: i64, factor: i64, amount: i64) -> Option<i64> {
    i64::try_from(i128::from(number) * i128::from(factor) + i128::from(amount)).ok()
}

/// Computes with up to 38 significant digits. The result has as many digits after the point as `text`.
fn decimal(text: &str, factor: i64, amount: i64) -> Result<String, ApplyError> {
    let (whole, padded) = text.split_once('.').unwrap_or((text, ""));
    let fraction = padded.trim_end_matches('0');
    let digits: i128 = [whole, fraction].concat().parse().map_err(|_| ApplyError::OtherType)?;
    let compute = || {
        let unit = 10_i128.checked_pow(fraction.len().try_into().ok()?)?;
        digits.checked_mul(factor.into())?.checked_add(unit.checked_mul(amount.into())?)
    };
    let sum = compute().ok_or(ApplyError::Overflow)?;
    let mut text = format!("{:01$}", sum.unsigned_abs(), fraction.len() + 1);
    if !padded.is_empty() {
        text.insert(text.len() - fraction.len(), '.');
    }
    let sign = if sum < 0 { "-" } else { "" };
    Ok(format!("{sign}{text}{}", &padded[fraction.len()..]))
}
