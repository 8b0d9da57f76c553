//! JSON.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fields::Fields;
use super::{Codec, CodecError, CodecId, round_trip};

/// JSON, for values that are also read by people or by other languages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json;

impl<V: Serialize + DeserializeOwned> Codec<V> for Json {
    fn id(&self) -> CodecId {
        CodecId::JSON
    }

    fn encode(&self, value: &V, into: &mut Vec<u8>) -> Result<(), CodecError> {
        let start = into.len();
        serde_json::to_writer(&mut *into, value).map_err(CodecError::encode)?;
        if !round_trip::is_restored(value, serde_json::from_slice(&into[start..])) {
            return Err(round_trip::not_restored::<V>("JSON"));
        }
        Ok(())
    }

    fn decode(&self, body: Bytes) -> Result<V, CodecError> {
        serde_json::from_slice(&body).map_err(CodecError::decode)
    }

    fn adds_fields(&self, value: &V, body: &[u8]) -> bool {
        serde_json::to_vec(value)
            .is_ok_and(|new| Fields::are_added(body, &new, |it| serde_json::from_slice(it).ok()))
    }
}
