//! Compare-and-set registers: the storage interface of locks and id generators.

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use scatterhoard_slots::Slot;
use tokio::time::Instant;

use crate::{Cluster, Command, Error, Value};

#[cfg(test)]
pub(crate) mod sim;

/// Storage for [`crate::lock::Locks`] and [`crate::ids::IdGenerator`]. A key has a value, which is read
/// completely and replaced only by compare-and-set.
///
/// **Guarantees of an implementation.** Reads and swaps of one key are linearizable, as far as the store
/// allows. A swap that failed with [`Error::NotDone`] or [`Error::Refused`] never takes effect; one that
/// failed with [`Error::InDoubt`] takes effect at most once, at any time. A value with a time to live exists
/// for at least that time, by a clock that runs at most 10 % fast. No call blocks forever.
///
/// The clock is part of this trait, so that a simulation can stop one process while others continue.
pub trait Register: Send + Sync + 'static {
    /// Returns the value of a key.
    ///
    /// # Errors
    /// See [`Error`].
    fn read<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Bytes>, Error>>;

    /// Replaces the value of a key. `None`: the current value is not the expected one, and nothing was
    /// changed.
    ///
    /// # Errors
    /// See [`Error`].
    fn swap<'a>(
        &'a self,
        key: &'a [u8],
        swap: CompareAndSet<'a>,
    ) -> BoxFuture<'a, Result<Option<Version>, Error>>;

    /// Identifies the last event in which the store may have lost acknowledged writes of this key, so that the key
    /// has an older value. Each event has its own number. `None`: there was none, or the store cannot tell.
    ///
    /// # Errors
    /// See [`Error`].
    fn last_recovery<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<u64>, Error>> {
        let _ = key;
        std::future::ready(Ok(None)).boxed()
    }

    /// Time of a monotonic clock.
    fn now(&self) -> Instant {
        Instant::now()
    }

    /// Waits until this time.
    fn sleep_until(&self, until: Instant) -> BoxFuture<'_, ()> {
        tokio::time::sleep_until(until).boxed()
    }

    /// Returns an unpredictable, unique number.
    fn random(&self) -> u64 {
        // Each `RandomState` has different keys, the first of a thread from the operating system.
        RandomState::new().hash_one(())
    }
}

/// One compare-and-set.
#[derive(Clone, Copy, Debug)]
pub struct CompareAndSet<'a> {
    /// The expected value; `None`: the key does not exist.
    pub expected: Option<&'a [u8]>,
    /// The new value.
    pub new: &'a [u8],
    /// Time to live; `None`: no expiry.
    pub lives: Option<Duration>,
}

/// Version of a write: greater than that of every earlier write of the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

/// Registers in a Scatterhoard cluster, or in any Redis or Valkey.
///
/// **Scatterhoard** has a command for it (`HOARD.SET … IFEQ … VERSION`), and keeps acknowledged writes.
///
/// **Redis and Valkey** run a script (`EVAL`), since not all of their versions have a compare-and-set, and
/// none returns a version. The version is the server's time in µs, or one more than the previous version, and
/// is stored in front of the value. The guarantees are weaker: a failover may lose an acknowledged write, and
/// with it the holder of a lock or the range of a generator. Versions increase as long as no server's clock
/// goes back.
#[derive(Debug)]
pub struct ClusterRegister {
    cluster: Cluster,
    dialect: OnceLock<Dialect>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Hoard,
    Script,
}

/// Attempts to find the generation of a partition while its leader changes.
const PROBES_COUNT_MAX: usize = 5;

/// Pause between them: an any-key port leaves out a slow leader without waiting.
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// The number of a recovery has the generation, followed by the first slot of the partition in five decimal digits.
const RECOVERY_SLOTS: u64 = 100_000;

/// Number of version digits in front of the value that the script stores. µs since 1970 have 16 digits until
/// the year 2286, and Lua's numbers represent them exactly.
const VERSION_DIGITS: usize = 16;

/// KEYS: the register. ARGV: 1 if a value is expected, else 0; the expected value; the new value; its time to
/// live in ms (0: no expiry).
const SWAP_SCRIPT: &str = "\
local old = redis.call('GET', KEYS[1]) \
if (ARGV[1] == '1') ~= (old ~= false) then return false end \
if old and string.sub(old, 17) ~= ARGV[2] then return false end \
local time = redis.call('TIME') \
local version = time[1] * 1000000 + time[2] \
if old then version = math.max(version, tonumber(string.sub(old, 1, 16)) + 1) end \
local text = string.format('%016.0f', version) \
if ARGV[4] == '0' then redis.call('SET', KEYS[1], text .. ARGV[3]) \
else redis.call('SET', KEYS[1], text .. ARGV[3], 'PX', ARGV[4]) end \
return text";

