//! Size of a reply, without encoding it.

use crate::Reply;

/// Maximum encoded size of a value's header and line end, or of a number.
const HEADER_BYTES_MAX: usize = 32;

/// Maximum length of a floating-point number as text.
const DOUBLE_BYTES_MAX: usize = 32;

/// Upper bound of the encoded size, in bytes.
#[must_use]
pub fn reply_bytes(reply: &Reply<'_>) -> usize {
    match reply {
        Reply::Ok
        | Reply::Nil
        | Reply::NilArray
        | Reply::Int(_)
        | Reply::Status(_)
        | Reply::Bool(_) => HEADER_BYTES_MAX,
        Reply::Double(_) | Reply::DoubleText(_) | Reply::Degrees(_) => {
            HEADER_BYTES_MAX + DOUBLE_BYTES_MAX
        }
        Reply::Bulk(value) => HEADER_BYTES_MAX + value.len(),
        Reply::Map(fields) | Reply::BulkMap(fields) => {
            let bytes = fields.iter().map(|(name, value)| name.len() + reply_bytes(value));
            HEADER_BYTES_MAX * (1 + fields.len()) + bytes.fold(0, usize::saturating_add)
        }
        Reply::Array(items)
        | Reply::Tuple(items)
        | Reply::Set(items)
        | Reply::Entries(items)
        | Reply::Pairs(items)
        | Reply::ByKey(items) => {
            HEADER_BYTES_MAX + items.iter().map(reply_bytes).fold(0, usize::saturating_add)
        }
        Reply::Error(error) => HEADER_BYTES_MAX + error.to_string().len(),
        Reply::ErrorText(text) => HEADER_BYTES_MAX + text.len(),
    }
}
