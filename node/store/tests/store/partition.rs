//! Test fixture: a store and the log that built it.

use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    Cursor, Expiry, LogEntry, LongDouble, Read, Reply, SetCondition, SetReply, SlotPart, Step,
    Store, UnixMillis, Write, encode_flush, encode_header, encode_invalidate_prefix,
    encode_invalidate_prefix_in, encode_invalidate_tag, encode_step, keys_of_write,
};

pub(crate) const SEED: u64 = 42;
pub(crate) const VALUE_BYTES_MAX: usize = 1 << 20;

pub(crate) fn float(text: &str) -> LongDouble {
    LongDouble::parse(text.as_bytes()).expect("a number")
}

pub(crate) struct Partition {
    pub(crate) slots: SlotRange,
    pub(crate) store: Store,
    /// All log entries; the first has index 1.
    pub(crate) log: Vec<Vec<u8>>,
    pub(crate) now: UnixMillis,
    /// True if entries are logged only if they have to be.
    pub(crate) is_sole: bool,
}

impl Partition {
    pub(crate) fn new() -> Self {
        Self::of(SlotRange::ALL)
    }

    pub(crate) fn of(slots: SlotRange) -> Self {
        let store = Store::new(slots, SEED, VALUE_BYTES_MAX);
        Self {
            slots,
            store,
            log: Vec::new(),
            now: UnixMillis::new(1_700_000_000_000),
            is_sole: false,
        }
    }

    pub(crate) fn wait(&mut self, millis: u64) {
        self.now = self.now.plus(millis);
    }

    pub(crate) fn write(&mut self, write: Write<'_>) -> Reply<'static> {
        if self.is_sole {
            let reply = self.store.write_unlogged(slot_of(&write), &write, self.now);
            return reply.expect("the slot is ours");
        }
        self.write_all(vec![write]).remove(0)
    }

    /// Applies one log entry with several steps.
    pub(crate) fn write_all(&mut self, writes: Vec<Write<'_>>) -> Vec<Reply<'static>> {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        for write in writes {
            encode_step(&mut entry, &Step { slot: slot_of(&write), write });
        }
        self.log(entry)
    }

    pub(crate) fn flush(&mut self, slots: SlotRange) -> Vec<Reply<'static>> {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        encode_flush(&mut entry, slots);
        self.log(entry)
    }

    pub(crate) fn invalidate_tag(&mut self, tag: &[u8]) -> Vec<Reply<'static>> {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        encode_invalidate_tag(&mut entry, self.slots, tag);
        self.log(entry)
    }

    pub(crate) fn invalidate_prefix(&mut self, prefix: &[u8]) -> Vec<Reply<'static>> {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        encode_invalidate_prefix(&mut entry, self.slots, prefix);
        self.log(entry)
    }

    pub(crate) fn invalidate_prefix_in(&mut self, part: SlotPart, prefix: &[u8]) -> Reply<'static> {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        encode_invalidate_prefix_in(&mut entry, self.slots, part, prefix);
        self.log(entry).remove(0)
    }

    pub(crate) fn stamp(&mut self) {
        let mut entry = Vec::new();
        encode_header(&mut entry, self.now);
        self.log(entry);
    }

    pub(crate) fn set(&mut self, key: &[u8], value: &[u8]) -> Reply<'static> {
        self.write(set(key, value))
    }

    pub(crate) fn set_until(&mut self, key: &[u8], value: &[u8], millis: u64) -> Reply<'static> {
        let expiry = Expiry::After(millis);
        let (when, answer) = (SetCondition::Always, SetReply::Done);
        self.write(Write::Set { key, value, expiry, when, reply: answer })
    }

    pub(crate) fn read(&self, key: &[u8], read: Read<'_>) -> Reply<'_> {
        self.store.read(Slot::for_key(key), &read, self.now)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        match self.read(key, Read::Get { key }) {
            Reply::Bulk(value) => Some(value.into_owned()),
            Reply::Nil => None,
            other => panic!("a read of a value answered {other:?}"),
        }
    }

    pub(crate) fn log(&mut self, entry: Vec<u8>) -> Vec<Reply<'static>> {
        let parsed = LogEntry::parse(&entry).expect("we wrote it");
        if self.is_sole && !parsed.needs_index() {
            return self.store.apply_unlogged(&parsed).expect("we wrote it");
        }
        let mut replies = Vec::new();
        let index = self.log.len() as u64 + 1;
        self.store.apply(index, &entry, Some(&mut replies)).expect("we wrote it");
        self.log.push(entry);
        replies
    }
}

pub(crate) fn set<'a>(key: &'a [u8], value: &'a [u8]) -> Write<'a> {
    let (when, answer) = (SetCondition::Always, SetReply::Done);
    Write::Set { key, value, expiry: Expiry::Clear, when, reply: answer }
}

/// The slot of this key and its neighbours: random histories check every slot after each event.
pub(crate) fn slots_around(key: &[u8]) -> SlotRange {
    let slot = Slot::for_key(key).number();
    SlotRange::new(slot - 2, slot + 3).expect("no slot at the end is asked for")
}

pub(crate) fn slot_of(write: &Write<'_>) -> Slot {
    Slot::for_key(
        write.bucket().or_else(|| keys_of_write(write).next()).expect("a write has a key"),
    )
}

/// Every key that has not expired.
pub(crate) fn keys(store: &Store, now: UnixMillis) -> Vec<&[u8]> {
    store.scan(Cursor::START, usize::MAX, &|_| true, now).keys
}

/// Every key that has not expired, with value, deadline and encoding, sorted.
pub(crate) fn contents(store: &Store, now: UnixMillis) -> Vec<(Vec<u8>, Vec<Reply<'static>>)> {
    use scatterhoard_store::TtlForm;
    let mut keys = keys(store, now);
    keys.sort_unstable();
    let tell = |key: &[u8]| {
        let form = TtlForm::AtMilli;
        let value_type = store.value_type(key, now).expect("the key exists");
        [value_type.read_all(key), Read::Deadline { key, form }, Read::Encoding { key }]
            .into_iter()
            .map(|read| store.read(Slot::for_key(key), &read, now).into_owned())
            .collect()
    };
    keys.into_iter().map(|key| (key.to_vec(), tell(key))).collect()
}
