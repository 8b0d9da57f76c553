//! Appends large replies to the output of a client, without blocking the event loop.

use bytes::Bytes;
use scatterhoard_command::encode_reply;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::{Reply, reply_bytes};

use crate::partition::long_work::off_loop;

/// Replies up to this size are encoded or copied on the event loop.
pub(crate) const INLINE_BYTES_MAX: usize = 2 << 20;

/// Room in the buffer of a large reply for those around it. To grow the buffer would copy it.
pub(crate) const SPARE_BYTES: usize = 4 << 20;

/// Appends an encoded reply.
pub(crate) async fn append(out: &mut Vec<u8>, reply: Bytes) {
    if reply.len() <= INLINE_BYTES_MAX {
        return out.extend_from_slice(&reply);
    }
    let mut earlier = std::mem::take(out);
    *out = off_loop(move || {
        if reply.is_unique() && earlier.len() <= INLINE_BYTES_MAX {
            // The reply stays in its own buffer.
            let mut buffer = Vec::from(reply);
            buffer.reserve_exact(earlier.len() + SPARE_BYTES / 4);
            buffer.splice(0..0, earlier);
            return buffer;
        }
        earlier.reserve_exact(reply.len() + SPARE_BYTES);
        earlier.extend_from_slice(&reply);
        earlier
    })
    .await;
}

/// Encodes and appends a reply of at most `bytes`, on a thread that may block.
pub(crate) fn encode_now(
    out: &mut Vec<u8>,
    protocol: Protocol,
    (reply, bytes): (&Reply<'_>, usize),
) {
    let spare_bytes = if bytes > INLINE_BYTES_MAX { SPARE_BYTES } else { 0 };
    out.reserve_exact(bytes + spare_bytes);
    encode_reply(&mut Encoder::new(out, protocol), reply);
    // The budget of the clients counts capacities.
    out.shrink_to(out.len() + spare_bytes);
}

/// Encodes and appends a reply.
pub(crate) async fn encode(out: &mut Vec<u8>, protocol: Protocol, reply: Reply<'static>) {
    let bytes = reply_bytes(&reply);
    // A string is only copied.
    if bytes <= INLINE_BYTES_MAX || matches!(reply, Reply::Bulk(_)) {
        return encode_reply(&mut Encoder::new(out, protocol), &reply);
    }
    let mut buffer = std::mem::take(out);
    *out = off_loop(move || {
        encode_now(&mut buffer, protocol, (&reply, bytes));
        buffer
    })
    .await;
}
