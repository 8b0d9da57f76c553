//! Comparison of the fields of two encodings, in a self-describing format.

use std::collections::HashMap;
use std::fmt;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::round_trip::hash;

/// Number of fields by the hash of their path. Paths have no positions in lists, because sets have no order.
#[derive(Default)]
pub(super) struct Fields(HashMap<u64, usize>);

impl Fields {
    /// Returns true if `new` has a field that `old` lacks.
    pub(super) fn are_added(old: &[u8], new: &[u8], parse: fn(&[u8]) -> Option<Self>) -> bool {
        old != new
            && parse(old).zip(parse(new)).is_some_and(|(old, new)| {
                new.0.iter().any(|(path, count)| old.0.get(path) < Some(count))
            })
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut fields = Self::default();
        Walk { fields: &mut fields, path: 0 }.deserialize(deserializer)?;
        Ok(fields)
    }
}

/// Counts the fields below a path. Its result names the visited value as a key; all compound keys have one name.
struct Walk<'a> {
    fields: &'a mut Fields,
    path: u64,
}

impl Walk<'_> {
    fn below(&mut self, name: u64) -> Walk<'_> {
        Walk { path: hash((self.path, name)), fields: self.fields }
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = u64;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<u64, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<u64, E> {
        Ok(hash(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<u64, E> {
        Ok(hash(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<u64, E> {
        Ok(hash(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<u64, E> {
        Ok(hash(value.to_bits()))
    }

    fn visit_str<E>(self, value: &str) -> Result<u64, E> {
        Ok(hash(value))
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<u64, E> {
        Ok(hash(value))
    }

    fn visit_unit<E>(self) -> Result<u64, E> {
        Ok(0)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<u64, D::Error> {
        self.deserialize(inner)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<u64, A::Error> {
        while list.next_element_seed(self.below(0))?.is_some() {}
        Ok(0)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<u64, A::Error> {
        while let Some(name) = map.next_key_seed(self.below(0))? {
            let field = self.below(name);
            *field.fields.0.entry(field.path).or_default() += 1;
            map.next_value_seed(field)?;
        }
        Ok(0)
    }
}
