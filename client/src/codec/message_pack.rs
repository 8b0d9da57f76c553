//! MessagePack.

use std::any::Any;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer as _};

use super::fields::Fields;
use super::{Codec, CodecError, CodecId, round_trip};

/// [MessagePack](https://msgpack.org) with field names: you can add fields that have a default, and remove
/// fields, while values of the older type are still stored.
///
/// A `Vec<u8>` is stored as bytes. Inside other types serde treats it as a list of numbers, with one or two
/// bytes each, unless the field uses the crate `serde_bytes`.
///
/// In flattened fields, and in untagged or internally tagged enums, serde expects the human-readable form of
/// types such as `IpAddr`. A value is written in that form if only that form restores it.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessagePack;

/// Maximum nesting depth of a value, as in JSON: each level uses stack space.
const DEPTH_MAX: usize = 128;

impl<V: Serialize + DeserializeOwned + 'static> Codec<V> for MessagePack {
    fn id(&self) -> CodecId {
        CodecId::MESSAGE_PACK
    }

    fn encode(&self, value: &V, into: &mut Vec<u8>) -> Result<(), CodecError> {
        // Serde treats a vector of bytes as a list of numbers, with up to two bytes each.
        if let Some(bytes) = (value as &dyn Any).downcast_ref::<Vec<u8>>() {
            let mut serializer = rmp_serde::Serializer::new(into);
            return serializer.serialize_bytes(bytes).map_err(CodecError::encode);
        }
        let start = into.len();
        rmp_serde::encode::write_named(into, value).map_err(CodecError::encode)?;
        let restores = |body: &[u8]| round_trip::is_restored(value, decode(body));
        if !restores(&into[start..]) {
            let body = human_readable(value).filter(|body| restores(body));
            into.truncate(start);
            into.extend(body.ok_or_else(|| round_trip::not_restored::<V>("MessagePack"))?);
        }
        Ok(())
    }

    fn decode(&self, body: Bytes) -> Result<V, CodecError> {
        decode(&body)
    }

    fn adds_fields(&self, value: &V, body: &[u8]) -> bool {
        let adds = |new: Vec<u8>| Fields::are_added(body, &new, |it| decode(it).ok());
        // The entry may have either form.
        !(value as &dyn Any).is::<Vec<u8>>()
            && rmp_serde::to_vec_named(value).is_ok_and(adds)
            && human_readable(value).is_none_or(adds)
    }
}

fn human_readable(value: &impl Serialize) -> Option<Vec<u8>> {
    let mut writer = rmp_serde::Serializer::new(Vec::new()).with_struct_map().with_human_readable();
    value.serialize(&mut writer).ok()?;
    Some(writer.into_inner())
}

fn decode<V: DeserializeOwned>(mut rest: &[u8]) -> Result<V, CodecError> {
    let mut reader = rmp_serde::Deserializer::new(&mut rest);
    reader.set_max_depth(DEPTH_MAX);
    let value = V::deserialize(&mut reader).map_err(CodecError::decode)?;
    if rest.is_empty() { Ok(value) } else { Err(CodecError::trailing_bytes(rest.len())) }
}
