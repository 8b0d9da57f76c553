//! Operations of a store, independent of the protocol and of command names.

use scatterhoard_pending::Query;
use scatterhoard_ring::Slot;

use crate::write_codec::logged;
use crate::{
    BitField, BitOperator, BitRange, CollectionRead, CollectionWrite, FieldOp, InitialAccess,
    LcsForm, LongDouble, MultiKeyRead, MultiKeyWrite, OpError, SetWrite, StoreCommand, UnixMillis,
};

/// A change to one slot. It is logged, replicated, and applied by every replica.
///
/// All keys of one write are in one slot; the caller has checked that.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum Write<'a> {
    /// `SET` and related commands.
    Set { key: &'a [u8], value: &'a [u8], expiry: Expiry, when: SetCondition<'a>, reply: SetReply },
    /// `MSET`: sets all, clears their deadlines, returns `Ok`.
    SetMany { pairs: Vec<(&'a [u8], &'a [u8])> },
    /// `MSETNX`: sets all if none exists. Returns `Int(1)` if set, else `Int(0)`.
    SetManyIfAbsent { pairs: Vec<(&'a [u8], &'a [u8])> },
    /// `GETEX` with an option: returns the value or `Nil`.
    GetExpire { key: &'a [u8], expiry: Expiry },
    /// `GETDEL`: returns the value or `Nil`.
    GetDelete { key: &'a [u8] },
    /// `INCR`, `DECRBY` …: returns the new value. Keeps the deadline.
    Add { key: &'a [u8], delta: i64 },
    /// `INCRBYFLOAT`: returns the new value as a bulk string. Keeps the deadline.
    AddFloat { key: &'a [u8], delta: LongDouble },
    /// `APPEND`: returns the new length. Keeps the deadline.
    Append { key: &'a [u8], value: &'a [u8] },
    /// `SETRANGE`: returns the new length. Keeps the deadline.
    SetRange { key: &'a [u8], offset: u32, value: &'a [u8] },
    /// `DELIFEQ`: returns `Int(1)` if deleted, else `Int(0)`.
    DeleteIfEqual { key: &'a [u8], value: &'a [u8] },
    /// `DELEX` with a condition: returns `Int(1)` if deleted, else `Int(0)`.
    DeleteIf { key: &'a [u8], when: SetCondition<'a> },
    /// `MSETEX`: sets all if each key meets the condition. Returns `Int(1)` if set, else `Int(0)`.
    SetManyWithExpiry { pairs: Vec<(&'a [u8], &'a [u8])>, expiry: Expiry, when: SetCondition<'a> },
    /// `RESTORE`: validates a payload of [`Read::Dump`] and sets its value. Returns `Ok`.
    Restore {
        key: &'a [u8],
        payload: &'a [u8],
        expiry: Expiry,
        replace: bool,
        access: InitialAccess,
    },
    /// `SETBIT`: returns the previous bit. Keeps the deadline.
    SetBit { key: &'a [u8], offset: u64, bit: bool },
    /// `BITFIELD`: returns a tuple with one reply per operation. Keeps the deadline.
    UpdateFields { key: &'a [u8], ops: Vec<(BitField, FieldOp)> },
    /// `BITOP`: returns the length of the result. An empty result deletes the destination.
    CombineBits { operator: BitOperator, to: &'a [u8], sources: Vec<&'a [u8]> },
    /// `PFADD`: returns `Int(1)` if the value has changed, else `Int(0)`. Keeps the deadline.
    AddToHyperLogLog { key: &'a [u8], elements: Vec<&'a [u8]> },
    /// `PFMERGE`: adds the sources to the destination. Returns `Ok`. Keeps the deadline.
    MergeHyperLogLogs { to: &'a [u8], sources: Vec<&'a [u8]> },
    /// `DEL`, `UNLINK`: returns the number of keys that existed.
    Delete { keys: Vec<&'a [u8]> },
    /// `EXPIRE` and related commands: returns `Int(1)` if the deadline was set, else `Int(0)`. A deadline in
    /// the past deletes the key.
    Expire { key: &'a [u8], expiry: Expiry, when: ExpireCondition },
    /// `PERSIST`: returns `Int(1)` if a deadline was removed, else `Int(0)`.
    Persist { key: &'a [u8] },
    /// `RENAME` (returns `Ok`) and `RENAMENX` (returns `Int`).
    Rename { from: &'a [u8], to: &'a [u8], only_if_absent: bool },
    /// `COPY`: returns `Int(1)` if copied, else `Int(0)`.
    Copy { from: &'a [u8], to: &'a [u8], replace: bool },
    /// Eviction, decided by the leader: returns the number of keys that existed.
    Evict { keys: Vec<&'a [u8]> },
    /// The effect of a write with keys in several slots on one of them. `image` is the new content from
    /// [`crate::Overlay::image_after`]; if it is empty, the key is removed. Returns `Ok`.
    Replace { key: &'a [u8], image: &'a [u8], cause: ReplaceCause },
    /// A write to one collection.
    Collection { key: &'a [u8], op: CollectionWrite<'a> },
    /// A write to one or more collections.
    MultiKey(MultiKeyWrite<'a>),
    /// `HOARD.SET`.
    SetWithOptions {
        key: &'a [u8],
        content: Content<'a>,
        options: EntryOptions<'a>,
        when: SetCondition<'a>,
        reply: SetReply,
    },
    /// `HOARD.TAG`: replaces the tags of a value of any type. Returns `Int(1)` if the key exists, else `Int(0)`.
    SetTags { key: &'a [u8], tags: Vec<&'a [u8]> },
    /// Second step of `HOARD.GET … LEASE`, after a read without a reply. Returns [`crate::Lookup::reply`] if
    /// there is one now. Otherwise it grants the caller a load lease for `lease_ms` milliseconds and returns
    /// `["load", token, millis]`, or with a stale value `["stale", value, token, lives-for-ms]`. The proposer
    /// chooses `token` at random.
    AcquireLease { key: &'a [u8], token: LeaseToken, lease_ms: u64, mode: LookupMode },
    /// `HOARD.FILL`: sets the value if the token is live, then voids the token. Returns `Int(1)` if set, else
    /// `Int(0)`.
    Fill { key: &'a [u8], token: LeaseToken, content: Content<'a>, options: EntryOptions<'a> },
    /// `HOARD.RELEASE`: voids the token. Returns `Int(1)` if it was live, else `Int(0)`.
    ReleaseLease { key: &'a [u8], token: LeaseToken },
    /// `BF.RESERVE`: creates an empty filter. Returns `Ok`.
    ReserveFilter { key: &'a [u8], layout: FilterLayout },
    /// `BF.ADD` and `BF.MADD`: returns for each item whether it was new, as one value or as a tuple. Creates
    /// a filter of [`FilterLayout::DEFAULT`] if the key does not exist.
    AddToFilter { key: &'a [u8], items: Vec<&'a [u8]>, arity: FilterArity },
    /// `HOARD.PENDING`: applies an encoded [`scatterhoard_pending::Request`] to a bucket of a queue, and returns
    /// the encoded reply. Changes no key. The caller has checked the request; it remains encoded, so that it can be
    /// copied to the log.
    ///
    /// `bytes_max` is the memory limit of the bucket; 0 if the leader's node has no memory for pending writes. It is
    /// logged, so that all replicas accept the same operations.
    UpdatePending { bucket: &'a [u8], request: &'a [u8], bytes_max: u32 },
}

impl Write<'_> {
    /// Returns true if [`Self::with_nonce`] changes the write.
    #[must_use]
    pub const fn needs_nonce(&self) -> bool {
        matches!(
            self,
            Self::Collection { op: CollectionWrite::Set { op: SetWrite::Pop { .. } }, .. }
        )
    }

    /// The same write with the number from which it derives random choices, if it makes any. Writes to one key in the
    /// same millisecond should get different numbers.
    #[must_use]
    pub fn with_nonce(mut self, next_nonce: impl FnOnce() -> u64) -> Self {
        if let Self::Collection {
            op: CollectionWrite::Set { op: SetWrite::Pop { nonce, .. } },
            ..
        } = &mut self
        {
            *nonce = next_nonce();
        }
        self
    }
}

/// Maximum number of tags per value.
pub const TAGS_COUNT_MAX: usize = 32;

logged! {
    /// The command whose effect a [`Write::Replace`] is.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ReplaceCause {
        /// One that sets values, such as `MSETNX`.
        Set = 0,
        /// `RENAME` or `RENAMENX`.
        Rename = 1,
        /// `COPY`.
        Copy = 2,
        /// A [`MultiKeyWrite::Store`].
        Store { command: StoreCommand } = 3,
        /// `PFMERGE`.
        MergeHyperLogLogs = 4,
    }
}

/// Content to set under a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    /// A value.
    Value(&'a [u8]),
    /// Negative entry: the source has no value. Plain commands do not see it.
    Negative,
}

/// Options of a value that is set by `HOARD.SET` or `HOARD.FILL`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryOptions<'a> {
    /// Effect on the deadline.
    pub expiry: Expiry,
    /// Soft deadline in milliseconds after the timestamp of the entry: from then on the value needs a reload,
    /// but may still be returned.
    pub soft_ttl_ms: Option<u64>,
    /// Tags for invalidation; at most [`TAGS_COUNT_MAX`].
    pub tags: Vec<&'a [u8]>,
}

/// Token of a load lease: allows one fill of one key. Random, so that no two are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseToken(pub u64);

/// Behaviour of `HOARD.GET` on a miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupMode {
    /// Read only, no lease.
    Peek,
    /// Read only, no lease. If a client is loading the key, the reply is `wait`.
    Wait,
    /// The caller loads the value unless another client is loading it; then it waits, even if a stale value
    /// exists.
    Lease,
    /// Same as `LoadLease`, but the caller accepts a stale value instead of waiting.
    LeaseOrStale,
}

/// Layout of a Bloom filter. RedisBloom, `BF.RESERVE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterLayout {
    /// Number of items in the first layer: `[1, 2^30]`.
    pub capacity: u32,
    /// The false positive rate over all layers is at most 1 in 2^`error_bits`: `[1, 40]`.
    pub error_bits: u8,
    /// Capacity of each further layer relative to the previous one; 0: no further layers.
    pub expansion: u16,
}

/// Number of items in a filter command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterArity {
    /// One item and one reply.
    One,
    /// Several items and one reply for each.
    Many,
}

/// Fields of `BF.INFO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterField {
    /// Total capacity of all layers, in items.
    Capacity,
    /// Size in bytes.
    Size,
    /// Number of layers.
    Filters,
    /// Number of added items.
    Items,
    /// Growth factor of the next layer; `Nil` if there is none.
    Expansion,
}

/// Effect of a write on the deadline of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Removes the deadline.
    Clear,
    /// Keeps the deadline (`KEEPTTL`).
    Keep,
    /// The key expires at this time.
    At(UnixMillis),
    /// The key expires this many milliseconds after the timestamp of the log entry.
    After(u64),
}

impl Expiry {
    /// The deadline after a write at this time.
    pub(crate) fn deadline(
        self,
        now: UnixMillis,
        before: Option<UnixMillis>,
    ) -> Result<Option<UnixMillis>, OpError> {
        match self {
            Self::Clear => Ok(None),
            Self::Keep => Ok(before),
            Self::At(time) => Ok(Some(time)),
            Self::After(millis) => {
                let time = now
                    .millis()
                    .checked_add(millis)
                    .filter(|&time| time <= UnixMillis::MAX.millis());
                time.map(|time| Some(UnixMillis::new(time))).ok_or(OpError::InvalidExpire)
            }
        }
    }
}

/// Condition of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetCondition<'a> {
    /// No condition.
    Always,
    /// Only if the key does not exist (`NX`).
    Absent,
    /// Only if the key exists (`XX`).
    Present,
    /// Only if the key has exactly this value (`IFEQ`). Redis 8.4 and Valkey 8.1, `SET`.
    Equal(&'a [u8]),
    /// Only if the key does not exist or has another value (`IFNE`).
    NotEqual(&'a [u8]),
    /// Only if the value has this [`Read::Digest`] (`IFDEQ`).
    DigestEqual(&'a [u8]),
    /// Only if the key does not exist or its value has another digest (`IFDNE`).
    DigestNotEqual(&'a [u8]),
}

/// Condition for a new deadline. Redis, `EXPIRE`: no deadline counts as later than any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireCondition {
    /// No condition.
    Always,
    /// Only if the key has no deadline (`NX`).
    Absent,
    /// Only if the key has a deadline (`XX`).
    Present,
    /// Only if the new deadline is later (`GT`).
    Later,
    /// Only if the new deadline is earlier (`LT`).
    Earlier,
    /// Only if the key has a deadline and the new one is earlier (`XX LT`).
    PresentEarlier,
}

impl ExpireCondition {
    /// Returns true if a deadline may change in this way. The removal of a missing deadline is no change.
    pub(crate) fn is_met(self, before: Option<UnixMillis>, after: Option<UnixMillis>) -> bool {
        let is_later = before.is_some_and(|before| after.is_none_or(|after| after > before));
        let is_earlier = after.is_some_and(|after| before.is_none_or(|before| after < before));
        match self {
            Self::Always => after.is_some() || before.is_some(),
            Self::Absent => before.is_none(),
            Self::Present => before.is_some(),
            Self::Later => is_later,
            Self::Earlier => is_earlier,
            Self::PresentEarlier => before.is_some() && is_earlier,
        }
    }
}

/// Reply of a [`Write::Set`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetReply {
    /// `Ok` if set, else `Nil`: `SET`, `SETEX`.
    Done,
    /// The previous value, or `Nil`: `SET … GET`, `GETSET`.
    OldValue,
    /// `Int(1)` if set, else `Int(0)`: `SETNX`.
    Count,
    /// `Int` with the write's version if set, else `Nil`: `HOARD.SET … VERSION`. Greater than that of every
    /// earlier write of the partition.
    Version,
}

/// A read of one slot. The leader executes it; it changes only the access statistics.
///
/// All keys of one read are in one slot; the caller has checked that.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum Read<'a> {
    /// The value, or `Nil`.
    Get { key: &'a [u8] },
    /// An array of values and `Nil`s, in the order of the keys.
    GetMany { keys: Vec<&'a [u8]> },
    /// The length of the value, 0 if there is none.
    Length { key: &'a [u8] },
    /// A part of the value; negative positions count from the end. Redis, `GETRANGE`.
    GetRange { key: &'a [u8], first: i64, last: i64 },
    /// `DIGEST`: a hash of the value as 16 hexadecimal digits, or `Nil`.
    Digest { key: &'a [u8] },
    /// `DUMP`: the value in the format of [`crate::dump`], or `Nil`.
    Dump { key: &'a [u8] },
    /// `LCS`: the longest common subsequence of two values. A missing value is empty.
    Lcs { keys: [&'a [u8]; 2], form: LcsForm },
    /// `GETBIT`: `Int(0)` or `Int(1)`.
    GetBit { key: &'a [u8], offset: u64 },
    /// `BITFIELD_RO`: a tuple with the value of each field.
    GetFields { key: &'a [u8], fields: Vec<BitField> },
    /// `BITCOUNT`: the number of set bits.
    CountBits { key: &'a [u8], range: BitRange },
    /// `BITPOS`: the position of the first such bit, or `Int(-1)`.
    FindBit { key: &'a [u8], bit: bool, range: BitRange },
    /// `PFCOUNT`: the estimated number of distinct elements in the union of HyperLogLogs.
    CountDistinct { keys: Vec<&'a [u8]> },
    /// Number of keys that exist; a repeated key counts each time.
    Exists { keys: Vec<&'a [u8]> },
    /// Same as `Exists`, and records a use of the keys.
    Touch { keys: Vec<&'a [u8]> },
    /// A `Status` with the name of the [`crate::ValueType`], or `none`.
    Type { key: &'a [u8] },
    /// The deadline, in one of four forms; `Int(-2)` without the key, `Int(-1)` without a deadline.
    Deadline { key: &'a [u8], form: TtlForm },
    /// The encoding that Redis would report, such as `embstr` or `listpack`. `Nil` without the key.
    Encoding { key: &'a [u8] },
    /// Seconds since the last use of the key. `Nil` without the key.
    IdleTime { key: &'a [u8] },
    /// The logarithmic counter of uses. `Nil` without the key.
    Frequency { key: &'a [u8] },
    /// `Int(1)`: values are not shared. `Nil` without the key.
    RefCount { key: &'a [u8] },
    /// Memory of the key with its overhead, in bytes. `Nil` without the key.
    MemoryUsage { key: &'a [u8] },
    /// A read of one collection.
    Collection { key: &'a [u8], op: CollectionRead<'a> },
    /// A read of one or more collections.
    MultiKey(MultiKeyRead<'a>),
    /// `HOARD.GET`: the result of [`crate::Lookup::reply`], or the tuple `["miss"]`.
    Lookup { key: &'a [u8], mode: LookupMode },
    /// `BF.EXISTS` and `BF.MEXISTS`: for each item whether it may have been added, as one value or as a
    /// tuple. False for all items if the key does not exist or has another type.
    FilterContains { key: &'a [u8], items: Vec<&'a [u8]>, arity: FilterArity },
    /// `BF.INFO`: all fields, or one.
    FilterInfo { key: &'a [u8], field: Option<FilterField> },
    /// `HOARD.PENDING.READ`: the encoded answer of a bucket of a queue.
    Pending { bucket: &'a [u8], query: Query<'a> },
}

/// Representation of a deadline in a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TtlForm {
    /// Seconds from now, rounded to the nearest: `TTL`.
    SecondsLeft,
    /// Milliseconds from now: `PTTL`.
    MillisLeft,
    /// Unix time in seconds: `EXPIRETIME`.
    AtSecond,
    /// Unix time in milliseconds: `PEXPIRETIME`.
    AtMilli,
}

/// A write and the slot it belongs to.
#[derive(Clone, Debug, PartialEq)]
pub struct Step<'a> {
    /// The slot of every key in the write.
    pub slot: Slot,
    /// The write.
    pub write: Write<'a>,
}
