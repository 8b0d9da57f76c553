//! Packed records in memory: byte strings and integers, each after a header.
//!
//! ```text
//! 0x00..=0x7f   a string of this length
//! 0x80..=0xbf   a number from 0 to 63
//! 0xc0..=0xdf   the high bits of a signed number of 13 bits, then its low byte
//! 0xe0..=0xe7   a signed little-endian number of 1 to 8 bytes
//! 0xf0..=0xfe   the high bits of the length of a string, then its low byte
//! 0xff          the length of a string as a little-endian u32
//! ```
//! Only lists and the fields of stream entries have numbers. This form never leaves the process: see [`super::plain`].

use super::element::{Element, number_from, width_of};

const NUMBER_6: u8 = 0x80;
const NUMBER_13: u8 = 0xc0;
const NUMBER_BYTES: u8 = 0xe0;
const LENGTH_12: u8 = 0xf0;
const LENGTH_12_MAX: u8 = 0xfe;
const LENGTH_32: u8 = 0xff;

/// The text of a number with its length has at most this many bytes more than its record.
pub(crate) const NUMBER_GROWTH_BYTES_MAX: usize = 12;

/// An iterator over packed records. Invariant: `bytes` are exactly `count` records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Records<'a> {
    bytes: &'a [u8],
    count: usize,
}

impl<'a> Records<'a> {
    /// The caller guarantees the invariant. If it does not hold, only the length of the iterator is wrong.
    pub(crate) const fn new(bytes: &'a [u8], count: usize) -> Self {
        Self { bytes, count }
    }

    /// Returns `None` if the last record is incomplete.
    #[cfg(test)]
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (mut rest, mut count) = (bytes, 0);
        while !rest.is_empty() {
            (rest, count) = (rest.get(record_bytes(rest)..)?, count + 1);
        }
        Some(Self { bytes, count })
    }

    /// Removes the first record, which may be a number.
    #[inline]
    pub(crate) fn next_element(&mut self) -> Option<Element<'a>> {
        let header = *self.bytes.first()?;
        if !(NUMBER_6..LENGTH_12).contains(&header) {
            return self.next().map(Element::Text);
        }
        let record;
        (record, self.bytes) = self.bytes.split_at_checked(record_bytes(self.bytes))?;
        self.count = self.count.saturating_sub(1);
        Some(Element::Number(match header {
            ..NUMBER_13 => (header - NUMBER_6).into(),
            // The shifts extend the sign.
            NUMBER_13..NUMBER_BYTES => (i16::from_be_bytes([header, record[1]]) << 3 >> 3).into(),
            _ => number_from(&record[1..]),
        }))
    }

    pub(crate) fn elements(mut self) -> impl Iterator<Item = Element<'a>> + Clone {
        std::iter::from_fn(move || self.next_element())
    }

    /// The size of each record with its header.
    pub(super) fn sizes(self) -> impl Iterator<Item = usize> {
        let mut rest = self.bytes;
        std::iter::from_fn(move || {
            let size = record_bytes(rest);
            rest = rest.get(size..)?;
            Some(size)
        })
    }

    /// The remaining records with their headers.
    pub(crate) const fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The first record and the others.
    #[inline]
    pub(crate) fn split_first(mut self) -> Option<(&'a [u8], Self)> {
        Some((self.next()?, self))
    }

    /// The records without the first `count`.
    #[inline]
    pub(crate) fn after(self, count: usize) -> Self {
        if count >= self.count {
            return Self::default();
        }
        let mut offset = 0;
        for _ in 0..count {
            offset += match self.bytes.get(offset) {
                Some(&length @ ..0x80) => 1 + usize::from(length),
                Some(_) => record_bytes(&self.bytes[offset..]),
                None => break,
            };
        }
        Self::new(self.bytes.get(offset..).unwrap_or_default(), self.count - count)
    }

    /// The offset of a record in [`Self::as_bytes`], or their length.
    #[inline]
    pub(super) fn offset_of(self, position: usize) -> usize {
        self.bytes.len() - self.after(position).bytes.len()
    }
}

/// For records that are not numbers.
impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (&first, rest) = self.bytes.split_first()?;
        let record;
        if first < 0x80 {
            (record, self.bytes) = rest.split_at_checked(first.into())?;
        } else {
            (record, self.bytes) = split_long(self.bytes);
        }
        self.count = self.count.saturating_sub(1);
        Some(record)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Records<'_> {}

/// The size of the first record with its header. It exceeds the length of the bytes if they have no complete record.
#[inline]
fn record_bytes(bytes: &[u8]) -> usize {
    match *bytes {
        [length @ ..NUMBER_6, ..] => 1 + usize::from(length),
        [NUMBER_6..NUMBER_13, ..] => 1,
        [NUMBER_13..NUMBER_BYTES, ..] => 2,
        [header @ NUMBER_BYTES..LENGTH_12, ..] => 2 + usize::from(header & 7),
        [high @ LENGTH_12..=LENGTH_12_MAX, low, ..] => {
            2 + usize::from(u16::from_be_bytes([high - LENGTH_12, low]))
        }
        [LENGTH_32, a, b, c, d, ..] => 5 + u32::from_le_bytes([a, b, c, d]) as usize,
        _ => bytes.len() + 1,
    }
}

