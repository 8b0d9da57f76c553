//! A data file that is being written. Batches are encoded and written on the disk's threads, except for [`Thread::Any`].
//!
//! An operation that fails or is cancelled closes the file for ever: a later sync could succeed over a hole. For the same reason, two
//! syncs never overlap: the system reports an error to only one of them.

use std::sync::Arc;

use scatterhoard_ring::LogPosition;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::format::{BatchEncoder, Record};
use super::node_file::NEW_SUFFIX;
use super::reader::LogEnd;
use super::{DataFile, DiskFile, FileError, FileHeader, Folder, InspectedFile};

/// A file is synced after this many bytes at the latest. A longer sync would delay those of the other files.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;
/// A larger batch is never written on an event loop.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// The thread that appends a batch without a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Thread {
    /// One of the disk, so that a hanging write delays no heartbeat.
    OfDisk,
    /// The caller's, while the disk is idle. The two changes of the thread take longer than the write, and a device that hangs
    /// usually shows that in a sync first.
    Any,
}

type Output = (Arc<dyn DiskFile>, BatchEncoder);

pub(super) struct OpenFile {
    folder: Arc<Folder>,
    pub(super) number: u64,
    header: FileHeader,
    name: String,
    output: Option<Output>,
    /// Gets the length that the running [`Self::begin_sync`] has made durable, or is closed by its failure.
    running_sync: Option<oneshot::Receiver<u64>>,
    end: LogEnd,
    /// Set by [`Self::commit`].
    listed: Option<Arc<DataFile>>,
}

impl OpenFile {
    /// Creates a file under a temporary name. It is deleted unless [`Self::commit`] succeeds.
    pub(super) async fn create(
        folder: &Arc<Folder>,
        header: FileHeader,
    ) -> Result<Self, FileError> {
        let number = folder.next_number();
        let name = header.file_name(number) + NEW_SUFFIX;
        let encoder = BatchEncoder::new(xxh3_64_with_seed(name.as_bytes(), header.node.number()));
        let (first, end) = (vec![Record::Header(header.clone())], LogEnd::default());
        let mut this = Self {
            folder: Arc::clone(folder),
            number,
            header,
            name,
            output: None,
            running_sync: None,
            end,
            listed: None,
        };
        let mut this = folder
            .change(move |folder| {
                // The space of a failed attempt is needed for this one.
                let _reported_by_maintenance = folder.remove_garbage();
                let file = folder.named(&this.name, folder.disk.create(&this.name))?;
                this.output = Some((file.into(), encoder));
                Ok(this)
            })
            .await?;
        this.write(first).await?;
        Ok(this)
    }

    pub(super) fn is_synced(&self) -> bool {
        self.output.as_ref().is_some_and(|(_, it)| it.synced_bytes == it.bytes)
    }

    /// Returns true if the next sync must not wait for its time.
    pub(super) fn has_much_unsynced(&self) -> bool {
        self.output.as_ref().is_some_and(|(_, it)| it.bytes - it.synced_bytes > UNSYNCED_BYTES_MAX)
    }

    /// The end of the log in the file, unless a write has failed.
    pub(super) fn written(&self) -> Option<LogPosition> {
        self.end.position.filter(|_| self.output.is_some())
    }

    pub(super) fn listed(&self) -> &Arc<DataFile> {
        self.listed.as_ref().expect("the file was committed")
    }

    pub(super) async fn write(&mut self, records: Vec<Record>) -> Result<(), FileError> {
        self.append(records, UNSYNCED_BYTES_MAX).await
    }

    pub(super) async fn write_and_sync(&mut self, records: Vec<Record>) -> Result<(), FileError> {
        self.append(records, 0).await
    }

    /// Appends without a sync, and without waiting for one.
    pub(super) async fn write_unsynced(
        &mut self,
        records: Vec<Record>,
        thread: Thread,
    ) -> Result<(), FileError> {
        match self.running_sync.as_mut().map(oneshot::Receiver::try_recv) {
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(result) => self.end_sync(result.ok())?,
        }
        if records.is_empty() {
            return Ok(());
        }
        let (file, mut encoder) = self.take_output(&records)?;
        let bytes_before = encoder.bytes;
        let is_inline = thread == Thread::Any
            && records.iter().map(Record::bytes).sum::<usize>() <= INLINE_BYTES_MAX
            && self.folder.changes.is_idle();
        let write = move || file.append(&encoder.encode(&records)).map(|()| (file, encoder));
        let written = if is_inline { write() } else { self.folder.run_append(write).await };
        self.return_output(written, bytes_before)
    }

