//! Sets of values: from a file, or generated.

use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context, ensure};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

/// Far more than a dictionary can hold.
const GENERATED_COUNT: usize = 20_000;
const WORDS_COUNT: usize = 2000;

/// Lengths of the values whose CPU time is measured, and the number of them that a set should have.
const MEDIUM_BYTES: RangeInclusive<usize> = 1000..=2000;
const MEDIUM_COUNT_MIN: usize = 1000;

pub(super) struct Values {
    pub(super) name: String,
    /// At least one, and none is empty.
    all: Vec<Vec<u8>>,
}

impl Values {
    /// Reads a file with one value per line, and shuffles them.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
        let lines = text.split(|&byte| byte == b'\n').filter(|line| !line.is_empty());
        let mut all = Vec::from_iter(lines.map(<[u8]>::to_vec));
        ensure!(!all.is_empty(), "{} has no values", path.display());
        all.shuffle(&mut StdRng::seed_from_u64(1));
        Ok(Self {
            name: path.file_prefix().unwrap_or_default().to_string_lossy().into_owned(),
            all,
        })
    }

    /// Orders of a shop as JSON, the same in every run.
    pub(super) fn generate() -> Self {
        let rng = &mut StdRng::seed_from_u64(1);
        let word = |at| String::from_iter((0..3 + at % 7).map(|_| rng.random_range('a'..='z')));
        let words = Vec::from_iter((0..WORDS_COUNT).map(word));
        let text = |rng: &mut StdRng, count| {
            Vec::from_iter((0..count).map(|_| &*words[zipf(rng, WORDS_COUNT)])).join(" ")
        };
        let order = |number| {
            let items = Vec::from_iter((0..=number % 10).map(|_| {
                json!({
                    "product_id": rng.random_range(0..1_000_000),
                    "title": text(rng, 3),
                    "description": text(rng, 10),
                    "price_cents": rng.random_range(100..20_000),
                    "in_stock": rng.random_bool(0.9),
                })
            }));
            let id = format!("{:032x}", rng.random::<u128>());
            json!({ "id": id, "note": text(rng, 8), "items": items }).to_string().into_bytes()
        };
        Self { name: "generated".into(), all: (0..GENERATED_COUNT).map(order).collect() }
    }

    /// Random bytes, 1 to 2 kB each.
    pub(super) fn random() -> Self {
        let mut rng = StdRng::seed_from_u64(1);
        let value = |_| {
            let mut value = vec![0_u8; rng.random_range(MEDIUM_BYTES)];
            rng.fill(&mut value[..]);
            value
        };
        Self { name: "random bytes".into(), all: (0..GENERATED_COUNT).map(value).collect() }
    }

    /// The values of 1 to 2 kB. If there are few, all values are joined and cut to that length.
    pub(super) fn medium(&self) -> anyhow::Result<Self> {
        let all =
            Vec::from_iter(self.all.iter().filter(|it| MEDIUM_BYTES.contains(&it.len())).cloned());
        if all.len() >= MEDIUM_COUNT_MIN {
            return Ok(Self { name: self.name.clone(), all });
        }
        let length = MEDIUM_BYTES.start().midpoint(*MEDIUM_BYTES.end());
        let all = Vec::from_iter(self.all.concat().chunks_exact(length).map(<[u8]>::to_vec));
        ensure!(!all.is_empty(), "{} has less than {length} bytes of values", self.name);
        Ok(Self { name: format!("pieces of {}", self.name), all })
    }

    /// The values repeat after the last one.
    pub(super) fn get(&self, number: usize) -> &[u8] {
        &self.all[number % self.all.len()]
    }

    /// Number of values that have about this many bytes together.
    pub(super) fn count_for(&self, bytes: u64) -> usize {
        (bytes as usize * self.all.len()).div_ceil(self.all.iter().map(Vec::len).sum())
    }
}

/// A number below `count`, whose probability is about inverse to its rank.
pub(super) fn zipf(rng: &mut StdRng, count: usize) -> usize {
    (count as f64).powf(rng.random()) as usize - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_a_value_in_each_line_and_long_ones_are_cut_for_the_cpu_times() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            Values::read(file.path())
        };
        let long = read(&format!("{0}\n\n{0}\n", "v".repeat(4000))).unwrap();
        assert_eq!(long.count_for(40_000), 10);
        assert_eq!(long.medium().unwrap().all, vec![vec![b'v'; 1500]; 5]);
        assert!(read("\n").is_err() && read("short").unwrap().medium().is_err());
    }
}
