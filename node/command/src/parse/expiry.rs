//! Parser for relative and absolute deadlines: `EX`, `EXPIRE` and similar.

use scatterhoard_store::{ExpireCondition, Expiry, UnixMillis, Write};

use super::{Parsed, Request, find_option, is_option, write};
use crate::{
    CommandError,
    error::{ECHO_CHARS_MAX, printable},
    number,
};

/// The latest deadline that Redis 8 accepts for a field of a hash, in milliseconds since the epoch.
const FIELD_DEADLINE_MS_MAX: u64 = (1 << 46) - 1;

/// Format of a deadline.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeUnit {
    /// Relative to now: `EX`.
    Seconds,
    /// Relative to now: `PX`.
    Millis,
    /// Since the epoch: `EXAT`.
    UnixSeconds,
    /// Since the epoch: `PXAT`.
    UnixMillis,
}

impl TimeUnit {
    /// The unit for an option of `SET` or `GETEX`.
    pub(super) fn of_option(word: &[u8]) -> Option<Self> {
        let units = [
            ("EX", Self::Seconds),
            ("PX", Self::Millis),
            ("EXAT", Self::UnixSeconds),
            ("PXAT", Self::UnixMillis),
        ];
        find_option(word, &units)
    }

    const fn is_relative(self) -> bool {
        match self {
            Self::Seconds | Self::Millis => true,
            Self::UnixSeconds | Self::UnixMillis => false,
        }
    }

    /// Converts a number to milliseconds; `None` on overflow.
    fn in_millis(self, number: i64) -> Option<i64> {
        match self {
            Self::Seconds | Self::UnixSeconds => number.checked_mul(1_000),
            Self::Millis | Self::UnixMillis => Some(number),
        }
    }
}

impl Request<'_> {
    /// Parses the deadline of a new value. It must be after the epoch, and in the future if it is relative.
    pub(super) fn expiry(self, unit: TimeUnit, word: &[u8]) -> Result<Expiry, CommandError> {
        let number = number::integer(word).ok_or(CommandError::NotAnInteger)?;
        if number <= 0 {
            return Err(CommandError::BadExpire(self.spec.name));
        }
        self.expiry_of(unit, number)
    }

    /// Parses the deadline of a field of a hash. It may be in the past, but not negative.
    pub(super) fn field_expiry(self, unit: TimeUnit, word: &[u8]) -> Result<Expiry, CommandError> {
        let number = number::integer(word).ok_or(CommandError::NotAnInteger)?;
        if number < 0 {
            return Err(CommandError::Argument("invalid expire time, must be >= 0"));
        }
        let base = if unit.is_relative() { self.now.millis() } else { 0 };
        match unit.in_millis(number).and_then(|millis| base.checked_add_signed(millis)) {
            Some(..=FIELD_DEADLINE_MS_MAX) => self.expiry_of(unit, number),
            Some(_) | None => Err(CommandError::BadExpire(self.spec.name)),
        }
    }

    /// Converts a deadline of any sign. A relative deadline that is not in the future, and an absolute one
    /// that is not after the epoch, become the epoch.
    fn expiry_of(self, unit: TimeUnit, number: i64) -> Result<Expiry, CommandError> {
        let bad = || CommandError::BadExpire(self.spec.name);
        let millis = unit.in_millis(number).ok_or_else(bad)?;
        let Some(millis) = u64::try_from(millis).ok().filter(|&millis| millis > 0) else {
            return Ok(Expiry::At(UnixMillis::new(0)));
        };
        if !unit.is_relative() {
            return Ok(Expiry::At(UnixMillis::new(millis)));
        }
        if millis > UnixMillis::MAX.millis() - self.now.millis() {
            return Err(bad());
        }
        Ok(Expiry::After(millis))
    }
}

pub(super) fn set_deadline(request: Request<'_>, unit: TimeUnit) -> Parsed<'_> {
    let when = condition(request)?;
    let expiry = request.expiry_of(unit, request.integer(2)?)?;
    write(Write::Expire { key: request.word(1), expiry, when })
}

fn condition(request: Request<'_>) -> Result<ExpireCondition, CommandError> {
    let [mut nx, mut xx, mut gt, mut lt] = [false; 4];
    for word in request.options_from(3) {
        let given = if is_option(word, "NX") {
            &mut nx
        } else if is_option(word, "XX") {
            &mut xx
        } else if is_option(word, "GT") {
            &mut gt
        } else if is_option(word, "LT") {
            &mut lt
        } else {
            return Err(CommandError::ExpireOption(printable(word, ECHO_CHARS_MAX)));
        };
        *given = true;
    }
    match (nx, xx, gt, lt) {
        (true, false, false, false) => Ok(ExpireCondition::Absent),
        (true, _, _, _) => Err(CommandError::ExpireNxWithOthers),
        (false, _, true, true) => Err(CommandError::ExpireGtWithLt),
        // A missing deadline counts as the latest possible one, so `GT` never adds a deadline.
        (false, _, true, false) => Ok(ExpireCondition::Later),
        (false, true, false, true) => Ok(ExpireCondition::PresentEarlier),
        (false, false, false, true) => Ok(ExpireCondition::Earlier),
        (false, true, false, false) => Ok(ExpireCondition::Present),
        (false, false, false, false) => Ok(ExpireCondition::Always),
    }
}