impl ClusterRegister {
    /// Registers in this cluster.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, dialect: OnceLock::new() }
    }

    /// Detects once which commands the server supports.
    async fn dialect(&self, key: &[u8]) -> Result<Dialect, Error> {
        if let Some(&known) = self.dialect.get() {
            return Ok(known);
        }
        let found = match self.cluster.run(Command::read("HOARD.GET").key(key)).await {
            Ok(_) => Dialect::Hoard,
            Err(Error::Refused { text, .. }) if text.starts_with("unknown command") => {
                Dialect::Script
            }
            Err(error) => return Err(error),
        };
        Ok(*self.dialect.get_or_init(|| found))
    }

    async fn read_now(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let dialect = self.dialect(key).await?;
        if dialect == Dialect::Hoard && self.cluster.single_server().is_some() {
            // An any-key port may answer `GET` from its near cache. The rules of a user may allow only that command.
            match self.cluster.run(Command::read("HOARD.GET").key(key)).await {
                Err(error) if error.is_permission_denied() => {}
                reply => return looked_up(reply?),
            }
        }
        let Some(value) = self.cluster.get(key).await? else { return Ok(None) };
        match dialect {
            Dialect::Hoard => Ok(Some(value)),
            Dialect::Script if value.len() >= VERSION_DIGITS => {
                Ok(Some(value.slice(VERSION_DIGITS..)))
            }
            Dialect::Script => Err(Value::Bytes(value).unexpected("a register")),
        }
    }

    /// A recovery increments the generation of a partition, which `HOARD.PROBE` reports.
    async fn last_recovery_now(&self, key: &[u8]) -> Result<Option<u64>, Error> {
        if self.dialect(key).await? == Dialect::Script {
            return Ok(None);
        }
        let slot = Slot::for_key(key);
        for _ in 0..PROBES_COUNT_MAX {
            let probe = Command { slot: Some(slot), ..Command::read("HOARD.PROBE") };
            let partitions = match self.cluster.run(probe).await? {
                Value::Array(partitions) => partitions,
                other => return Err(other.unexpected("partitions")),
            };
            if let Some((first, generation)) = partitions.iter().find_map(|it| leads(it, slot)) {
                let recovery = u64::from(generation) * RECOVERY_SLOTS + u64::from(first);
                return Ok((generation > 1).then_some(recovery));
            }
            // The partition has no proof at this node. A read waits for a new leader, and is redirected to it.
            self.read_now(key).await?;
            tokio::time::sleep(PROBE_PAUSE).await;
        }
        Err(Error::NotDone("the leader of the key keeps changing".to_owned()))
    }

    async fn swap_now(
        &self,
        key: &[u8],
        swap: CompareAndSet<'_>,
    ) -> Result<Option<Version>, Error> {
        let command = match self.dialect(key).await? {
            Dialect::Hoard => hoard_swap(key, swap),
            Dialect::Script => script_swap(key, swap),
        };
        match self.cluster.run(command).await? {
            Value::Nil => Ok(None),
            Value::Integer(version) => Ok(u64::try_from(version).ok().map(Version)),
            Value::Bytes(digits) => match str::from_utf8(&digits).unwrap_or_default().parse() {
                Ok(version) => Ok(Some(Version(version))),
                Err(_) => Err(Value::Bytes(digits).unexpected("a version")),
            },
            other => Err(other.unexpected("a version")),
        }
    }
}

impl Register for ClusterRegister {
    fn read<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        self.read_now(key).boxed()
    }

    fn swap<'a>(
        &'a self,
        key: &'a [u8],
        swap: CompareAndSet<'a>,
    ) -> BoxFuture<'a, Result<Option<Version>, Error>> {
        self.swap_now(key, swap).boxed()
    }

    fn last_recovery<'a>(&'a self, key: &'a [u8]) -> BoxFuture<'a, Result<Option<u64>, Error>> {
        self.last_recovery_now(key).boxed()
    }
}

/// Returns the value in a reply to `HOARD.GET`.
fn looked_up(reply: Value) -> Result<Option<Bytes>, Error> {
    let Value::Array(fields) = &reply else { return Err(reply.unexpected("a HOARD.GET reply")) };
    Ok(match &fields[..] {
        [Value::Bytes(kind), Value::Bytes(value), ..] if matches!(&**kind, b"value" | b"stale") => {
            Some(value.clone())
        }
        _ => None,
    })
}

/// Returns the first slot and the generation of a partition in the reply to a probe, if it has this slot.
fn leads(partition: &Value, slot: Slot) -> Option<(u16, u32)> {
    let Value::Array(fields) = partition else { return None };
    let [Value::Integer(first), Value::Integer(last), Value::Integer(generation), ..] = fields[..]
    else {
        return None;
    };
    let found = (u16::try_from(first).ok()?, u32::try_from(generation).ok()?);
    (first..=last).contains(&slot.number().into()).then_some(found)
}

fn hoard_swap(key: &[u8], swap: CompareAndSet<'_>) -> Command {
    let command = Command::write("HOARD.SET").key(key).arg(swap.new);
    let command = match swap.expected {
        Some(expected) => command.arg("IFEQ").arg(expected),
        None => command.arg("NX"),
    };
    match swap.lives {
        Some(lives) => command.arg("PX").millis(lives),
        None => command,
    }
    .arg("VERSION")
}

fn script_swap(key: &[u8], swap: CompareAndSet<'_>) -> Command {
    let command = Command::write("EVAL").arg(SWAP_SCRIPT).arg("1").key(key);
    let command = match swap.expected {
        Some(expected) => command.arg("1").arg(expected),
        None => command.arg("0").arg(""),
    };
    let command = command.arg(swap.new);
    match swap.lives {
        Some(lives) => command.millis(lives),
        None => command.arg("0"),
    }
}
