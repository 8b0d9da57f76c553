//! Encoding and decoding of values.
//!
//! A [`Codec`] implements one encoding: [`MessagePack`], [`Json`], [`Bincode`], [`Raw`], or your own. A
//! [`ValueFormat`] adds a header, which identifies the encoding, and compresses long values. Data in another
//! format causes an error, never a wrong value, a panic, or an allocation of the size that a corrupt length
//! field claims.
//!
//! ```
//! use scatterhoard_client::codec::ValueFormat;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Debug, PartialEq, Serialize, Deserialize)]
//! struct User {
//!     name: String,
//!     visits: u32,
//! }
//!
//! # fn main() -> Result<(), scatterhoard_client::codec::CodecError> {
//! let format = ValueFormat::<User>::default();
//! let user = User { name: "Ada".to_owned(), visits: 7 };
//! let bytes = format.encode(&user)?;
//! assert_eq!(format.decode(&bytes)?, user);
//!
//! // Data without a valid header is an error; a cache treats it as a miss.
//! assert!(format.decode(&"hello".into()).is_err());
//! # Ok(())
//! # }
//! ```
//!
//! **Stored format**: a header of one byte, then the encoded value. A compressed value starts with its
//! uncompressed length, 4 bytes in little-endian order. The bits of the header are `10zz cccc`: `zz` is 0 for
//! no compression, 1 for zstd, 2 for LZ4, and 3 is reserved; `cccc` is the [`CodecId`]. No UTF-8 text starts
//! with such a byte, so text stored by another program is never decoded as a value.
//!
//! **Values that a codec cannot restore**, such as `Some(None)` in MessagePack and JSON, or an infinite float in
//! JSON, are errors: a loaded one is not cached, and `set` fails. To detect them, the codecs for serde decode each value
//! that they encode.
//!
//! **Equal values have equal bytes** if their codec guarantees it, so the store can compare them. The
//! included codecs do, for types that always serialize their parts in the same order: a `BTreeMap` does, a
//! `HashMap` does not. An update of the library may include a compression that produces shorter bytes; the
//! next write then replaces the stored ones. For a compare-and-set, compare with the bytes that were read.

use std::fmt;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};

#[cfg(feature = "bincode")]
mod bincode;
#[cfg(feature = "compression")]
mod compression;
#[cfg(not(feature = "compression"))]
#[path = "codec/no_compression.rs"]
mod compression;
#[cfg(any(feature = "json", feature = "messagepack"))]
mod fields;
#[cfg(feature = "json")]
mod json;
#[cfg(feature = "messagepack")]
mod message_pack;
mod raw;
#[cfg(any(feature = "bincode", feature = "json", feature = "messagepack"))]
mod round_trip;

#[cfg(feature = "bincode")]
pub use bincode::Bincode;
pub use compression::Compression;
#[cfg(feature = "json")]
pub use json::Json;
#[cfg(feature = "messagepack")]
pub use message_pack::MessagePack;
pub use raw::Raw;

/// An encoding of values of one type.
///
/// ```
/// use bytes::Bytes;
/// use scatterhoard_client::codec::{Codec, CodecError, CodecId, ValueFormat};
///
/// /// Numbers as 4 bytes, big-endian.
/// struct BigEndian;
///
/// impl Codec<u32> for BigEndian {
///     fn id(&self) -> CodecId {
///         CodecId::YOURS[0]
///     }
///
///     fn encode(&self, value: &u32, into: &mut Vec<u8>) -> Result<(), CodecError> {
///         into.extend(value.to_be_bytes());
///         Ok(())
///     }
///
///     fn decode(&self, body: Bytes) -> Result<u32, CodecError> {
///         let bytes = <[u8; 4]>::try_from(&body[..]).map_err(CodecError::decode)?;
///         Ok(u32::from_be_bytes(bytes))
///     }
/// }
///
/// # fn main() -> Result<(), CodecError> {
/// let format = ValueFormat::new(BigEndian);
/// assert_eq!(&format.encode(&258)?[1..], [0, 0, 1, 2]);
/// assert_eq!(format.decode(&format.encode(&258)?)?, 258);
/// # Ok(())
/// # }
/// ```
pub trait Codec<V>: Send + Sync + 'static {
    /// Id of the codec in the header.
    fn id(&self) -> CodecId;

    /// Appends an encoded value.
    ///
    /// # Errors
    /// [`CodecError::Encode`] if the value cannot be encoded.
    fn encode(&self, value: &V, into: &mut Vec<u8>) -> Result<(), CodecError>;

    /// Decodes a value from all of these bytes. The bytes are not trusted: they may be corrupt, or from an
    /// older version of the type. The value may keep a slice of them.
    ///
    /// # Errors
    /// [`CodecError::Decode`] if the bytes are not a valid value.
    fn decode(&self, body: Bytes) -> Result<V, CodecError>;

    /// Returns true if the encoding of `value`, which was decoded from `body`, has a field that `body` lacks, at
    /// any depth. A cache with a source treats such an entry as a miss. Default: `false`.
    fn adds_fields(&self, value: &V, body: &[u8]) -> bool {
        let _ = (value, body);
        false
    }
}

