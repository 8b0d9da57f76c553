//! Numbers of `INCRBYFLOAT`: C's `long double` as Redis uses it on x86-64, with 64 bits of precision.
//!
//! Computed in software, since other machines have another `long double` or none, and every replica must
//! compute the same sum.

use std::fmt;
use std::ops::Neg;

use num_bigint::BigUint;
use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Round, Status, StatusAnd};

/// Maximum length of a number as text. Redis, `MAX_LONG_DOUBLE_CHARS`.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;

const EXPONENT_BIAS: i32 = 16_383;
const SIGNIFICAND_BITS: i32 = 64;

/// Digits after the decimal point. Redis, `ld2string`: 17 digits hide the rounding error of most decimal
/// fractions.
const FRACTION_DIGITS: usize = 17;
const ONE: u128 = 10_u128.pow(FRACTION_DIGITS as u32);

/// A number with 64 bits of precision, or an infinity; never a NaN.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct LongDouble(X87DoubleExtended);

impl LongDouble {
    /// Parses a number like C's `strtold`: decimal, hexadecimal or an infinity. Returns `None` if the text is
    /// not a number, or if its magnitude is so large or small that it would round to infinity or zero.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }
        let text = str::from_utf8(text).ok()?.to_ascii_lowercase();
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(&text);
        let infinity = X87DoubleExtended::INFINITY;
        let number = match unsigned {
            "inf" | "infinity" => infinity,
            _ => parse_finite(unsigned)?,
        };
        Some(Self(if text.starts_with('-') { -number } else { number }))
    }

    /// The largest finite number.
    #[must_use]
    pub fn largest() -> Self {
        Self(X87DoubleExtended::largest())
    }

    /// Returns false for an infinity.
    #[must_use]
    pub fn is_finite(self) -> bool {
        self.0.is_finite()
    }

    /// The sum, which may be infinite. `None` if this number is infinite.
    pub(crate) fn add_to_finite(self, other: Self) -> Option<Self> {
        self.is_finite().then(|| Self((self.0 + other.0).value))
    }

    /// The sum. `None` if it is infinite or not a number.
    pub(crate) fn checked_add(self, other: Self) -> Option<Self> {
        let sum = (self.0 + other.0).value;
        sum.is_finite().then_some(Self(sum))
    }

    pub(crate) fn to_bytes(self) -> [u8; 10] {
        let bytes = self.0.to_bits().to_le_bytes();
        *bytes.first_chunk().expect("80 of 128 bits are used")
    }

    /// Returns `None` if the bytes do not encode a number.
    pub(crate) fn from_bytes(bytes: [u8; 10]) -> Option<Self> {
        let mut bits = [0; 16];
        bits[..bytes.len()].copy_from_slice(&bytes);
        let bits = u128::from_le_bytes(bits);
        let number = X87DoubleExtended::from_bits(bits);
        // Rejects non-canonical and invalid bit patterns; no encoder writes them.
        (!number.is_nan() && number.to_bits() == bits).then_some(Self(number))
    }
}

impl Neg for LongDouble {
    type Output = Self;

    fn neg(self) -> Self {
        Self(-self.0)
    }
}

/// Accepts digits with at most one decimal point, and an exponent: the number parser below accepts more than
/// C does, and in hexadecimal less.
fn parse_finite(unsigned: &str) -> Option<X87DoubleExtended> {
    let (digits, radix, exponent_char) = match unsigned.strip_prefix("0x") {
        Some(digits) => (digits, 16, 'p'),
        None => (unsigned, 10, 'e'),
    };
    let (digits, exponent) = match digits.split_once(exponent_char) {
        Some((digits, exponent)) => (digits, Some(exponent)),
        None => (digits, None),
    };
    let (integer, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let is_number = |text: &str, radix| text.chars().all(|c| c.is_digit(radix));
    let exponent_digits = exponent.map(|it| it.strip_prefix(['-', '+']).unwrap_or(it));
    let is_valid = is_number(integer, radix)
        && is_number(fraction, radix)
        && !(integer.is_empty() && fraction.is_empty())
        && exponent_digits.is_none_or(|it| !it.is_empty() && is_number(it, 10));
    if !is_valid {
        return None;
    }
    let parsed = match (radix, exponent) {
        (16, None) => {
            X87DoubleExtended::from_str_r(&format!("{unsigned}p0"), Round::NearestTiesToEven)
        }
        _ => X87DoubleExtended::from_str_r(unsigned, Round::NearestTiesToEven),
    };
    let StatusAnd { status, value } = parsed.ok()?;
    let is_rounded_to_zero = status.contains(Status::UNDERFLOW) && value.is_zero();
    (!is_rounded_to_zero && value.is_finite()).then_some(value)
}

/// Without an exponent, with at most 17 digits after the decimal point and no trailing zeros. Redis,
/// `ld2string` with `LD_STR_HUMAN`.
impl fmt::Display for LongDouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_infinite() {
            return f.write_str(if self.0.is_negative() { "-inf" } else { "inf" });
        }
        let bits = self.0.to_bits();
        let significand = bits as u64;
        // Exponent of the last bit of the significand. Subnormal numbers have the minimum exponent.
        let biased = ((bits >> SIGNIFICAND_BITS) & 0x7fff) as i32;
        let exponent = biased.max(1) - EXPONENT_BIAS - (SIGNIFICAND_BITS - 1);
        let sign = if self.0.is_negative() { "-" } else { "" };
        if exponent >= 0 {
            return write!(f, "{sign}{}", BigUint::from(significand) << exponent);
        }
        let rounded = shifted_right(u128::from(significand) * ONE, exponent.unsigned_abs());
        let (integer, fraction) = (rounded / ONE, rounded % ONE);
        match (integer, fraction) {
            (0, 0) => f.write_str("0"),
            (_, 0) => write!(f, "{sign}{integer}"),
            _ => {
                let digits = format!("{fraction:0FRACTION_DIGITS$}");
                write!(f, "{sign}{integer}.{}", digits.trim_end_matches('0'))
            }
        }
    }
}

