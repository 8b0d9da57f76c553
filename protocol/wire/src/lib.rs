//! Encoding of messages between nodes. Frequent ones use [`field`]. Rare ones and cluster metadata use the
//! functions of this module: a version byte, then bincode.
//!
//! For any input, decoding returns a valid value or an error, and does not allocate much more than the input
//! or [`ENCODED_BYTES_MAX`]. Not for the request path.
//!
//! # Changing a message
//!
//! bincode writes the fields of a type in their order and without names, and the variants of an enum by their
//! number. So the form that a release has sent never changes: nodes of that release may be members, or join later.
//! Tests compare the bytes of each type with recorded ones.
//!
//! Add a variant at the end of an enum, or a new type. Send it only if the active cluster version allows it
//! (`ring/src/version.rs`), and decode all forms at any time.

pub mod field;

use serde::{Deserialize, Serialize};

/// Maximum length of an encoded value. The largest map, 450 members and 1024 partitions of 7 replicas, needs
/// less than 1 MiB, and as much for function libraries.
pub const ENCODED_BYTES_MAX: usize = 16 << 20;

/// A type that is encoded on its own, and not only as a part of others.
pub trait Versioned {
    /// Version of the encoding. Nodes reject all others.
    const VERSION: u8 = 1;
}

/// Reason why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Longer than any valid encoded value.
    #[error("{0} bytes exceed the limit")]
    TooLong(usize),
    /// Encoded in another version; `found` is `None` if the input is empty.
    #[error("unsupported version {found:?}, expected {expected}")]
    Version {
        /// Version of the input.
        found: Option<u8>,
        /// Version of this node.
        expected: u8,
    },
    /// Does not match the format of this version, or is not a valid value.
    #[error("{0}")]
    Malformed(String),
}

/// Encodes a value. Equal values have equal bytes.
///
/// # Panics
/// If serialization fails. Derived implementations of `Serialize` do not fail.
#[must_use]
pub fn encode<T: Versioned + Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![T::VERSION];
    bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard())
        .expect("writing to memory cannot fail");
    bytes
}

/// Decodes a value.
///
/// # Errors
/// The bytes have another version, or are not a valid value.
pub fn decode<'a, T: Versioned + Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    decode_up_to::<T, ENCODED_BYTES_MAX>(bytes)
}

/// Decodes a value of up to `BYTES_MAX` bytes.
///
/// An owned text or byte string is allocated before its length is compared with that of the input. So `T`
/// must borrow them if `BYTES_MAX` is large.
///
/// # Errors
/// As [`decode`].
pub fn decode_up_to<'a, T: Versioned + Deserialize<'a>, const BYTES_MAX: usize>(
    bytes: &'a [u8],
) -> Result<T, DecodeError> {
    if bytes.len() > BYTES_MAX {
        return Err(DecodeError::TooLong(bytes.len()));
    }
    let body = match bytes.split_first() {
        Some((&version, body)) if version == T::VERSION => body,
        other => {
            let found = other.map(|(&version, _)| version);
            return Err(DecodeError::Version { found, expected: T::VERSION });
        }
    };
    let config = bincode::config::standard().with_limit::<BYTES_MAX>();
    match bincode::serde::borrow_decode_from_slice(body, config) {
        Ok((value, read)) if read == body.len() => Ok(value),
        Ok(_) => Err(DecodeError::Malformed("trailing bytes".to_owned())),
        Err(bincode::error::DecodeError::OtherString(text)) => Err(DecodeError::Malformed(text)),
        Err(error) => Err(DecodeError::Malformed(error.to_string())),
    }
}

/// Encodes a socket address for `#[serde(with = "…")]`. serde's own encoding loses the scope of an IPv6
/// address.
pub mod socket_addr {
    use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    enum EncodedAddr {
        V4 { ip: u32, port: u16 },
        V6 { ip: u128, port: u16, flow: u32, scope: u32 },
    }

    /// Serializes an address.
    ///
    /// # Errors
    /// Those of the serializer.
    pub fn serialize<S: Serializer>(addr: &SocketAddr, serializer: S) -> Result<S::Ok, S::Error> {
        let encoded = match addr {
            SocketAddr::V4(v4) => EncodedAddr::V4 { ip: v4.ip().to_bits(), port: v4.port() },
            SocketAddr::V6(v6) => EncodedAddr::V6 {
                ip: v6.ip().to_bits(),
                port: v6.port(),
                flow: v6.flowinfo(),
                scope: v6.scope_id(),
            },
        };
        encoded.serialize(serializer)
    }

    /// Deserializes an address.
    ///
    /// # Errors
    /// Those of the deserializer.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
        Ok(match EncodedAddr::deserialize(deserializer)? {
            EncodedAddr::V4 { ip, port } => SocketAddrV4::new(Ipv4Addr::from_bits(ip), port).into(),
            EncodedAddr::V6 { ip, port, flow, scope } => {
                SocketAddrV6::new(Ipv6Addr::from_bits(ip), port, flow, scope).into()
            }
        })
    }
}