/// Identifies a codec: 4 bits of the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CodecId(u8);

impl CodecId {
    /// [`MessagePack`].
    pub const MESSAGE_PACK: Self = Self(0);
    /// [`Json`].
    pub const JSON: Self = Self(1);
    /// [`Bincode`].
    pub const BINCODE: Self = Self(2);
    /// [`Raw`].
    pub const RAW: Self = Self(3);
    /// For your own codecs; all clients that share a store must use the same ids.
    pub const YOURS: [Self; 8] =
        [Self(8), Self(9), Self(10), Self(11), Self(12), Self(13), Self(14), Self(15)];

    /// The numeric id, `[0, 15]`.
    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }
}

/// Error of encoding or decoding a value.
///
/// A cache treats each decoding error as a miss: it loads and stores the value again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The bytes were not stored by this library, or by a later version of it.
    #[error("the stored value has an unknown format, or one of a later version")]
    Foreign,
    /// The bytes were stored with another codec.
    #[error("the stored value was encoded with codec {}, not {}", found.number(), expected.number())]
    OtherCodec {
        /// Codec of the stored bytes.
        found: CodecId,
        /// Codec of this format.
        expected: CodecId,
    },
    /// The value is longer than the format allows.
    #[error("a value of {bytes} bytes exceeds the maximum of {bytes_max}")]
    TooLong {
        /// Encoded length before compression.
        bytes: u64,
        /// Maximum length.
        bytes_max: u32,
    },
    /// The stored bytes cannot be decompressed.
    #[error("cannot decompress the stored value: {0}")]
    Compressed(&'static str),
    /// The codec could not encode the value.
    #[error("cannot encode the value: {0}")]
    Encode(#[source] Reason),
    /// The codec could not decode the stored bytes.
    #[error("cannot decode the stored value: {0}")]
    Decode(#[source] Reason),
}

/// Any error of a codec.
pub type Reason = Box<dyn std::error::Error + Send + Sync>;

impl CodecError {
    /// Creates an error for a value that cannot be encoded.
    pub fn encode(reason: impl Into<Reason>) -> Self {
        Self::Encode(reason.into())
    }

    /// Creates an error for stored bytes that cannot be decoded.
    pub fn decode(reason: impl Into<Reason>) -> Self {
        Self::Decode(reason.into())
    }

    /// Creates an error for stored bytes that are longer than their value.
    #[must_use]
    pub fn trailing_bytes(count: usize) -> Self {
        Self::decode(format!("{count} trailing bytes"))
    }
}

/// Storage format of a value: a header and the encoded value, compressed if it is long.
///
/// The default uses [`MessagePack`], and zstd from 2 KiB. Decoding accepts any compression, with the feature
/// `compression`; only the codec must be the same.
///
/// ```
/// use scatterhoard_client::codec::{Compression, ValueFormat, Json};
///
/// # fn main() -> Result<(), scatterhoard_client::codec::CodecError> {
/// let format = ValueFormat::new(Json).compressed(Compression::Lz4).compressed_from(100);
/// let text = "la ".repeat(1000);
/// assert!(format.encode(&text)?.len() < 100);
/// assert_eq!(ValueFormat::<String>::new(Json).decode(&format.encode(&text)?)?, text);
/// # Ok(())
/// # }
/// ```
pub struct ValueFormat<V> {
    codec: Arc<dyn Codec<V>>,
    compression: Compression,
    compressed_from: usize,
    bytes_max: u32,
}

/// Bits that mark a valid header.
const HEADER_MARK: u8 = 0b1000_0000;
const HEADER_MARK_MASK: u8 = 0b1100_0000;
const COMPRESSION_SHIFT: u32 = 4;
const COMPRESSION_MASK: u8 = 0b11;
const CODEC_MASK: u8 = 0b1111;
const HEADER_BYTES: usize = 1;
/// Size of the length field before compressed data.
const LENGTH_BYTES: usize = 4;

impl<V: 'static> ValueFormat<V> {
    /// Maximum length of a value to encode or decode, unless [`Self::bytes_max`] sets a lower one. It is also
    /// the default limit of the cluster nodes: 64 MiB.
    pub const BYTES_MAX: u32 = 64 << 20;

    /// Creates a format with this codec and default settings.
    pub fn new(codec: impl Codec<V>) -> Self {
        Self::shared(Arc::new(codec))
    }

    /// As `new`, with a shared codec.
    pub fn shared(codec: Arc<dyn Codec<V>>) -> Self {
        let compression = Compression::default();
        Self { codec, compression, compressed_from: 2048, bytes_max: Self::BYTES_MAX }
    }

    /// Compression of long values.
    #[must_use]
    pub fn compressed(self, compression: Compression) -> Self {
        Self { compression, ..self }
    }

    /// Minimum encoded length in bytes for compression. A value that does not get shorter is stored
    /// uncompressed.
    #[must_use]
    pub fn compressed_from(self, bytes: usize) -> Self {
        Self { compressed_from: bytes, ..self }
    }

    /// Maximum length of a value in bytes before compression; at most [`Self::BYTES_MAX`].
    #[must_use]
    pub fn bytes_max(self, bytes: u32) -> Self {
        Self { bytes_max: bytes.min(Self::BYTES_MAX), ..self }
    }

    /// Encodes a value for storage.
    ///
    /// # Errors
    /// [`CodecError::Encode`] and [`CodecError::TooLong`].
    pub fn encode(&self, value: &V) -> Result<Bytes, CodecError> {
        let mut encoded = vec![self.header(Compression::None)];
        self.codec.encode(value, &mut encoded)?;
        let body = &encoded[HEADER_BYTES..];
        let length = self.length(body.len() as u64)?;
        if body.len() < self.compressed_from {
            return Ok(encoded.into());
        }
        let mut with_header = BytesMut::new();
        with_header.put_u8(self.header(self.compression));
        with_header.put_u32_le(length);
        match self.compression.compress(body) {
            Some(compressed) if with_header.len() + compressed.len() < encoded.len() => {
                with_header.extend_from_slice(&compressed);
                Ok(with_header.freeze())
            }
            Some(_) | None => Ok(encoded.into()),
        }
    }

    /// Decodes a stored value.
    ///
    /// # Errors
    /// See [`CodecError`].
    pub fn decode(&self, stored: &Bytes) -> Result<V, CodecError> {
        self.codec.decode(self.body(stored)?)
    }

    pub(crate) fn codec(&self) -> &dyn Codec<V> {
        &*self.codec
    }

    /// Returns the input of the codec: without the header, and decompressed.
    pub(crate) fn body(&self, stored: &Bytes) -> Result<Bytes, CodecError> {
        let (compression, codec) = parse(stored)?;
        let expected = self.codec.id();
        if codec != expected {
            return Err(CodecError::OtherCodec { found: codec, expected });
        }
        let body = stored.slice(HEADER_BYTES..);
        Ok(if compression == Compression::None {
            self.length(body.len() as u64)?;
            body
        } else {
            let (length, compressed) = body
                .split_first_chunk::<LENGTH_BYTES>()
                .ok_or(CodecError::Compressed("truncated data"))?;
            let length = self.length(u64::from(u32::from_le_bytes(*length)))?;
            compression.decompress(compressed, length as usize)?.into()
        })
    }

    fn header(&self, compression: Compression) -> u8 {
        HEADER_MARK | compression.number() << COMPRESSION_SHIFT | self.codec.id().0
    }

    fn length(&self, bytes: u64) -> Result<u32, CodecError> {
        let bytes_max = self.bytes_max;
        let fits = u32::try_from(bytes).ok().filter(|&bytes| bytes <= bytes_max);
        fits.ok_or(CodecError::TooLong { bytes, bytes_max })
    }
}

#[cfg(feature = "messagepack")]
impl<V: serde::Serialize + serde::de::DeserializeOwned + 'static> Default for ValueFormat<V> {
    fn default() -> Self {
        Self::new(MessagePack)
    }
}

impl<V> Clone for ValueFormat<V> {
    fn clone(&self) -> Self {
        Self { codec: Arc::clone(&self.codec), ..*self }
    }
}

impl<V: 'static> fmt::Debug for ValueFormat<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueFormat")
            .field("codec", &self.codec.id())
            .field("compression", &self.compression)
            .field("compressed_from", &self.compressed_from)
            .field("bytes_max", &self.bytes_max)
            .finish()
    }
}

fn parse(stored: &[u8]) -> Result<(Compression, CodecId), CodecError> {
    let header = *stored.first().ok_or(CodecError::Foreign)?;
    if header & HEADER_MARK_MASK != HEADER_MARK {
        return Err(CodecError::Foreign);
    }
    let compression = Compression::from_number(header >> COMPRESSION_SHIFT & COMPRESSION_MASK)?;
    Ok((compression, CodecId(header & CODEC_MASK)))
}
