//! A decoded reply.

use crate::{ReplyDecoder, ReplyError, ReplyLimits};

/// A reply in RESP2 or RESP3.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A status such as `OK`. Invalid UTF-8 is replaced.
    Simple(String),
    /// An error with its code, without the `-`. Invalid UTF-8 is replaced.
    Error(String),
    /// An integer.
    Integer(i64),
    /// A binary string.
    Bulk(Vec<u8>),
    /// A null. In RESP2, the null string or the null array.
    Null,
    /// An array.
    Array(Vec<Value>),
    /// Pairs of a key and a value, in the order received.
    Map(Vec<(Value, Value)>),
    /// A set. The values should be distinct.
    Set(Vec<Value>),
    /// A push message, which is not a reply.
    Push(Vec<Value>),
    /// A floating-point number.
    Double(f64),
    /// A boolean.
    Boolean(bool),
    /// An integer of any size: an optional `-` and digits.
    BigNumber(String),
    /// Text to show to users.
    Verbatim {
        /// `txt`, or `mkd` for Markdown.
        format: [u8; 3],
        /// The text, in any encoding.
        text: Vec<u8>,
    },
}

impl Value {
    /// Decodes the reply at the start of the buffer. Returns it with its length, or `None` if it is
    /// incomplete.
    ///
    /// Each call starts at the first byte. For large replies in many reads, [`ReplyDecoder`] avoids the
    /// repeated work.
    ///
    /// # Errors
    /// The stream is unusable, because the start of the next reply is unknown.
    pub fn decode(buffer: &[u8], limits: ReplyLimits) -> Result<Option<(Self, usize)>, ReplyError> {
        ReplyDecoder::new(limits).decode(buffer)
    }
}

const _: () = assert!(size_of::<Value>() <= 40, "the size stated in ReplyLimits");
