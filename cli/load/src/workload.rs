//! Workload definition: commands, keys, values, and the stop condition. Does no I/O.
//!
//! Invariant: the same workload and seed produce the same requests.

use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use crate::collections::{CollectionCommand, SCORE, Target};
use crate::connection::encode_command;

/// Number of digits after the prefix of a key.
const KEY_DIGITS: usize = 12;

/// Maximum number of distinct keys: all twelve-digit numbers.
const KEYS_MAX: u64 = 1_000_000_000_000;

/// The script that releases a lock: compare and delete.
pub(crate) const UNLOCK_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// SHA-1 of [`UNLOCK_SCRIPT`].
const UNLOCK_SHA: &str = "2e47b373b4dbd63ee966d2eb9fe24ed6a138ad4e";

/// Command of each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// `GET key`.
    Get,
    /// `SET key value`.
    Set,
    /// `SET key value` and `WAIT 1 0`, sent together; complete when both replies have arrived.
    SetWait1,
    /// `DEL key`.
    Delete,
    /// `EVALSHA` of a script that deletes the key if it has the value that `set` writes.
    Unlock,
    /// A command for hashes, lists, sets or sorted sets.
    Collection(CollectionCommand, Target),
}

/// Order of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOrder {
    /// Uniformly at random.
    Random,
    /// In sequence; each key is used once before any key repeats.
    Sequential,
}

/// Stop condition of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopWhen {
    /// After this number of requests.
    Requests(u64),
    /// After this time, no new batch starts.
    Elapsed(Duration),
}

/// The rule for starting a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pacing {
    /// A client sends its next batch as soon as the previous one is answered.
    ClosedLoop,
    /// Batches are due at fixed intervals, for this number of requests per second in total. If no client is idle,
    /// a batch waits, and that time is part of its latency (no "coordinated omission", as in wrk2).
    OpenLoop(NonZeroU32),
}

/// The requests of one run.
#[derive(Clone, Debug)]
pub struct Workload {
    /// Command of each request.
    pub command: Command,
    /// Start of every key. Twelve digits follow it.
    pub key_prefix: String,
    /// Number of distinct keys: from 1 to 10^12.
    pub keys: u64,
    /// Order of the keys.
    pub order: KeyOrder,
    /// Length of each value.
    pub value_bytes: usize,
    /// Seed for random keys.
    pub seed: u64,
}

impl Workload {
    /// Returns the key with this number.
    #[must_use]
    pub fn key(&self, number: KeyNumber) -> Vec<u8> {
        let mut key = [self.key_prefix.as_bytes(), &[0; KEY_DIGITS]].concat();
        number.write_to(&mut key);
        key
    }

    /// Returns the value of every write: pseudo-random letters that depend only on the length.
    #[must_use]
    pub fn value(&self) -> Vec<u8> {
        let mut state = 0;
        (0..self.value_bytes).map(|_| b'a' + (split_mix(&mut state) % 26) as u8).collect()
    }

    #[cfg(test)]
    pub(crate) fn example(command: Command, order: KeyOrder) -> Self {
        Self { command, key_prefix: "key:".into(), keys: 1000, order, value_bytes: 3, seed: 7 }
    }
}

/// One run: a workload, its concurrency, and its stop condition.
#[derive(Clone, Debug)]
pub struct Load {
    /// The requests.
    pub workload: Workload,
    /// Number of concurrent clients, at least 1.
    pub clients: usize,
    /// Requests that a client sends as one batch, at least 1. A client has one batch in flight.
    pub pipeline: u64,
    /// Start times of the batches.
    pub pacing: Pacing,
    /// Stop condition.
    pub until: StopWhen,
}

impl Load {
    /// Returns a load that sends this command once for every key of a workload. It has few clients and batches of
    /// limited size, so that the buffers of the server stay small.
    #[must_use]
    pub fn for_each_key(command: Command, workload: &Workload) -> Self {
        const BATCH_BYTES: usize = 256 << 10;
        Self {
            workload: Workload { command, order: KeyOrder::Sequential, ..workload.clone() },
            clients: 8,
            pipeline: (BATCH_BYTES / workload.value_bytes.max(1)).clamp(1, 64) as u64,
            pacing: Pacing::ClosedLoop,
            until: StopWhen::Requests(workload.keys),
        }
    }
}

/// Index of a key in the workload: `[0, keys)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyNumber(u64);

