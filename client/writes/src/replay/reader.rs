//! Reads chunks of complete lines from a fallback file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::ReplayFile;
use crate::fallback::format::decode;

/// Number of bytes after which a chunk ends, so that lines without rows also advance the position.
const CHUNK_BYTES: u64 = 1 << 20;

/// Maximum length of a line. Longer ones are damaged: otherwise a file without line breaks would be read into
/// memory completely. A batch of this size would hardly have been in memory.
const LINE_BYTES_MAX: u64 = 1 << 30;

/// Number of bytes of the first line that are part of the file's id.
const ID_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Reader {
    input: BufReader<File>,
    len: u64,
    position: u64,
    /// Limit for reads. If the first line is incomplete, later bytes can change the id, so they are left to the next replay.
    position_max: u64,
    /// Number of line breaks before the position.
    line_breaks_count: u64,
}

/// Consecutive lines of a file.
pub(super) struct Chunk<T> {
    pub(super) rows: Vec<T>,
    /// Line numbers and errors.
    pub(super) damaged_lines: Vec<(u64, String)>,
    /// Position after the last complete line.
    pub(super) end: u64,
    pub(super) is_last: bool,
}

impl Reader {
    pub(super) fn open(path: PathBuf) -> io::Result<(ReplayFile, Self)> {
        let mut input = BufReader::new(File::open(&path)?);
        let mut first = Vec::new();
        // Waits until a line that is being written is complete.
        let _ = input.get_ref().lock_shared();
        input.by_ref().take(ID_BYTES_MAX).read_until(b'\n', &mut first)?;
        let _ = input.get_ref().unlock();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let id = format!("{name}:{:032x}", xxh3_128(first.trim_ascii_end()));
        input.rewind()?;
        let len = input.get_ref().metadata()?.len();
        let is_id_final = first.ends_with(b"\n") || first.len() as u64 == ID_BYTES_MAX;
        let position_max = if is_id_final { u64::MAX } else { first.len() as u64 };
        Ok((
            ReplayFile { path, id },
            Self { input, len, position: 0, position_max, line_breaks_count: 0 },
        ))
    }

    /// Size of the file when it was opened.
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Skips everything before a stored position. Reads it, to count the lines.
    pub(super) fn skip_to(mut self, position: u64) -> io::Result<Self> {
        while self.position < position {
            let bytes = self.input.fill_buf()?;
            if bytes.is_empty() {
                let message =
                    format!("it has {} bytes, but was replayed up to {position}", self.len);
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            let count = (position - self.position).min(bytes.len() as u64) as usize;
            self.line_breaks_count +=
                bytes[..count].iter().filter(|byte| **byte == b'\n').count() as u64;
            self.input.consume(count);
            self.position += count as u64;
        }
        // Discards what was read beyond the position without the lock.
        self.input.seek(SeekFrom::Start(position))?;
        Ok(self)
    }

    /// Reads lines until they have this number of rows, or are long enough.
    pub(super) fn read_chunk<T: DeserializeOwned>(
        mut self,
        rows_per_batch: usize,
    ) -> io::Result<(Chunk<T>, Self)> {
        // A failed write is removed again before its lock is released, so it is never visible here.
        let _ = self.input.get_ref().lock_shared();
        let chunk = self.read_lines(rows_per_batch, LINE_BYTES_MAX);
        let _ = self.input.get_ref().unlock();
        Ok((chunk?, self))
    }

    fn read_lines<T: DeserializeOwned>(
        &mut self,
        rows_per_batch: usize,
        line_bytes_max: u64,
    ) -> io::Result<Chunk<T>> {
        let start = self.position;
        let mut chunk =
            Chunk { rows: Vec::new(), damaged_lines: Vec::new(), end: start, is_last: false };
        let mut line = Vec::new();
        while chunk.rows.len() < rows_per_batch.max(1) && chunk.end - start < CHUNK_BYTES {
            line.clear();
            let bytes_left = self.position_max.saturating_sub(self.position);
            let mut limited = self.input.by_ref().take(line_bytes_max.min(bytes_left));
            let mut length = limited.read_until(b'\n', &mut line)? as u64;
            if length == 0 {
                chunk.is_last = true;
                break;
            }
            let is_too_long = length == line_bytes_max && !line.ends_with(b"\n");
            if is_too_long {
                length += self.input.skip_until(b'\n')? as u64;
            }
            let is_complete = is_too_long || line.ends_with(b"\n");
            let decoded = match line.trim_ascii() {
                _ if is_too_long => Err("it is too long".to_owned()),
                b"" => Ok(Vec::new()),
                text => decode(text).map_err(|error| error.to_string()),
            };
            match decoded {
                Ok(rows) => chunk.rows.extend(rows),
                Err(error) => {
                    chunk.damaged_lines.push((self.line_breaks_count + 1, error));
                    if !is_complete {
                        // Another program may still be writing it. The next replay begins before it.
                        chunk.is_last = true;
                        break;
                    }
                }
            }
            self.position += length;
            self.line_breaks_count += u64::from(is_complete);
            chunk.end = self.position;
        }
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_too_long_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("events.20261222.log");
        let long = "x".repeat(1000);
        std::fs::write(&path, format!("{{\"data\":1}}\n{long}\n{{\"data\":2}}\n")).unwrap();
        let (_, mut reader) = Reader::open(path).unwrap();
        let chunk = reader.read_lines::<u32>(10, 100).unwrap();
        assert_eq!(chunk.rows, [1, 2]);
        assert_eq!(chunk.damaged_lines, [(2, "it is too long".to_owned())]);
        assert_eq!((chunk.end, chunk.is_last), (reader.len(), true));
    }
}
