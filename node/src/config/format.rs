//! Formats of settings: how a value is written in flags and in `CONFIG`, and its bounds.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use scatterhoard_ring::{
    Database, DatabaseSet, PARTITIONS_MAX, PartitionCount, PersistenceMode, Weight,
};
use scatterhoard_store::{EventFilter, Policy};

use super::memory_size::MemorySize;
use super::setting::TextKind;
use super::units::{self, ByteSize, HumanDuration, Seconds};
use super::{Config, Requirement};
use crate::runtime_config::{HIDDEN, SettingError, parse_bytes, parse_integer};

/// The text of a value in a flag, a variable or a file.
pub(super) trait Format {
    type Value;

    /// The error says what was expected.
    fn parse(&self, text: &str) -> Result<Self::Value, String>;

    /// Parses a value of `CONFIG SET`, with the syntax and the errors of Redis, and checks its bounds.
    fn parse_in_redis(&self, text: &[u8]) -> Result<Self::Value, SettingError> {
        self.parse(&String::from_utf8_lossy(text)).map_err(SettingError::Syntax)
    }

    fn show(&self, value: &Self::Value) -> String;

    /// The value for `CONFIG GET`.
    fn show_in_redis(&self, value: &Self::Value) -> String {
        self.show(value)
    }

    /// The valid range, for the help.
    fn bounds(&self) -> Option<String> {
        None
    }

    /// The reason why a value is invalid. It may come from a program, and not from `parse`.
    fn out_of_bounds(&self, _: &Self::Value) -> Option<String> {
        None
    }

    fn kind(&self) -> TextKind {
        TextKind::Parsed
    }
}

/// A format of [`RuntimeConfig`](super::RuntimeConfig). Its values are stored in 64 bits, so that they are read without a lock.
pub(super) trait LiveFormat: Format {
    fn encode(&self, value: Self::Value) -> u64;

    fn decode(&self, bits: u64) -> Self::Value;
}

