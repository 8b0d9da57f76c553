//! The keys of one database that the nodes return: a random sample, and the largest ones.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use anyhow::Context as _;
use scatterhoard_command::KeyspaceCommand;
use scatterhoard_resp::Value;
use scatterhoard_store::TABLE_BYTES_PER_ENTRY;

use crate::remote::databases::{DatabaseName, Databases};

/// At least this many of the largest keys count with their exact size. A sample would miss them, or count each many times.
const LARGEST_COUNT_MIN: usize = 100;

/// `HOARD.SAMPLE` returns at most this many bytes of a key.
const SAMPLED_KEY_BYTES: usize = 128;

const UNSUPPORTED: &str = "unsupported reply: the node has another version";

#[derive(Default)]
pub(super) struct Contents {
    pub(super) keys_count: u64,
    /// The keys among which the largest ones were searched.
    pub(super) examined_count: u64,
    /// With their memory, in descending order.
    pub(super) largest: Vec<(Vec<u8>, u64)>,
    pub(super) observations: Vec<Observation>,
}

/// A key that stands for some keys of its database.
#[derive(Clone, Debug)]
pub(super) struct Observation {
    pub(super) key: Vec<u8>,
    pub(super) memory_bytes: u64,
    /// `None` for one of the largest keys.
    pub(super) has_ttl: Option<bool>,
    /// The number of keys for which it stands.
    pub(super) weight: f64,
    /// The size of the random sample that has it. `None`: it did not depend on chance.
    pub(super) draws_count: Option<usize>,
}

impl Contents {
    pub(super) fn query(
        databases: &mut Databases,
        name: DatabaseName,
        largest_count: usize,
    ) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        let count = KeyspaceCommand::SAMPLE_COUNT_MAX.to_string();
        for reply in databases.call_all(name, &[b"HOARD.SAMPLE", count.as_bytes()])? {
            contents.add_sample(&reply).context(UNSUPPORTED)?;
        }
        let count = largest_count.max(LARGEST_COUNT_MIN).to_string();
        for reply in databases.call_all(name, &[b"HOARD.TOPKEYS", count.as_bytes()])? {
            contents.add_largest(&reply).context(UNSUPPORTED)?;
        }
        contents.largest.sort_by_key(|&(_, bytes)| Reverse(bytes));
        contents.count_largest_exactly();
        Ok(contents)
    }

    fn add_sample(&mut self, reply: &Value) -> Option<()> {
        let keys_count = number(field(reply, "keys")?)?;
        let Value::Array(keys) = field(reply, "sample")? else { return None };
        let draws_count = (number(field(reply, "complete")?)? == 0).then_some(keys.len());
        let weight = draws_count.map_or(1.0, |count| keys_count as f64 / count as f64);
        self.keys_count += keys_count;
        for item in keys {
            let Value::Array(parts) = item else { return None };
            let [Value::Bulk(key), bytes, has_ttl] = &parts[..] else { return None };
            self.observations.push(Observation {
                key: key.clone(),
                memory_bytes: memory(bytes)?,
                has_ttl: Some(number(has_ttl)? == 1),
                weight,
                draws_count,
            });
        }
        Some(())
    }

    fn add_largest(&mut self, reply: &Value) -> Option<()> {
        self.examined_count += number(field(reply, "examined-keys")?)?;
        let Value::Array(keys) = field(reply, "largest")? else { return None };
        for item in keys {
            let Value::Bulk(key) = field(item, "key")? else { return None };
            self.largest.push((key.clone(), memory(field(item, "memory-bytes")?)?));
        }
        Some(())
    }

    /// Replaces the largest keys in a random sample by their list. Those as small as its last one may be more than it has.
    fn count_largest_exactly(&mut self) {
        if self.observations.iter().all(|it| it.draws_count.is_none()) {
            return;
        }
        let bytes_min = self.largest.last().map_or(0, |&(_, bytes)| bytes);
        let listed = self.largest.iter().filter(|&&(_, bytes)| bytes > bytes_min);
        let listed = listed.map(|(key, bytes)| (&key[..key.len().min(SAMPLED_KEY_BYTES)], *bytes));
        let names = BTreeSet::from_iter(listed.clone().map(|(key, _)| key));
        self.observations.retain(|it| it.memory_bytes <= bytes_min || !names.contains(&it.key[..]));
        self.observations.extend(listed.map(|(key, memory_bytes)| Observation {
            key: key.to_vec(),
            memory_bytes,
            has_ttl: None,
            weight: 1.0,
            draws_count: None,
        }));
    }
}

/// A field of a map, which RESP2 sends as an array.
fn field<'v>(reply: &'v Value, name: &str) -> Option<&'v Value> {
    let has_name = |key: &Value| matches!(key, Value::Bulk(key) if key == name.as_bytes());
    match reply {
        Value::Map(fields) => fields.iter().find(|it| has_name(&it.0)).map(|it| &it.1),
        Value::Array(items) => items.chunks(2).find(|it| has_name(&it[0]))?.get(1),
        _ => None,
    }
}

/// The memory of a key as in `MEMORY USAGE`, which includes its place in the table.
fn memory(value: &Value) -> Option<u64> {
    Some(number(value)? + TABLE_BYTES_PER_ENTRY as u64)
}

fn number(value: &Value) -> Option<u64> {
    if let Value::Integer(number) = value { u64::try_from(*number).ok() } else { None }
}
