//! The writes of a store.

use crate::writer::Writer;
use crate::{
    BitField, BitOperator, CollectionWrite, Content, CorruptEntry, EntryOptions, ExpireCondition,
    Expiry, FieldOp, FilterArity, FilterLayout, InitialAccess, LeaseToken, LongDouble, LookupMode,
    MultiKeyWrite, OpError, ReplaceCause, Reply, SetCondition, SetReply,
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
    /// `RESTORE`: validates a payload of [`crate::Read::Dump`] and sets its value. Returns `Ok`.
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

impl Writer<'_> {
    /// # Errors
    /// An encoded part of the write is invalid.
    pub(crate) fn write(&mut self, write: &Write<'_>) -> Result<Reply<'static>, CorruptEntry> {
        let outcome = match write {
            Write::Set { key, value, expiry, when, reply } => {
                self.set(key, value, *expiry, *when, *reply)
            }
            Write::SetMany { pairs } => Ok(self.set_many(pairs)),
            Write::SetManyIfAbsent { pairs } => Ok(self.set_many_if_absent(pairs)),
            Write::GetExpire { key, expiry } => self.get_and_expire(key, *expiry),
            Write::GetDelete { key } => self.get_and_delete(key),
            Write::Add { key, delta } => self.add(key, *delta),
            Write::AddFloat { key, delta } => self.add_float(key, *delta),
            Write::Append { key, value } => self.append(key, value),
            Write::SetRange { key, offset, value } => self.set_range(key, *offset as usize, value),
            Write::DeleteIfEqual { key, value } => {
                self.delete_if(key, SetCondition::Equal(value), OpError::WrongType)
            }
            Write::DeleteIf { key, when } => self.delete_if(key, *when, OpError::DeleteWrongType),
            Write::SetManyWithExpiry { pairs, expiry, when } => {
                self.set_many_with_expiry(pairs, *expiry, *when)
            }
            Write::Restore { key, payload, expiry, replace, access } => {
                self.restore(key, payload, *expiry, *replace, *access)
            }
            Write::SetBit { key, offset, bit } => self.set_bit(key, *offset, *bit),
            Write::UpdateFields { key, ops } => self.update_fields(key, ops).map(Reply::Tuple),
            Write::CombineBits { operator, to, sources } => {
                self.combine_bits(*operator, to, sources)
            }
            Write::AddToHyperLogLog { key, elements } => self.add_to_hyperloglog(key, elements),
            Write::MergeHyperLogLogs { to, sources } => self.merge_hyperloglogs(to, sources),
            Write::Delete { keys } | Write::Evict { keys } => Ok(self.delete(keys)),
            Write::Expire { key, expiry, when } => self.expire(key, *expiry, *when),
            Write::Persist { key } => self.expire(key, Expiry::Clear, ExpireCondition::Always),
            Write::Rename { from, to, only_if_absent } => self.rename(from, to, *only_if_absent),
            Write::Copy { from, to, replace } => self.copy(from, to, *replace),
            Write::SetWithOptions { key, content, options, when, reply } => {
                self.set_with_options(key, (*content, options), *when, *reply)
            }
            Write::AcquireLease { key, token, lease_ms, mode } => {
                self.acquire_lease(key, *token, *lease_ms, *mode)
            }
            Write::Fill { key, token, content, options } => {
                self.fill(key, *token, *content, options)
            }
            Write::ReleaseLease { key, token } => Ok(self.release_lease(key, *token)),
            Write::SetTags { key, tags } => Ok(self.set_tags(key, tags)),
            Write::ReserveFilter { key, layout } => self.reserve_filter(key, *layout),
            Write::AddToFilter { key, items, arity } => self.add_to_filter(key, items, *arity),
            Write::Collection { key, op } => self.write_collection(key, op),
            Write::MultiKey(op) => self.write_multi_key(op),
            Write::Replace { key, image, .. } => {
                return match write.derivation()? {
                    Some(derivation) => self.replace_by_derivation(key, &derivation),
                    None => self.replace(key, image),
                };
            }
            Write::UpdatePending { bucket, request, bytes_max } => {
                return self.update_pending(bucket, request, *bytes_max);
            }
        };
        Ok(outcome.unwrap_or_else(Reply::Error))
    }
}
