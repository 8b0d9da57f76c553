//! The reads of a store: for each one its declaration, its [description](crate::operation::description), and the function that
//! executes it. Reads of collections have these in the modules of their types.

use crate::collection::replies::integer;
use crate::offload::work::ReadCost;
use crate::operation::description::ReadDescription;
use crate::operation::keys::{Division, Operands};
use crate::operation::pending::{self, BucketQuery};
use crate::table::reader::Reader;
use crate::types::bitmap;
use crate::types::string::conditional::digest_reply;
use crate::{
    BitField, BitRange, CollectionRead, FilterArity, FilterField, LcsForm, LookupMode,
    MultiKeyRead, Reply, TtlForm, ValueType,
};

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
    /// `BF.CARD`: the number of added items, 0 if the key does not exist.
    FilterCount { key: &'a [u8] },
    /// `BF.INFO`: all fields, or one.
    FilterInfo { key: &'a [u8], field: Option<FilterField> },
    /// `HOARD.PENDING.READ`: the answer of a bucket of a queue.
    Pending { bucket: &'a [u8], query: BucketQuery<'a> },
}

impl<'a> Read<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self) -> ReadDescription<'_, 'a> {
        use Division::{Counted, Listed};
        use Operands::{All, Bucket, Divisible, Leased, One};
        use ReadCost::{Compared, Dumped, Registers, Scanned, Short};
        let (keys, cost) = match self {
            Self::Get { key }
            | Self::Length { key }
            | Self::GetRange { key, .. }
            | Self::GetBit { key, .. }
            | Self::GetFields { key, .. }
            | Self::Type { key }
            | Self::Deadline { key, .. }
            | Self::Encoding { key }
            | Self::IdleTime { key }
            | Self::Frequency { key }
            | Self::RefCount { key }
            | Self::MemoryUsage { key }
            | Self::FilterContains { key, .. }
            | Self::FilterCount { key }
            | Self::FilterInfo { key, .. } => (One(key), Short),
            Self::GetMany { keys } => {
                (Divisible(Listed("MGET", keys, |keys| Self::GetMany { keys })), Short)
            }
            Self::Exists { keys } => {
                (Divisible(Counted("EXISTS", keys, |keys| Self::Exists { keys })), Short)
            }
            Self::Touch { keys } => {
                (Divisible(Counted("TOUCH", keys, |keys| Self::Touch { keys })), Short)
            }
            Self::Digest { key } | Self::CountBits { key, .. } | Self::FindBit { key, .. } => {
                (One(key), Scanned)
            }
            Self::Dump { key } => (One(key), Dumped),
            Self::Lcs { keys, .. } => (All(keys), Compared),
            Self::CountDistinct { keys } => (All(keys), Registers),
            Self::Collection { key, op } => (One(key), op.cost()),
            Self::MultiKey(op) => return op.describe(),
            Self::Lookup { key, .. } => (Leased(key), Short),
            Self::Pending { bucket, .. } => (Bucket(bucket), Short),
        };
        ReadDescription { keys, cost }
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn read(&self, read: &Read<'_>) -> Reply<'s> {
        match read {
            Read::Get { key } => self.value(key),
            Read::GetMany { keys } => self.values(keys),
            Read::Length { key } => {
                self.with_string_item(key, |item| integer(item.map_or(0, |it| it.value_len())))
            }
            Read::GetRange { key, first, last } => self.value_range(key, *first, *last),
            Read::Digest { key } => self.with_string(key, digest_reply),
            Read::Dump { key } => self.dump(key),
            Read::Lcs { keys, form } => self.lcs(*keys, *form, self.value_bytes_max),
            Read::GetBit { key, offset } => self.get_bit(key, *offset, self.value_bytes_max),
            Read::GetFields { key, fields } => self.get_fields(key, fields, self.value_bytes_max),
            Read::CountBits { key, range } => self.with_view(key, |it| bitmap::count(it, *range)),
            Read::FindBit { key, bit, range } => {
                self.with_view(key, |it| bitmap::position(it, *bit, *range))
            }
            Read::CountDistinct { keys } => self.count_distinct(keys),
            Read::Exists { keys } => self.count_existing(keys),
            Read::Touch { keys } => self.touch_existing(keys),
            Read::Type { key } => {
                Reply::Status(self.value_type(key).map_or("none", ValueType::name))
            }
            Read::Deadline { key, form } => self.deadline(key, *form),
            Read::Encoding { key } => self.encoding(key),
            Read::IdleTime { key } => {
                self.with_item(key, |item| Reply::Int(self.idle_secs(item) as i64))
            }
            Read::Frequency { key } => self.with_item(key, |item| {
                Reply::Int(self.counting.uses(item.access(), self.now).into())
            }),
            Read::RefCount { key } => self.with_item(key, |_| Reply::Int(1)),
            Read::MemoryUsage { key } => self.memory_usage(key),
            Read::Collection { key, op } => {
                self.read_collection(key, op).unwrap_or_else(Reply::Error)
            }
            Read::MultiKey(op) => self.read_multi_key(op).unwrap_or_else(Reply::Error),
            Read::Lookup { key, mode } => self.lookup(key, *mode),
            Read::FilterContains { key, items, arity } => self.filter_contains(key, items, *arity),
            Read::FilterCount { key } => self.filter_count(key),
            Read::FilterInfo { key, field } => self.filter_info(key, *field),
            Read::Pending { bucket, query } => {
                pending::answer(self.table(bucket).pending(), bucket, query, self.now)
            }
        }
    }
}
