//! The size of all random and exhaustive tests, from the variable `SCALE`.
//!
//! Each such test has a short size, which CI runs, and a long one. `SCALE` is a percentage of the long size:
//! `scripts/test --long` sets it to 100. No test becomes smaller than its short size.

/// Returns the number of runs of a test with these two sizes.
#[must_use]
pub fn runs(short_count: u64, long_count: u64) -> u64 {
    short_count.max(long_count.saturating_mul(percent()) / 100)
}

/// Returns true if tests must try all their variants, instead of a sample.
#[must_use]
pub fn is_long() -> bool {
    percent() >= 100
}

fn percent() -> u64 {
    std::env::var("SCALE").map_or(0, |text| text.parse().expect("SCALE is a whole percentage"))
}
