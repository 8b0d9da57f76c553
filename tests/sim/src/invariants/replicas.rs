//! When idle, all replicas of a partition have the same values, and each accounts their size correctly.
//!
//! Replicas may differ in whether an expired key is still present until it is removed, but never in a value
//! (the design's section 1). If the accounted size deviates from the real one, replicas evict different keys.

use std::any::Any;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use scatterhoard_replication::failpoints::{GroupIncarnation, TraceEvent};
use scatterhoard_ring::ReplicaId;
use scatterhoard_store::{Cursor, Read, Reply, Store, TtlForm, UnixMillis};

use super::{ProcessId, group_name};

/// The stores of all open replicas.
#[derive(Default)]
pub(super) struct Replicas {
    stores: HashMap<(GroupIncarnation, ReplicaId), (ProcessId, Weak<dyn Any + Send + Sync>)>,
}

type Replica = (ReplicaId, ProcessId, Arc<Mutex<Store>>);
type Contents = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

impl Replicas {
    pub(super) fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) {
        match event {
            TraceEvent::HoldsState { group: of, replica, state } => {
                self.stores.insert((*of, *replica), (process, Arc::downgrade(state)));
            }
            TraceEvent::Dropped { group: of, replica } => {
                self.stores.remove(&(*of, *replica));
            }
            _ => {}
        }
    }

    /// Checks that expired keys are freed even without writes.
    pub(super) fn check_reclaimed(
        &self,
        is_live: impl Fn(ProcessId) -> bool,
    ) -> Result<(), String> {
        for ((of, _), (process, state)) in &self.stores {
            let store = state.upgrade().and_then(|it| it.downcast::<Mutex<Store>>().ok());
            if store.is_some_and(|store| is_live(*process) && store.lock().may_reclaim()) {
                return Err(format!("{}: {process} still stores expired keys", group_name(*of)));
            }
        }
        Ok(())
    }

    pub(super) fn compare(&self, is_live: impl Fn(ProcessId) -> bool) -> Result<(), String> {
        let mut stores: BTreeMap<GroupIncarnation, Vec<Replica>> = BTreeMap::new();
        for (&(of, replica), (process, state)) in &self.stores {
            let store = state.upgrade().and_then(|it| it.downcast::<Mutex<Store>>().ok());
            if let Some(store) = store.filter(|_| is_live(*process)) {
                stores.entry(of).or_default().push((replica, *process, store));
            }
        }
        for (of, mut replicas) in stores {
            replicas.sort_by_key(|(replica, process, _)| (*process, *replica));
            let now = replicas.iter().map(|(_, _, store)| store.lock().stamp()).max();
            let mut first: Option<(ProcessId, Contents)> = None;
            for (_, process, store) in &replicas {
                let store = store.lock();
                if store.usage() != store.recount() {
                    let (counted, is) = (store.usage(), store.recount());
                    return Err(format!(
                        "{}: {process} has counters {counted:?} instead of {is:?}",
                        group_name(of)
                    ));
                }
                let held = contents(&store, now.unwrap_or(store.stamp()));
                match &first {
                    None => first = Some((*process, held)),
                    Some((_, expected)) if *expected == held => {}
                    Some((other, expected)) => {
                        let key = describe_difference(expected, &held);
                        return Err(format!(
                            "{}: {other} and {process} differ in {key}",
                            group_name(of)
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}

/// Returns all unexpired keys with their values and deadlines.
fn contents(store: &Store, now: UnixMillis) -> Contents {
    let keys = store.scan(Cursor::START, usize::MAX, &|_| true, now).keys;
    let entry = |key: &[u8]| {
        let slot = scatterhoard_ring::Slot::for_key(key);
        let value_type = store.value_type(key, now).expect("the scan has found the key");
        let value = match store.read(slot, &value_type.read_all(key), now) {
            Reply::Bulk(value) => value.into_owned(),
            other => format!("{other:?}").into_bytes(),
        };
        let form = TtlForm::AtMilli;
        let deadline = match store.read(slot, &Read::Deadline { key, form }, now) {
            Reply::Int(at) => at,
            other => unreachable!("a deadline is a number, not {other:?}"),
        };
        (key.to_vec(), (value, deadline))
    };
    keys.into_iter().map(entry).collect()
}

fn describe_difference(one: &Contents, other: &Contents) -> String {
    let keys = one.keys().chain(other.keys());
    let mut differing = keys.filter(|&key| one.get(key) != other.get(key));
    let Some(key) = differing.next() else { return "nothing".to_owned() };
    let describe_value = |held: &Contents| match held.get(key) {
        Some((value, deadline)) => format!("{:.60} until {deadline}", value.escape_ascii()),
        None => "nothing".to_owned(),
    };
    format!("{}: {} and {}", key.escape_ascii(), describe_value(one), describe_value(other))
}
