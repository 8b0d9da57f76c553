//! State machine of a partition: one table per slot, the steps that change it, expiry, and memory accounting.
//! Pure: no clock, no randomness, no I/O.
//!
//! [`Store`] is the state; an [`LogEntry`] changes it; everything else reads a `Store`. Invariant: two stores
//! that applied the same log entries return the same values at every time, even if active expiry ran at
//! different times or one of them started from a snapshot of the other.

mod collection;
mod compression;
pub mod dump;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod log;
mod observe;
mod offload;
mod operation;
mod reclaim;
mod snapshot;
mod store;
mod table;
mod text;
mod types;

pub use collection::combine::{
    Aggregate, Combination, Derivation, MultiKeyRead, SetOperator, StoreCommand,
};
pub use collection::multi_key::MultiKeyWrite;
pub use collection::op::{CollectionRead, CollectionWrite, ElementScan, End, Presence, Sample};
pub use collection::sort::{KeyPattern, Sort, SortBy, SortOutput, SortPhase, SortedList};
pub use compression::compressor::{Compression, Compressor, ForcedCompression};
pub use compression::estimate::{CompressionSample, CompressionSavings};
pub use compression::reads::EXPANSION_COST;
pub use compression::training::Review;
pub use log::entry::{
    CorruptEntry, EntryVersion, LogEntry, LoggedStep, SlotPart, Steps, encode_flush, encode_header,
    encode_header_of, encode_invalidate_prefix, encode_invalidate_prefix_in, encode_invalidate_tag,
    encode_receipt, encode_seal, encode_step, encode_step_back, encode_write,
};
pub use log::log_switch::LogSwitch;
pub use log::receipts::{Receipt, RecordedReplies, RecordedReply, RequestId};
pub use log::time::UnixMillis;
pub use observe::awaited::{Awaited, Supply};
pub use observe::events::{EventFilter, KeyEvent, UnknownEventClass};
pub use observe::hit_ratio::sampler::SharedEstimator;
pub use observe::hit_ratio::{HitCurve, HitEstimator, MEMORY_FACTORS, ReadCounts};
pub use observe::removals::{Removal, RemovalCause};
pub use observe::uses::UsesPage;
pub use observe::watch::Watch;
pub use offload::combined::CombinedString;
pub use offload::detached::{DetachedKeys, MeasuredReply, SHORT_READ_ELEMENTS_MAX};
pub use offload::overlay::{ImageTooLarge, Overlay, ReplayBudget};
pub use offload::rehearsal::{Rehearsal, Rehearsed};
pub use offload::returned_values::ReturnedValues;
pub use offload::slices::{MANY_KEYS_COUNT, SLICE_KEYS_COUNT};
pub use offload::work::WriteCost;
pub use operation::generic::TABLE_BYTES_PER_ENTRY;
pub use operation::inspect::KeyInfo;
pub use operation::key_move::{MoveDecision, MoveLock, MoveRecord, MovedValue};
pub use operation::keys::{Division, Keys, keys_of_read, keys_of_write};
pub use operation::limits::LONG_REPLY_BYTES_MAX;
pub use operation::lookup::{Lookup, LookupValue};
pub use operation::op::{
    Content, EntryOptions, ExpireCondition, Expiry, LeaseToken, LookupMode, ReplaceCause,
    SetCondition, SetReply, Step, TAGS_COUNT_MAX, TtlForm,
};
pub use operation::packed::{ListShape, PackedList};
pub use operation::pending::{BucketQuery, PENDING_BUCKET_BYTES_MAX};
pub use operation::read::Read;
pub use operation::reply::{OpError, Reply, reply_bytes};
pub use operation::restore::{KeyAttributes, RestoredValue};
pub use operation::scan::{Cursor, Page};
pub use operation::write::Write;
pub use reclaim::defrag::{Allocation, DefragCounts, DefragCursor};
pub use reclaim::evict::{EvictionSlice, Policy, UnknownPolicy, Victim};
pub use reclaim::expire::ExpireStats;
pub use snapshot::stored::{StoredCollection, StoredElements, StoredField, StoredKey, StoredValue};
pub use snapshot::{CorruptSnapshot, SnapshotInstall};
pub use store::Store;
pub use table::access::InitialAccess;
pub use table::entry_meta::Tag;
pub use table::item::prefetch;
pub use table::prefetch::{PREFETCH_KEYS_MAX, PrefetchedAccess, prefetch_keys};
pub use table::slot_table::Usage;
pub use table::value_type::ValueType;
pub use table::visits::visits_count;
pub use text::float;
pub use text::glob::Glob;
pub use text::long_double::LongDouble;
pub use types::bitmap::bitfield::{BitField, FieldOp, FieldOverflow, FieldType};
pub use types::bitmap::{BitOperator, BitRange, BitUnit};
pub use types::bloom::{FilterArity, FilterField, FilterLayout};
pub use types::geo::op::{
    DistanceUnit, GeoCenter, GeoDetails, GeoPosition, GeoRead, GeoSearch, GeoShape, GeoStorage,
};
pub use types::hash::{HashRead, HashWrite};
pub use types::hyperloglog::hyperloglog_add_work_bytes;
pub use types::list::{ListRead, ListWrite};
pub use types::set::{SetRead, SetWrite};
pub use types::sorted_set::op::{
    Bounds, Comparison, LexBound, ScoreBound, ScoreCondition, Selection, SortedSetRead,
    SortedSetWrite,
};
pub use types::stream::id::StreamId;
pub use types::stream::op::{
    Claim, ClaimOptions, Delivery, DeliveryTime, GroupCursor, GroupWrite, NewStreamId,
    PendingRange, References, StreamCursor, StreamRead, StreamWrite, Trim, TrimThreshold,
};
pub use types::stream::stored::{StoredDelivery, StoredGroup, StoredStream};
pub use types::string::increment::{Addend, Increment};
pub use types::string::lcs::LcsForm;
