//! Parses floating-point numbers like Redis.

/// Parses a whole word like `strtod`: decimal, hexadecimal or an infinity, but no NaN and no spaces. A number
/// beyond the range of `f64` becomes infinite or zero.
#[must_use]
pub fn float(word: &[u8]) -> Option<f64> {
    if let Some(digits) = hexadecimal_digits(word) {
        let number = hexadecimal(str::from_utf8(digits).ok()?)?;
        return Some(if word.starts_with(b"-") { -number } else { number });
    }
    let number: f64 = str::from_utf8(word).ok()?.parse().ok()?;
    (!number.is_nan()).then_some(number)
}

/// Like [`float`], but rejects a number that becomes infinite or zero by rounding. Redis parses scores like this.
#[must_use]
pub fn float_in_range(word: &[u8]) -> Option<f64> {
    float(word).filter(|&number| match number {
        0.0 => is_zero(word),
        _ => number.is_finite() || is_infinity(word),
    })
}

/// Like [`float`], but skips leading white space, and an empty word is 0. Redis parses bounds of scores like this.
#[must_use]
pub fn float_or_empty(word: &[u8]) -> Option<f64> {
    if word.is_empty() {
        return Some(0.0);
    }
    let start = word.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    float(&word[start..])
}

/// Returns true if a valid number is written as an infinity.
#[must_use]
pub fn is_infinity(word: &[u8]) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
