//! Values that `CONFIG SET` changes: their storage, and their syntax in Redis. The settings themselves are declared in
//! `config/table.rs`.

pub(crate) mod log_level;
pub(crate) mod save_rules;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

pub(crate) use scatterhoard_command::acl::HIDDEN;
use scatterhoard_store::UnknownEventClass;

/// The reason why `CONFIG SET` cannot change the mode of persistence.
pub(crate) const PERSISTENCE_ADVICE: &str = "persistence is a setting of the cluster: use `hoard persistence MODE`, on nodes with --data-dir";

/// The current value of a setting, as its format encodes it.
pub(crate) struct Live {
    bits: AtomicU64,
    was_set: AtomicBool,
}

impl Live {
    pub(crate) const fn new(bits: u64) -> Self {
        Self { bits: AtomicU64::new(bits), was_set: AtomicBool::new(false) }
    }

    pub(crate) fn get(&self) -> u64 {
        self.bits.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, bits: u64) {
        self.bits.store(bits, Ordering::Relaxed);
        self.was_set.store(true, Ordering::Relaxed);
    }

    /// Replaces the value, which does not count as `CONFIG SET`.
    pub(crate) fn swap(&self, bits: u64) -> u64 {
        self.bits.swap(bits, Ordering::Relaxed)
    }

    /// Returns true after `CONFIG SET`, even to the initial value.
    pub(crate) fn was_set(&self) -> bool {
        self.was_set.load(Ordering::Relaxed)
    }
}

/// Limits for the unsent messages of a subscriber: the class `pubsub` of `client-output-buffer-limit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OutputLimit {
    /// 0: no limit.
    pub(crate) hard_bytes: u64,
    /// May be exceeded for `soft_time`. 0: no limit.
    pub(crate) soft_bytes: u64,
    pub(crate) soft_time: Duration,
}

/// The defaults of Redis.
impl Default for OutputLimit {
    fn default() -> Self {
        Self { hard_bytes: 32 << 20, soft_bytes: 8 << 20, soft_time: Duration::from_secs(60) }
    }
}

/// The value for `CONFIG GET`.
impl fmt::Display for OutputLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hard, soft, seconds) = (self.hard_bytes, self.soft_bytes, self.soft_time.as_secs());
        write!(f, "normal 0 0 0 slave 0 0 0 pubsub {hard} {soft} {seconds}")
    }
}

/// Reason why a value is invalid, with the texts of Redis 7.0.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SettingError {
    #[error("argument must be a memory value")]
    Memory,
    #[error("argument couldn't be parsed into an integer")]
    NotAnInteger,
    #[error("argument must be between {min} and {max} inclusive")]
    OutOfRange { min: i64, max: i64 },
    #[error(
        "argument(s) must be one of the following: volatile-lru, volatile-lfu, volatile-random, \
         volatile-ttl, volatile-lrm, allkeys-lru, allkeys-lfu, allkeys-random, allkeys-lrm, noeviction, \
         allkeys-adaptive"
    )]
    Policy,
    #[error("argument(s) must be one of the following: debug, verbose, notice, warning, nothing")]
    LogLevel,
    #[error("argument(s) must be one of the following: {0}")]
    OneOf(String),
    #[error("{0}")]
    Syntax(String),
    #[error("it would have no effect: {0}")]
    NoEffect(&'static str),
    #[error("the program that embeds this node controls the log")]
    FixedLog,
    #[error(transparent)]
    EventClass(UnknownEventClass),
    #[error("Wrong number of arguments in buffer limit configuration.")]
    LimitArity,
    #[error("Invalid client class specified in buffer limit configuration.")]
    LimitClass,
    #[error("Error in hard, soft or soft_seconds setting in buffer limit configuration.")]
    LimitNumber,
    #[error("not supported for the class normal: these clients share one memory budget")]
    NormalLimit,
    #[error(
        "The operating system is not able to handle the specified number of clients, try with {0}"
    )]
    ClientsLimit(usize),
    #[error("argument must be 'yes' or 'no'")]
    YesNo,
    #[error("Invalid save parameters")]
    SaveRules,
    #[error("{PERSISTENCE_ADVICE}")]
    PersistenceOff,
    #[error("{0}")]
    Tls(&'static str),
    #[error("protected mode: other machines can reach this node (--protected-mode no allows it)")]
    Unprotected,
}

/// Parses groups of `class hard soft seconds`. The class `replica` has no clients, and is ignored. `None`: the
/// value has only classes other than `pubsub`.
pub(crate) fn parse_output_limit(value: &[u8]) -> Result<Option<OutputLimit>, SettingError> {
    let (mut words, mut limit) = (value.split(|&byte| byte == b' '), None);
    while let Some(class) = words.next() {
        let (Some(hard), Some(soft), Some(seconds)) = (words.next(), words.next(), words.next())
        else {
            return Err(SettingError::LimitArity);
        };
        let numbers = (parse_bytes(hard), parse_bytes(soft), parse_integer(seconds, 0, i64::MAX));
        let (Ok(hard_bytes), Ok(soft_bytes), Ok(seconds)) = numbers else {
            return Err(SettingError::LimitNumber);
        };
        let soft_time = Duration::from_secs(seconds.unsigned_abs());
        match class.to_ascii_lowercase().as_slice() {
            b"pubsub" => limit = Some(OutputLimit { hard_bytes, soft_bytes, soft_time }),
            b"normal" if hard_bytes > 0 || soft_bytes > 0 => return Err(SettingError::NormalLimit),
            b"normal" | b"replica" | b"slave" => {}
            _ => return Err(SettingError::LimitClass),
        }
    }
    Ok(limit)
}

pub(crate) fn parse_integer(value: &[u8], min: i64, max: i64) -> Result<i64, SettingError> {
    let number = str::from_utf8(value).ok().and_then(|text| text.parse::<i64>().ok());
    let number = number.ok_or(SettingError::NotAnInteger)?;
    let is_in_range = (min..=max).contains(&number);
    if is_in_range { Ok(number) } else { Err(SettingError::OutOfRange { min, max }) }
}

/// Parses bytes with an optional unit. Redis, `memtoull`: `k` is 1000, `kb` is 1024.
pub(crate) fn parse_bytes(value: &[u8]) -> Result<u64, SettingError> {
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, suffix) = value.split_at(digits);
    let factor: u64 = match suffix.to_ascii_lowercase().as_slice() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" => 1 << 30,
        _ => return Err(SettingError::Memory),
    };
    let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u64>().ok());
    number.and_then(|number| number.checked_mul(factor)).ok_or(SettingError::Memory)
}

/// Compares two passwords. The duration does not show where they differ.
pub(crate) fn constant_time_eq(password: &[u8], candidate: &[u8]) -> bool {
    let differs = password.iter().zip(candidate).fold(0, |differs, (a, b)| differs | (a ^ b));
    password.len() == candidate.len() && std::hint::black_box(differs) == 0
}
