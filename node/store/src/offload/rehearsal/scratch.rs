//! Executes steps on copies of their keys, and repeats their effects in the store.

use std::collections::{HashMap, HashSet};

use scatterhoard_ring::Slot;

use crate::collection::tree::Tree;
use crate::observe::events::{EventFilter, KeyEvent, RecordedEvents};
use crate::observe::watch::Change;
use crate::store::EntryScope;
use crate::table::access::Counting;
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::reader::{Reader, Tables};
use crate::table::slot_meta::LoadLease;
use crate::table::slot_table::SlotTable;
use crate::table::writer::Writer;
use crate::{CorruptEntry, LeaseToken, Reply, Store, UnixMillis, Write, keys_of_write};

/// Copies of keys of any slots, in one table.
pub(crate) struct Scratch {
    table: SlotTable,
    seed: u64,
    value_bytes_max: usize,
    filter: EventFilter,
    counting: Counting,
}

/// Everything that [`Writer::write`] has done for one step.
pub(crate) struct Effect {
    reply: Reply<'static>,
    events: Vec<KeyEvent>,
    /// In the order of their first changes.
    changes: Vec<ChangedKey>,
    revoked_leases: Vec<Box<[u8]>>,
    emptied_key: Option<KeyHash>,
}

struct ChangedKey {
    key: Box<[u8]>,
    change: Change,
    /// `None` if the key was removed.
    item: Option<Item>,
}

impl Scratch {
    /// Copies keys of the store, including negative entries.
    pub(crate) fn new<'k>(
        store: &Store,
        scope: EntryScope,
        keys: impl Iterator<Item = &'k [u8]>,
        filter: EventFilter,
    ) -> Self {
        let (seed, mut table) = (store.seed, SlotTable::new(store.seed));
        for key in keys {
            store.note_use(key, scope.stamp);
            let (source, hash) = (store.slot_table(Slot::for_key(key)), KeyHash::new(key, seed));
            let item = source.find(hash, key).filter(|item| source.is_live(item, scope.stamp));
            if let Some(item) = item.filter(|_| table.locate(hash, key).is_none()) {
                table.insert(hash, Item::new(item.parts()));
            }
        }
        Self {
            table,
            seed,
            value_bytes_max: store.value_bytes_max,
            filter,
            counting: store.counting(),
        }
    }

    pub(super) fn clear(&mut self) {
        self.table = SlotTable::new(self.seed);
    }

    /// Read access for estimates. The copies must be from this store.
    pub(super) fn reader<'s>(&'s self, store: &'s Store, now: UnixMillis) -> Reader<'s> {
        store.reader(Tables::Detached(&self.table), now)
    }

    /// Executes a write whose effect only later steps need.
    pub(super) fn write(
        &mut self,
        scope: EntryScope,
        write: &Write<'_>,
    ) -> Result<(), CorruptEntry> {
        let (events, on_change) = (&mut RecordedEvents::default(), &mut |_: &[u8], _, _| {});
        let settings = (self.seed, self.value_bytes_max);
        let mut writer = Writer::new(&mut self.table, settings, scope, events, on_change);
        writer.counting = self.counting;
        writer.write(write).map(drop)
    }

    /// Executes a write, and returns its effect.
    pub(crate) fn record(
        &mut self,
        scope: EntryScope,
        write: &Write<'_>,
    ) -> Result<Box<Effect>, CorruptEntry> {
        // A write may void a lease without changing the key. These leases show whether it does.
        let keys: HashSet<_> = keys_of_write(write).collect();
        let lease = LoadLease { token: LeaseToken(0), until: UnixMillis::MAX, granted_index: 0 };
        self.table.update_slot_meta(|meta| keys.iter().for_each(|key| meta.put_lease(key, lease)));

        let (mut changed, mut seen) =
            (Vec::<Box<[u8]>>::new(), HashMap::<Box<[u8]>, Change>::new());
        let on_change = &mut |key: &[u8], _, change: Change| {
            let strongest = seen.entry(key.into()).or_insert_with(|| {
                changed.push(key.into());
                change
            });
            *strongest = change.max(*strongest);
        };
        let mut events = RecordedEvents::with_filter(self.filter);
        let settings = (self.seed, self.value_bytes_max);
        let mut writer = Writer::new(&mut self.table, settings, scope, &mut events, on_change);
        writer.counting = self.counting;
        let (reply, emptied_key) = (writer.write(write)?, writer.emptied_key);

        let table = &self.table;
        let with_item = |key: Box<[u8]>| {
            let item = table.find(table.hash_of(&key), &key).map(|item| Item::new(item.parts()));
            ChangedKey { change: seen[&key], key, item }
        };
        let revoked = keys.into_iter().filter(|key| table.lease(key, scope.stamp).is_none());
        Ok(Box::new(Effect {
            reply,
            events: events.into_events(),
            changes: changed.into_iter().map(with_item).collect(),
            revoked_leases: revoked.map(Box::from).collect(),
            emptied_key,
        }))
    }
}

impl Writer<'_> {
    /// Has the effect of the write that was recorded, in a time that does not depend on the size of its collections.
    pub(crate) fn repeat(&mut self, effect: Effect) -> Reply<'static> {
        effect.revoked_leases.iter().for_each(|key| self.table.revoke_lease(key));
        for ChangedKey { key, change, item } in effect.changes {
            let key_slot = self.find_key(&key);
            (self.on_change)(&key, key_slot.hash, change);
            match (key_slot.item_at, item) {
                // In place: a snapshot of a slot starts again if the slot becomes empty.
                (Some(at), Some(item)) => {
                    let old = self.table.modify(at, |old| std::mem::replace(old, item));
                    self.table.discard(old.into_tree().map(Tree::into_root));
                }
                (None, Some(item)) => self.table.insert(key_slot.hash, item),
                (Some(at), None) => self.table.remove(at),
                (None, None) => {}
            }
        }
        self.events.extend(effect.events);
        self.emptied_key = effect.emptied_key;
        effect.reply
    }
}
