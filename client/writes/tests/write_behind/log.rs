//! The log of a test whose runtime has one thread.

use std::sync::Arc;

use tempfile::NamedTempFile;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

pub(crate) struct Log {
    file: NamedTempFile,
    _guard: DefaultGuard,
    /// With only one subscriber, a thread without one disables the events that it reaches first.
    _second: Dispatch,
}

impl Log {
    pub(crate) fn start() -> Self {
        let file = NamedTempFile::new().expect("writable");
        let lines =
            tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().expect("writable")));
        Self {
            file,
            _second: Dispatch::new(NoSubscriber::new()),
            _guard: set_default(lines.finish()),
        }
    }

    pub(crate) fn count(&self, text: &str) -> usize {
        std::fs::read_to_string(self.file.path()).expect("readable").matches(text).count()
    }
}
