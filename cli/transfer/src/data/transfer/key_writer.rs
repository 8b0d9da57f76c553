//! Writes the keys of a source that has one key at a time, such as a file: collects small keys into pipelines, splits
//! large ones into parts, and reports the outcome of each.

use scatterhoard_import::Payload;
use scatterhoard_store::{KeyAttributes, UnixMillis};

use super::failure::KeyFailure;
use super::parts;
use super::record::{Content, Library, Record, restore_command};
use super::report::{Omission, Report, quoted};
use super::sink::{Sink, Upload};

/// A pipeline ends with the key that reaches one of these sizes.
const PIPELINE_KEYS_COUNT: usize = 1000;
const PIPELINE_BYTES: usize = 1 << 20;

/// A database of the source, and the database of the target that gets its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) from: u32,
    pub(crate) to: u32,
}

/// Each key of a database may be written only once. An error ends the transfer; a rejected key is only reported.
pub(crate) struct KeyWriter {
    pub(super) sink: Sink,
    pub(crate) report: Report,
    route: Route,
    queued_keys: Vec<Vec<u8>>,
    /// The content and the deadline of each queued key.
    queued: Vec<(Content, Option<u64>)>,
    queued_bytes: usize,
}

impl KeyWriter {
    pub(super) fn new(mut sink: Sink, report: Report) -> anyhow::Result<Self> {
        let route = Route { from: 0, to: 0 };
        sink.select(route.to)?;
        Ok(Self {
            sink,
            report,
            route,
            queued_keys: Vec::new(),
            queued: Vec::new(),
            queued_bytes: 0,
        })
    }

    /// Selects the databases for all further keys.
    pub(crate) fn select(&mut self, route: Route) -> anyhow::Result<()> {
        if route != self.route {
            self.flush()?;
            self.sink.select(route.to)?;
            self.route = route;
        }
        Ok(())
    }

    pub(crate) fn load_library(&mut self, library: &Library) -> anyhow::Result<()> {
        match self.sink.load(library)? {
            Ok(()) => self.report.count_library(),
            Err(reason) => {
                let what = format!("function library {}", quoted(&library.name));
                self.report.leave_out(&what, Omission::Rejected, &reason);
            }
        }
        Ok(())
    }

    /// Writes a key, at the latest in [`Self::flush`]. A payload that the target rejects is sent again in parts.
    pub(crate) fn put(
        &mut self,
        key: Vec<u8>,
        content: Content,
        deadline_ms: Option<u64>,
    ) -> anyhow::Result<()> {
        self.queued_bytes += key.len();
        self.queued_bytes += match &content {
            Content::String { value: bytes, .. } | Content::Payload(bytes) => bytes.len(),
            Content::Commands(commands) => commands.iter().flatten().map(Vec::len).sum(),
        };
        self.queued_keys.push(key);
        self.queued.push((content, deadline_ms));
        if self.queued.len() >= PIPELINE_KEYS_COUNT || self.queued_bytes >= PIPELINE_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// As [`Self::put`], for a collection of any size.
    pub(super) fn put_collection(
        &mut self,
        key: Vec<u8>,
        payload: &Payload,
        deadline_ms: Option<u64>,
    ) -> anyhow::Result<()> {
        match parts::is_small(payload) {
            true => self.put(key, Content::Payload(payload.to_dump()), deadline_ms),
            false => self.put_elements(&key, payload, deadline_ms, None),
        }
    }

    /// As [`Self::put_collection`], for one with a soft deadline or tags.
    pub(super) fn put_collection_with(
        &mut self,
        key: &[u8],
        payload: &Payload,
        mut attributes: KeyAttributes,
    ) -> anyhow::Result<()> {
        // The upload sets the deadline, after it has counted the elements.
        let deadline_ms = attributes.deadline.take().map(UnixMillis::millis);
        let last_command = restore_command(key, &[b"KEEP"], &attributes);
        self.put_elements(key, payload, deadline_ms, Some(&last_command))
    }

    fn put_elements(
        &mut self,
        key: &[u8],
        payload: &Payload,
        deadline_ms: Option<u64>,
        last_command: Option<&[Vec<u8>]>,
    ) -> anyhow::Result<()> {
        let outcome = self.sink.write_in_parts(key, |upload| {
            parts::upload(payload, upload, &self.report)?;
            last_command.into_iter().for_each(|words| upload.end_with(words.to_vec()));
            Ok(deadline_ms)
        });
        self.report.hide_elements();
        self.record(key, outcome)
    }

    /// Deletes a key, and writes the parts that `read` passes to the upload. It is called again for each attempt.
    pub(crate) fn put_parts(
        &mut self,
        key: &[u8],
        deadline_ms: Option<u64>,
        mut read: impl FnMut(&mut Upload<'_>) -> Result<(), KeyFailure>,
    ) -> anyhow::Result<()> {
        let outcome = self.sink.write_in_parts(key, |upload| read(upload).map(|()| deadline_ms));
        self.record(key, outcome)
    }

    /// Writes the queued keys.
    pub(crate) fn flush(&mut self) -> anyhow::Result<()> {
        let keys = std::mem::take(&mut self.queued_keys);
        self.queued_bytes = 0;
        let records: Vec<_> = std::iter::zip(&keys, self.queued.drain(..))
            .map(|(key, (content, deadline_ms))| Record { key, content, deadline_ms })
            .collect();
        for (record, outcome) in records.iter().zip(self.sink.write(&records)?) {
            if let (Content::Payload(dump), Err(_)) = (&record.content, &outcome)
                && let Ok(payload) = Payload::from_dump(dump)
            {
                self.put_elements(record.key, &payload, record.deadline_ms, None)?;
            } else {
                self.record(record.key, outcome.map_err(KeyFailure::Rejected))?;
            }
        }
        Ok(())
    }

    fn record(&mut self, key: &[u8], outcome: Result<(), KeyFailure>) -> anyhow::Result<()> {
        let (report, database) = (&mut self.report, self.route.from);
        match outcome {
            Ok(()) => report.count_key(database),
            Err(KeyFailure::Unsupported(reason)) => {
                report.leave_out_key(database, key, Omission::Unsupported, &reason);
            }
            Err(KeyFailure::Rejected(reason)) => {
                report.leave_out_key(database, key, Omission::Rejected, &reason);
            }
            Err(KeyFailure::Gone | KeyFailure::Moved) => {}
            Err(KeyFailure::Source(failure) | KeyFailure::Target(failure)) => {
                let context = format!("cannot write key {}", quoted(key));
                return Err(anyhow::Error::from(failure).context(context));
            }
        }
        Ok(())
    }
}