/// Divides by 2^`bits` and rounds to the nearest integer, ties to even.
fn shifted_right(number: u128, bits: u32) -> u128 {
    if bits >= u128::BITS {
        // All numbers here are below 2^127, so the quotient is less than one half.
        return 0;
    }
    let (quotient, half) = (number >> bits, 1 << (bits - 1));
    let rest = number - (quotient << bits);
    quotient + u128::from(rest > half || (rest == half && quotient % 2 == 1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn number(text: &str) -> LongDouble {
        LongDouble::parse(text.as_bytes()).unwrap_or_else(|| panic!("{text:?} is a number"))
    }

    #[test]
    fn sums_are_the_same_as_in_redis() {
        // Recorded from redis-server 7.0.15 on x86-64.
        for (value, delta, sum) in [
            ("0", "9007199254740993", "9007199254740993"),
            ("9007199254740993", "1", "9007199254740994"),
            ("-9007199254740993", "0", "-9007199254740993"),
            ("9223372036854775807", "1", "9223372036854775808"),
            ("18446744073709551615", "0", "18446744073709551615"),
            ("18446744073709551616", "1", "18446744073709551616"),
            ("18446744073709551616", "3", "18446744073709551620"),
            ("1000000000000000", "0.1", "1000000000000000.0999755859375"),
            ("123456789012345678", "0.1", "123456789012345678.1015625"),
            ("0.1", "0.2", "0.3"),
            ("3.0e3", "200", "3200"),
            ("10.5", "0.1", "10.6"),
            ("1", "-1", "0"),
            ("-0", "0", "0"),
            ("-1.5", "0.25", "-1.25"),
            ("+3", "1.5", "4.5"),
            (".5", "1", "1.5"),
            ("5.", "1", "6"),
            ("1e-17", "0", "0.00000000000000001"),
            ("5e-18", "0", "0"),
            ("1.5e-17", "0", "0.00000000000000002"),
            ("-1e-18", "0", "0"),
            ("1e-4940", "0", "0"),
            ("00e2147483630", "1", "1"),
            ("0x1p3", "0x.8", "8.5"),
            ("0X1.8", "1e+1", "11.5"),
            ("1e25", "1", "10000000000000000000000000"),
            ("100000000000000000000", "1e20", "200000000000000000000"),
            ("3.14159265358979323846", "0", "3.14159265358979324"),
            ("0.3", "-0.1", "0.2"),
        ] {
            let result = number(value).checked_add(number(delta)).map(|sum| sum.to_string());
            assert_eq!(result.as_deref(), Some(sum), "{value} + {delta}");
        }
        let large = number("1e4932").to_string();
        assert_eq!((large.len(), &large[..22]), (4933, "1000000000000000000006"));
    }

    #[test]
    fn texts_that_strtold_rejects_are_rejected() {
        let long = "0".repeat(TEXT_BYTES_MAX + 1);
        for text in [
            "",
            "-",
            "+",
            ".",
            "abc",
            " 1",
            "1 ",
            "1e",
            "1e+",
            "1E",
            "nan",
            "-nan",
            "nan(1)",
            "0x",
            "0x1p",
            "0x1p+",
            "0xg",
            "1_0",
            "1.2.3",
            "--1",
            "+-1",
            "1e5000",
            "-1e5000",
            "1e-5000",
            "0x1p20000",
            "0x1p-20000",
            "1e99999999999999999999",
            "\u{661}",
            "1\0",
            &long,
        ] {
            assert_eq!(LongDouble::parse(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(LongDouble::parse(b"\xff"), None);
        assert!(LongDouble::parse(&long.as_bytes()[1..]).is_some());
    }

    #[test]
    fn sums_with_an_infinity_are_rejected() {
        for (one, other) in
            [("inf", "0"), ("-INFINITY", "1"), ("Inf", "-inf"), ("1e4932", "1.1e4932")]
        {
            assert_eq!(number(one).checked_add(number(other)), None, "{one} + {other}");
        }
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "[-+]?(0x)?[0-9a-f.]{0,30}([ep][-+]?[0-9]{1,12})?") {
            if let Some(number) = LongDouble::parse(text.as_bytes()) {
                prop_assert_eq!(LongDouble::from_bytes(number.to_bytes()), Some(number));
                let _shown = number.to_string();
            }
        }

        #[test]
        fn no_bytes_cause_a_panic(bytes: [u8; 10]) {
            if let Some(number) = LongDouble::from_bytes(bytes) {
                prop_assert_eq!(number.to_bytes(), bytes);
                let _shown = number.to_string();
            }
        }

        #[test]
        fn integers_of_64_bits_are_exact(integer: i64) {
            prop_assert_eq!(number(&integer.to_string()).to_string(), integer.to_string());
        }
    }
}
