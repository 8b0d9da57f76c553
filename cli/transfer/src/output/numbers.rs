//! Short formats of numbers, for tables.

/// In powers of 1000.
pub fn format_count(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "G"])
}

/// In powers of 1024.
pub fn format_bytes(value: f64) -> String {
    scaled(value, 1024.0, &["B", "K", "M", "G", "T"])
}

/// A number of microseconds, with a fitting unit.
pub fn format_duration(usec: f64) -> String {
    scaled(usec, 1000.0, &["µs", "ms", "s"])
}

/// A number of slots, as a percentage of all.
pub fn format_share(slots_count: u32) -> String {
    format!("{:.1}%", 100.0 * f64::from(slots_count) / 16_384.0)
}

/// Formats a number with at most three digits before the unit.
fn scaled(mut value: f64, base: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    let precision = usize::from(value < 10.0 && value.fract() >= 0.05);
    format!("{value:.precision$}{}", units[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_at_most_three_digits_and_a_unit() {
        let formatted = [0.0, 0.4, 7.0, 999.0, 1500.0, 123_456.0].map(format_count);
        assert_eq!(formatted, ["0", "0.4", "7", "999", "1.5k", "123k"]);
        assert_eq!(format_bytes(3_250_585_600.0), "3G");
        assert_eq!(format_duration(2048.0), "2ms");
    }
}
