//! Checksums of whole files, computed while they are read. They are those of `xxhsum -H2`.

use std::io::{self, Read};

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

pub(super) fn of(bytes: &[u8]) -> String {
    format!("{:032x}", xxh3_128(bytes))
}

pub(super) struct ChecksumReader<R> {
    source: R,
    hash: Xxh3,
    bytes: u64,
}

impl<R: Read> ChecksumReader<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source, hash: Xxh3::new(), bytes: 0 }
    }

    /// Reads the rest. Returns the length and the checksum.
    pub(super) fn finish(mut self) -> io::Result<(u64, String)> {
        io::copy(&mut self, &mut io::sink())?;
        Ok((self.bytes, format!("{:032x}", self.hash.digest128())))
    }
}

impl<R: Read> Read for ChecksumReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.hash.update(&buffer[..count]);
        self.bytes += count as u64;
        Ok(count)
    }
}
