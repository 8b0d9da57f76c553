//! Encoding primitives: little-endian numbers of a fixed width, and bytes with their length as LEB128.

/// The bytes are not a valid encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid encoding: {0}")]
pub struct InvalidEncoding(pub &'static str);

/// First byte of each encoded request, reply, query, answer and bucket.
pub(crate) const VERSION: u8 = 1;

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let mut length = bytes.len();
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
    out.extend_from_slice(bytes);
}

pub(crate) fn put_u64(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_le_bytes());
}

pub(crate) fn put_count(out: &mut Vec<u8>, count: usize) {
    let count =
        u32::try_from(count).expect("all collections are limited far below 4 billion items");
    out.extend_from_slice(&count.to_le_bytes());
}

/// Reader over the remaining bytes.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads the version that starts each encoding.
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, InvalidEncoding> {
        let mut reader = Self(bytes);
        match reader.byte()? {
            VERSION => Ok(reader),
            _ => Err(InvalidEncoding("unknown version")),
        }
    }

    pub(crate) fn finish(&self) -> Result<(), InvalidEncoding> {
        if self.0.is_empty() { Ok(()) } else { Err(InvalidEncoding("trailing bytes")) }
    }

    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], InvalidEncoding> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(InvalidEncoding("cut short"))?;
        self.0 = rest;
        Ok(taken)
    }

    pub(crate) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], InvalidEncoding> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(InvalidEncoding("cut short"))?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, InvalidEncoding> {
        self.fixed::<1>().map(|[byte]| byte)
    }

    /// Skips this byte if it is the next one.
    pub(crate) fn skip(&mut self, byte: u8) -> bool {
        self.0.strip_prefix(&[byte]).inspect(|rest| self.0 = rest).is_some()
    }

    pub(crate) fn u64(&mut self) -> Result<u64, InvalidEncoding> {
        self.fixed().map(u64::from_le_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, InvalidEncoding> {
        self.fixed().map(i64::from_le_bytes)
    }

    pub(crate) fn count(&mut self) -> Result<usize, InvalidEncoding> {
        self.fixed().map(u32::from_le_bytes).map(|count| count as usize)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], InvalidEncoding> {
        let mut length = 0;
        for shift in (0..28).step_by(7) {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                // One encoding per length: rows are compared by their encoding.
                let is_shortest = byte != 0 || shift == 0;
                return if is_shortest {
                    self.take(length)
                } else {
                    Err(InvalidEncoding("long length"))
                };
            }
        }
        Err(InvalidEncoding("length of more than four bytes"))
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, InvalidEncoding> {
        std::str::from_utf8(self.bytes()?).map_err(|_| InvalidEncoding("text is not UTF-8"))
    }

    /// Reads a count and this many items.
    pub(crate) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, InvalidEncoding>,
    ) -> Result<Vec<T>, InvalidEncoding> {
        let count = self.count()?;
        // Each item has at least one byte. The capacity is limited further, since an item in memory may be much larger
        // than one byte.
        if count > self.0.len() {
            return Err(InvalidEncoding("more items than bytes"));
        }
        let mut items = Vec::with_capacity(count.min(1024));
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }
}
