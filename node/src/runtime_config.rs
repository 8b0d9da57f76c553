//! Settings that `CONFIG SET` can change at run time. Their initial values come from the configuration, and
//! changes are lost when the process ends.

pub(crate) mod encoding_limits;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_store::{EventFilter, Policy, Trim, UnknownEventClass};

use crate::config::Config;

/// Default threshold for slow batches. Redis, `slowlog-log-slower-than`.
const SLOW_USEC: i64 = 10_000;

/// Default size of the slow log. Redis, `slowlog-max-len`.
const SLOW_COUNT_MAX: u64 = 128;

/// Redis, `busy-reply-threshold`.
const BUSY_THRESHOLD_MS: u64 = 5000;

/// Maximum size of the slow log: more would only use memory.
const SLOW_COUNT_LIMIT: u64 = 100_000;

/// The only user.
pub(crate) const DEFAULT_USER: &[u8] = b"default";

/// Settings that can be changed while a node runs.
pub(crate) struct RuntimeConfig {
    maxmemory: AtomicU64,
    /// Index in [`Policy::ALL`].
    policy: AtomicU8,
    pending_max: AtomicU64,
    slow_usec: AtomicI64,
    slow_count_max: AtomicU64,
    latency_threshold_ms: AtomicU64,
    busy_threshold_ms: AtomicU64,
    /// True after `CONFIG SET` of `busy_threshold_ms`.
    is_busy_threshold_set: AtomicBool,
    stream_block_entries_count: AtomicU64,
    tcp_keepalive_secs: AtomicU64,
    idle_timeout_secs: AtomicU64,
    password: Mutex<Option<Arc<[u8]>>>,
    /// True if there is a password. It is read without a lock.
    has_password: AtomicBool,
}

/// A new value for a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Setting {
    /// Bytes; 0: no limit.
    MaxMemory(u64),
    Policy(Policy),
    /// Bytes.
    PendingMax(u64),
    ClientsMax(usize),
    /// Negative: no batch is slow.
    SlowUsec(i64),
    SlowCountMax(u64),
    /// 0: latency is not monitored.
    LatencyThresholdMs(u64),
    BusyThresholdMs(u64),
    StreamBlockEntriesCount(u64),
    /// 0: off, as for the next one.
    TcpKeepaliveSecs(u64),
    IdleTimeoutSecs(u64),
    /// 0: no limit.
    TrackedKeysMax(u64),
    /// Empty: no password.
    Password(Vec<u8>),
    KeyspaceEvents(EventFilter),
    /// `None`: the value has only classes other than `pubsub`.
    OutputLimit(Option<OutputLimit>),
    /// One of the [`encoding_limits`].
    Ignored,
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
         volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction"
    )]
    Policy,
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
}

impl RuntimeConfig {
    /// The initial values from the configuration.
    pub(crate) fn new(config: &Config) -> Self {
        let settings = Self {
            maxmemory: AtomicU64::new(config.maxmemory),
            policy: AtomicU8::new(0),
            pending_max: AtomicU64::new(config.pending_max),
            slow_usec: AtomicI64::new(SLOW_USEC),
            slow_count_max: AtomicU64::new(SLOW_COUNT_MAX),
            latency_threshold_ms: AtomicU64::new(0),
            busy_threshold_ms: AtomicU64::new(BUSY_THRESHOLD_MS),
            is_busy_threshold_set: AtomicBool::new(false),
            stream_block_entries_count: AtomicU64::new(Trim::BLOCK_ENTRIES_COUNT_MAX),
            tcp_keepalive_secs: AtomicU64::new(config.tcp_keepalive.as_secs()),
            idle_timeout_secs: AtomicU64::new(config.idle_timeout.as_secs()),
            password: Mutex::default(),
            has_password: AtomicBool::new(false),
        };
        settings.set_policy(config.maxmemory_policy);
        settings.set_password(config.requirepass.as_deref().unwrap_or_default().as_bytes());
        settings
    }

    /// Bytes for keys and values, replicas included. 0: no limit.
    pub(crate) fn maxmemory(&self) -> u64 {
        self.maxmemory.load(Ordering::Relaxed)
    }

    pub(crate) fn set_maxmemory(&self, bytes: u64) {
        self.maxmemory.store(bytes, Ordering::Relaxed);
    }

    /// The eviction policy for full memory.
    pub(crate) fn policy(&self) -> Policy {
        Policy::ALL[usize::from(self.policy.load(Ordering::Relaxed))]
    }

    pub(crate) fn set_policy(&self, policy: Policy) {
        let index = Policy::ALL.iter().position(|&it| it == policy);
        let index = index.and_then(|index| u8::try_from(index).ok());
        self.policy.store(index.expect("ALL contains every policy"), Ordering::Relaxed);
    }

