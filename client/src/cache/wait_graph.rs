//! The wait-for graph of the loaders in this process: distinguishes a slow load from a possible deadlock.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The loaders of one cache that calls can wait for, by the hashes of their keys.
#[derive(Default)]
pub(crate) struct RunningLoads(Mutex<HashMap<u64, Arc<Waits>>>);

/// The nested calls of one loader.
#[derive(Default)]
pub(crate) struct Waits(Mutex<Vec<Weak<Wait>>>);

/// A nested call.
pub(crate) struct Wait {
    pub(crate) cache: Arc<RunningLoads>,
    /// The hash of each key, and its request, which is dropped with its answer.
    pub(crate) requests: Vec<(u64, Weak<dyn Send + Sync>)>,
}

/// Removes a loader from the graph when it is dropped.
pub(crate) struct Registration<'a> {
    cache: &'a RunningLoads,
    keys: &'a HashSet<u64>,
    loader: &'a Arc<Waits>,
}

impl RunningLoads {
    pub(crate) fn register<'a>(
        &'a self,
        keys: &'a HashSet<u64>,
        loader: &'a Arc<Waits>,
    ) -> Registration<'a> {
        self.0.lock().extend(keys.iter().map(|key| (*key, Arc::clone(loader))));
        Registration { cache: self, keys, loader }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut loaders = self.cache.0.lock();
        for key in self.keys {
            // A load may have begun beside the refresh of a value that was removed.
            if loaders.get(key).is_some_and(|it| Arc::ptr_eq(it, self.loader)) {
                loaders.remove(key);
            }
        }
    }
}

impl Waits {
    pub(crate) fn add(&self, wait: &Arc<Wait>) {
        let mut waits = self.0.lock();
        if waits.len() == waits.capacity() {
            waits.retain(|wait| wait.strong_count() > 0);
        }
        waits.push(Arc::downgrade(wait));
    }
}

impl Wait {
    /// Returns true if it leads to itself, or to a key that no loader of this process is loading.
    pub(crate) fn may_be_deadlocked(self: &Arc<Self>) -> bool {
        let mut seen = HashSet::new();
        let mut unvisited = vec![Arc::clone(self)];
        while let Some(wait) = unvisited.pop() {
            for (key, _) in wait.requests.iter().filter(|(_, request)| request.strong_count() > 0) {
                let Some(loader) = wait.cache.0.lock().get(key).cloned() else { return true };
                if seen.insert(Arc::as_ptr(&loader)) {
                    unvisited.extend(loader.0.lock().iter().filter_map(Weak::upgrade));
                }
            }
            if unvisited.last().is_some_and(|next| Arc::ptr_eq(next, self)) {
                return true;
            }
        }
        false
    }
}