/// The first record and the rest, if it is not a short string. Separate, so that loops over short records are small.
#[inline(never)]
fn split_long(bytes: &[u8]) -> (&[u8], &[u8]) {
    let header_bytes = match bytes.first() {
        Some(&LENGTH_32) => 5,
        Some(LENGTH_12..) => 2,
        _ => 1,
    };
    let parts = bytes.split_at_checked(record_bytes(bytes));
    parts.map(|(record, rest)| (&record[header_bytes..], rest)).unwrap_or_default()
}

/// Packed records under construction.
#[derive(Default)]
pub(crate) struct RecordBuffer {
    bytes: Vec<u8>,
    count: usize,
}

impl RecordBuffer {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), count: 0 }
    }

    /// One record that consists of these parts.
    pub(crate) fn of(parts: &[&[u8]]) -> Self {
        let mut buffer = Self::default();
        buffer.push(parts);
        buffer
    }

    /// Appends a record that consists of these parts.
    #[inline]
    pub(crate) fn push(&mut self, parts: &[&[u8]]) {
        const LENGTH_BYTES_MAX: usize = 5;
        const FIRST_BYTES_MIN: usize = 128;
        let length = parts.iter().map(|part| part.len()).sum();
        match self.bytes.capacity() {
            // Growing an empty vector takes twice as long.
            0 => self.bytes = Vec::with_capacity(FIRST_BYTES_MIN.max(length + LENGTH_BYTES_MAX)),
            _ => self.bytes.reserve(length + LENGTH_BYTES_MAX),
        }
        match length {
            ..0x80 => self.bytes.push(length as u8),
            0x80..0xf00 => self.bytes.extend([LENGTH_12 | (length >> 8) as u8, length as u8]),
            _ => {
                let length = u32::try_from(length).expect("records are smaller than 4 GiB");
                self.bytes.push(LENGTH_32);
                self.bytes.extend(length.to_le_bytes());
            }
        }
        for part in parts {
            match part {
                [] => {}
                [byte] => self.bytes.push(*byte),
                _ => self.bytes.extend_from_slice(part),
            }
        }
        self.count += 1;
    }

    #[inline]
    pub(crate) fn push_element(&mut self, element: Element<'_>) {
        let number = match element {
            Element::Text(text) => return self.push(&[text]),
            Element::Number(number) => number,
        };
        let (bytes, width) = (number.to_le_bytes(), width_of(number));
        match number {
            0..64 => self.bytes.push(NUMBER_6 | bytes[0]),
            -4096..0 | 64..4096 => self.bytes.extend([NUMBER_13 | bytes[1] & 0x1f, bytes[0]]),
            _ => {
                self.bytes.reserve(1 + width);
                self.bytes.push(NUMBER_BYTES | (width - 1) as u8);
                self.bytes.extend_from_slice(&bytes[..width]);
            }
        }
        self.count += 1;
    }

    /// A record for each text. Integers become numbers.
    pub(crate) fn of_elements<'t>(texts: impl IntoIterator<Item = &'t [u8]>) -> Self {
        let mut buffer = Self::default();
        texts.into_iter().for_each(|text| buffer.push_element(Element::of(text)));
        buffer
    }

    pub(crate) fn records(&self) -> Records<'_> {
        Records::new(&self.bytes, self.count)
    }
}

impl<'a> FromIterator<&'a [u8]> for RecordBuffer {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(records: I) -> Self {
        let mut buffer = Self::default();
        records.into_iter().for_each(|record| buffer.push(&[record]));
        buffer
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn text() -> impl Strategy<Value = Vec<u8>> {
        let near_power =
            (0..64_u32, -2..2_i64, any::<bool>()).prop_map(|(shift, offset, is_negative)| {
                let number = (1_i64 << shift).wrapping_add(offset);
                if is_negative { number.wrapping_neg() } else { number }
            });
        prop_oneof![
            near_power.prop_map(|number| number.to_string().into_bytes()),
            "[-+ ]?[0-9]{0,21}".prop_map(String::into_bytes),
            (select(&[0, 127, 128, 0xeff, 0xf00][..]), any::<u8>()).prop_map(|(n, it)| vec![it; n]),
        ]
    }

    proptest! {
        #[test]
        fn elements_keep_their_texts(texts in vec(text(), 0..40)) {
            let buffer = RecordBuffer::of_elements(texts.iter().map(Vec::as_slice));
            let records = buffer.records();
            prop_assert_eq!(records.elements().count(), texts.len());
            for (at, (text, size)) in texts.iter().zip(records.sizes()).enumerate() {
                let element = records.after(at).next_element().unwrap();
                prop_assert_eq!((&*element.text(), element.text_bytes()), (&text[..], text.len()));
                prop_assert!(text.len() < size + NUMBER_GROWTH_BYTES_MAX);
            }
        }
    }
}
