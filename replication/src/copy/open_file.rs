//! A data file that is being written. Batches are encoded and written on the disk's threads.
//!
//! An operation that fails or is cancelled closes the file for ever: a later sync could succeed over a hole.

use std::sync::Arc;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::format::{BatchEncoder, Record};
use super::node_file::NEW_SUFFIX;
use super::reader::LogEnd;
use super::{DataFile, DiskFile, FileError, FileHeader, Folder, InspectedFile};

/// A file is synced after this many bytes at the latest. A longer sync would delay those of the other files.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

pub(super) struct OpenFile {
    folder: Arc<Folder>,
    pub(super) number: u64,
    header: FileHeader,
    name: String,
    output: Option<(Box<dyn DiskFile>, BatchEncoder)>,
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
            end,
            listed: None,
        };
        let mut this = folder
            .change(move |folder| {
                // The space of a failed attempt is needed for this one.
                let _reported_by_maintenance = folder.remove_garbage();
                this.output =
                    Some((folder.named(&this.name, folder.disk.create(&this.name))?, encoder));
                Ok(this)
            })
            .await?;
        this.write(first).await?;
        Ok(this)
    }

    pub(super) fn is_synced(&self) -> bool {
        self.output.as_ref().is_some_and(|(_, it)| it.synced_bytes == it.bytes)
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

    async fn append(
        &mut self,
        records: Vec<Record>,
        unsynced_bytes_max: u64,
    ) -> Result<(), FileError> {
        if records.is_empty() && (self.is_synced() || unsynced_bytes_max > 0) {
            return Ok(());
        }
        let closed = || FileError::new(&*self.folder.disk, &self.name, "closed after an error");
        let (mut file, mut encoder) = self.output.take().ok_or_else(closed)?;
        records.iter().for_each(|record| self.end.observe(record));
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
        let written = self.folder.named(&self.name, written.await);
        let (_, encoder) =
            self.output.insert(written.inspect_err(|it| self.folder.record_error(it))?);
        let mut statistics = self.folder.statistics.lock();
        statistics.written_bytes += encoder.bytes - bytes_before;
        if encoder.synced_bytes == encoder.bytes {
            statistics.record_sync(start.elapsed());
            drop(statistics);
            if let Some(listed) = &self.listed {
                *listed.summary.lock() = self.end.summary(encoder.bytes, true);
            }
        }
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
