//! Digests of keys, which do not depend on the encoding of a value or on the way in which it was read.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use scatterhoard_import::{Payload, Problem};
use xxhash_rust::xxh3::Xxh3Default;

use crate::data::transfer::destination::{Destination, PutPart};
use crate::data::transfer::failure::KeyFailure;
use crate::data::transfer::parts;
use crate::data::transfer::record::{Content, Part, Record, StreamState};

pub(super) struct Digest {
    pub(super) kind: &'static str,
    pub(super) value: u128,
    pub(super) deadline_ms: Option<u64>,
}

/// The digests of the keys of one side.
pub(super) struct Digests {
    pub(super) by_key: HashMap<Vec<u8>, Digest>,
    /// Keys and fields that expire up to this time count as missing.
    horizon_ms: u64,
}

impl Digests {
    pub(super) fn new(horizon_ms: u64) -> Self {
        Self { by_key: HashMap::new(), horizon_ms }
    }

    fn begin(&self) -> Elements {
        Elements { kind: "string", hashes: HashSet::new(), horizon_ms: self.horizon_ms }
    }

    fn end(&mut self, key: &[u8], elements: &Elements, deadline_ms: Option<u64>) {
        if !elements.hashes.is_empty() && deadline_ms.is_none_or(|it| it > self.horizon_ms) {
            let value = elements.hashes.iter().fold(0, |all, hash| all ^ hash);
            self.by_key.insert(key.to_vec(), Digest { kind: elements.kind, value, deadline_ms });
        }
    }
}

impl Destination for Digests {
    fn put(&mut self, records: &[Record<'_>]) -> anyhow::Result<Vec<Result<(), String>>> {
        let put = |record: &Record<'_>| {
            let mut elements = self.begin();
            match &record.content {
                Content::String { value, .. } => elements.add("string", without_cache(value)),
                Content::Payload(dump) => elements.add_dump(dump).map_err(|it| it.to_string())?,
                Content::Commands(_) => unreachable!("only backups have commands"),
            }
            self.end(record.key, &elements, record.deadline_ms);
            Ok(())
        };
        Ok(records.iter().map(put).collect())
    }

    fn put_parts(
        &mut self,
        key: &[u8],
        mut read: impl FnMut(&mut PutPart<'_>) -> Result<Option<u64>, KeyFailure>,
    ) -> Result<(), KeyFailure> {
        let mut elements = self.begin();
        let deadline_ms = read(&mut |part| {
            elements.add_part(part);
            Ok(())
        })?;
        self.end(key, &elements, deadline_ms);
        Ok(())
    }
}

/// Omits the cached count in the header of a HyperLogLog, which a mere `PFCOUNT` changes.
fn without_cache(value: &[u8]) -> [&[u8]; 2] {
    match value.split_at_checked(16) {
        Some((header, registers))
            if matches!(&header[..8], [b'H', b'Y', b'L', b'L', 0 | 1, 0, 0, 0]) =>
        {
            [&header[..8], registers]
        }
        _ => [&[], value],
    }
}

/// The elements of one value. They are a set, because scans return them in any order, and some twice.
struct Elements {
    kind: &'static str,
    hashes: HashSet<u128>,
    horizon_ms: u64,
}

impl Elements {
    fn add(&mut self, kind: &'static str, element: impl Hash) {
        let mut hasher = Xxh3Default::new();
        element.hash(&mut hasher);
        self.kind = kind;
        self.hashes.insert(hasher.digest128());
    }

    fn add_dump(&mut self, dump: &[u8]) -> Result<(), Problem> {
        let (payload, mut part) = (Payload::from_dump(dump)?, None);
        payload.visit::<Problem>(&mut |element| {
            parts::add(&mut part, element);
            Ok(())
        })?;
        payload.stream_state().into_iter().for_each(|state| self.add_stream_state(state));
        part.into_iter().for_each(|part| self.add_part(part));
        Ok(())
    }

    fn add_part(&mut self, part: Part) {
        match part {
            Part::List(all) => all.iter().for_each(|it| self.add("list", (self.hashes.len(), it))),
            Part::Set(members) => members.iter().for_each(|it| self.add("set", it)),
            Part::SortedSet(members) => {
                for (member, text) in members {
                    // Some encodings turn -0 into 0, and so does the addition.
                    let score = String::from_utf8_lossy(&text).parse::<f64>();
                    self.add("zset", (member, score.map(|it| (it + 0.0).to_bits()).or(Err(text))));
                }
            }
            Part::Hash(fields) => {
                for field in fields {
                    if field.deadline_ms.is_none_or(|it| it > self.horizon_ms) {
                        self.add("hash", (field.name, field.value, field.deadline_ms));
                    }
                }
            }
            Part::StreamState(state) => self.add_stream_state(&state),
            Part::StreamEntries(all) => {
                all.iter().for_each(|it| self.add("stream", (it.id.to_string(), &it.fields)));
            }
        }
    }

    /// Omits counters, times and idle consumers: Redis does not keep them equal on its own replicas.
    fn add_stream_state(&mut self, state: &StreamState) {
        self.add("stream", ("last", state.last_id.to_string()));
        for group in &state.groups {
            self.add("stream", ("group", &group.name, group.last_delivered_id.to_string()));
            for entry in &group.pending {
                self.add("stream", ("pending", &group.name, entry.id.to_string(), &entry.consumer));
            }
        }
    }
}
