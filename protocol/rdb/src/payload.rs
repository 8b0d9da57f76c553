//! The frame of a payload of `DUMP`, and the checksum that files share with it.
//!
//! ```text
//! payload   (type u8, value)*, RDB version u16, CRC-64 of all previous bytes
//! ```

use crc::{CRC_64_REDIS, Crc, Digest, Table};

use crate::Encoding;

const OPCODE_END: u8 = 0xff;

static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The encoding and the bytes of the value. Does not verify the checksum.
#[must_use]
pub fn split(payload: &[u8]) -> Option<(Encoding, &[u8])> {
    let (&kind, rest) = payload.split_first()?;
    let (value, &[low, high, ..]) = rest.split_last_chunk::<10>()?;
    Some((Encoding { kind, version: u16::from_le_bytes([low, high]) }, value))
}

/// The part before the version, if the checksum is correct.
#[must_use]
pub fn verify(payload: &[u8]) -> Option<&[u8]> {
    let (checked, checksum) = payload.split_last_chunk()?;
    let (body, _version) = checked.split_last_chunk::<2>()?;
    (CHECKSUM.checksum(checked) == u64::from_le_bytes(*checksum)).then_some(body)
}

/// Appends the version and the checksum.
#[must_use]
pub fn seal(mut out: Vec<u8>, version: u16) -> Vec<u8> {
    out.extend(version.to_le_bytes());
    out.extend(CHECKSUM.checksum(&out).to_le_bytes());
    out
}

/// Computes the last bytes of a file from all others.
#[derive(Clone)]
pub struct Trailer(Digest<'static, u64, Table<16>>);

impl Default for Trailer {
    fn default() -> Self {
        Self(CHECKSUM.digest())
    }
}

impl Trailer {
    /// Length of the end marker and the checksum.
    pub const BYTES: usize = 9;

    /// Adds the next bytes of the file.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The end marker and the checksum.
    #[must_use]
    pub fn finish(mut self) -> [u8; Self::BYTES] {
        let mut bytes = [OPCODE_END; Self::BYTES];
        self.update(&[OPCODE_END]);
        bytes[1..].copy_from_slice(&self.0.finalize().to_le_bytes());
        bytes
    }
}
