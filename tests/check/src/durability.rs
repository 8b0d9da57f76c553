//! Checks the writes that survive outages. One client appends the numbers 0, 1, 2, … to a value, each after the reply to
//! the previous one or its timeout. An outage may remove only a recent suffix of them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The append of one number, which is its index.
#[derive(Clone, Copy, Debug)]
pub struct Append {
    /// The time of the request.
    pub sent: Duration,
    /// The time of the acknowledgement. `None`: it may take effect at any time, or never.
    pub acknowledged: Option<Duration>,
}

/// Checks the numbers in the value. Each period ends at an outage, and has the acknowledgements that this may undo.
/// Returns the times of the acknowledgements that were undone.
///
/// # Errors
/// A number is unknown, repeated or out of order, or no outage explains its loss.
pub fn check(
    appends: &[Append],
    found: &[usize],
    periods: &[RangeInclusive<Duration>],
) -> Result<Vec<Duration>, String> {
    let mut present = BTreeSet::new();
    for &number in found {
        let append = appends.get(number).ok_or_else(|| format!("{number} was never written"))?;
        if append.acknowledged.is_some() && present.last() > Some(&number) {
            return Err(format!("{number} follows a later write"));
        } else if !present.insert(number) {
            return Err(format!("{number} was applied twice"));
        }
    }
    let mut lost = Vec::new();
    for (number, append) in appends.iter().enumerate().filter(|it| !present.contains(&it.0)) {
        let Some(at) = append.acknowledged else { continue };
        let next = present.range(number..).find_map(|&later| appends[later].acknowledged);
        let explains = |period: &RangeInclusive<Duration>| {
            let outage = *period.end();
            at >= *period.start() && append.sent <= outage && next.is_none_or(|it| it > outage)
        };
        if !periods.iter().any(explains) {
            return Err(format!(
                "{number} was acknowledged at {at:?} and is lost; the next write that remains is \
                 from {next:?}, and outages may lose the ends of {periods:?}"
            ));
        }
        lost.push(at);
    }
    Ok(lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Number `n` is written at second `n`; 1 has no reply. An outage may lose 3 and 4.
    fn lost_count(found: &[usize]) -> Option<usize> {
        let at = Duration::from_secs;
        let append = |n| Append { sent: at(n), acknowledged: (n != 1).then_some(at(n)) };
        let appends = Vec::from_iter((0..6).map(append));
        check(&appends, found, &[at(3)..=at(4)]).ok().map(|lost| lost.len())
    }

    #[test]
    fn an_outage_may_lose_a_recent_suffix() {
        assert_eq!(lost_count(&[0, 2, 1, 3, 4, 5]), Some(0));
        assert_eq!(lost_count(&[0, 1, 2, 3, 5]), Some(1));
        assert_eq!(lost_count(&[0, 2, 5]), Some(2));
    }

    #[test]
    fn holes_and_losses_before_or_after_the_period_are_rejected() {
        for found in [&[0, 2, 4, 5][..], &[0, 5], &[0, 2, 3, 4]] {
            assert_eq!(lost_count(found), None, "{found:?}");
        }
    }

    #[test]
    fn unknown_repeated_and_reordered_numbers_are_rejected() {
        for found in [&[0, 2, 5, 6][..], &[0, 1, 1, 2, 5], &[2, 0, 5]] {
            assert_eq!(lost_count(found), None, "{found:?}");
        }
    }
}
