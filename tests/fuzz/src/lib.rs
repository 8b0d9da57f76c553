//! Bounded, deterministic run of a fuzz target's oracle: over its committed corpus, and over a few thousand
//! random mutations of it without coverage feedback.
//!
//! An *oracle* takes any bytes and panics if an invariant is violated. It is in `fuzz.rs` of the crate that
//! it tests, because it uses private items of that crate; it is compiled for tests and with `--cfg fuzzing`.
//! `tests/fuzz/targets` passes the same oracles to libFuzzer, which is coverage-guided; `scripts/fuzz` runs
//! that. `tests/fuzz/corpus` contains the useful inputs that libFuzzer found, and one file for each fixed
//! crash.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Default number of mutations in one run; `HOARD_FUZZ_RUNS` overrides it. All targets together take a few
/// seconds in a debug build.
const RUNS: usize = 3000;

/// Maximum length of a mutated input. libFuzzer uses the same limit for the inputs that it generates.
const INPUT_BYTES_MAX: usize = 4096;

/// Boundary values of the tested formats.
const EDGES: [u64; 12] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0xffff,
    0x4_0000,
    0x7fff_ffff,
    0xffff_ffff,
    i64::MAX as u64,
    u64::MAX,
];

/// Runs the oracle on the corpus of the target, on `seeds`, and on mutations of both.
///
/// `HOARD_FUZZ_RUNS` sets the number of mutations, and `HOARD_FUZZ_SEED` the random seed. With
/// `HOARD_FUZZ_SEEDS=DIR`, `seeds` are written to `DIR/TARGET/` as initial inputs for libFuzzer.
///
/// # Panics
/// If the oracle panics, after printing the path of the input; if the target has no corpus; or if a variable
/// is not a number.
pub fn run_bounded(target: &str, seeds: &[Vec<u8>], oracle: impl Fn(&[u8])) {
    write_seeds(target, seeds);
    let mut inputs = corpus(target);
    assert!(!inputs.is_empty(), "{target} has no corpus");
    inputs.extend_from_slice(seeds);
    for input in &inputs {
        run_oracle(target, input, &oracle);
    }
    let mut rng = StdRng::seed_from_u64(variable("HOARD_FUZZ_SEED").unwrap_or(6379));
    let runs = variable("HOARD_FUZZ_RUNS").map_or(RUNS, |runs| runs as usize);
    for _ in 0..runs {
        run_oracle(target, &mutated(&inputs, &mut rng), &oracle);
    }
}

/// Joins byte strings into one input, each with a two-byte length prefix. The oracles split it again.
///
/// # Panics
/// If one is longer than 65,535 bytes.
#[must_use]
pub fn joined<'a>(records: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut joined = Vec::new();
    for record in records {
        let length = u16::try_from(record.len()).expect("seeds are shorter than 64 KiB");
        joined.extend_from_slice(&length.to_le_bytes());
        joined.extend_from_slice(record);
    }
    joined
}

fn run_oracle(target: &str, input: &[u8], oracle: &impl Fn(&[u8])) {
    let Err(panic) = catch_unwind(AssertUnwindSafe(|| oracle(input))) else { return };
    let path = std::env::temp_dir()
        .join(format!("crash-{target}-{:016x}", RandomState::new().hash_one(0)));
    fs::write(&path, input).expect("a temporary file can be written");
    eprintln!("{target} failed for: {}", input.escape_ascii());
    eprintln!("replay: scripts/fuzz --replay {} {target}", path.display());
    resume_unwind(panic);
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text}")))
}

/// Reads the files of the target's corpus, ordered by name.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
    let entries = fs::read_dir(&folder)
        .unwrap_or_else(|error| panic!("cannot read the corpus {}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("the corpus directory is readable").path()).collect();
    paths.sort_unstable();
    paths
        .iter()
        .map(|path| fs::read(path).expect("the corpus contains only readable files"))
        .collect()
}

fn write_seeds(target: &str, seeds: &[Vec<u8>]) {
    let Some(folder) = std::env::var_os("HOARD_FUZZ_SEEDS") else { return };
    let folder = Path::new(&folder).join(target);
    fs::create_dir_all(&folder).expect("the seed directory can be created");
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(folder.join(format!("seed-{number:02}")), seed).expect("seeds can be written");
    }
}

/// Returns one of the inputs with one to eight mutations.
fn mutated(inputs: &[Vec<u8>], rng: &mut StdRng) -> Vec<u8> {
    let mut bytes = inputs[rng.random_range(0..inputs.len())].clone();
    for _ in 0..rng.random_range(1..=8) {
        mutate(&mut bytes, inputs, rng);
        bytes.truncate(INPUT_BYTES_MAX);
    }
    bytes
}

fn mutate(bytes: &mut Vec<u8>, inputs: &[Vec<u8>], rng: &mut StdRng) {
    let at = rng.random_range(0..=bytes.len());
    let rest = bytes.len() - at;
    let count = rng.random_range(0..=rest.min(32));
    match rng.random_range(0..7) {
        0 => bytes.insert(at, rng.random()),
        1 if rest > 0 => bytes[at] ^= 1 << rng.random_range(0..8),
        2 if rest > 0 => bytes[at] = rng.random(),
        3 => drop(bytes.drain(at..at + count)),
        4 => {
            let again = bytes[at..at + count].to_vec();
            let to = rng.random_range(0..=bytes.len());
            bytes.splice(to..to, again);
        }
        5 => {
            let other = &inputs[rng.random_range(0..inputs.len())];
            let from = rng.random_range(0..=other.len());
            bytes.truncate(at);
            bytes.extend_from_slice(&other[from..]);
        }
        _ => put_edge(&mut bytes[at..], rng),
    }
}

/// Overwrites bytes with a boundary value of one to eight bytes, in either byte order.
fn put_edge(bytes: &mut [u8], rng: &mut StdRng) {
    let edge = EDGES[rng.random_range(0..EDGES.len())];
    let width = [1, 2, 4, 8][rng.random_range(0..4)].min(bytes.len());
    let (little, big) = (edge.to_le_bytes(), edge.to_be_bytes());
    let number = if rng.random() { &little[..width] } else { &big[8 - width..] };
    bytes[..width].copy_from_slice(number);
}
