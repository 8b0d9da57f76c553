//! Ids as numbers, values of columns, keys of caches, and texts.

use std::str::FromStr;

use super::Id;

/// The text or number is not an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidId {
    /// The text does not start with the expected prefix and `_`.
    #[error("the id does not start with the expected prefix")]
    Prefix,
    /// It is not a decimal number from 0 to 2^63 − 1.
    #[error("an id is a number from 0 to 9223372036854775807")]
    Number,
}

impl Id {
    /// The id as a text with a prefix. The number has 19 digits, so texts are ordered like their ids.
    ///
    /// ```
    /// use scatterhoard_client::ids::Id;
    ///
    /// let id = Id::try_from(394_718_221_504_020_480_i64)?;
    /// assert_eq!(id.with_prefix("feed"), "feed_0394718221504020480");
    /// assert_eq!(Id::from_prefixed("feed_0394718221504020480", "feed"), Ok(id));
    /// # Ok::<(), scatterhoard_client::ids::InvalidId>(())
    /// ```
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> String {
        format!("{prefix}_{:019}", self.bits())
    }

    /// Parses a text of [`Self::with_prefix`].
    ///
    /// # Errors
    /// The text has another prefix, or no id after it.
    pub fn from_prefixed(text: &str, prefix: &str) -> Result<Self, InvalidId> {
        let number = text.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('_'));
        number.ok_or(InvalidId::Prefix)?.parse()
    }
}

impl FromStr for Id {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let digits = Some(text).filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        digits.and_then(|digits| Self::from_bits(digits.parse().ok()?)).ok_or(InvalidId::Number)
    }
}

impl TryFrom<i64> for Id {
    type Error = InvalidId;

    fn try_from(number: i64) -> Result<Self, InvalidId> {
        Self::from_bits(number.cast_unsigned()).ok_or(InvalidId::Number)
    }
}

impl From<Id> for i64 {
    fn from(id: Id) -> Self {
        id.signed()
    }
}

impl From<Id> for u64 {
    fn from(id: Id) -> Self {
        id.bits()
    }
}

#[cfg(feature = "pending")]
impl From<Id> for scatterhoard_pending::Value {
    fn from(id: Id) -> Self {
        Self::Int(id.signed())
    }
}

/// The same key as its number.
#[cfg(feature = "cache")]
impl crate::cache::Key for Id {
    fn write(&self, name: &mut Vec<u8>) {
        self.bits().write(name);
    }
}
