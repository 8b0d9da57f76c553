//! Arguments of reads and writes, independent of the protocol and of command names.

use scatterhoard_ring::Slot;

use crate::log::write_codec::logged;
use crate::{CorruptEntry, OpError, StoreCommand, UnixMillis, Write};

/// Maximum number of tags per value.
pub const TAGS_COUNT_MAX: usize = 32;

logged! {
    /// The command whose effect a [`Write::Replace`] is.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ReplaceCause {
        /// One that sets values, such as `MSETNX`.
        Set = 0,
        /// `RENAME` or `RENAMENX`.
        Rename = 1,
        /// `COPY`.
        Copy = 2,
        /// A [`crate::MultiKeyWrite::Store`].
        Store { command: StoreCommand } = 3,
        /// `PFMERGE`.
        MergeHyperLogLogs = 4,
        /// `MOVE`.
        Move = 5,
    }
}

logged! {
    /// Content to set under a key.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Content<'a> {
        /// A value.
        Value(value: &'a [u8]) = 1,
        /// Negative entry: the source has no value. Plain commands do not see it.
        Negative = 0,
    }
}

logged! {
    /// Options of a value that is set by `HOARD.SET` or `HOARD.FILL`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct EntryOptions<'a> {
        /// Effect on the deadline.
        pub expiry: Expiry,
        /// Soft deadline in milliseconds after the timestamp of the entry: from then on the value needs a reload,
        /// but may still be returned.
        pub soft_ttl_ms: Option<u64>,
        /// Tags for invalidation; at most [`TAGS_COUNT_MAX`].
        pub tags: Vec<&'a [u8]>,
    } where check_options
}

fn check_options(options: &EntryOptions<'_>) -> Result<(), CorruptEntry> {
    check_tags(&options.tags)
}

pub(crate) fn check_tags(tags: &[&[u8]]) -> Result<(), CorruptEntry> {
    if tags.len() > TAGS_COUNT_MAX { Err(CorruptEntry("too many tags")) } else { Ok(()) }
}

/// Token of a load lease: allows one fill of one key. Random, so that no two are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseToken(pub u64);

logged! {
    /// Behaviour of `HOARD.GET` on a miss.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum LookupMode {
        /// Read only, no lease.
        Peek = 0,
        /// Read only, no lease. If a client is loading the key, the reply is `wait`.
        Wait = 3,
        /// The caller loads the value unless another client is loading it; then it waits, even if a stale value
        /// exists.
        Lease = 1,
        /// Same as `LoadLease`, but the caller accepts a stale value instead of waiting.
        LeaseOrStale = 2,
    }
}

logged! {
    /// Effect of a write on the deadline of a key.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Expiry {
        /// Removes the deadline.
        Clear = 0,
        /// Keeps the deadline (`KEEPTTL`).
        Keep = 1,
        /// The key expires at this time.
        At(time: UnixMillis) = 2,
        /// The key expires this many milliseconds after the timestamp of the log entry.
        After(millis: u64) = 3,
    }
}

impl Expiry {
    /// The deadline after a write at this time.
    pub(crate) fn deadline(
        self,
        now: UnixMillis,
        before: Option<UnixMillis>,
    ) -> Result<Option<UnixMillis>, OpError> {
        match self {
            Self::Clear => Ok(None),
            Self::Keep => Ok(before),
            Self::At(time) => Ok(Some(time)),
            Self::After(millis) => {
                let time = now
                    .millis()
                    .checked_add(millis)
                    .filter(|&time| time <= UnixMillis::MAX.millis());
                time.map(|time| Some(UnixMillis::new(time))).ok_or(OpError::InvalidExpire)
            }
        }
    }
}

logged! {
    /// Condition of a set.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SetCondition<'a> {
        /// No condition.
        Always = 0,
        /// Only if the key does not exist (`NX`).
        Absent = 1,
        /// Only if the key exists (`XX`).
        Present = 2,
        /// Only if the key has exactly this value (`IFEQ`). Redis 8.4 and Valkey 8.1, `SET`.
        Equal(value: &'a [u8]) = 3,
        /// Only if the key does not exist or has another value (`IFNE`).
        NotEqual(value: &'a [u8]) = 4,
        /// Only if the value has this [`crate::Read::Digest`] (`IFDEQ`).
        DigestEqual(digest: &'a [u8]) = 5,
        /// Only if the key does not exist or its value has another digest (`IFDNE`).
        DigestNotEqual(digest: &'a [u8]) = 6,
    }
}

logged! {
    /// Condition for a new deadline. Redis, `EXPIRE`: no deadline counts as later than any.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ExpireCondition {
        /// No condition.
        Always = 0,
        /// Only if the key has no deadline (`NX`).
        Absent = 1,
        /// Only if the key has a deadline (`XX`).
        Present = 2,
        /// Only if the new deadline is later (`GT`).
        Later = 3,
        /// Only if the new deadline is earlier (`LT`).
        Earlier = 4,
        /// Only if the key has a deadline and the new one is earlier (`XX LT`).
        PresentEarlier = 5,
    }
}

impl ExpireCondition {
    /// Returns true if a deadline may change in this way. The removal of a missing deadline is no change.
    pub(crate) fn is_met(self, before: Option<UnixMillis>, after: Option<UnixMillis>) -> bool {
        let is_later = before.is_some_and(|before| after.is_none_or(|after| after > before));
        let is_earlier = after.is_some_and(|after| before.is_none_or(|before| after < before));
        match self {
            Self::Always => after.is_some() || before.is_some(),
            Self::Absent => before.is_none(),
            Self::Present => before.is_some(),
            Self::Later => is_later,
            Self::Earlier => is_earlier,
            Self::PresentEarlier => before.is_some() && is_earlier,
        }
    }
}

logged! {
    /// Reply of a [`Write::Set`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SetReply {
        /// `Ok` if set, else `Nil`: `SET`, `SETEX`.
        Done = 0,
        /// The previous value, or `Nil`: `SET … GET`, `GETSET`.
        OldValue = 1,
        /// `Int(1)` if set, else `Int(0)`: `SETNX`.
        Count = 2,
        /// `Int` with the write's version if set, else `Nil`: `HOARD.SET … VERSION`. Greater than that of every
        /// earlier write of the partition.
        Version = 3,
    }
}

/// Representation of a deadline in a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TtlForm {
    /// Seconds from now, rounded to the nearest: `TTL`.
    SecondsLeft,
    /// Milliseconds from now: `PTTL`.
    MillisLeft,
    /// Unix time in seconds: `EXPIRETIME`.
    AtSecond,
    /// Unix time in milliseconds: `PEXPIRETIME`.
    AtMilli,
}

/// A write and the slot it belongs to.
#[derive(Clone, Debug, PartialEq)]
pub struct Step<'a> {
    /// The slot of every key in the write.
    pub slot: Slot,
    /// The write.
    pub write: Write<'a>,
}
