//! The weight of a node: a factor for its points on the ring, and for its share of the slots.

use std::fmt;
use std::str::FromStr;

/// A factor from 0.1 to 10, in hundredths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Weight(u16);

impl Weight {
    /// The weight 1.
    pub const DEFAULT: Self = Self(100);

    /// The weight of this many hundredths; `None` outside `10..=1000`.
    #[must_use]
    pub const fn from_hundredths(hundredths: u16) -> Option<Self> {
        if matches!(hundredths, 10..=1000) { Some(Self(hundredths)) } else { None }
    }

    /// The weight times 100.
    #[must_use]
    pub const fn hundredths(self) -> u16 {
        self.0
    }
}

impl Default for Weight {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f64::from(self.0) / 100.0).fmt(f)
    }
}

impl FromStr for Weight {
    type Err = String;

    /// Parses a decimal number, and rounds it to hundredths.
    fn from_str(text: &str) -> Result<Self, String> {
        let hundredths = text.trim().parse::<f64>().map(|number| (number * 100.0).round() as u16);
        let weight = hundredths.ok().and_then(Self::from_hundredths);
        weight.ok_or_else(|| "expected a number from 0.1 to 10".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_decimal_numbers_within_bounds() {
        for (text, shown) in [("1", "1"), ("1.50", "1.5"), (".1", "0.1"), ("0.333", "0.33")] {
            assert_eq!(text.parse::<Weight>().unwrap().to_string(), shown);
        }
        for text in ["", "0", "-1", "10.01", "NaN", "inf", "1,5", "656.36"] {
            assert!(text.parse::<Weight>().is_err(), "{text}");
        }
    }
}
