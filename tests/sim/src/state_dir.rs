//! In-memory state directory of a simulated host, with its node's state file.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use scatterhoard_node::StateDir;

/// A fault of a state directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFault {
    /// Files can only be deleted.
    Full,
    /// Nothing can be changed.
    ReadOnly,
}

/// File contents by name, and the fault.
#[derive(Debug, Default)]
pub(super) struct SimStateDir(
    Mutex<BTreeMap<String, String>>,
    pub(super) Mutex<Option<StateFault>>,
);

impl SimStateDir {
    /// Deletes all files, as when a container is replaced.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl StateDir for SimStateDir {
    fn read<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<String>> {
        let found = self.0.lock().get(name).cloned();
        std::future::ready(found.ok_or_else(|| io::ErrorKind::NotFound.into())).boxed()
    }

    fn write<'a>(&'a self, name: &'a str, content: String) -> BoxFuture<'a, io::Result<()>> {
        if self.1.lock().is_some() {
            return std::future::ready(Err(io::ErrorKind::StorageFull.into())).boxed();
        }
        self.0.lock().insert(name.to_owned(), content);
        std::future::ready(Ok(())).boxed()
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        if *self.1.lock() == Some(StateFault::ReadOnly) {
            return std::future::ready(Err(io::ErrorKind::ReadOnlyFilesystem.into())).boxed();
        }
        self.0.lock().remove(name);
        std::future::ready(Ok(())).boxed()
    }

    fn path(&self, name: &str) -> PathBuf {
        PathBuf::from(name)
    }
}
