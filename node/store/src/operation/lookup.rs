//! Lookup result and reply of `HOARD.GET`.

use std::borrow::Cow;

use crate::table::item::{Item, ItemValue, ValueKind};
use crate::{LeaseToken, LookupMode, OpError, Reply, UnixMillis};

/// State of a key: its value and whether a client is loading it. Times are in milliseconds from now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Lookup<'a> {
    /// A fresh value.
    Value {
        /// The value.
        value: LookupValue<'a>,
        /// Time until the value needs a reload; `None`: not before it expires.
        fresh_ms: Option<u64>,
        /// Time to live; `None`: no expiry.
        ttl_ms: Option<u64>,
    },
    /// Negative entry: the source has no value.
    Negative {
        /// Time to live; `None`: no expiry.
        ttl_ms: Option<u64>,
    },
    /// A value after its soft deadline.
    Stale {
        /// The value.
        value: LookupValue<'a>,
        /// Time to live; `None`: no expiry.
        ttl_ms: Option<u64>,
        /// Remaining time of the load lease; `None`: no client is loading the key.
        lease_ttl_ms: Option<u64>,
    },
    /// No value; a client is loading the key.
    Loading {
        /// Remaining time of the load lease.
        lease_ttl_ms: u64,
    },
    /// No value, and no client is loading the key.
    Missing,
    /// A value that is not a string.
    WrongType,
}

/// A value that only a reply expands.
#[derive(Clone, Copy)]
pub struct LookupValue<'a>(ItemValue<'a>);

impl<'a> From<&'a [u8]> for LookupValue<'a> {
    fn from(value: &'a [u8]) -> Self {
        Self(ItemValue::Plain(value))
    }
}

impl PartialEq for LookupValue<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0.expand() == other.0.expand()
    }
}

impl std::fmt::Debug for LookupValue<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.expand().fmt(f)
    }
}

impl<'a> Lookup<'a> {
    /// `item` is the current item if it is neither expired nor stale by its tags; `lease_until` belongs to a
    /// live lease.
    pub(crate) fn new(
        item: Option<&'a Item>,
        lease_until: Option<UnixMillis>,
        now: UnixMillis,
    ) -> Self {
        let left = |until: UnixMillis| until.millis().saturating_sub(now.millis());
        let lease_ttl_ms = lease_until.map(left);
        let Some(item) = item else {
            return lease_ttl_ms
                .map_or(Self::Missing, |lease_ttl_ms| Self::Loading { lease_ttl_ms });
        };
        let ttl_ms = item.deadline().map(left);
        let value = LookupValue(item.parts().value);
        match (item.kind(), item.meta().soft_deadline()) {
            (kind, _) if !kind.is_string() => Self::WrongType,
            (ValueKind::Negative, _) => Self::Negative { ttl_ms },
            (_, Some(soft)) if soft <= now => Self::Stale { value, ttl_ms, lease_ttl_ms },
            (_, soft) => {
                let soft_ms = soft.map(left);
                // A soft deadline after the hard deadline has no effect.
                let fresh_ms = soft_ms.filter(|soft| ttl_ms.is_none_or(|ttl| *soft < ttl));
                Self::Value { value, fresh_ms: fresh_ms.or(ttl_ms), ttl_ms }
            }
        }
    }

    /// The reply, or `None` if the caller must get a lease ([`crate::Write::AcquireLease`]). Read-only
    /// lookups always get a reply.
    #[must_use]
    pub fn reply(self, mode: LookupMode) -> Option<Reply<'a>> {
        let is_read_only = matches!(mode, LookupMode::Peek | LookupMode::Wait);
        let accepts_stale = mode != LookupMode::Lease;
        if let (LookupMode::Wait, Some(lease_ttl_ms)) = (mode, self.lease_ttl_ms()) {
            return Some(wait_reply(lease_ttl_ms));
        }
        match self {
            Self::Value { value, fresh_ms, ttl_ms } => {
                Some(tuple([text("value"), bulk(value), ttl_reply(fresh_ms), ttl_reply(ttl_ms)]))
            }
            Self::Negative { ttl_ms } => Some(tuple([text("negative"), ttl_reply(ttl_ms)])),
            Self::Stale { value, ttl_ms, lease_ttl_ms }
                if is_read_only || accepts_stale && lease_ttl_ms.is_some() =>
            {
                Some(tuple([text("stale"), bulk(value), Reply::Nil, ttl_reply(ttl_ms)]))
            }
            Self::Stale { lease_ttl_ms, .. } => lease_ttl_ms.map(wait_reply),
            Self::Loading { lease_ttl_ms } => Some(wait_reply(lease_ttl_ms)),
            Self::Missing => is_read_only.then(|| tuple([text("miss")])),
            Self::WrongType => Some(Reply::Error(OpError::WrongType)),
        }
    }

    /// Returns true if [`Self::reply`] has a reply. It expands no fresh value.
    #[must_use]
    pub fn has_reply(self, mode: LookupMode) -> bool {
        matches!(self, Self::Value { .. }) || self.reply(mode).is_some()
    }

    /// The remaining time of another client's load in milliseconds, if this reply to a lookup tells the caller to wait.
    #[must_use]
    pub fn wait_ms(reply: &Reply<'_>) -> Option<u64> {
        let (Reply::Tuple(parts) | Reply::Array(parts)) = reply else { return None };
        match &parts[..] {
            [state, Reply::Int(left_ms)] if *state == text(WAIT) => u64::try_from(*left_ms).ok(),
            _ => None,
        }
    }

    /// The reply to a caller that gets a lease.
    pub(crate) fn lease_reply(
        self,
        mode: LookupMode,
        token: LeaseToken,
        lease_ms: u64,
    ) -> Reply<'a> {
        let token = Reply::Bulk(Cow::Owned(token.0.to_string().into_bytes()));
        match (self, mode) {
            (Self::Stale { value, ttl_ms, .. }, LookupMode::LeaseOrStale) => {
                tuple([text("stale"), bulk(value), token, ttl_reply(ttl_ms)])
            }
            _ => tuple([text("load"), token, ttl_reply(Some(lease_ms))]),
        }
    }

    /// Remaining time of another client's load lease, in milliseconds. `None`: no client is loading the key.
    #[must_use]
    pub fn lease_ttl_ms(self) -> Option<u64> {
        match self {
            Self::Stale { lease_ttl_ms: loading_ms, .. } => loading_ms,
            Self::Loading { lease_ttl_ms: left_ms } => Some(left_ms),
            Self::Value { .. } | Self::Negative { .. } | Self::Missing | Self::WrongType => None,
        }
    }
}

/// The first part of the reply while another client loads the key.
const WAIT: &str = "wait";

fn wait_reply(left_ms: u64) -> Reply<'static> {
    tuple([text(WAIT), ttl_reply(Some(left_ms))])
}

fn tuple<const N: usize>(parts: [Reply<'_>; N]) -> Reply<'_> {
    Reply::Tuple(parts.into())
}

fn text(text: &'static str) -> Reply<'static> {
    Reply::Bulk(Cow::Borrowed(text.as_bytes()))
}

fn bulk(value: LookupValue<'_>) -> Reply<'_> {
    Reply::Bulk(value.0.expand())
}

/// -1 means no expiry, as in `PTTL`.
fn ttl_reply(millis: Option<u64>) -> Reply<'static> {
    Reply::Int(millis.map_or(-1, |millis| i64::try_from(millis).unwrap_or(i64::MAX)))
}
