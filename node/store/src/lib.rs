//! State machine of a partition: one table per slot, the steps that change it, expiry, and memory accounting.
//! Pure: no clock, no randomness, no I/O.
//!
//! [`Store`] is the state; an [`LogEntry`] changes it; everything else reads a `Store`. Invariant: two stores
//! that applied the same log entries return the same values at every time, even if active expiry ran at
//! different times or one of them started from a snapshot of the other.

mod access;
mod awaited;
mod bucket;
mod changes;
mod codec;
mod collection;
mod derived;
mod description;
mod detached;
pub mod dump;
mod entry;
mod entry_meta;
mod events;
mod evict;
mod expire;
pub mod float;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod garbage;
mod generic;
mod glob;
mod inspect;
mod item;
mod key_hash;
mod key_move;
mod keys;
mod lease;
mod limits;
mod log_switch;
mod long_double;
mod lookup;
mod number;
mod op;
mod overlay;
mod packed;
mod pending;
mod prefetch;
mod read;
mod reader;
mod receipts;
mod rehearsal;
mod removals;
mod reply;
mod reshape;
mod restore;
mod scan;
mod slices;
mod slot_meta;
mod slot_table;
mod snapshot;
mod step_class;
mod store;
mod stored;
mod time;
mod types;
mod undecided;
mod unlogged;
mod value_type;
mod version;
mod visits;
mod watch;
mod work;
mod write;
mod write_codec;
mod writer;

pub use access::InitialAccess;
pub use awaited::{Awaited, Supply};
pub use collection::combine::{
    Aggregate, Combination, Derivation, MultiKeyRead, SetOperator, StoreCommand,
};
pub use collection::multi_key::MultiKeyWrite;
pub use collection::op::{CollectionRead, CollectionWrite, ElementScan, End, Presence, Sample};
pub use collection::sort::{KeyPattern, Sort, SortBy, SortOutput, SortPhase, SortedList};
pub use detached::{DetachedKeys, MeasuredReply, SHORT_READ_ELEMENTS_MAX};
pub use entry::{
    CorruptEntry, EntryVersion, LogEntry, LoggedStep, SlotPart, Steps, encode_flush, encode_header,
    encode_header_of, encode_invalidate_prefix, encode_invalidate_prefix_in, encode_invalidate_tag,
    encode_receipt, encode_seal, encode_step,
};
pub use entry_meta::Tag;
pub use events::{EventFilter, KeyEvent, UnknownEventClass};
pub use evict::{EvictionSlice, Policy, UnknownPolicy, Victim};
pub use expire::ExpireStats;
pub use glob::Glob;
pub use inspect::KeyInfo;
pub use item::prefetch;
pub use key_move::{MoveDecision, MoveLock, MoveRecord, MovedValue};
pub use keys::{Division, Keys, keys_of_read, keys_of_write};
pub use limits::LONG_REPLY_BYTES_MAX;
pub use log_switch::LogSwitch;
pub use long_double::LongDouble;
pub use lookup::Lookup;
pub use op::{
    Content, EntryOptions, ExpireCondition, Expiry, LeaseToken, LookupMode, ReplaceCause,
    SetCondition, SetReply, Step, TAGS_COUNT_MAX, TtlForm,
};
pub use overlay::{ImageTooLarge, Overlay};
pub use packed::{ListShape, PackedList};
pub use pending::PENDING_BUCKET_BYTES_MAX;
pub use prefetch::{PREFETCH_KEYS_MAX, PrefetchedAccess, prefetch_keys};
pub use read::Read;
pub use receipts::{Receipt, RecordedReplies, RecordedReply, RequestId};
pub use rehearsal::{Rehearsal, Rehearsed};
pub use removals::{Removal, RemovalCause};
pub use reply::{OpError, Reply, reply_bytes};
pub use restore::{KeyAttributes, RestoredValue};
pub use scan::{Cursor, Page};
pub use slices::{MANY_KEYS_COUNT, SLICE_KEYS_COUNT};
pub use slot_table::Usage;
pub use snapshot::{CorruptSnapshot, SnapshotInstall};
pub use store::Store;
pub use stored::{StoredCollection, StoredElements, StoredField, StoredKey, StoredValue};
pub use time::UnixMillis;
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
    PendingRange, StreamCursor, StreamRead, StreamWrite, Trim, TrimThreshold,
};
pub use types::stream::stored::{StoredDelivery, StoredGroup, StoredStream};
pub use types::string::lcs::LcsForm;
pub use value_type::ValueType;
pub use visits::visits_count;
pub use watch::Watch;
pub use work::WriteCost;
pub use write::Write;
