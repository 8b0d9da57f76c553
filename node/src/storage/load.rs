//! Builds the store of a partition from files. All functions block.

pub(super) mod ranges;

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use scatterhoard_replication::Corrupt;
use scatterhoard_replication::copy::{
    BasePart, Content, DataFile, FileError, FileHeader, FileReader, Folder, FormatError,
};
use scatterhoard_ring::SlotRange;
use scatterhoard_store::{Compressor, SnapshotInstall, Store};

/// Work of active expiry after each entry. It frees the values that a long log has deleted.
const EXPIRY_BUDGET: usize = 1024;

/// Files, each with the part that is used.
pub(crate) type Parts = Vec<(Arc<DataFile>, BasePart)>;

/// Reads a file of a backup.
///
/// # Errors
/// It is incomplete or damaged, or needs other files.
pub fn read_store(input: impl Read) -> Result<(FileHeader, Store), FormatError> {
    let reader = FileReader::open(input)?;
    let mut builder = Builder::empty(reader.header());
    let header = read_whole(reader, &mut |content| builder.add(content))?;
    Ok((header, builder.finish()))
}

/// As [`read_store`], but only checks that the file is complete and unchanged.
///
/// # Errors
/// As [`read_store`].
pub fn verify(input: impl Read) -> Result<FileHeader, FormatError> {
    read_whole(FileReader::open(input)?, &mut |_| Ok(()))
}

fn read_whole(
    reader: FileReader<impl Read>,
    visit: &mut dyn FnMut(Content<'_>) -> Result<(), Corrupt>,
) -> Result<FileHeader, FormatError> {
    let header = reader.header().clone();
    if header.base.is_some() {
        return Err(FormatError::Invalid("reference to another file"));
    }
    match reader.read(0, visit) {
        (_, Some(error)) => Err(error),
        (summary, None) if summary.has_torn_end => Err(FormatError::Checksum(summary.bytes)),
        (_, None) => Ok(header),
    }
}

/// The number of bytes that a [`Loader`] reads for these parts.
pub(crate) fn loaded_bytes(parts: &Parts) -> u64 {
    parts.iter().map(|(file, part)| part.bytes + loaded_bytes(&base_parts(file))).sum()
}

fn base_parts(file: &DataFile) -> Parts {
    let parts = file.header.base.iter().flat_map(|base| &base.parts);
    file.bases.iter().cloned().zip(parts.copied()).collect()
}

/// Loads the files of a data folder.
pub(crate) struct Loader<'a> {
    pub(crate) folder: &'a Folder,
    pub(crate) read_bytes: &'a AtomicU64,
    /// True if damage that was not known before only ends its file.
    pub(crate) accepts_damage: bool,
    pub(crate) compressor: Arc<Compressor>,
}

impl Loader<'_> {
    /// The initial state of a child with this start index, or else of a new generation. `parts` is not empty.
    pub(crate) fn load(
        &self,
        slots: SlotRange,
        parts: &Parts,
        start_index: Option<u64>,
    ) -> Result<Store, FileError> {
        let mut store = new_store(&parts[0].0.header, slots);
        for (file, part) in parts {
            let mut source = self.load_file(file, part.bytes)?;
            store = store.with_slots_of(&mut source, part.slots, start_index.unwrap_or(0));
        }
        if start_index.is_none() {
            store.begin_log();
        }
        Ok(store)
    }

    /// Keeps a store compressed while it grows: its plain values may not fit into memory.
    fn compress(&self, store: &mut Store) {
        if let Some(review) = self.compressor.due_review() {
            self.compressor.review(review);
        }
        while store.compress_slice(0) {}
    }

    fn load_file(&self, file: &DataFile, bytes: u64) -> Result<Store, FileError> {
        let mut builder = match file.header.base.as_ref().filter(|_| !file.bases.is_empty()) {
            Some(base) => Builder {
                store: self.load(file.header.slots, &base_parts(file), base.start_index)?,
                install: None,
            },
            None => Builder::empty(&file.header),
        };
        builder.store.follow_compressor(&self.compressor);
        let input = self.folder.read(file, self.read_bytes).map_err(FormatError::from);
        let error = match input.and_then(|input| FileReader::open(input.take(bytes))) {
            Ok(reader) if *reader.header() == file.header => {
                let (summary, error) = reader.read(bytes, &mut |content| {
                    builder.add(content).map(|()| self.compress(&mut builder.store))
                });
                // The valid part of a damaged file may lack the end of its snapshot.
                error.filter(|it| {
                    !(matches!(it, FormatError::Truncated(_)) && summary.bytes == bytes)
                })
            }
            Ok(_) => Some(FormatError::Invalid("header")),
            Err(error) => Some(error),
        };
        match error.filter(|_| !self.accepts_damage) {
            Some(error) => {
                Err(FileError { path: self.folder.path(&file.name), problem: error.to_string() })
            }
            None => {
                let mut store = builder.finish();
                self.compressor.review_contents(&store);
                self.compress(&mut store);
                Ok(store)
            }
        }
    }
}

fn new_store(header: &FileHeader, slots: SlotRange) -> Store {
    Store::new(slots, header.hash_seed, header.value_bytes_max as usize)
}

struct Builder {
    store: Store,
    /// Set until the end of the snapshot.
    install: Option<SnapshotInstall>,
}

impl Builder {
    fn empty(header: &FileHeader) -> Self {
        Self { store: new_store(header, header.slots), install: Some(SnapshotInstall::default()) }
    }

    fn add(&mut self, content: Content<'_>) -> Result<(), Corrupt> {
        let store = &mut self.store;
        let is_valid = match (content, &mut self.install) {
            // A recovered replica has data before its first entry, and a store ignores a piece that is not newer.
            (Content::Piece(index, piece), Some(install)) => {
                store.install_piece(install, index.max(1), piece).is_ok()
            }
            (Content::SnapshotEntry(index, entry), Some(install)) => {
                store.install_entry(install, index, entry).is_ok()
            }
            (Content::Piece(..) | Content::SnapshotEntry(..), None) => false,
            (Content::SnapshotEnd(index), install) => {
                install.take().into_iter().for_each(|install| store.finish_install(install, index));
                true
            }
            (Content::Entry(index, entry), _) => {
                let is_valid = store.apply(index, entry, None).is_ok();
                if store.garbage_bytes() > store.bytes() / 8 {
                    store.run_active_expiry(EXPIRY_BUDGET + entry.len());
                }
                is_valid
            }
        };
        if is_valid { Ok(()) } else { Err(Corrupt("data of a partition")) }
    }

    fn finish(mut self) -> Store {
        self.install.into_iter().for_each(|install| self.store.finish_install(install, 0));
        self.store
    }
}
