//! Encoding primitives of log entries and snapshots: counts as LEB128, bytes with a length prefix.

use crate::CorruptEntry;

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// LEB128: seven bits per byte, the lowest first.
#[inline]
pub(crate) fn put_count(out: &mut Vec<u8>, mut count: usize) {
    while count >= 0x80 {
        out.push(count as u8 | 0x80);
        count >>= 7;
    }
    out.push(count as u8);
}

/// Reader over the remaining bytes.
pub(crate) struct FieldReader<'a>(pub(crate) &'a [u8]);

impl<'a> FieldReader<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], CorruptEntry> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(CorruptEntry("cut short"))?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], CorruptEntry> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(CorruptEntry("cut short"))?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, CorruptEntry> {
        self.fixed::<1>().map(|[byte]| byte)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, CorruptEntry> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(CorruptEntry("not a boolean")),
        }
    }

    pub(crate) fn count(&mut self) -> Result<usize, CorruptEntry> {
        let mut count = 0;
        for shift in (0..35).step_by(7) {
            let byte = self.byte()?;
            count |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(count);
            }
        }
        Err(CorruptEntry("count longer than five bytes"))
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], CorruptEntry> {
        let count = self.count()?;
        self.take(count)
    }

    pub(crate) fn list<T>(
        &mut self,
        mut one: impl FnMut(&mut Self) -> Result<T, CorruptEntry>,
    ) -> Result<Vec<T>, CorruptEntry> {
        let count = self.count()?;
        // Every element needs at least one byte, so a corrupt count cannot cause an allocation larger than
        // the input.
        if count > self.0.len() {
            return Err(CorruptEntry("more items than bytes"));
        }
        (0..count).map(|_| one(self)).collect()
    }
}
