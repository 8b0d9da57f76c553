//! Workload definition: commands, keys, values, and the stop condition. Does no I/O.
//!
//! Invariant: the same workload and seed produce the same requests.

use std::time::Duration;

use scatterhoard_chaos::resp::encode_command;

/// Bytes in every key: `key:` and twelve digits.
pub const KEY_BYTES: usize = 16;

/// Maximum number of distinct keys: all twelve-digit numbers.
pub const KEYS_MAX: u64 = 1_000_000_000_000;

/// The script that releases a lock: compare and delete.
pub const UNLOCK_SCRIPT: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

/// SHA-1 of [`UNLOCK_SCRIPT`].
pub const UNLOCK_SHA: &str = "2e47b373b4dbd63ee966d2eb9fe24ed6a138ad4e";

/// Command of each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Command {
    /// `GET key`.
    Get,
    /// `SET key value`.
    Set,
    /// `SET key value` and `WAIT 1 0`, sent together; complete when both replies have arrived.
    SetWait1,
    /// `EVALSHA` of a script that deletes the key if it has the value that `set` writes.
    Unlock,
}

/// Order of the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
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

/// The requests of one run.
#[derive(Clone, Debug)]
pub struct Workload {
    /// Command of each request.
    pub command: Command,
    /// Number of distinct keys: `[1, KEYS_MAX]`.
    pub keys: u64,
    /// Order of the keys.
    pub order: KeyOrder,
    /// Length of each value.
    pub value_bytes: usize,
    /// Seed for random keys and for the bytes of values.
    pub seed: u64,
}

/// One run: a workload, its concurrency, and its stop condition.
#[derive(Clone, Debug)]
pub struct Load {
    /// The requests.
    pub workload: Workload,
    /// Number of concurrent clients, at least 1.
    pub connections: usize,
    /// Requests that a client sends as one batch; it sends the next batch when all are answered. At least 1.
    pub pipeline: usize,
    /// Stop condition.
    pub until: StopWhen,
}

/// Index of a key in the workload: `[0, keys)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyNumber(u64);

impl KeyNumber {
    /// Returns the key.
    #[must_use]
    pub fn bytes(self) -> [u8; KEY_BYTES] {
        let mut key = *b"key:000000000000";
        let mut rest = self.0;
        for digit in key[4..].iter_mut().rev() {
            *digit = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
        key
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
    /// If the workload has no keys or more than [`KEYS_MAX`].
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

/// Returns the value of every write in this workload: printable, and the same for the same seed.
#[must_use]
pub fn value(workload: &Workload) -> Vec<u8> {
    let mut state = workload.seed;
    (0..workload.value_bytes).map(|_| b'a' + (split_mix(&mut state) % 26) as u8).collect()
}

/// An encoded request. It is encoded once; only the key changes.
#[derive(Debug)]
pub struct Request {
    template: Vec<u8>,
    key_offset: usize,
}

impl Request {
    /// Encodes the workload's command for the Redis protocol.
    #[must_use]
    pub fn new(workload: &Workload) -> Self {
        let key = [b'0'; KEY_BYTES];
        let mut template = match workload.command {
            Command::Get => encode_command(&[b"GET", &key]),
            Command::Set | Command::SetWait1 => encode_command(&[b"SET", &key, &value(workload)]),
            Command::Unlock => {
                encode_command(&[b"EVALSHA", UNLOCK_SHA.as_bytes(), b"1", &key, &value(workload)])
            }
        };
        if workload.command == Command::SetWait1 {
            template.extend(encode_command(&[b"WAIT", b"1", b"0"]));
        }
        let key_offset = template.windows(KEY_BYTES).position(|bytes| bytes == key);
        Self { template, key_offset: key_offset.expect("every command has a key") }
    }

    /// Appends the request for this key.
    pub fn encode(&self, key: &[u8; KEY_BYTES], out: &mut Vec<u8>) {
        let at = out.len() + self.key_offset;
        out.extend_from_slice(&self.template);
        out[at..at + KEY_BYTES].copy_from_slice(key);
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

    fn workload(command: Command, order: KeyOrder) -> Workload {
        Workload { command, keys: 1000, order, value_bytes: 3, seed: 7 }
    }

    #[test]
    fn a_set_request_contains_its_key_and_value() {
        let workload = workload(Command::Set, KeyOrder::Sequential);
        let mut out = b"before".to_vec();
        Request::new(&workload).encode(&KeyNumber(42).bytes(), &mut out);
        let value = String::from_utf8(value(&workload)).unwrap();
        let expected =
            format!("before*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000042\r\n$3\r\n{value}\r\n");
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn a_set_with_wait_is_encoded_as_one_request() {
        let mut out = Vec::new();
        let request = Request::new(&workload(Command::SetWait1, KeyOrder::Sequential));
        request.encode(&KeyNumber(0).bytes(), &mut out);
        assert!(out.ends_with(b"\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"));
    }

    #[test]
    fn each_sequential_key_is_used_once() {
        let mut keys = Keys::new(&workload(Command::Set, KeyOrder::Sequential));
        let drawn: HashSet<_> = (0..1000).map(|_| keys.next_key().bytes()).collect();
        assert_eq!(drawn.len(), 1000);
        assert_eq!(keys.next_key(), KeyNumber(0));
    }

    #[test]
    fn random_keys_are_reproducible_and_cover_nearly_all_keys() {
        let workload = workload(Command::Set, KeyOrder::Random);
        let draw = || {
            let mut keys = Keys::new(&workload);
            (0..5000).map(|_| keys.next_key().0).collect::<Vec<_>>()
        };
        assert_eq!(draw(), draw());
        assert!(draw().iter().all(|number| *number < 1000));
        assert!(draw().into_iter().collect::<HashSet<_>>().len() > 980);
    }
}
