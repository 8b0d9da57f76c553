//! Operations on streams. Their replies are those of the named commands in Redis 7.2.
//!
//! Ranges of IDs include both ends. A count of `u64::MAX` is no limit.

use scatterhoard_ring::Feature;

use super::id::StreamId;
use super::references::{DELETED, REFERENCED};
use super::replies::limit;
use crate::End;
use crate::collection::cost::Extent;
use crate::log::write_codec::logged;
use crate::offload::work::ReadCost;
use crate::operation::description::{WriteDescription, write_description};
use crate::{CollectionWrite, Write};

logged! {
    /// A change to a stream. It is not removed with its last entry.
    #[derive(Clone, Debug, PartialEq)]
    pub enum StreamWrite<'a> {
        /// `XADD`, and with `only_if_exists` `NOMKSTREAM`. `fields` are names, each followed by its value.
        Add { id: NewStreamId, fields: Vec<&'a [u8]>, trim: Option<Trim>, only_if_exists: bool } = 0,
        /// `XDEL`.
        Delete { ids: Vec<StreamId> } = 1,
        /// `XTRIM`.
        Trim { trim: Trim } = 2,
        /// `XSETID`.
        SetId { id: StreamId, entries_added: Option<u64>, max_deleted: Option<StreamId> } = 3,
        /// A change to the consumer group with this name.
        Group { group: &'a [u8], op: GroupWrite<'a> } = 4,
        /// `XADD` that trims with `DELREF` or `ACKED`.
        AddWithReferences {
            id: NewStreamId, fields: Vec<&'a [u8]>, trim: Trim, references: References, only_if_exists: bool,
        } = 5,
        /// `XDELEX`, and with a group `XACKDEL`.
        DeleteWithReferences { group: Option<&'a [u8]>, ids: Vec<StreamId>, references: References } = 6,
        /// `XTRIM` with `DELREF` or `ACKED`.
        TrimWithReferences { trim: Trim, references: References } = 7,
        /// `XADD` that trims in blocks which also end by size. See [`Write::with_sized_blocks`].
        AddSized {
            id: NewStreamId, fields: Vec<&'a [u8]>, trim: Trim, references: References, only_if_exists: bool,
        } = 8,
        /// The same for `XTRIM`.
        TrimSized { trim: Trim, references: References } = 9,
    }
}

logged! {
    /// The effect of groups on the removal of an entry. Redis 8.2.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum References {
        /// `KEEPREF`: it stays pending.
        Keep = 0,
        /// `DELREF`: it is no longer pending.
        Delete = 1,
        /// `ACKED`: it is removed only if all groups have read and acknowledged it.
        Respect = 2,
    }
}

impl<'a> StreamWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Add { .. } | Self::SetId { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            Self::Delete { ids } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Arguments(ids.len()), version: First,
            },
            Self::Trim { .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            Self::Group { group, op } => op.describe(key, group),
            Self::AddSized { trim, references, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed, changed: UnlessEmpty, events: Own,
                cost: if *references == References::Keep { Short } else { TrimmedEntries(trim, *references) },
                version: Needs(Feature::SizedBlocks),
            },
            Self::TrimSized { trim, references } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded, changed: UnlessEmpty, events: Own,
                cost: if *references == References::Keep { Short } else { TrimmedEntries(trim, *references) },
                version: Needs(Feature::SizedBlocks),
            },
            Self::AddWithReferences { trim, references, .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: TrimmedEntries(trim, *references),
                version: Needs(Feature::LaterWrites),
            },
            Self::DeleteWithReferences { group, ids, references } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: match (group, references) {
                    (Some(_), _) => IfAnyOf(&[DELETED, REFERENCED]),
                    // An entry that is missing may have been pending.
                    (None, References::Delete) => Always,
                    (None, References::Keep | References::Respect) => IfAnyOf(&[DELETED]),
                },
                events: Own,
                cost: if *references == References::Keep { Arguments(ids.len()) } else { DeletedEntries(ids.len()) },
                version: Needs(Feature::LaterWrites),
            },
            Self::TrimWithReferences { trim, references } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: TrimmedEntries(trim, *references),
                version: Needs(Feature::LaterWrites),
            },
        }
    }
}

