//! The receiver of the keys that are read from a server: the sink, or a comparison.

use super::failure::KeyFailure;
use super::record::{Part, Record};
use super::sink::Sink;

/// Receives the next part of a collection.
pub(super) type PutPart<'a> = dyn FnMut(Part) -> Result<(), KeyFailure> + 'a;

pub(super) trait Destination {
    /// As [`Sink::write`].
    fn put(&mut self, records: &[Record<'_>]) -> anyhow::Result<Vec<Result<(), String>>>;

    /// As [`Sink::write_in_parts`].
    fn put_parts(
        &mut self,
        key: &[u8],
        read: impl FnMut(&mut PutPart<'_>) -> Result<Option<u64>, KeyFailure>,
    ) -> Result<(), KeyFailure>;
}

impl Destination for Sink {
    fn put(&mut self, records: &[Record<'_>]) -> anyhow::Result<Vec<Result<(), String>>> {
        self.write(records)
    }

    fn put_parts(
        &mut self,
        key: &[u8],
        mut read: impl FnMut(&mut PutPart<'_>) -> Result<Option<u64>, KeyFailure>,
    ) -> Result<(), KeyFailure> {
        self.write_in_parts(key, |upload| read(&mut |part| upload.put(part)))
    }
}
