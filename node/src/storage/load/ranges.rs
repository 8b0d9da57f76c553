//! Reads the file of a backup as a sequence of small stores, each with one range of its slots at the file's last entry.
//!
//! One store would double the memory of the partition. But a file has each slot at another entry, and the later entries
//! between the later slots. So a first pass collects the entries, and the second applies the remaining ones to each range.
//! The slots do not depend on each other: a file with several pieces has no entry that reads one slot to write another.

use std::io::{self, BufReader, BufWriter, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::ControlFlow;

use scatterhoard_replication::Corrupt;
use scatterhoard_replication::copy::{Content, FileHeader, FileReader, FormatError};
use scatterhoard_ring::SlotRange;
use scatterhoard_store::Store;

use super::{Builder, read_whole};
use crate::storage::Spool;

/// A range ends with the piece that reaches its share of the file. More ranges need less memory, but each one costs a
/// pass over the entries.
const RANGES_COUNT_MAX: u64 = 32;
const RANGE_BYTES_MIN: u64 = 4 << 20;

/// An entry is stored as its index, its length, and its bytes.
const ENTRY_HEAD_BYTES: u64 = 16;

/// A complete file, and its entries.
pub(crate) struct RangeReader {
    header: FileHeader,
    file: Spool,
    range_bytes: u64,
    entries: Entries,
}

struct Entries {
    spool: Spool,
    /// The start of the first one that the second pass has not reached.
    next: u64,
    end: u64,
}

impl RangeReader {
    /// Checks the file, and collects its entries.
    pub(crate) fn open(mut file: Spool) -> Result<Self, FormatError> {
        let range_bytes = RANGE_BYTES_MIN.max(file.stream_position()? / RANGES_COUNT_MAX);
        let mut out = BufWriter::new(file.sibling());
        let header = visit(&mut file, |content| match content {
            // A reshape has taken slots of the replica meanwhile.
            Content::Piece(_, []) => Err(FormatError::Invalid("piece")),
            Content::SnapshotEntry(index, entry) | Content::Entry(index, entry) => {
                let head = [index, entry.len() as u64].map(u64::to_le_bytes);
                out.write_all(head.as_flattened())?;
                Ok(out.write_all(entry)?)
            }
            Content::Piece(..) | Content::SnapshotEnd(_) => Ok(()),
        })?;
        let mut spool = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        let entries = Entries { next: 0, end: spool.stream_position()?, spool };
        Ok(Self { header, file, range_bytes, entries })
    }

    pub(crate) fn slots(&self) -> SlotRange {
        self.header.slots
    }

    /// Passes the stores to `each`, in the order of their slots. Their other slots are empty. A break is an error.
    pub(crate) fn read(
        self,
        mut each: impl FnMut(&Store) -> ControlFlow<()>,
    ) -> Result<(), FormatError> {
        let Self { header, mut file, range_bytes, mut entries } = self;
        let mut pass_on = |builder: Builder| match each(&builder.finish()) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(FormatError::Io(io::ErrorKind::BrokenPipe.into())),
        };
        let (mut builder, mut pieces_bytes) = (Builder::empty(&header), 0);
        visit(&mut file, |content| {
            match content {
                Content::Piece(_, piece) if pieces_bytes >= range_bytes => {
                    let mut next = Builder::empty(&header);
                    next.install = builder.install.as_mut().map(|it| it.split_off(&mut next.store));
                    let mut range = std::mem::replace(&mut builder, next);
                    entries.apply_rest(&mut range)?;
                    pass_on(range)?;
                    pieces_bytes = piece.len() as u64;
                }
                Content::Piece(_, piece) => pieces_bytes += piece.len() as u64,
                Content::SnapshotEntry(_, entry) => {
                    entries.next += ENTRY_HEAD_BYTES + entry.len() as u64;
                }
                Content::SnapshotEnd(_) | Content::Entry(..) => {}
            }
            add(&mut builder, content)
        })?;
        pass_on(builder)
    }
}

impl Entries {
    fn apply_rest(&mut self, range: &mut Builder) -> Result<(), FormatError> {
        let mut at = self.spool.seek(SeekFrom::Start(self.next))?;
        let (mut input, mut entry) = (BufReader::new(&mut self.spool), Vec::new());
        while at < self.end {
            let mut head = [[0; 8]; 2];
            input.read_exact(head.as_flattened_mut())?;
            let [index, length] = head.map(u64::from_le_bytes);
            entry.resize(length as usize, 0);
            input.read_exact(&mut entry)?;
            add(range, Content::SnapshotEntry(index, &entry))?;
            at += ENTRY_HEAD_BYTES + length;
        }
        Ok(())
    }
}

fn add(builder: &mut Builder, content: Content<'_>) -> Result<(), FormatError> {
    builder.add(content).map_err(|Corrupt(part)| FormatError::Invalid(part))
}

/// Reads a file from its start, until the first error of `each`.
fn visit(
    file: &mut Spool,
    mut each: impl FnMut(Content<'_>) -> Result<(), FormatError>,
) -> Result<FileHeader, FormatError> {
    file.rewind()?;
    let mut failure = None;
    let result = read_whole(FileReader::open(file)?, &mut |content| {
        failure = failure.take().or_else(|| each(content).err());
        if failure.is_some() { Err(Corrupt("content")) } else { Ok(()) }
    });
    failure.map_or(result, Err)
}