logged! {
    /// A change to a consumer group.
    #[derive(Clone, Debug, PartialEq)]
    pub enum GroupWrite<'a> {
        /// `XGROUP CREATE`, and with `creates_stream` `MKSTREAM`.
        Create { cursor: StreamCursor, entries_read: Option<u64>, creates_stream: bool } = 0,
        /// `XGROUP SETID`.
        SetId { cursor: StreamCursor, entries_read: Option<u64> } = 1,
        /// `XGROUP DESTROY`.
        Destroy = 2,
        /// `XGROUP CREATECONSUMER`.
        CreateConsumer { consumer: &'a [u8] } = 3,
        /// `XGROUP DELCONSUMER`.
        DeleteConsumer { consumer: &'a [u8] } = 4,
        /// The effect of [`crate::MultiKeyWrite::ReadGroups`] on one stream. Returns its entries, or `Nil`.
        Read { cursor: GroupCursor, delivery: Delivery<'a> } = 5,
        /// `XACK`.
        Acknowledge { ids: Vec<StreamId> } = 6,
        /// `XCLAIM`.
        Claim { claim: Claim<'a>, ids: Vec<StreamId>, options: Box<ClaimOptions> } = 7,
        /// `XAUTOCLAIM`.
        AutoClaim { claim: Claim<'a>, first: StreamId, count: u64 } = 8,
    }
}

impl<'a> GroupWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8], group: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Create { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: Always, events: Own, cost: OpenedStream, version: First,
            },
            Self::SetId { .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: Always, events: Own, cost: OpenedStream, version: First,
            },
            Self::Destroy => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            Self::CreateConsumer { .. } => write_description! {
                keys: One(key), value: Edited, memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            // This write and the next three may remove or create a consumer without entries.
            Self::DeleteConsumer { .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: Always, events: Own, cost: Part(Extent::Everything), version: First,
            },
            Self::Read { cursor: GroupCursor::IdleOrUndelivered { .. }, delivery } => {
                write_description! {
                    keys: One(key), value: Edited, memory: NotNeeded, changed: Always, events: Own,
                    cost: IdleOrUndelivered { group, count: delivery.count }, version: Needs(Feature::ClaimingReads),
                }
            }
            Self::Read { delivery, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: Always, events: Own, cost: Part(Extent::Returned(delivery.count)), version: First,
            },
            Self::Claim { ids, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: Always, events: Own, cost: Named { count: ids.len(), is_read: true }, version: First,
            },
            Self::Acknowledge { ids } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Arguments(ids.len()), version: First,
            },
            // It may examine ten entries for each one that it returns.
            Self::AutoClaim { count, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Part(Extent::Returned(count.saturating_mul(10))),
                version: First,
            },
        }
    }
}

/// A read of a stream.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum StreamRead<'a> {
    /// `XLEN`.
    Count,
    /// `XRANGE` ([`End::Front`]), `XREVRANGE`.
    Range { first: StreamId, last: StreamId, from: End, count: u64 },
    /// `XPENDING`. Without a range: the summary.
    Pending { group: &'a [u8], range: Option<PendingRange<'a>> },
    /// `XINFO STREAM`.
    Info,
    /// `XINFO STREAM … FULL`. `count` limits each list of entries.
    FullInfo { count: u64 },
    /// `XINFO GROUPS`.
    Groups,
    /// `XINFO CONSUMERS`.
    Consumers { group: &'a [u8] },
}

impl StreamRead<'_> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::Pending { range: Some(PendingRange { idle_ms_min: 1.., .. }), .. } => {
                ReadCost::Searched
            }
            Self::Count
            | Self::Range { .. }
            | Self::Pending { .. }
            | Self::Info
            | Self::FullInfo { .. }
            | Self::Groups
            | Self::Consumers { .. } => ReadCost::Elements,
        }
    }
}

logged! {
    /// The ID of a new entry.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum NewStreamId {
        /// `*`: from the time of the write.
        Automatic = 0,
        /// `millis-*`: the next sequence number for this time.
        NextAt { millis: u64 } = 1,
        Exact { id: StreamId } = 2,
    }
}

logged! {
    /// A position in a stream, between two entries.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum StreamCursor {
        /// Before the first entry with a greater ID.
        After { id: StreamId } = 0,
        /// `$`: after the last entry that was added.
        Last = 1,
        /// `+` of Redis 7.4: before the last entry that exists. Without entries, the same as `Last`.
        BeforeLast = 2,
    }
}

logged! {
    /// The entries that a consumer reads.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum GroupCursor {
        /// `>`: those that were not delivered to any consumer of the group.
        Undelivered = 0,
        /// Its own pending entries with a greater ID.
        PendingAfter { id: StreamId } = 1,
        /// `>` with `CLAIM`: first the pending entries of any consumer that were not delivered for this time. Redis 8.4.
        IdleOrUndelivered { idle_ms_min: u64 } = 2,
    }
}

impl GroupCursor {
    /// The time of `CLAIM`, if the read has that option.
    #[must_use]
    pub const fn idle_ms_min(self) -> Option<u64> {
        match self {
            Self::IdleOrUndelivered { idle_ms_min } => Some(idle_ms_min),
            Self::Undelivered | Self::PendingAfter { .. } => None,
        }
    }
}

logged! {
    /// The options of `XREADGROUP`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Delivery<'a> {
        /// The name of the reader. It is created if it does not exist.
        pub consumer: &'a [u8],
        /// Maximum number of entries per stream. There are fewer if the reply would be too large.
        pub count: u64,
        /// False for `NOACK`: the entries do not become pending.
        pub needs_acknowledgement: bool,
    }
}

logged! {
    /// The removal of the oldest entries.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Trim {
        /// The entries that must remain.
        pub threshold: TrimThreshold,
        /// `~`: removes only whole blocks or all entries, and at most this many. `None`: exact.
        pub approximate_limit: Option<u64>,
        /// Number of entries in a block: `stream-node-max-entries` of the leader. See [`Write::with_trim_block`].
        pub block_entries_count: u64,
    }
}

