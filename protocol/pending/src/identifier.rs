//! Names of tables and columns.

use std::borrow::Cow;
use std::fmt;

/// Maximum length of a name, in bytes: the limit of PostgreSQL, which truncates longer names.
pub const IDENTIFIER_BYTES_MAX: usize = 63;

/// Name of a column: ASCII letters, digits and `_`, not starting with a digit, up to [`IDENTIFIER_BYTES_MAX`] bytes.
/// Upper and lower case are distinguished, because names are quoted in SQL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identifier<'a>(Cow<'a, str>);

/// The name breaks the rules of [`Identifier`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a name must have 1 to 63 ASCII letters, digits or underscores, and must not start with a digit"
)]
pub struct InvalidIdentifier;

impl<'a> Identifier<'a> {
    /// Checks a name.
    ///
    /// # Errors
    /// The name breaks the rules.
    pub fn new(name: impl Into<Cow<'a, str>>) -> Result<Self, InvalidIdentifier> {
        let name = name.into();
        if is_identifier(name.as_bytes()) { Ok(Self(name)) } else { Err(InvalidIdentifier) }
    }

    /// The name, without quotes.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The same name, borrowed: for operations, without copying it.
    #[must_use]
    pub fn borrowed(&self) -> Identifier<'_> {
        Identifier(Cow::Borrowed(&self.0))
    }

    /// The same name, independent of the text that it was borrowed from.
    #[must_use]
    pub fn into_owned(self) -> Identifier<'static> {
        Identifier(Cow::Owned(self.0.into_owned()))
    }
}

impl fmt::Display for Identifier<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

pub(crate) fn is_identifier(name: &[u8]) -> bool {
    let is_valid = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let starts_valid = name.first().is_some_and(|first| !first.is_ascii_digit());
    starts_valid && name.len() <= IDENTIFIER_BYTES_MAX && name.iter().all(is_valid)
}

/// A table is `name` or `schema.name`.
pub(crate) fn is_table(name: &[u8]) -> bool {
    match name.iter().position(|&byte| byte == b'.') {
        Some(dot) => is_identifier(&name[..dot]) && is_identifier(&name[dot + 1..]),
        None => is_identifier(name),
    }
}
