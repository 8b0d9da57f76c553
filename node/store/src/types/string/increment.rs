//! `INCREX` of Redis 8.8: an addition within bounds, which may also change the deadline.

use crate::log::write_codec::logged;
use crate::observe::events::{DEL, EXPIRE, Event, INCRBY, INCRBYFLOAT, NEW, PERSIST};
use crate::operation::description::{WriteDescription, write_description};
use crate::table::writer::{Outcome, Writer};
use crate::text::number::parse_integer;
use crate::{Expiry, LongDouble, OpError, Reply};

logged! {
    /// The number to add, and the range of the result, which includes both ends.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub enum Addend {
        /// `BYINT`.
        Integer { delta: i64, min: i64, max: i64 } = 0,
        /// `BYFLOAT`.
        Float { delta: LongDouble, min: LongDouble, max: LongDouble } = 1,
    }
}

logged! {
    /// The options of `INCREX`.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct Increment {
        /// The number and the bounds.
        pub addend: Addend,
        /// `SATURATE`: a sum beyond a bound becomes that bound. Otherwise such a sum changes nothing.
        pub saturates: bool,
        /// The effect on the deadline.
        pub expiry: Expiry,
        /// `ENX`: an existing deadline stays.
        pub keeps_deadline: bool,
    }
}

/// The result of an addition.
struct Sum {
    /// The new value. `None` if it is out of bounds.
    text: Option<String>,
    /// The value after the write, and its difference from the one before.
    reply: [Reply<'static>; 2],
    event: Event,
}

impl Increment {
    #[inline(always)]
    pub(crate) fn describe<'a>(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        use scatterhoard_ring::Feature::LaterWrites;
        match self.addend {
            // Only here does a difference of 0 prove that the sum was out of bounds.
            Addend::Integer { delta, .. } => write_description! {
                keys: One(key), value: Examined, memory: Needed,
                changed: if delta == 0 || self.saturates { Always } else { UnlessLastIsZero },
                events: Own, cost: Short, version: Needs(LaterWrites),
            },
            Addend::Float { .. } => write_description! {
                keys: One(key), value: Returned, memory: Needed,
                changed: Always, events: Own, cost: LongNumber, version: Needs(LaterWrites),
            },
        }
    }

    fn add_to(&self, value: &[u8]) -> Result<Sum, OpError> {
        match self.addend {
            Addend::Integer { delta, min, max } => {
                let before = parse_integer(value).ok_or(OpError::NotAnInteger)?;
                let sum = before.saturating_add(delta);
                let sum = self.bound(sum, before.checked_add(delta).is_some(), [min, max]);
                let after = sum.unwrap_or(before);
                let added = after.checked_sub(before).ok_or(OpError::DifferenceOverflow)?;
                let text = sum.map(|sum| sum.to_string());
                Ok(Sum { text, reply: [after, added].map(Reply::Int), event: INCRBY })
            }
            Addend::Float { delta, min, max } => {
                let before = LongDouble::parse(value).ok_or(OpError::NotAFloat)?;
                let sum = before.add_to_finite(delta).ok_or(OpError::InfiniteValue)?;
                let sum = self.bound(sum, sum.is_finite(), [min, max]);
                let after = sum.unwrap_or(before);
                let added = after.checked_add(-before).ok_or(OpError::InfiniteDifference)?;
                let [after, added] = [after, added].map(|it| it.to_string());
                let text = sum.map(|_| after.clone());
                Ok(Sum { text, reply: [after, added].map(Reply::Decimal), event: INCRBYFLOAT })
            }
        }
    }

    /// The value to store, if any. A sum that does not fit into its type is out of bounds.
    fn bound<T: PartialOrd>(&self, sum: T, fits: bool, [min, max]: [T; 2]) -> Option<T> {
        if sum < min {
            self.saturates.then_some(min)
        } else if sum > max {
            self.saturates.then_some(max)
        } else {
            (fits || self.saturates).then_some(sum)
        }
    }
}

impl Writer<'_> {
    pub(crate) fn increment(&mut self, key: &[u8], increment: &Increment) -> Outcome {
        let key_slot = self.find_key(key);
        let item = self.string_at(key_slot)?.map(|at| self.table.item(at));
        let (exists, before) = (item.is_some(), item.and_then(|item| item.deadline()));
        let Sum { text, reply, event } =
            increment.add_to(item.map(|it| it.value()).as_deref().unwrap_or(b"0"))?;
        let reply = Reply::Tuple(reply.into());
        let Some(text) = text else { return Ok(reply) };
        let expiry = match (increment.expiry, before) {
            (_, Some(_)) if increment.keeps_deadline => Expiry::Keep,
            (Expiry::Clear, None) => Expiry::Keep,
            (expiry, _) => expiry,
        };
        let deadline = expiry.deadline(self.stamp, before)?;
        if deadline.is_some_and(|deadline| deadline <= self.stamp) {
            self.remove(key_slot);
            if exists {
                self.events.add(DEL, key);
            }
            return Ok(reply);
        }
        self.put_value(key_slot, text.as_bytes());
        if !exists {
            self.events.add(NEW, key);
        }
        self.events.add(event, key);
        if expiry != Expiry::Keep {
            let key_slot = self.find_key(key);
            self.put_deadline(key_slot, deadline);
            self.events.add(if deadline.is_some() { EXPIRE } else { PERSIST }, key);
        }
        Ok(reply)
    }
}
