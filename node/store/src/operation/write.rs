//! The writes of a store: for each one its declaration with its encoding, its [description](crate::operation::description), and
//! the function that executes it. Writes to collections have these in the modules of their types.

use std::borrow::Cow;

use scatterhoard_pending::LetterBudget;
use scatterhoard_ring::Feature;

use crate::log::step_class::logged_steps;
use crate::observe::events::{INCRBY, INCRBYFLOAT, PFADD, SET};
use crate::offload::work::Cost;
use crate::operation::description::{Changed, ValueUse, WriteDescription, write_description};
use crate::operation::op::check_tags;
use crate::table::writer::Writer;
use crate::types::bitmap::SOURCES_BYTES_MAX;
use crate::{
    BitField, BitOperator, CollectionWrite, Content, CorruptEntry, EntryOptions, ExpireCondition,
    Expiry, FieldOp, FilterArity, FilterLayout, Increment, InitialAccess, KeyAttributes,
    LeaseToken, LongDouble, LookupMode, MoveRecord, MultiKeyWrite, OpError, ReplaceCause, Reply,
    RestoredValue, SetCondition, SetReply,
};

logged_steps! {
    /// A change to one slot. It is logged, replicated, and applied by every replica.
    ///
    /// All keys of one write are in one slot; the caller has checked that. The number of a variant is the kind of its
    /// step, and its fields are in the order of the log.
    #[derive(Clone, Debug, PartialEq)]
    pub enum Write<'a> {
        /// `SET` and related commands.
        Set { [when: SetCondition<'a>, reply: SetReply], expiry: Expiry, key: &'a [u8], value: &'a [u8] } = 1 in Short,
        /// `MSET`: sets all, clears their deadlines, returns `Ok`.
        SetMany { pairs: Vec<(&'a [u8], &'a [u8])> } = 2 in ManyKeys,
        /// `MSETNX`: sets all if none exists. Returns `Int(1)` if set, else `Int(0)`.
        SetManyIfAbsent { pairs: Vec<(&'a [u8], &'a [u8])> } = 3 in ManyKeys,
        /// `GETEX` with an option: returns the value or `Nil`.
        GetExpire { expiry: Expiry, key: &'a [u8] } = 4 in Short,
        /// `GETDEL`: returns the value or `Nil`.
        GetDelete { key: &'a [u8] } = 5 in Short,
        /// `INCR`, `DECRBY` …: returns the new value. Keeps the deadline.
        Add { delta: i64, key: &'a [u8] } = 6 in Short,
        /// `INCRBYFLOAT`: returns the new value as a bulk string. Keeps the deadline.
        AddFloat { delta: LongDouble, key: &'a [u8] } = 7 in Short,
        /// `INCREX`: returns a tuple of the value afterwards and the number that was added.
        Increment { increment: Box<Increment>, key: &'a [u8] } = 46 in Short,
        /// `APPEND`: returns the new length. Keeps the deadline.
        Append { key: &'a [u8], value: &'a [u8] } = 8 in Short,
        /// `SETRANGE`: returns the new length. Keeps the deadline.
        SetRange { offset: u32, key: &'a [u8], value: &'a [u8] } = 9 in Short,
        /// `DELIFEQ`: returns `Int(1)` if deleted, else `Int(0)`.
        DeleteIfEqual { key: &'a [u8], value: &'a [u8] } = 27 in Short,
        /// `DELEX` with a condition: returns `Int(1)` if deleted, else `Int(0)`.
        DeleteIf { when: SetCondition<'a>, key: &'a [u8] } = 28 in Short,
        /// `MSETEX`: sets all if each key meets the condition. Returns `Int(1)` if set, else `Int(0)`.
        SetManyWithExpiry { when: SetCondition<'a>, expiry: Expiry, pairs: Vec<(&'a [u8], &'a [u8])> } = 29 in ManyKeys,
        /// `RESTORE`: validates a payload of [`crate::Read::Dump`] and sets its value. Returns `Ok`.
        Restore {
            replace: bool, access: InitialAccess, expiry: Expiry, key: &'a [u8], payload: &'a [u8],
        } = 30 in Moving,
        /// `SETBIT`: returns the previous bit. Keeps the deadline.
        SetBit { bit: bool, offset: u64, key: &'a [u8] } = 31 in Short,
        /// `BITFIELD`: returns a tuple with one reply per operation. Keeps the deadline.
        UpdateFields { key: &'a [u8], ops: Vec<(BitField, FieldOp)> } = 32 in Short,
        /// `BITOP`: returns the length of the result. An empty result deletes the destination.
        CombineBits { operator: BitOperator, to: &'a [u8], sources: Vec<&'a [u8]> } = 33 in Short,
        /// `PFADD`: returns `Int(1)` if the value has changed, else `Int(0)`. Keeps the deadline.
        AddToHyperLogLog { key: &'a [u8], elements: Vec<&'a [u8]> } = 34 in Long,
        /// `PFMERGE`: adds the sources to the destination. Returns `Ok`. Keeps the deadline.
        MergeHyperLogLogs { to: &'a [u8], sources: Vec<&'a [u8]> } = 35 in Short,
        /// `DEL`, `UNLINK`: returns the number of keys that existed.
        Delete { keys: Vec<&'a [u8]> } = 10 in ManyKeys,
        /// `EXPIRE` and related commands: returns `Int(1)` if the deadline was set, else `Int(0)`. A deadline in
        /// the past deletes the key.
        Expire { when: ExpireCondition, expiry: Expiry, key: &'a [u8] } = 11 in Short,
        /// `PERSIST`: returns `Int(1)` if a deadline was removed, else `Int(0)`.
        Persist { key: &'a [u8] } = 12 in Short,
        /// `RENAME` (returns `Ok`) and `RENAMENX` (returns `Int`).
        Rename { only_if_absent: bool, from: &'a [u8], to: &'a [u8] } = 13 in Moving,
        /// `COPY`: returns `Int(1)` if copied, else `Int(0)`.
        Copy { replace: bool, from: &'a [u8], to: &'a [u8] } = 14 in Moving,
        /// Eviction, decided by the leader: returns the number of keys that existed.
        Evict { keys: Vec<&'a [u8]> } = 15 in Short,
        /// The effect of a write with keys in several slots on one of them. `image` is the new content from
        /// [`crate::Overlay::image_after`]; if it is empty, the key is removed. Returns `Ok`.
        Replace { cause: ReplaceCause, key: &'a [u8], image: &'a [u8] } = 40 in Image,
        /// A write to one collection.
        Collection { key: &'a [u8], op: CollectionWrite<'a> } = 41 in Long,
        /// A write to one or more collections.
        MultiKey(op: MultiKeyWrite<'a>) = 42 in Moving,
        /// `HOARD.SET`.
        SetWithOptions {
            [when: SetCondition<'a>, reply: SetReply], key: &'a [u8], content: Content<'a>, options: EntryOptions<'a>,
        } = 19 in Short,
        /// `HOARD.TAG`: replaces the tags of a value of any type. Returns `Int(1)` if the key exists, else `Int(0)`.
        SetTags { key: &'a [u8], tags: Vec<&'a [u8]> where check_tags } = 43 in Short,
        /// `HOARD.RESTORE`: replaces the value, the deadlines and the tags of a key. Returns `Ok`.
        RestoreWithAttributes { key: &'a [u8], value: RestoredValue<'a>, attributes: KeyAttributes } = 44 in Moving,
        /// Second step of `HOARD.GET … LEASE`, after a read without a reply. Returns [`crate::Lookup::reply`] if
        /// there is one now. Otherwise it grants the caller a load lease for `lease_ms` milliseconds and returns
        /// `["load", token, millis]`, or with a stale value `["stale", value, token, lives-for-ms]`. The proposer
        /// chooses `token` at random.
        AcquireLease { mode: LookupMode, token: LeaseToken, lease_ms: u64, key: &'a [u8] } = 20 in Short,
        /// `HOARD.FILL`: sets the value if the token is live, then voids the token. Returns `Int(1)` if set, else
        /// `Int(0)`.
        Fill { token: LeaseToken, key: &'a [u8], content: Content<'a>, options: EntryOptions<'a> } = 21 in Short,
        /// `HOARD.RELEASE`: voids the token. Returns `Int(1)` if it was live, else `Int(0)`.
        ReleaseLease { token: LeaseToken, key: &'a [u8] } = 22 in Short,
        /// `BF.RESERVE`: creates an empty filter. Returns `Ok`.
        ReserveFilter { layout: FilterLayout, key: &'a [u8] } = 23 in Short,
        /// `BF.ADD` and `BF.MADD`: returns for each item whether it was new, as one value or as a tuple. Creates
        /// a filter of [`FilterLayout::DEFAULT`] if the key does not exist.
        AddToFilter { arity: FilterArity, key: &'a [u8], items: Vec<&'a [u8]> } = 24 in Long,
        /// `BF.INSERT`: as `BF.MADD`, but a new filter has this layout. Without one, the filter must exist.
        InsertIntoFilter { layout: Option<FilterLayout>, key: &'a [u8], items: Vec<&'a [u8]> } = 47 in Long,
        /// `HOARD.PENDING`: applies an encoded [`scatterhoard_pending::Request`] to a bucket of a queue, and returns
        /// the encoded reply. Changes no key. The caller has checked the request; it remains encoded, so that it can be
        /// copied to the log.
        ///
        /// `bytes_max` is the memory limit of the bucket; 0 if the leader's node has no memory for pending writes. It is
        /// logged, so that all replicas accept the same operations.
        UpdatePending { bytes_max: u32, bucket: &'a [u8], request: &'a [u8] } = 26 in Short,
        /// As `UpdatePending`, with [`LetterBudget::Separate`]. Leaders log this one from cluster version 5 on.
        UpdatePendingV5 { bytes_max: u32, bucket: &'a [u8], request: &'a [u8] } = 48 in Short,
        /// `HOARD.WRITE`: as `UpdatePendingV5`, with an encoded [`scatterhoard_pending::SingleWrite`]. Returns `Ok`.
        Enqueue { bytes_max: u32, bucket: Cow<'a, [u8]>, write: Cow<'a, [u8]> } = 49 in Short,

        /// A step of `MOVE`. Changes no key, and returns `Ok`.
        RecordMove { key: &'a [u8], record: MoveRecord } = 45 in Short,
        /// The last uses of keys, from [`crate::Store::recent_uses`]. Changes no key, and returns `Ok`.
        RecordUses { uses: &'a [u8] } = 50 in Short,
    }
}

impl<'a> Write<'a> {
    #[inline(always)]
    #[expect(clippy::too_many_lines, reason = "one short arm per command")]
    pub(crate) fn describe(&self) -> WriteDescription<'_, 'a> {
        match self {
            Self::Set { key, expiry, when, reply, .. } => write_description! {
                keys: One(key), value: ValueUse::of_set(when, *reply), memory: Needed,
                changed: Changed::of_set(when, *reply), events: SetIf(when, expiry), cost: Cost::of_condition(when),
                version: First,
            },
            Self::SetMany { pairs } => write_description! {
                keys: Divisible(Paired("MSET", pairs, |pairs| Self::SetMany { pairs })), value: Ignored, memory: Needed,
                changed: Always, events: Confirmed(SET), cost: Short, version: First,
            },
            Self::SetManyIfAbsent { pairs } => write_description! {
                keys: Pairs(pairs), value: Unread, memory: Needed,
                changed: IfMet, events: Confirmed(SET), cost: Short, version: First,
            },
            Self::GetExpire { key, expiry } => write_description! {
                keys: One(key), value: Returned, memory: NotNeeded,
                changed: UnlessEmpty,
                events: if matches!(expiry, Expiry::Clear) { Persisted } else { Deadline(expiry) }, cost: Short,
                version: First,
            },
            Self::GetDelete { key } => write_description! {
                keys: One(key), value: Returned, memory: NotNeeded,
                changed: Always, events: Deleted, cost: Short, version: First,
            },
            Self::Add { key, .. } => write_description! {
                keys: One(key), value: Examined, memory: Needed,
                changed: Always, events: Written(INCRBY), cost: Short, version: First,
            },
            Self::AddFloat { key, .. } => write_description! {
                keys: One(key), value: Returned, memory: Needed,
                changed: Always, events: Written(INCRBYFLOAT), cost: LongNumber, version: First,
            },
            Self::Increment { key, increment } => increment.describe(key),
            Self::Append { key, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Written(('$', "append")), cost: Short, version: First,
            },
            Self::SetRange { key, offset, value: [] } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Never, events: Own, cost: Bytes(*offset as usize), version: First,
            },
            Self::SetRange { key, offset, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Written(('$', "setrange")), cost: Bytes(*offset as usize), version: First,
            },
            Self::DeleteIfEqual { key, .. } => write_description! {
                keys: One(key), value: Examined, memory: NotNeeded,
                changed: IfMet, events: Deleted, cost: Short, version: First,
            },
            Self::DeleteIf { key, when } => write_description! {
                keys: One(key), value: Examined, memory: NotNeeded,
                changed: IfMet, events: Deleted, cost: Cost::of_condition(when), version: First,
            },
            Self::SetManyWithExpiry { pairs, expiry, .. } => write_description! {
                keys: Pairs(pairs), value: Examined, memory: Needed,
                changed: IfMet, events: SetConfirmed(expiry), cost: Short, version: First,
            },
            Self::Restore { key, payload, .. } => write_description! {
                keys: One(key), value: Examined, memory: Needed,
                changed: Always, events: Computed(('g', "restore")), cost: Restored(payload), version: First,
            },
            Self::SetBit { key, offset, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Written(('$', "setbit")), cost: Bytes((offset / 8) as usize), version: First,
            },
            Self::UpdateFields { key, ops } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Written(('$', "setbit")), cost: Fields(ops), version: First,
            },
            Self::CombineBits { to, sources, .. } => write_description! {
                keys: Derived { to, sources, cause: ReplaceCause::Set }, value: Copied, memory: Needed,
                changed: Always, events: Computed(SET), cost: Bytes(SOURCES_BYTES_MAX), version: First,
            },
            Self::AddToHyperLogLog { key, elements } => write_description! {
                keys: One(key), value: Examined, memory: Needed,
                changed: UnlessEmpty, events: Confirmed(PFADD), cost: AddedRegisters { elements_count: elements.len() },
                version: First,
            },
            Self::MergeHyperLogLogs { to, sources } => write_description! {
                keys: Derived { to, sources, cause: ReplaceCause::MergeHyperLogLogs }, value: Examined, memory: Needed,
                changed: Always, events: Computed(PFADD), cost: MergedRegisters { sources_count: sources.len() },
                version: First,
            },
            Self::Delete { keys } => write_description! {
                keys: Divisible(Counted("DEL", keys, |keys| Self::Delete { keys })), value: Ignored, memory: NotNeeded,
                changed: Always, events: Deleted, cost: Short, version: First,
            },
            Self::Expire { key, expiry, .. } => write_description! {
                keys: One(key), value: Unread, memory: NotNeeded,
                changed: UnlessEmpty, events: Deadline(expiry), cost: Short, version: First,
            },
            Self::Persist { key } => write_description! {
                keys: One(key), value: Unread, memory: NotNeeded,
                changed: UnlessEmpty, events: Persisted, cost: Short, version: First,
            },
            Self::Rename { from, to, .. } => write_description! {
                keys: Moved { from, to }, value: Copied, memory: NotNeeded,
                changed: IfMet, events: Renamed { from, to }, cost: WholeValue, version: First,
            },
            Self::Copy { from, to, .. } => write_description! {
                keys: Copied { from, to }, value: Copied, memory: Needed,
                changed: IfMet, events: Copied { from, to }, cost: WholeValue, version: First,
            },
            Self::Evict { keys } => write_description! {
                keys: Divisible(Counted("DEL", keys, |keys| Self::Evict { keys })), value: Ignored, memory: NotNeeded,
                changed: Always, events: Evicted, cost: Short, version: First,
            },
            Self::Replace { key, image, cause } => write_description! {
                keys: One(key), value: Ignored, memory: Needed,
                changed: Always, events: Replaced { key, cause: *cause, is_removal: image.is_empty() },
                cost: Image(image.len()), version: First,
            },
            Self::Collection { key, op } => op.describe(key),
            Self::MultiKey(op) => op.describe(),
            Self::SetWithOptions { key, options, when, reply, .. } => write_description! {
                keys: One(key), value: ValueUse::of_set(when, *reply), memory: Needed,
                changed: Changed::of_set(when, *reply), events: SetIf(when, &options.expiry), cost: Short,
                version: First,
            },
            Self::SetTags { key, .. } => write_description! {
                keys: One(key), value: Unread, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            Self::RestoreWithAttributes { key, value, .. } => write_description! {
                keys: One(key), value: Examined, memory: Needed,
                changed: Always, events: Computed(('g', "restore")),
                cost: if let RestoredValue::Dump(payload) = value { Restored(payload) } else { Short },
                version: First,
            },
            Self::AcquireLease { key, .. } => write_description! {
                keys: Leased(key), value: Returned, memory: Needed,
                changed: Never, events: Own, cost: Short, version: First,
            },
            // A fill that is rejected because of its tags still ends the load.
            Self::Fill { key, options, .. } => write_description! {
                keys: Leased(key), value: Examined, memory: Needed,
                changed: Always, events: SetConfirmed(&options.expiry), cost: Short, version: First,
            },
            // It changes no value, but the sessions that wait for the load must be notified.
            Self::ReleaseLease { key, .. } => write_description! {
                keys: Leased(key), value: Examined, memory: NotNeeded,
                changed: UnlessEmpty, events: Nothing, cost: Short, version: First,
            },
            Self::ReserveFilter { key, .. } => write_description! {
                keys: One(key), value: Unread, memory: Needed,
                changed: Always, events: Written(('d', "bf.reserve")), cost: Short, version: First,
            },
            Self::AddToFilter { key, items, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Written(('d', "bf.add")), cost: Arguments(items.len()), version: First,
            },
            Self::InsertIntoFilter { key, items, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Written(('d', "bf.add")), cost: Arguments(items.len()),
                version: Needs(Feature::LaterWrites),
            },
            Self::UpdatePending { bucket, request, .. } => write_description! {
                keys: Bucket(bucket), value: Ignored, memory: NotNeeded,
                changed: Never, events: Nothing, cost: Short, version: OfRequest(request),
            },
            Self::UpdatePendingV5 { bucket, .. } => write_description! {
                keys: Bucket(bucket), value: Ignored, memory: NotNeeded,
                changed: Never, events: Nothing, cost: Short, version: Needs(Feature::LetterBudget),
            },
            Self::Enqueue { bucket, .. } => write_description! {
                keys: Bucket(bucket), value: Ignored, memory: NotNeeded,
                changed: Never, events: Nothing, cost: Short, version: Needs(Feature::RowWrites),
            },
            Self::RecordMove { key, .. } => write_description! {
                keys: Bucket(key), value: Ignored, memory: NotNeeded,
                changed: Never, events: Nothing, cost: Short, version: First,
            },
            Self::RecordUses { .. } => write_description! {
                keys: All(&[]), value: Ignored, memory: NotNeeded,
                changed: Never, events: Nothing, cost: Short, version: Needs(Feature::LoggedUses),
            },
        }
    }
}

impl Writer<'_> {
    /// # Errors
    /// An encoded part of the write is invalid.
    #[expect(clippy::too_many_lines, reason = "one short arm per command")]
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
            Write::Increment { key, increment } => self.increment(key, increment),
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
            Write::Delete { keys } => Ok(self.delete(keys)),
            Write::Evict { keys } => Ok(self.evict(keys)),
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
            Write::RestoreWithAttributes { key, value, attributes } => {
                self.restore_with_attributes(key, *value, attributes)
            }
            Write::ReserveFilter { key, layout } => self.reserve_filter(key, *layout),
            Write::AddToFilter { key, items, arity } => {
                self.add_to_filter(key, items, *arity, Some(FilterLayout::DEFAULT))
            }
            Write::InsertIntoFilter { key, items, layout } => {
                self.add_to_filter(key, items, FilterArity::Many, *layout)
            }
            Write::Collection { key, op } => self.write_collection(key, op),
            Write::MultiKey(op) => self.write_multi_key(op),
            Write::Replace { key, image, .. } => {
                return match write.derivation()? {
                    Some(derivation) => self.replace_by_derivation(key, &derivation),
                    None => self.replace(key, image),
                };
            }
            // The store has the records, so that slots stay small.
            Write::RecordMove { .. } => Ok(Reply::Ok),
            Write::RecordUses { uses } => {
                self.record_uses(uses);
                Ok(Reply::Ok)
            }
            Write::UpdatePending { bucket, request, bytes_max } => {
                return self.update_pending(bucket, request, *bytes_max, LetterBudget::Shared);
            }
            Write::UpdatePendingV5 { bucket, request, bytes_max } => {
                return self.update_pending(bucket, request, *bytes_max, LetterBudget::Separate);
            }
            Write::Enqueue { bucket, write, bytes_max } => {
                return self.enqueue(bucket, write, *bytes_max);
            }
        };
        Ok(outcome.unwrap_or_else(Reply::Error))
    }
}
