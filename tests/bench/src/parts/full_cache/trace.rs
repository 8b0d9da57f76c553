//! Traces: the keys that an application requests, from a file or generated.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const GENERATED_REQUESTS_COUNT_MAX: usize = 120_000;
const POPULAR_KEYS_COUNT: f64 = 50_000.0;

/// Each phase of a generated trace has other popular keys, and a scan of more keys than the cache holds.
const PHASE_REQUESTS_COUNT: usize = 30_000;
const SCAN: std::ops::Range<usize> = 15_000..18_000;

pub(super) struct Trace {
    pub(super) name: String,
    /// At least one.
    pub(super) keys: Vec<Vec<u8>>,
}

impl Trace {
    /// Reads the start of a file with one key per line. `xz` decompresses it if its name ends with `.xz`.
    pub(super) fn read(path: &Path, count_max: usize) -> anyhow::Result<Self> {
        let keys =
            read_file(path, count_max).with_context(|| format!("reading {}", path.display()))?;
        ensure!(!keys.is_empty(), "{} has no keys", path.display());
        let name = path.file_prefix().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { name, keys })
    }

    /// The same trace in every run: the probability of a key is about inverse to its rank, as in Zipf's law.
    pub(super) fn generate(count_max: usize) -> Self {
        let mut rng = StdRng::seed_from_u64(1);
        let key = |request: usize| {
            let key = if SCAN.contains(&(request % PHASE_REQUESTS_COUNT)) {
                format!("scan:{request}")
            } else {
                let rank = POPULAR_KEYS_COUNT.powf(rng.random()) as usize;
                // Half of the ranks get a new key in each phase.
                format!("{}:{rank}", request / PHASE_REQUESTS_COUNT * (rank % 2))
            };
            key.into_bytes()
        };
        let keys = (0..count_max.min(GENERATED_REQUESTS_COUNT_MAX)).map(key).collect();
        Self { name: "generated".into(), keys }
    }
}

fn read_file(path: &Path, count_max: usize) -> anyhow::Result<Vec<Vec<u8>>> {
    let file = File::open(path)?;
    if path.extension().is_none_or(|extension| extension != "xz") {
        return read_keys(file, count_max);
    }
    let xz = Command::new("xz").arg("--decompress").stdin(file).stdout(Stdio::piped()).spawn();
    let mut xz = xz.context("running xz")?;
    let keys = read_keys(xz.stdout.take().expect("it is piped"), count_max);
    let (status, keys) = (xz.wait()?, keys?);
    // The closed pipe ends it if the trace is longer.
    ensure!(status.success() || keys.len() == count_max, "xz failed");
    Ok(keys)
}

fn read_keys(input: impl Read, count_max: usize) -> anyhow::Result<Vec<Vec<u8>>> {
    let lines = BufReader::new(input).split(b'\n');
    let keys = lines.map(|line| Ok(line?.trim_ascii().to_vec()));
    keys.filter(|key| !key.as_ref().is_ok_and(Vec::is_empty)).take(count_max).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_key_in_each_line_that_is_not_empty() {
        let folder = tempfile::tempdir().unwrap();
        let read = |name: &str, text: &str| {
            std::fs::write(folder.path().join(name), text).unwrap();
            Trace::read(&folder.path().join(name), 3)
        };
        let trace = read("web.txt", "1\r\n\n2\n1\n3").unwrap();
        assert_eq!(trace.name, "web");
        assert_eq!(trace.keys, [b"1", b"2", b"1"]);
        assert!(read("empty.txt", "\n").is_err() && read("plain.xz", "1\n").is_err());
    }

    #[test]
    fn a_short_generated_trace_is_the_start_of_a_long_one() {
        assert_eq!(Trace::generate(100).keys, Trace::generate(200).keys[..100]);
    }
}
