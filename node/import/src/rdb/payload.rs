//! A collection in the encoding of its file. Decoded elements would need many times the memory.

use std::io::BufRead;

use scatterhoard_rdb::payload::{seal, split};
use scatterhoard_rdb::stream::walk_entries;
use scatterhoard_rdb::{Encoding, Family, Malformed, Slice, collection};
use scatterhoard_store::dump::convert;
use xxhash_rust::xxh3::xxh3_128;

use super::stream::{self, StreamEnd};
use crate::error::require;
use crate::input::Input;
use crate::{Element, Problem, StreamState};

/// A valid collection of any size.
#[derive(Debug)]
pub struct Payload {
    encoding: Encoding,
    /// The bytes after the name of the key.
    body: Vec<u8>,
    elements_count: u64,
    content_bytes: u64,
    /// The time at which its last element expires.
    pub(crate) ends_at_ms: u64,
    stream: Option<Box<StreamEnd>>,
}

impl Payload {
    /// Decodes a reply to `DUMP`, without verifying its checksum.
    ///
    /// # Errors
    /// It is not a valid collection.
    pub fn from_dump(dump: &[u8]) -> Result<Self, Problem> {
        let (encoding, body) = split(dump).ok_or(Problem::Truncated)?;
        let payload = Self::read(&mut Input::new(body), encoding)?;
        require(payload.body.len() == body.len(), "bytes follow a value").map(|()| payload)
    }

    pub(super) fn read(
        input: &mut Input<impl BufRead>,
        encoding: Encoding,
    ) -> Result<Self, Problem> {
        let start = input.recorded.get_or_insert_default().len();
        let (mut elements_count, mut content_bytes, mut ends_at_ms) = (0, 0_u64, 0);
        let mut hashes = Vec::new();
        let add = &mut |element: Element<'_>| {
            elements_count += 1;
            content_bytes = content_bytes.saturating_add(element.bytes() as u64);
            let (name, deadline_ms) = match element {
                Element::Listed(_) | Element::Entry(..) => (None, None),
                Element::Member(name) | Element::Scored(name, _) => (Some(name), None),
                Element::Field(name, _, deadline_ms) => (Some(name), deadline_ms),
            };
            hashes.extend(name.map(xxh3_128));
            ends_at_ms = deadline_ms.unwrap_or(u64::MAX).max(ends_at_ms);
            Ok::<_, Problem>(())
        };
        let stream = match encoding.family() {
            Some(Family::Stream) => Some(stream::read(input, encoding.kind, add)?),
            Some(Family::Collection) => collection::walk(input, encoding, add).map(|()| None)?,
            _ => return Err(Problem::unknown_type(encoding)),
        };
        hashes.sort_unstable();
        require(hashes.is_sorted_by(|a, b| a < b), "a member or field appears twice")?;
        let body = input.recorded.get_or_insert_default()[start..].to_vec();
        let ends_at_ms = if stream.is_some() { u64::MAX } else { ends_at_ms };
        Ok(Self {
            encoding,
            body,
            elements_count,
            content_bytes,
            ends_at_ms,
            stream: stream.map(Box::new),
        })
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.elements_count == 0 && self.stream.is_none()
    }

    /// The number of its elements; for a stream, of its entries.
    #[must_use]
    pub const fn elements_count(&self) -> u64 {
        self.elements_count
    }

    /// The size of its encoding or of its elements, whichever is larger.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.content_bytes.max(self.body.len() as u64)
    }

    /// All of a stream except its entries.
    #[must_use]
    pub fn stream_state(&self) -> Option<&StreamState> {
        self.stream.as_ref().map(|stream| &stream.state)
    }

    /// Passes each element to `each`.
    ///
    /// # Errors
    /// The first one of `each`.
    pub fn visit<E: From<Problem>>(
        &self,
        each: &mut dyn FnMut(Element<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let source = &mut Slice(&self.body);
        let each = &mut |element: Element<'_>| each(element).map_err(Stop);
        let result = match self.stream {
            Some(_) => walk_entries(source, self.encoding.kind, each).map(drop),
            None => collection::walk(source, self.encoding, each),
        };
        result.map_err(|Stop(error)| error)
    }

    /// The argument for `RESTORE`, in an encoding that all releases decode.
    #[must_use]
    pub fn to_dump(&self) -> Vec<u8> {
        self.dump_of(&[], &self.body)
    }

    /// As [`Self::to_dump`], for a new stream with only the groups of this one. No other command sets the times of consumers.
    #[must_use]
    pub fn groups_to_dump(&self) -> Option<Vec<u8>> {
        let groups = &self.body[self.stream.as_ref()?.groups_offset..];
        Some(self.dump_of(stream::without_entries(self.encoding), groups))
    }

    fn dump_of(&self, head: &[u8], rest: &[u8]) -> Vec<u8> {
        let dump = seal([&[self.encoding.kind], head, rest].concat(), self.encoding.version);
        convert(&dump).unwrap_or(dump)
    }
}

/// The error of a visitor, which need not know [`Malformed`].
struct Stop<E>(E);

impl<E: From<Problem>> From<Malformed> for Stop<E> {
    fn from(malformed: Malformed) -> Self {
        Self(Problem::from(malformed).into())
    }
}
