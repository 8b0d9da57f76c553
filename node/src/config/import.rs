//! The effect of a cluster's first import on the settings: as while Redis loads its files, there is no memory limit. Its
//! value is replaced, so that writes need no further check.

use parking_lot::Mutex;

use super::RuntimeConfig;

/// The value of `maxmemory`, during an import.
#[derive(Default)]
pub(super) struct Suspended(Mutex<Option<u64>>);

impl RuntimeConfig {
    /// `CONFIG SET` must be rejected until [`Self::end_import`].
    pub(crate) fn begin_import(&self) {
        self.suspended.0.lock().get_or_insert_with(|| self.maxmemory.swap(0));
    }

    pub(crate) fn end_import(&self) {
        let mut suspended = self.suspended.0.lock();
        if let Some(bits) = suspended.take() {
            self.maxmemory.swap(bits);
        }
    }

    /// Returns true while this node imports the first keys of its cluster, or may be about to.
    #[cold]
    pub(crate) fn is_importing(&self) -> bool {
        self.suspended.0.lock().is_some()
    }
}
