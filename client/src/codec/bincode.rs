//! bincode.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Codec, CodecError, CodecId, ValueFormat, round_trip};

/// bincode 2 in its standard configuration: short and fast, without names and types. After any change of the
/// type, stored bytes may decode to a wrong value; use another key prefix then.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bincode;

/// Maximum allocation for data with a length field: the maximum length of a value.
const ALLOCATED_BYTES_MAX: usize = ValueFormat::<()>::BYTES_MAX as usize;

impl<V: Serialize + DeserializeOwned> Codec<V> for Bincode {
    fn id(&self) -> CodecId {
        CodecId::BINCODE
    }

    fn encode(&self, value: &V, into: &mut Vec<u8>) -> Result<(), CodecError> {
        let config = bincode::config::standard();
        let start = into.len();
        bincode::serde::encode_into_std_write(value, into, config).map_err(CodecError::encode)?;
        if !round_trip::is_restored(value, self.decode(Bytes::copy_from_slice(&into[start..]))) {
            return Err(round_trip::not_restored::<V>("bincode"));
        }
        Ok(())
    }

    fn decode(&self, body: Bytes) -> Result<V, CodecError> {
        let config = bincode::config::standard().with_limit::<ALLOCATED_BYTES_MAX>();
        let decoded = bincode::serde::decode_from_slice(&body, config);
        let (value, read_bytes) = decoded.map_err(CodecError::decode)?;
        match body.len() - read_bytes {
            0 => Ok(value),
            rest_bytes => Err(CodecError::trailing_bytes(rest_bytes)),
        }
    }
}
