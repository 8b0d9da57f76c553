//! Parses numbers like Redis. It is stricter than Rust, so that every integer has only one valid text.

use crate::CommandError;

/// An `i64` in plain decimal: no plus sign, no leading zeros, no spaces, no `-0`.
pub(crate) fn integer(word: &[u8]) -> Option<i64> {
    let digits = word.strip_prefix(b"-").unwrap_or(word);
    let negative = digits.len() < word.len();
    match digits {
        [b'0'] => return (!negative).then_some(0),
        [b'1'..=b'9', ..] => {}
        _ => return None,
    }
    // Accumulate as a negative number, because the minimum `i64` has no positive counterpart.
    let minus = digits.iter().try_fold(0i64, |sum, &byte| {
        let digit = byte.is_ascii_digit().then(|| i64::from(byte - b'0'))?;
        sum.checked_mul(10)?.checked_sub(digit)
    })?;
    if negative { Some(minus) } else { minus.checked_neg() }
}

/// Parses an `i32`. Like Redis, it has two error texts.
pub(crate) fn int32(word: &[u8]) -> Result<i32, CommandError> {
    let number = integer(word).ok_or(CommandError::NotAnInteger)?;
    i32::try_from(number).map_err(|_| CommandError::NotAnInt32)
}

/// Parses a whole word like `strtod`: decimal, hexadecimal or an infinity, but no NaN and no spaces. A number
/// beyond the range of `f64` becomes infinite or zero.
pub(crate) fn float(word: &[u8]) -> Option<f64> {
    if let Some(digits) = hexadecimal_digits(word) {
        let number = hexadecimal(str::from_utf8(digits).ok()?)?;
        return Some(if word.starts_with(b"-") { -number } else { number });
    }
    let number: f64 = str::from_utf8(word).ok()?.parse().ok()?;
    (!number.is_nan()).then_some(number)
}

/// Like [`float`], but rejects a number that becomes infinite or zero by rounding. Redis parses scores like this.
pub(crate) fn float_in_range(word: &[u8]) -> Option<f64> {
    float(word).filter(|&number| match number {
        0.0 => is_zero(word),
        _ => number.is_finite() || is_infinity(word),
    })
}

/// Like [`float`], but skips leading white space, and an empty word is 0. Redis parses bounds of scores like this.
pub(crate) fn float_or_empty(word: &[u8]) -> Option<f64> {
    if word.is_empty() {
        return Some(0.0);
    }
    let start = word.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    float(&word[start..])
}

/// Returns true if a valid number is written as an infinity.
pub(crate) fn is_infinity(word: &[u8]) -> bool {
    matches!(without_sign(word), [b'i' | b'I', ..])
}

/// Returns true if a valid finite number has only zeros before its exponent.
fn is_zero(word: &[u8]) -> bool {
    let (digits, exponent) = hexadecimal_digits(word).map_or((word, b'e'), |digits| (digits, b'p'));
    let mut digits = digits.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&exponent));
    digits.all(|byte| b"+-.0".contains(byte))
}

fn without_sign(word: &[u8]) -> &[u8] {
    match word {
        [b'-' | b'+', rest @ ..] => rest,
        _ => word,
    }
}

/// The text after `0x`, if the number has this prefix.
fn hexadecimal_digits(word: &[u8]) -> Option<&[u8]> {
    match without_sign(word) {
        [b'0', b'x' | b'X', digits @ ..] => Some(digits),
        _ => None,
    }
}