impl KeyNumber {
    /// Overwrites the digits at the end of a key.
    fn write_to(self, key: &mut [u8]) {
        let mut rest = self.0;
        for digit in key.iter_mut().rev().take(KEY_DIGITS) {
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
    }
}

/// Generates key numbers in the workload's order.
#[derive(Debug)]
pub struct Keys {
    keys: u64,
    order: KeyOrder,
    state: u64,
}

impl Keys {
    /// Starts at the first key of the workload.
    ///
    /// # Panics
    /// If the workload has no keys or more than 10^12.
    #[must_use]
    pub fn new(workload: &Workload) -> Self {
        assert!((1..=KEYS_MAX).contains(&workload.keys), "number of keys out of range");
        let state = match workload.order {
            KeyOrder::Random => workload.seed,
            KeyOrder::Sequential => 0,
        };
        Self { keys: workload.keys, order: workload.order, state }
    }

    /// Returns the next key.
    pub fn next_key(&mut self) -> KeyNumber {
        match self.order {
            KeyOrder::Sequential => {
                let number = self.state;
                self.state = (number + 1) % self.keys;
                KeyNumber(number)
            }
            KeyOrder::Random => {
                let random = split_mix(&mut self.state);
                KeyNumber(((u128::from(random) * u128::from(self.keys)) >> 64) as u64)
            }
        }
    }
}

/// An encoded request. It is encoded once; only the key and a score change.
#[derive(Debug)]
pub(crate) struct Request {
    bytes: Vec<u8>,
    /// The places of the key: at least one.
    keys: Vec<Range<usize>>,
    /// The places of scores, without their first digit.
    scores: Vec<Range<usize>>,
    /// State of the generator of scores.
    random_state: u64,
}

impl Request {
    /// Encodes the workload's command for the Redis protocol.
    pub(crate) fn new(workload: &Workload) -> Self {
        let (key, value) = (workload.key(KeyNumber(0)), workload.value());
        let words = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
        let commands = match workload.command {
            Command::Get => vec![words(&[b"GET", &key])],
            Command::Delete => vec![words(&[b"DEL", &key])],
            Command::Set => vec![words(&[b"SET", &key, &value])],
            Command::SetWait1 => {
                vec![words(&[b"SET", &key, &value]), words(&[b"WAIT", b"1", b"0"])]
            }
            Command::Unlock => {
                vec![words(&[b"EVALSHA", UNLOCK_SHA.as_bytes(), b"1", &key, &value])]
            }
            Command::Collection(command, target) => command.words(target, &key, &value),
        };
        let encode = |words: &Vec<Vec<u8>>| {
            encode_command(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())
        };
        let bytes: Vec<u8> = commands.iter().flat_map(encode).collect();
        let places = |word: &[u8], skipped: usize| {
            let (line, length) = ([b"\n", word, b"\r"].concat(), word.len());
            memchr::memmem::find_iter(&bytes, &line)
                .map(|at| at + 1 + skipped..at + 1 + length)
                .collect()
        };
        Self { keys: places(&key, 0), scores: places(SCORE, 1), random_state: workload.seed, bytes }
    }

    /// Replaces the key, and returns the new one.
    pub(crate) fn set_key(&mut self, number: KeyNumber) -> &[u8] {
        for key in &self.keys {
            number.write_to(&mut self.bytes[key.clone()]);
        }
        for score in &self.scores {
            KeyNumber(split_mix(&mut self.random_state)).write_to(&mut self.bytes[score.clone()]);
        }
        &self.bytes[self.keys[0].clone()]
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014): one multiplication chain per key. A full generator would cost as
/// much as the request.
fn split_mix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = *state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_set_request_contains_its_key_and_value() {
        let workload = Workload::example(Command::Set, KeyOrder::Sequential);
        let mut request = Request::new(&workload);
        assert_eq!(request.set_key(KeyNumber(42)), b"key:000000000042");
        let value = String::from_utf8(workload.value()).unwrap();
        let expected = format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000042\r\n$3\r\n{value}\r\n");
        assert_eq!(request.bytes(), expected.as_bytes());
    }

    #[test]
    fn a_set_with_wait_is_encoded_as_one_request() {
        let request = Request::new(&Workload::example(Command::SetWait1, KeyOrder::Sequential));
        assert!(request.bytes().ends_with(b"\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"));
    }

    #[test]
    fn each_sequential_key_is_used_once() {
        let mut keys = Keys::new(&Workload::example(Command::Set, KeyOrder::Sequential));
        let drawn: HashSet<_> = (0..1000).map(|_| keys.next_key().0).collect();
        assert_eq!(drawn.len(), 1000);
        assert_eq!(keys.next_key(), KeyNumber(0));
    }

    #[test]
    fn random_keys_are_reproducible_and_cover_nearly_all_keys() {
        let workload = Workload::example(Command::Set, KeyOrder::Random);
        let draw = || {
            let mut keys = Keys::new(&workload);
            (0..5000).map(|_| keys.next_key().0).collect::<Vec<_>>()
        };
        assert_eq!(draw(), draw());
        assert!(draw().iter().all(|number| *number < 1000));
        assert!(draw().into_iter().collect::<HashSet<_>>().len() > 980);
    }
}