    /// Returns true if writes that need memory are rejected when memory is full, because nothing may be
    /// evicted.
    pub(crate) fn refuses_when_full(&self) -> bool {
        self.policy() == Policy::NoEviction
    }

    /// Bytes for pending writes to databases, replicas included.
    pub(crate) fn pending_max(&self) -> u64 {
        self.pending_max.load(Ordering::Relaxed)
    }

    pub(crate) fn set_pending_max(&self, bytes: u64) {
        self.pending_max.store(bytes, Ordering::Relaxed);
    }

    /// Threshold for slow batches in microseconds; negative: none is slow.
    pub(crate) fn slow_usec(&self) -> i64 {
        self.slow_usec.load(Ordering::Relaxed)
    }

    pub(crate) fn set_slow_usec(&self, usec: i64) {
        self.slow_usec.store(usec, Ordering::Relaxed);
    }

    /// Maximum number of entries in the slow log.
    pub(crate) fn slow_count_max(&self) -> u64 {
        self.slow_count_max.load(Ordering::Relaxed)
    }

    pub(crate) fn set_slow_count_max(&self, count: u64) {
        self.slow_count_max.store(count, Ordering::Relaxed);
    }

    /// Threshold for latency events in milliseconds; 0: not monitored.
    pub(crate) fn latency_threshold_ms(&self) -> u64 {
        self.latency_threshold_ms.load(Ordering::Relaxed)
    }