    /// Returns a sync of the present length, during which the file gets further writes. It results in the file, if it succeeds.
    /// Otherwise the next write fails. `None` if nothing needs a sync, or one is running.
    pub(super) fn begin_sync(
        &mut self,
    ) -> Option<impl Future<Output = Option<Arc<DataFile>>> + Send + use<>> {
        let is_needed = self.running_sync.is_none() && !self.is_synced();
        let (file, encoder) = self.output.as_ref().filter(|_| is_needed)?;
        let (file, summary) = (Arc::clone(file), self.end.summary(encoder.bytes, true));
        let (folder, listed) = (Arc::clone(&self.folder), Arc::clone(self.listed()));
        let (sender, receiver) = oneshot::channel();
        self.running_sync = Some(receiver);
        Some(async move {
            let (start, name) = (Instant::now(), listed.name.clone());
            folder.change(move |folder| folder.named(&name, file.sync())).await.ok()?;
            folder.statistics.lock().record_sync(start.elapsed());
            let _file_was_replaced = sender.send(summary.bytes);
            *listed.summary.lock() = summary;
            Some(listed)
        })
    }

    fn end_sync(&mut self, synced_bytes: Option<u64>) -> Result<(), FileError> {
        self.running_sync = None;
        let output = self.output.take().zip(synced_bytes);
        let ((file, mut encoder), synced_bytes) = output.ok_or_else(|| self.closed())?;
        assert!(
            (encoder.synced_bytes..=encoder.bytes).contains(&synced_bytes),
            "syncs do not overlap, so the synced length never falls, and never exceeds the written one"
        );
        encoder.synced_bytes = synced_bytes;
        self.output = Some((file, encoder));
        Ok(())
    }

    async fn append(
        &mut self,
        records: Vec<Record>,
        unsynced_bytes_max: u64,
    ) -> Result<(), FileError> {
        if let Some(running) = &mut self.running_sync {
            let result = running.await;
            self.end_sync(result.ok())?;
        }
        if records.is_empty() && (self.is_synced() || unsynced_bytes_max > 0) {
            return Ok(());
        }
        let (file, mut encoder) = self.take_output(&records)?;
        let (start, bytes_before) = (Instant::now(), encoder.bytes);
        let written = self.folder.run_watched(move |_| {
            if !records.is_empty() {
                file.append(&encoder.encode(&records))?;
            }
            if encoder.bytes - encoder.synced_bytes > unsynced_bytes_max {
                file.sync()?;
                encoder.synced_bytes = encoder.bytes;
            }
            Ok((file, encoder))
        });
        let written = written.await;
        self.return_output(written, bytes_before)?;
        if let Some((_, encoder)) = self.output.as_ref().filter(|_| self.is_synced()) {
            self.folder.statistics.lock().record_sync(start.elapsed());
            if let Some(listed) = &self.listed {
                *listed.summary.lock() = self.end.summary(encoder.bytes, true);
            }
        }
        Ok(())
    }

    fn closed(&self) -> FileError {
        FileError::new(&*self.folder.disk, &self.name, "closed after an error")
    }

    /// Begins a write of these records. The file is closed until [`Self::return_output`].
    fn take_output(&mut self, records: &[Record]) -> Result<Output, FileError> {
        let output = self.output.take().ok_or_else(|| self.closed())?;
        records.iter().for_each(|record| self.end.observe(record));
        Ok(output)
    }

    fn return_output(
        &mut self,
        written: std::io::Result<Output>,
        bytes_before: u64,
    ) -> Result<(), FileError> {
        let written = self.folder.named(&self.name, written);
        let (_, encoder) =
            self.output.insert(written.inspect_err(|it| self.folder.record_error(it))?);
        self.folder.statistics.lock().written_bytes += encoder.bytes - bytes_before;
        Ok(())
    }

    /// Makes a complete file durable under its final name.
    pub(super) async fn commit(&mut self) -> Result<(), FileError> {
        self.write_and_sync(Vec::new()).await?;
        let (number, header) = (self.number, self.header.clone());
        let summary = self.end.summary(self.output.as_ref().map_or(0, |(_, it)| it.bytes), true);
        let file = InspectedFile { name: header.file_name(number), header, summary, damage: None };
        let listed = self.folder.change(move |folder| folder.commit(number, file)).await?;
        self.name.clone_from(&listed.name);
        self.listed = Some(listed);
        Ok(())
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        if self.listed.is_none() {
            self.folder.discard(std::mem::take(&mut self.name));
        }
    }
}
