//! Parses decimal integers as strictly as Redis does in headers.

/// Accepts `0`, or an optional `-` and digits without a leading 0, in the range of `i64`. Redis, `string2ll`:
/// no `+`, no blanks, no leading zeros, no `-0`.
pub(crate) fn parse(digits: &[u8]) -> Option<i64> {
    let (negative, magnitude) = match digits {
        [b'0'] => return Some(0),
        [b'-', magnitude @ ..] => (true, magnitude),
        magnitude => (false, magnitude),
    };
    if !matches!(magnitude, [b'1'..=b'9', ..]) {
        return None;
    }
    // Accumulate as a negative number: that range has one more value.
    let negated = magnitude.iter().try_fold(0_i64, |sum, &byte| {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        sum.checked_mul(10)?.checked_sub(i64::from(digit))
    })?;
    if negative { Some(negated) } else { negated.checked_neg() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_parsed_as_strictly_as_in_redis() {
        for valid in [0, 1, -1, 10, -10, 1_048_576, i64::MAX, i64::MIN] {
            assert_eq!(parse(valid.to_string().as_bytes()), Some(valid));
        }
        let invalid =
            ["", "-", "+1", " 1", "1 ", "01", "00", "-0", "-01", "1a", "0x1", "1.0", "--1"];
        let out_of_range =
            ["9223372036854775808", "-9223372036854775809", "99999999999999999999999999"];
        for text in invalid.into_iter().chain(out_of_range) {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }
}