    /// Time of a script in milliseconds after which writes to its partition get `BUSY` at once. 0: never.
    pub(crate) fn busy_threshold_ms(&self) -> u64 {
        self.busy_threshold_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn set_busy_threshold_ms(&self, ms: u64) {
        self.busy_threshold_ms.store(ms, Ordering::Relaxed);
        self.is_busy_threshold_set.store(true, Ordering::Relaxed);
    }

    /// Time of a script after which all clients of this node get `BUSY`. `None` unless a threshold was set.
    pub(crate) fn node_busy_threshold(&self) -> Option<Duration> {
        let ms = self.busy_threshold_ms();
        (ms > 0 && self.is_busy_threshold_set.load(Ordering::Relaxed))
            .then(|| Duration::from_millis(ms))
    }

    pub(crate) fn set_latency_threshold_ms(&self, ms: u64) {
        self.latency_threshold_ms.store(ms, Ordering::Relaxed);
    }

    /// Number of entries that approximate trimming removes together. Redis, `stream-node-max-entries`.
    pub(crate) fn stream_block_entries_count(&self) -> u64 {
        self.stream_block_entries_count.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stream_block_entries_count(&self, count: u64) {
        self.stream_block_entries_count.store(count, Ordering::Relaxed);
    }

    /// Time without data after which the machine of a new client is probed. Zero: never.
    pub(crate) fn tcp_keepalive(&self) -> Duration {
        Duration::from_secs(self.tcp_keepalive_secs.load(Ordering::Relaxed))
    }

    pub(crate) fn set_tcp_keepalive_secs(&self, seconds: u64) {
        self.tcp_keepalive_secs.store(seconds, Ordering::Relaxed);
    }

    /// Time without a request after which a client is disconnected. Zero: never.
    pub(crate) fn idle_timeout(&self) -> Duration {
        Duration::from_secs(self.idle_timeout_secs.load(Ordering::Relaxed))
    }

    pub(crate) fn set_idle_timeout_secs(&self, seconds: u64) {
        self.idle_timeout_secs.store(seconds, Ordering::Relaxed);
    }

    /// Returns true if clients have to authenticate.
    pub(crate) fn has_password(&self) -> bool {
        self.has_password.load(Ordering::Relaxed)
    }

    /// Returns true if this is the password, or if there is none.
    pub(crate) fn is_password(&self, candidate: &[u8]) -> bool {
        let password = self.password.lock().clone();
        password.is_none_or(|password| constant_time_eq(&password, candidate))
    }

    /// Changes the password. Empty: no password is required.
    pub(crate) fn set_password(&self, password: &[u8]) {
        let mut stored = self.password.lock();
        *stored = (!password.is_empty()).then(|| password.into());
        self.has_password.store(stored.is_some(), Ordering::Relaxed);
    }
}

impl Setting {
    /// Parses a new value for the setting with this lower-case name. `None`: there is no such setting, or it
    /// cannot be changed.
    pub(crate) fn parse(name: &str, value: &[u8]) -> Option<Result<Self, SettingError>> {
        Some(match name {
            "maxmemory" => parse_bytes(value).map(Self::MaxMemory),
            "maxmemory-policy" => {
                let policy = str::from_utf8(value).ok().and_then(|name| name.parse().ok());
                policy.map(Self::Policy).ok_or(SettingError::Policy)
            }
            "pending-max" => parse_bytes(value).map(Self::PendingMax),
            "maxclients" => parse_integer(value, 1, i64::from(u32::MAX))
                .map(|count| Self::ClientsMax(usize::try_from(count).unwrap_or(usize::MAX))),
            "slowlog-log-slower-than" => parse_integer(value, -1, i64::MAX).map(Self::SlowUsec),
            "slowlog-max-len" => parse_integer(value, 0, SLOW_COUNT_LIMIT as i64)
                .map(|count| Self::SlowCountMax(count.unsigned_abs())),
            "busy-reply-threshold" | "lua-time-limit" => {
                parse_integer(value, 0, i64::MAX).map(|ms| Self::BusyThresholdMs(ms.unsigned_abs()))
            }
            "latency-monitor-threshold" => parse_integer(value, 0, i64::MAX)
                .map(|ms| Self::LatencyThresholdMs(ms.unsigned_abs())),
            "stream-node-max-entries" => parse_integer(value, 0, i64::MAX)
                .map(|count| Self::StreamBlockEntriesCount(count.unsigned_abs())),
            "tcp-keepalive" => parse_integer(value, 0, i32::MAX.into())
                .map(|seconds| Self::TcpKeepaliveSecs(seconds.unsigned_abs())),
            "timeout" => parse_integer(value, 0, i32::MAX.into())
                .map(|seconds| Self::IdleTimeoutSecs(seconds.unsigned_abs())),
            "tracking-table-max-keys" => parse_integer(value, 0, i64::MAX)
                .map(|count| Self::TrackedKeysMax(count.unsigned_abs())),
            "notify-keyspace-events" => {
                let filter = String::from_utf8_lossy(value).parse();
                filter.map(Self::KeyspaceEvents).map_err(SettingError::EventClass)
            }
            "client-output-buffer-limit" => parse_output_limit(value).map(Self::OutputLimit),
            "requirepass" => Ok(Self::Password(value.to_vec())),
            _ => return encoding_limits::parse(name, value),
        })
    }
}

/// Parses groups of `class hard soft seconds`. The class `replica` has no clients, and is ignored.
fn parse_output_limit(value: &[u8]) -> Result<Option<OutputLimit>, SettingError> {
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

fn parse_integer(value: &[u8], min: i64, max: i64) -> Result<i64, SettingError> {
    let number = str::from_utf8(value).ok().and_then(|text| text.parse::<i64>().ok());
    let number = number.ok_or(SettingError::NotAnInteger)?;
    let is_in_range = (min..=max).contains(&number);
    if is_in_range { Ok(number) } else { Err(SettingError::OutOfRange { min, max }) }
}

/// Parses bytes with an optional unit. Redis, `memtoull`: `k` is 1000, `kb` is 1024.
fn parse_bytes(value: &[u8]) -> Result<u64, SettingError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, value: &str, expected: Result<Setting, SettingError>) {
        assert_eq!(Setting::parse(name, value.as_bytes()), Some(expected), "{name} {value}");
    }

    #[test]
    fn values_are_parsed_as_in_redis() {
        check("maxmemory", "100", Ok(Setting::MaxMemory(100)));
        check("maxmemory", "2kb", Ok(Setting::MaxMemory(2048)));
        check("maxmemory", "3G", Ok(Setting::MaxMemory(3_000_000_000)));
        for invalid in ["", "abc", "-1", "1tb", "99999999999999999999", "99999999999gb"] {
            check("maxmemory", invalid, Err(SettingError::Memory));
        }
        check("maxmemory-policy", "AllKeys-LRU", Ok(Setting::Policy(Policy::AllKeysLru)));
        check("maxmemory-policy", "x", Err(SettingError::Policy));
        check("slowlog-log-slower-than", "-1", Ok(Setting::SlowUsec(-1)));
        check("slowlog-max-len", "x", Err(SettingError::NotAnInteger));
        let range = SettingError::OutOfRange { min: 1, max: 4_294_967_295 };
        assert_eq!(range.to_string(), "argument must be between 1 and 4294967295 inclusive");
        check("maxclients", "0", Err(range));
        assert_eq!(Setting::parse("port", b"1"), None);
    }

    #[test]
    fn every_policy_can_be_set() {
        let settings = RuntimeConfig::new(&Config::default());
        for policy in Policy::ALL {
            settings.set_policy(policy);
            assert_eq!(settings.policy(), policy);
            assert_eq!(settings.refuses_when_full(), policy == Policy::NoEviction);
        }
    }

    #[test]
    fn without_a_password_every_password_is_accepted() {
        let settings = RuntimeConfig::new(&Config::default());
        assert!(!settings.has_password() && settings.is_password(b"x"));
        settings.set_password(b"secret");
        assert!(settings.has_password() && settings.is_password(b"secret"));
        for wrong in ["", "secre", "secret1", "Secret"] {
            assert!(!settings.is_password(wrong.as_bytes()), "{wrong}");
        }
        settings.set_password(b"");
        assert!(!settings.has_password());
    }
}
