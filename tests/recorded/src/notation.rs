//! Bytes as text: hexadecimal digits in groups. The group `61*1000` is the byte `61`, 1,000 times.

use std::fmt::Write as _;
use std::iter::repeat_n;

/// Shorter runs of one byte are written out.
const RUN_BYTES_MIN: usize = 24;

/// Writes bytes in this notation.
#[must_use]
pub fn to_hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for run in bytes.chunk_by(u8::eq) {
        let written = match run.len() {
            length @ RUN_BYTES_MIN.. => write!(text, " {:02x}*{length} ", run[0]),
            _ => run.iter().try_for_each(|byte| write!(text, "{byte:02x}")),
        };
        written.expect("a String accepts all writes");
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Reads bytes in this notation.
///
/// # Panics
/// If the text has another form.
#[must_use]
pub fn from_hex(text: &str) -> Vec<u8> {
    text.split_whitespace().flat_map(group).map(|byte| byte.expect("not a pattern")).collect()
}

/// `None` is any byte.
fn group(text: &str) -> Vec<Option<u8>> {
    let (digits, count) = text.split_once('*').unwrap_or((text, "1"));
    assert!(digits.len().is_multiple_of(2), "odd number of digits: {text}");
    let byte = |at| match &digits[at..at + 2] {
        "??" => None,
        pair => Some(u8::from_str_radix(pair, 16).expect("hexadecimal digits")),
    };
    let bytes: Vec<_> = (0..digits.len()).step_by(2).map(byte).collect();
    repeat_n(bytes, count.parse().expect("a count")).flatten().collect()
}

/// Bytes with parts that differ between runs, such as times: `??` is any byte, and `...` at the end is any rest.
#[derive(Clone, Debug)]
pub struct Pattern {
    bytes: Vec<Option<u8>>,
    has_rest: bool,
}

impl Pattern {
    /// Reads a pattern.
    ///
    /// # Panics
    /// If the text has another form.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let start = text.strip_suffix("...");
        let bytes = start.unwrap_or(text).split_whitespace().flat_map(group).collect();
        Self { bytes, has_rest: start.is_some() }
    }

    /// Returns true if the bytes have this form.
    #[must_use]
    pub fn matches(&self, bytes: &[u8]) -> bool {
        let length = self.bytes.len();
        (bytes.len() == length || self.has_rest && bytes.len() > length)
            && self.bytes.iter().zip(bytes).all(|(own, byte)| own.is_none_or(|own| own == *byte))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_runs_are_counted() {
        let bytes = [&[1, 1, 2][..], &[0x61; 1000], &[0; 24], &[255]].concat();
        assert_eq!(to_hex(&bytes), "010102 61*1000 00*24 ff");
        assert_eq!(from_hex(&to_hex(&bytes)), bytes);
    }

    #[test]
    fn a_pattern_fixes_the_length_unless_it_has_a_rest() {
        let inputs: [&[u8]; 4] = [&[1, 7, 8, 2], &[1, 7, 8, 2, 9], &[1, 7, 8], &[1, 7, 8, 3]];
        let matches = |text| inputs.map(|input| Pattern::new(text).matches(input));
        assert_eq!(matches("01 ??*2 02"), [true, false, false, false]);
        assert_eq!(matches("01????02 ..."), [true, true, false, false]);
    }
}