impl Trim {
    /// The [`Self::approximate_limit`] without the option `LIMIT`. As in Redis, it stands for 100 blocks.
    pub const LIMIT_DEFAULT: u64 = 0;

    /// The default and the maximum of [`Self::block_entries_count`].
    pub const BLOCK_ENTRIES_COUNT_MAX: u64 = super::NODE_ENTRIES_COUNT as u64;

    /// Maximum number of entries to remove.
    pub(super) fn count_max(self) -> usize {
        match self.approximate_limit {
            None => usize::MAX,
            Some(Self::LIMIT_DEFAULT) => limit(self.block_entries_count.saturating_mul(100)),
            Some(count) => limit(count),
        }
    }
}

impl Write<'_> {
    /// Returns true for a parsed write whose effect depends on the blocks of a stream.
    #[must_use]
    #[inline]
    pub fn trims_in_blocks(&self) -> bool {
        let Self::Collection { op: CollectionWrite::Stream { op }, .. } = self else {
            return false;
        };
        match op {
            StreamWrite::Trim { trim } | StreamWrite::Add { trim: Some(trim), .. } => {
                trim.approximate_limit.is_some()
            }
            StreamWrite::TrimWithReferences { trim, references }
            | StreamWrite::AddWithReferences { trim, references, .. } => {
                trim.approximate_limit.is_some() || *references == References::Respect
            }
            _ => false,
        }
    }

    /// The same write with blocks that also end by size, if it trims a stream. Leaders log that from cluster version 5 on.
    #[must_use]
    pub fn with_sized_blocks(self) -> Self {
        let Self::Collection { key, op: CollectionWrite::Stream { op } } = self else {
            return self;
        };
        let references = References::Keep;
        let op = match op {
            StreamWrite::Add { id, fields, trim: Some(trim), only_if_exists } => {
                StreamWrite::AddSized { id, fields, trim, references, only_if_exists }
            }
            StreamWrite::AddWithReferences { id, fields, trim, references, only_if_exists } => {
                StreamWrite::AddSized { id, fields, trim, references, only_if_exists }
            }
            StreamWrite::Trim { trim } => StreamWrite::TrimSized { trim, references },
            StreamWrite::TrimWithReferences { trim, references } => {
                StreamWrite::TrimSized { trim, references }
            }
            other => other,
        };
        Self::Collection { key, op: CollectionWrite::Stream { op } }
    }

    /// The same parsed write with this size of blocks, if it trims a stream. 0 and larger sizes stand for the maximum.
    #[must_use]
    pub fn with_trim_block(mut self, entries_count: u64) -> Self {
        if let Self::Collection { op: CollectionWrite::Stream { op }, .. } = &mut self
            && let StreamWrite::Trim { trim }
            | StreamWrite::Add { trim: Some(trim), .. }
            | StreamWrite::TrimWithReferences { trim, .. }
            | StreamWrite::AddWithReferences { trim, .. } = op
            && (1..Trim::BLOCK_ENTRIES_COUNT_MAX).contains(&entries_count)
        {
            trim.block_entries_count = entries_count;
        }
        self
    }
}

logged! {
    /// The entries that a [`Trim`] keeps.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum TrimThreshold {
        /// `MAXLEN`.
        Newest { count: u64 } = 0,
        /// `MINID`.
        From { id: StreamId } = 1,
    }
}

logged! {
    /// The arguments that `XCLAIM` and `XAUTOCLAIM` share.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Claim<'a> {
        /// The name of the new owner. It is created if it does not exist.
        pub consumer: &'a [u8],
        /// Minimum time since the last delivery of an entry.
        pub idle_ms_min: u64,
        /// `JUSTID`: returns no fields, and does not count as a delivery.
        pub only_ids: bool,
    }
}

logged! {
    /// The options of `XCLAIM`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ClaimOptions {
        /// The new time of the last delivery.
        pub delivered: DeliveryTime,
        /// `RETRYCOUNT`: the new number of deliveries.
        pub deliveries_count: Option<u64>,
        /// `FORCE`: also claims entries that are not pending.
        pub is_forced: bool,
        /// `LASTID`: the new last delivered ID of the group, if it is greater.
        pub last_id: StreamId,
    }
}

impl ClaimOptions {
    /// No options.
    pub const NONE: Self = Self {
        delivered: DeliveryTime::Ago { millis: 0 },
        deliveries_count: None,
        is_forced: false,
        last_id: StreamId::MIN,
    };
}

logged! {
    /// The time of a delivery. One before the Unix epoch or after the write becomes the time of the write.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum DeliveryTime {
        /// `IDLE`.
        Ago { millis: i64 } = 0,
        /// `TIME`.
        At { millis: i64 } = 1,
    }
}

/// A selection of pending entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingRange<'a> {
    /// The lowest ID.
    pub first: StreamId,
    /// The highest ID.
    pub last: StreamId,
    /// Maximum number of entries.
    pub count: u64,
    /// Minimum time since the last delivery.
    pub idle_ms_min: u64,
    /// Only the entries of this consumer.
    pub consumer: Option<&'a [u8]>,
}