/// Parses hexadecimal digits with an optional point and an optional binary exponent: `1.8p-3`.
fn hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P']).unwrap_or((text, "0"));
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_exponent_valid = without_sign(exponent.as_bytes()).iter().all(u8::is_ascii_digit);
    if !is_exponent_valid || integer.is_empty() && fraction.is_empty() {
        return None;
    }
    // As a float, because the exponent may have any number of digits.
    let mut exponent = exponent.parse::<f64>().ok()? - 4.0 * fraction.len() as f64;
    let mut significand = 0u64;
    for digit in integer.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if significand >> 60 == 0 {
            significand = significand << 4 | digit;
        } else {
            // Further digits only decide the rounding of a tie.
            significand |= u64::from(digit != 0);
            exponent += 4.0;
        }
    }
    // Two factors, because the power alone may be beyond the range of `f64`.
    let exponent = exponent.clamp(-2_000.0, 2_000.0) as i64;
    let power_of_two = |exponent: i64| f64::from_bits(((exponent + 1_023) as u64) << 52);
    Some(significand as f64 * power_of_two(exponent / 2) * power_of_two(exponent - exponent / 2))
}

/// Parses a cursor like `strtoul`: as in Redis, signs and leading zeros are valid, and an empty text is 0.
pub(crate) fn cursor(word: &[u8]) -> Option<u64> {
    let (digits, negative) = match word {
        [b'-', digits @ ..] => (digits, true),
        [b'+', digits @ ..] => (digits, false),
        digits => (digits, false),
    };
    if digits.is_empty() && !word.is_empty() {
        return None;
    }
    let number = digits.iter().try_fold(0u64, |sum, &byte| {
        let digit = byte.is_ascii_digit().then(|| u64::from(byte - b'0'))?;
        sum.checked_mul(10)?.checked_add(digit)
    })?;
    Some(if negative { number.wrapping_neg() } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_has_one_spelling() {
        for number in [0, 1, -1, 10, i64::MAX, i64::MIN] {
            assert_eq!(integer(number.to_string().as_bytes()), Some(number));
        }
        let strange =
            ["", "-", "+1", "01", "-0", "-01", " 1", "1 ", "1.0", "0x1", "9223372036854775808"];
        for word in strange {
            assert_eq!(integer(word.as_bytes()), None, "{word:?}");
        }
    }

    #[test]
    fn floats_are_read_as_strtod_does() {
        for (word, number) in [
            ("1.", 1.0),
            ("+.5e1", 5.0),
            ("-0.0e9", -0.0),
            ("+inf", f64::INFINITY),
            ("-Infinity", f64::NEG_INFINITY),
            ("5e-324", 5e-324),
            ("0x1e", 30.0),
            ("-0X.8P+2", -2.0),
            ("0x0p99999999999999999999", 0.0),
            ("0x1p-1074", 5e-324),
            ("0x1.fffffffffffffp1023", f64::MAX),
            ("0x1.00000000000008", 1.0),
            ("0x1.00000000000008000001", 1.0 + f64::EPSILON),
        ] {
            let bits = float_in_range(word.as_bytes()).map(f64::to_bits);
            assert_eq!(bits, Some(number.to_bits()), "{word:?}");
        }
        for word in ["", " 1", "1 ", ".", "1e", "nan", "infinit", "--1", "0x", "0x1p", "0x1p1.0"] {
            assert_eq!(float(word.as_bytes()), None, "{word:?}");
        }
    }

    #[test]
    fn a_bound_may_be_what_a_score_may_not() {
        for (word, number) in [
            ("", 0.0),
            (" \t1", 1.0),
            ("1e999", f64::INFINITY),
            ("-0x1p1024", f64::NEG_INFINITY),
            ("1e-400", 0.0),
            ("0xep-2000", 0.0),
        ] {
            assert_eq!(float_in_range(word.as_bytes()), None, "{word:?}");
            assert_eq!(float_or_empty(word.as_bytes()), Some(number), "{word:?}");
        }
        assert_eq!(float_or_empty(b" "), None);
    }

    #[test]
    fn cursors_are_read_as_strtoul_does() {
        let check = |word: &str, number| assert_eq!(cursor(word.as_bytes()), number, "{word:?}");
        check("", Some(0));
        check("+007", Some(7));
        check("-1", Some(u64::MAX));
        check("18446744073709551615", Some(u64::MAX));
        for word in ["18446744073709551616", " 0", "0x1", "+", "-", "1a"] {
            check(word, None);
        }
    }
}
