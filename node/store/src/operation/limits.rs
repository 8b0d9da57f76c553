//! Limits on the elements that one operation processes.
//!
//! Those of a write are a part of its effect, so they come from its log entry.

use crate::OpError;

/// Elements that an operation of [`Limits::First`] combines or removes one by one. The text of
/// [`OpError::TooManyElements`] has this number.
pub(crate) const FIRST_ELEMENTS_MAX: usize = 1_000_000;

/// The same with [`Limits::Raised`]: about a minute of work. A request can name a large collection a million times. The
/// text of [`OpError::TooMuchWork`] has this number.
const CHANGED_ELEMENTS_MAX: usize = 50_000_000;

/// Maximum encoded size of a reply with many elements. It fits into the memory for the replies of all clients.
pub const LONG_REPLY_BYTES_MAX: usize = 768 << 20;

/// To compare an element takes about this many times less than to return or combine it.
const EXAMINED_PER_ELEMENT: usize = 8;

/// The expansion of this many bytes takes as long as an element.
const EXPANDED_BYTES_PER_ELEMENT: usize = 200;

/// The limits of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limits {
    /// Those of [`EntryVersion::V1`](crate::EntryVersion::V1), for nodes that apply every entry on their event loop.
    First,
    Raised,
    /// A read that ends with [`OpError::Interrupted`] before it processes more elements.
    Attempt {
        elements_max: usize,
    },
}

impl Limits {
    /// Checks the number of elements that an operation combines, or removes one by one.
    pub(crate) fn check_changed(self, count: usize) -> Result<(), OpError> {
        let error = match self {
            _ if count <= self.changed_max() => return Ok(()),
            Self::First => OpError::TooManyElements,
            Self::Raised => OpError::TooMuchWork,
            Self::Attempt { .. } => OpError::Interrupted,
        };
        Err(error)
    }

    pub(crate) const fn changed_max(self) -> usize {
        match self {
            Self::First => FIRST_ELEMENTS_MAX,
            Self::Raised => CHANGED_ELEMENTS_MAX,
            Self::Attempt { elements_max } => elements_max,
        }
    }

    /// Checks the number of elements that a read looks up or returns.
    pub(crate) fn check_read(self, count: usize) -> Result<(), OpError> {
        match self {
            Self::Attempt { elements_max } if count > elements_max => Err(OpError::Interrupted),
            Self::Attempt { .. } | Self::First | Self::Raised => Ok(()),
        }
    }

    /// Checks the plain size of the compressed strings of a reply, before they are expanded, or its other strings are copied for
    /// another thread.
    pub(crate) fn check_expanded(self, bytes: usize, other_bytes: usize) -> Result<(), OpError> {
        if bytes + other_bytes > LONG_REPLY_BYTES_MAX {
            return Err(OpError::ReplyTooLarge);
        }
        self.check_read(bytes / EXPANDED_BYTES_PER_ELEMENT)
    }

    /// Checks the number of elements that a read may compare.
    pub(crate) fn check_examined(self, count: usize) -> Result<(), OpError> {
        self.check_read(count / EXAMINED_PER_ELEMENT)
    }
}
