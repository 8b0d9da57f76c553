//! Keys whose last loaded value could not be stored. Waiting for their load in another process would be in vain.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

const REMEMBERED_FOR: Duration = Duration::from_mins(1);

/// The oldest key is dropped beyond this. Its next call waits for at most two loads.
const KEYS_COUNT_MAX: usize = 1024;

/// Names, with the time of their last such load.
#[derive(Debug, Default)]
pub(crate) struct UnstorableKeys(Mutex<BTreeMap<Bytes, Instant>>);

impl UnstorableKeys {
    pub(crate) fn contains(&self, name: &Bytes) -> bool {
        self.0.lock().get(name).is_some_and(|loaded_at| loaded_at.elapsed() < REMEMBERED_FOR)
    }

    pub(crate) fn insert(&self, name: Bytes) {
        let mut keys = self.0.lock();
        keys.insert(name, Instant::now());
        if keys.len() > KEYS_COUNT_MAX {
            let oldest = keys.iter().min_by_key(|(_, loaded_at)| **loaded_at);
            let oldest = oldest.expect("there are keys").0.clone();
            keys.remove(&oldest);
        }
    }

    pub(crate) fn remove(&self, name: &Bytes) {
        self.0.lock().remove(name);
    }
}
