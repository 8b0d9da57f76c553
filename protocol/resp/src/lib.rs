//! Redis protocol: an incremental decoder with limits, and an encoder, for RESP2 and RESP3.
//!
//! [`Decoder`] decodes a client's [`Request`]s without copying them, [`Encoder`] encodes replies, and
//! [`ReplyDecoder`] decodes replies. This crate does not interpret commands, and has no sockets, clocks or
//! read buffers. Redis, "Redis serialization protocol specification".
//!
//! Invariants:
//!
//! * The decoded result does not depend on how the bytes are split into reads.
//! * Each byte is examined a bounded number of times.
//! * Memory is allocated in proportion to the received bytes, not to the lengths in headers.
//! * No input causes a panic.
//!
//! ```
//! use scatterhoard_resp::{Decoded, Decoder, Encoder, Limits, Protocol};
//!
//! let received = b"*2\r\n$4\r\nECHO\r\n$2\r\nhi\r\nPING\r\n*2\r\n$4\r\nEC";
//! let mut decoder = Decoder::new(Limits::DEFAULT);
//! let (mut start, mut out) = (0, Vec::new());
//! let bytes_needed = loop {
//!     match decoder.decode(&received[start..])? {
//!         Decoded::Request(request) => {
//!             let mut encoder = Encoder::new(&mut out, Protocol::Resp2);
//!             match &request.args()[0] {
//!                 b"ECHO" => encoder.bulk(&request.args()[1]),
//!                 _ => encoder.simple("PONG"),
//!             }
//!             start += request.bytes_consumed();
//!         }
//!         Decoded::Incomplete { bytes_consumed, bytes_needed } => {
//!             start += bytes_consumed;
//!             break bytes_needed;
//!         }
//!     }
//! };
//! assert_eq!(out, b"$2\r\nhi\r\n+PONG\r\n");
//! assert_eq!(&received[start..], b"*2\r\n$4\r\nEC");
//! assert_eq!(bytes_needed, 4, "the rest of ECHO and its line end");
//! # Ok::<(), scatterhoard_resp::ProtocolError>(())
//! ```

mod args;
mod decoder;
mod encoder;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod inline;
mod length;
mod limits;
mod number;
mod reply;
mod value;

pub use args::{Args, ArgsIter, OwnedArgs};
pub use decoder::{Decoded, Decoder, ProtocolError, Request, peek_words};
pub use encoder::{Double, Encoder, Protocol};
pub use length::reply_length;
pub use limits::{AuthState, Limits, ReplyLimits};
pub use reply::{ReplyDecoder, ReplyError};
pub use value::Value;