/// Integers of Redis have 64 bits with a sign.
fn saturate(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn parse_text<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

/// [`Format::out_of_bounds`] for a format whose `parse` checks the bounds.
fn parse_error<F: Format>(format: &F, value: &F::Value) -> Option<String> {
    let text = format.show(value);
    format.parse(&text).err().map(|expected| format!("is {text}: {expected}"))
}

/// A whole number in a range.
pub(super) struct Count<T>(pub(super) RangeInclusive<T>);

impl<T> Format for Count<T>
where
    T: FromStr + Display + PartialOrd + Copy + TryFrom<i64> + TryInto<i64>,
{
    type Value = T;

    fn parse(&self, text: &str) -> Result<T, String> {
        let number = text.parse().ok().filter(|number| self.0.contains(number));
        let (min, max) = (self.0.start(), self.0.end());
        number.ok_or_else(|| format!("expected a whole number from {min} to {max}"))
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<T, SettingError> {
        let number = parse_integer(text, saturate(*self.0.start()), saturate(*self.0.end()))?;
        Ok(self.decode(number.cast_unsigned()))
    }

    fn show(&self, number: &T) -> String {
        number.to_string()
    }

    fn bounds(&self) -> Option<String> {
        Some(format!("{} to {}", self.0.start(), self.0.end()))
    }

    fn out_of_bounds(&self, number: &T) -> Option<String> {
        parse_error(self, number)
    }
}

impl<T> LiveFormat for Count<T>
where
    T: FromStr + Display + PartialOrd + Copy + TryFrom<i64> + TryInto<i64>,
{
    fn encode(&self, number: T) -> u64 {
        saturate(number).cast_unsigned()
    }

    fn decode(&self, bits: u64) -> T {
        T::try_from(bits.cast_signed()).unwrap_or(*self.0.end())
    }
}

/// A duration in a range, such as `200ms`. `CONFIG` has milliseconds.
pub(super) struct Time(pub(super) RangeInclusive<Duration>);

impl Time {
    pub(super) const ANY: Self = Self(Duration::ZERO..=Duration::from_millis(units::MS_MAX));

    /// The bounds as text. A maximum of days is rounded down.
    fn ends(&self) -> (String, String) {
        let max = match self.0.end().as_secs() / 86_400 {
            0 => self.show(self.0.end()),
            days => format!("{days}d"),
        };
        (self.show(self.0.start()), max)
    }
}

impl Format for Time {
    type Value = Duration;

    fn parse(&self, text: &str) -> Result<Duration, String> {
        parse_text(text).map(|HumanDuration(time)| time)
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<Duration, SettingError> {
        let min = self.0.start().as_millis();
        let max = self.0.end().as_millis();
        parse_integer(text, saturate(min), saturate(max)).map(|ms| self.decode(ms.unsigned_abs()))
    }

    fn show(&self, time: &Duration) -> String {
        match time.subsec_nanos() {
            0 => format!("{}s", time.as_secs()),
            _ => format!("{}ms", time.as_millis()),
        }
    }

    fn show_in_redis(&self, time: &Duration) -> String {
        time.as_millis().to_string()
    }

    fn bounds(&self) -> Option<String> {
        let (min, max) = self.ends();
        Some(format!("{min} to {max}"))
    }

    fn out_of_bounds(&self, time: &Duration) -> Option<String> {
        let (min, max) = self.ends();
        (!self.0.contains(time)).then(|| format!("{time:?} is not between {min} and {max}"))
    }
}

impl LiveFormat for Time {
    fn encode(&self, time: Duration) -> u64 {
        saturate(time.as_millis()).unsigned_abs()
    }

    fn decode(&self, ms: u64) -> Duration {
        Duration::from_millis(ms)
    }
}

/// A duration that Redis has in microseconds, with -1 for `off`. A flag needs no unit.
pub(super) struct Threshold;

impl Threshold {
    const IN_REDIS: Count<i64> = Count(-1..=i64::MAX);
}

impl Format for Threshold {
    type Value = i64;

    fn parse(&self, text: &str) -> Result<i64, String> {
        if text.eq_ignore_ascii_case("off") {
            return Ok(-1);
        }
        let time = || parse_text(text).map(|HumanDuration(time)| saturate(time.as_micros()));
        let usec =
            Self::IN_REDIS.parse(text.strip_suffix("us").unwrap_or(text)).or_else(|_| time());
        usec.or(Err("expected a time such as 10ms or 500us, or off".to_owned()))
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<i64, SettingError> {
        Self::IN_REDIS.parse_in_redis(text)
    }

    fn show(&self, &usec: &i64) -> String {
        match usec {
            -1 => "off".to_owned(),
            1000..=1_000_000_000 if usec % 1000 == 0 => format!("{}ms", usec / 1000),
            _ => format!("{usec}us"),
        }
    }

    fn show_in_redis(&self, usec: &i64) -> String {
        usec.to_string()
    }

    fn out_of_bounds(&self, usec: &i64) -> Option<String> {
        parse_error(self, usec)
    }
}

impl LiveFormat for Threshold {
    fn encode(&self, usec: i64) -> u64 {
        usec.cast_unsigned()
    }

    fn decode(&self, bits: u64) -> i64 {
        bits.cast_signed()
    }
}

/// A duration that Redis has in seconds: a flag needs no unit.
pub(super) struct WholeSeconds;

impl Format for WholeSeconds {
    type Value = Duration;

    fn parse(&self, text: &str) -> Result<Duration, String> {
        parse_text(text).map(|Seconds(time)| time)
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<Duration, SettingError> {
        parse_integer(text, 0, i32::MAX.into()).map(|seconds| self.decode(seconds.unsigned_abs()))
    }

    fn show(&self, time: &Duration) -> String {
        time.as_secs().to_string()
    }

    fn out_of_bounds(&self, time: &Duration) -> Option<String> {
        parse_error(self, time)
    }
}

impl LiveFormat for WholeSeconds {
    fn encode(&self, time: Duration) -> u64 {
        time.as_secs()
    }

    fn decode(&self, seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }
}

/// Bytes in a range, such as `64mb`.
pub(super) struct Size(pub(super) RangeInclusive<usize>);

impl Format for Size {
    type Value = usize;

    fn parse(&self, text: &str) -> Result<usize, String> {
        parse_text(text).map(|ByteSize(bytes)| self.decode(bytes))
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<usize, SettingError> {
        let bytes = self.decode(parse_bytes(text)?);
        let min = saturate(*self.0.start());
        let max = saturate(*self.0.end());
        self.0.contains(&bytes).then_some(bytes).ok_or(SettingError::OutOfRange { min, max })
    }

    fn show(&self, bytes: &usize) -> String {
        ByteSize(*bytes as u64).to_string()
    }

    fn show_in_redis(&self, bytes: &usize) -> String {
        bytes.to_string()
    }

    fn bounds(&self) -> Option<String> {
        Some(format!("{} to {}", self.show(self.0.start()), self.show(self.0.end())))
    }

    fn out_of_bounds(&self, bytes: &usize) -> Option<String> {
        let [size, min, max] = [bytes, self.0.start(), self.0.end()].map(|it| self.show(it));
        (!self.0.contains(bytes)).then(|| format!("{size} is not between {min} and {max}"))
    }
}

impl LiveFormat for Size {
    fn encode(&self, bytes: usize) -> u64 {
        bytes as u64
    }

    fn decode(&self, bytes: u64) -> usize {
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }
}

/// Any number of bytes. A flag may also have a percentage of the available memory.
pub(super) struct MemoryLimit;

impl Format for MemoryLimit {
    type Value = u64;

    fn parse(&self, text: &str) -> Result<u64, String> {
        text.parse().map(|MemorySize(bytes)| bytes)
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<u64, SettingError> {
        parse_bytes(text)
    }

    fn show(&self, bytes: &u64) -> String {
        ByteSize(*bytes).to_string()
    }

    fn show_in_redis(&self, bytes: &u64) -> String {
        bytes.to_string()
    }
}

impl LiveFormat for MemoryLimit {
    fn encode(&self, bytes: u64) -> u64 {
        bytes
    }

    fn decode(&self, bytes: u64) -> u64 {
        bytes
    }
}

/// Bytes per second, written like a size. `/s` may follow.
pub(super) struct ByteRate;

impl Format for ByteRate {
    type Value = u64;

    fn parse(&self, text: &str) -> Result<u64, String> {
        let text = text.to_ascii_lowercase();
        parse_text(text.strip_suffix("/s").unwrap_or(&text)).map(|ByteSize(bytes)| bytes)
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<u64, SettingError> {
        parse_bytes(text)
    }

    fn show(&self, bytes: &u64) -> String {
        ByteSize(*bytes).to_string()
    }

    fn show_in_redis(&self, bytes: &u64) -> String {
        bytes.to_string()
    }
}

impl LiveFormat for ByteRate {
    fn encode(&self, bytes: u64) -> u64 {
        bytes
    }

    fn decode(&self, bytes: u64) -> u64 {
        bytes
    }
}

/// The number of a database other than 0, or `none`.
pub(super) struct DatabaseNumber;

impl Format for DatabaseNumber {
    type Value = Option<u8>;

    fn parse(&self, text: &str) -> Result<Option<u8>, String> {
        let is_number = !text.eq_ignore_ascii_case("none");
        is_number.then(|| Count(1..=Database::COUNT - 1).parse(text)).transpose()
    }

    fn show(&self, number: &Option<u8>) -> String {
        number.map_or_else(|| "none".to_owned(), |it| it.to_string())
    }

    fn out_of_bounds(&self, number: &Option<u8>) -> Option<String> {
        parse_error(self, number)
    }
}

/// Numbers of databases.
pub(super) struct Databases;

impl Format for Databases {
    type Value = DatabaseSet;

    fn parse(&self, text: &str) -> Result<DatabaseSet, String> {
        parse_text(text)
    }

    fn show(&self, set: &DatabaseSet) -> String {
        if set.is_empty() { "none".to_owned() } else { set.to_string() }
    }

    fn show_in_redis(&self, set: &DatabaseSet) -> String {
        set.to_string()
    }
}

/// Parses an intended number of partitions: `auto`, or a number.
///
/// # Errors
/// Error text that names the expected format.
pub fn parse_partition_count(text: &str) -> Result<PartitionCount, String> {
    if text.trim().eq_ignore_ascii_case("auto") {
        return Ok(PartitionCount::Auto);
    }
    let count = Count(1..=PARTITIONS_MAX).parse(text.trim());
    count.map(PartitionCount::Fixed).map_err(|expected| format!("{expected}, or auto"))
}

/// A number of partitions, or `auto` for [`Config::PARTITIONS_AUTO`].
pub(super) struct Partitions;

impl Format for Partitions {
    type Value = u16;

    fn parse(&self, text: &str) -> Result<u16, String> {
        Ok(match parse_partition_count(text)? {
            PartitionCount::Auto => Config::PARTITIONS_AUTO,
            PartitionCount::Fixed(count) => count,
        })
    }

    fn show(&self, count: &u16) -> String {
        Config::partition_count(*count).to_string()
    }

    fn bounds(&self) -> Option<String> {
        Count(1..=PARTITIONS_MAX).bounds()
    }

    fn out_of_bounds(&self, count: &u16) -> Option<String> {
        parse_error(self, count)
    }
}

/// A weight, such as `1.5`.
pub(super) struct Factor;

impl Format for Factor {
    type Value = Weight;

    fn parse(&self, text: &str) -> Result<Weight, String> {
        text.parse()
    }

    fn show(&self, weight: &Weight) -> String {
        weight.to_string()
    }
}

/// `yes` or `no`, as in Redis.
pub(super) struct YesNo;

impl Format for YesNo {
    type Value = bool;

    fn parse(&self, text: &str) -> Result<bool, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "yes" | "true" | "on" | "1" => Ok(true),
            "no" | "false" | "off" | "0" => Ok(false),
            _ => Err("expected yes or no".to_owned()),
        }
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<bool, SettingError> {
        match text.to_ascii_lowercase().as_slice() {
            b"yes" => Ok(true),
            b"no" => Ok(false),
            _ => Err(SettingError::YesNo),
        }
    }

    fn show(&self, is_yes: &bool) -> String {
        if *is_yes { "yes" } else { "no" }.to_owned()
    }
}

impl LiveFormat for YesNo {
    fn encode(&self, is_yes: bool) -> u64 {
        is_yes.into()
    }

    fn decode(&self, bits: u64) -> bool {
        bits != 0
    }
}

/// `yes` for this value, `no` for `None`.
pub(super) struct YesMeans<T>(pub(super) T);

impl<T: Copy> Format for YesMeans<T> {
    type Value = Option<T>;

    fn parse(&self, text: &str) -> Result<Option<T>, String> {
        YesNo.parse(text).map(|is_yes| is_yes.then_some(self.0))
    }

    fn show(&self, value: &Option<T>) -> String {
        YesNo.show(&value.is_some())
    }
}

/// One of these values, by the name that the function returns, in upper or lower case.
pub(super) struct OneOf<T: 'static>(pub(super) &'static [T], pub(super) fn(T) -> &'static str);

impl<T: Copy> Format for OneOf<T> {
    type Value = T;

    fn parse(&self, text: &str) -> Result<T, String> {
        let Self(values, name) = *self;
        values.iter().copied().find(|&it| name(it).eq_ignore_ascii_case(text)).ok_or_else(|| {
            match Vec::from_iter(values.iter().copied().map(name)).as_slice() {
                [first, second] => format!("expected {first} or {second}"),
                names => format!("expected one of {}", names.join(", ")),
            }
        })
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<T, SettingError> {
        let names = || Vec::from_iter(self.0.iter().copied().map(self.1)).join(", ");
        self.parse(&String::from_utf8_lossy(text)).map_err(|_| SettingError::OneOf(names()))
    }

    fn show(&self, value: &T) -> String {
        self.1(*value).to_owned()
    }
}

impl<T: Copy + PartialEq> LiveFormat for OneOf<T> {
    fn encode(&self, value: T) -> u64 {
        self.0.iter().position(|&it| it == value).expect("the list has every value") as u64
    }

    fn decode(&self, index: u64) -> T {
        self.0[index as usize]
    }
}

/// `optional` or `required`. `None`, if it is not given, means `required` where the setting applies.
pub(super) struct RequiredByDefault;

impl Format for RequiredByDefault {
    type Value = Option<Requirement>;

    /// Also accepts `yes`, the word of Redis for `required`.
    fn parse(&self, text: &str) -> Result<Self::Value, String> {
        if YesNo.parse(text) == Ok(true) {
            return Ok(Some(Requirement::Required));
        }
        let names = OneOf(&[Requirement::Optional, Requirement::Required], Requirement::name);
        names.parse(text).map(Some)
    }

    fn show(&self, value: &Self::Value) -> String {
        value.unwrap_or(Requirement::Required).name().to_owned()
    }
}

/// A mode of persistence. `None`, if it is not given, means `everysec` for a node with a data folder.
pub(super) struct Fsync;

impl Format for Fsync {
    type Value = Option<PersistenceMode>;

    fn parse(&self, text: &str) -> Result<Self::Value, String> {
        text.parse().map(Some)
    }

    fn show(&self, value: &Self::Value) -> String {
        value.unwrap_or(PersistenceMode::EverySecond).to_string()
    }
}

/// The name of an eviction policy, in upper or lower case.
pub(super) struct EvictionPolicy;

impl Format for EvictionPolicy {
    type Value = Policy;

    fn parse(&self, text: &str) -> Result<Policy, String> {
        OneOf(&Policy::ALL, Policy::name).parse(text)
    }

    fn parse_in_redis(&self, text: &[u8]) -> Result<Policy, SettingError> {
        str::from_utf8(text).ok().and_then(|name| name.parse().ok()).ok_or(SettingError::Policy)
    }

    fn show(&self, policy: &Policy) -> String {
        policy.name().to_owned()
    }
}

impl LiveFormat for EvictionPolicy {
    fn encode(&self, policy: Policy) -> u64 {
        Policy::ALL.iter().position(|&it| it == policy).expect("ALL contains every policy") as u64
    }

    fn decode(&self, index: u64) -> Policy {
        Policy::ALL[index as usize]
    }
}

/// The letters of classes of keyspace events.
pub(super) struct EventClasses;

impl Format for EventClasses {
    type Value = EventFilter;

    fn parse(&self, text: &str) -> Result<EventFilter, String> {
        parse_text(text)
    }

    fn show(&self, filter: &EventFilter) -> String {
        filter.to_string()
    }
}

/// Any text.
pub(super) struct Text;

impl Format for Text {
    type Value = String;

    fn parse(&self, text: &str) -> Result<String, String> {
        Ok(text.to_owned())
    }

    fn show(&self, text: &String) -> String {
        text.clone()
    }

    fn kind(&self) -> TextKind {
        TextKind::Verbatim
    }
}

/// Any text, or `None`, which the help describes with these words.
pub(super) struct TextOr(pub(super) &'static str);

impl Format for TextOr {
    type Value = Option<String>;

    fn parse(&self, text: &str) -> Result<Option<String>, String> {
        Ok(Some(text.to_owned()))
    }

    fn show(&self, text: &Option<String>) -> String {
        text.as_deref().unwrap_or(self.0).to_owned()
    }

    fn show_in_redis(&self, text: &Option<String>) -> String {
        text.clone().unwrap_or_default()
    }

    fn kind(&self) -> TextKind {
        TextKind::Verbatim
    }
}

/// A text that is never printed. Empty: there is none.
pub(super) struct SecretText;

impl Format for SecretText {
    type Value = Option<String>;

    fn parse(&self, text: &str) -> Result<Option<String>, String> {
        Ok((!text.is_empty()).then(|| text.to_owned()))
    }

    fn show(&self, text: &Option<String>) -> String {
        if text.is_some() { HIDDEN } else { "" }.to_owned()
    }

    fn kind(&self) -> TextKind {
        TextKind::Secret
    }
}

/// As [`SecretText`]. The help describes `None` with these words.
pub(super) struct SecretTextOr(pub(super) &'static str);

impl Format for SecretTextOr {
    type Value = Option<String>;

    fn parse(&self, text: &str) -> Result<Option<String>, String> {
        SecretText.parse(text)
    }

    fn show(&self, text: &Option<String>) -> String {
        if text.is_some() { HIDDEN } else { self.0 }.to_owned()
    }

    fn kind(&self) -> TextKind {
        TextKind::Secret
    }
}

/// The permissions of a file in octal digits. As in Redis, 0 stands for `None`.
pub(super) struct FileMode;

impl Format for FileMode {
    type Value = Option<u32>;

    fn parse(&self, text: &str) -> Result<Option<u32>, String> {
        match u32::from_str_radix(text.trim(), 8) {
            Ok(0) => Ok(None),
            Ok(mode @ ..=0o777) => Ok(Some(mode)),
            _ => Err("expected octal digits from 0 to 777, such as 770".to_owned()),
        }
    }

    fn show(&self, mode: &Option<u32>) -> String {
        format!("{:o}", mode.unwrap_or(0))
    }

    fn out_of_bounds(&self, mode: &Option<u32>) -> Option<String> {
        parse_error(self, mode)
    }

    /// As a number of TOML, `0o660` would arrive as 432, which lets everyone connect.
    fn kind(&self) -> TextKind {
        TextKind::Verbatim
    }
}
