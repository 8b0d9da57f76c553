//! Encodes messages as frames on a stream, and decodes them. No I/O.
//!
//! A frame is `len u32 | kind u8 | flags u8 | request u64 | body`, big endian; `len` counts the bytes after
//! it. A message larger than [`FRAGMENT_BYTES`] is sent as several frames, each with `total u32 | offset u32`
//! before its fragment, and other messages may be sent between them. All input is validated before memory is
//! allocated for it.

use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use scatterhoard_wire::field::Field;
use scatterhoard_wire::layout;

/// Largest body of one frame. A message up to this size is not overtaken by later ones on its connection. At
/// 1 Gbit/s a message waits 2 ms for one fragment of another.
pub const FRAGMENT_BYTES: usize = 256 * 1024;

/// Bodies from this size on are written without a copy. Smaller ones are copied next to their header, which
/// is cheaper than one more slice to write.
const COPY_BYTES_MAX: usize = 16 * 1024;

/// Maximum number of slices per write.
const SLICES_MAX: usize = 16;

const LEN_BYTES: usize = 4;
const HEADER_BYTES: usize = 10;
const FRAGMENT_HEADER_BYTES: usize = 8;
const TYPE_MASK: u8 = 0x0f;
const FRAGMENT_FLAG: u8 = 0x10;

layout! {
    /// Type of a message.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) enum FrameType {
        /// A request that expects a reply.
        Call = 0,
        /// A one-way message.
        OneWay = 1,
        /// Reply to a call.
        Reply = 2,
        /// Rejection of a call that was not handled; the body contains the reason.
        Refusal = 3,
        /// Reply to a call whose outcome is unknown.
        NoReply = 4,
        /// Keep-alive request.
        Ping = 5,
        /// Keep-alive reply.
        Pong = 6,
    }
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) frame_type: FrameType,
    pub(crate) kind: u8,
    pub(crate) request: u64,
    pub(crate) body: Bytes,
}

impl Message {
    /// A message without kind, request or body.
    pub(crate) const fn empty(frame_type: FrameType) -> Self {
        Self { frame_type, kind: 0, request: 0, body: Bytes::new() }
    }

    /// Bytes that the message counts towards the queue limit.
    pub(crate) fn cost(&self) -> usize {
        LEN_BYTES + HEADER_BYTES + self.body.len()
    }
}

/// Reason why the bytes of a stream are invalid. The stream cannot be used any further.
#[derive(Clone, Copy, Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum FrameError {
    #[error("frame of {0} bytes is outside the limits")]
    Length(usize),
    #[error("unknown flags {0:#04x}")]
    Flags(u8),
    #[error("message of {0} bytes is too long")]
    MessageLength(usize),
    #[error("fragment at offset {offset}, expected {expected}")]
    Offset { expected: usize, offset: usize },
    #[error("more than {0} bytes of unfinished messages")]
    Unfinished(usize),
}

/// Encodes messages into the bytes of a stream.
#[derive(Default)]
pub(crate) struct Encoder {
    waiting: VecDeque<Message>,
    /// Messages larger than a fragment that have not been started.
    large_waiting: VecDeque<Message>,
    /// Messages larger than a fragment that are sent alternately, with their offsets.
    large: VecDeque<(Message, usize)>,
    large_bytes: usize,
    copied: BytesMut,
    chunks: VecDeque<Bytes>,
    /// Maximum total size of started messages, because the receiver has to buffer them.
    unfinished_bytes_max: usize,
}

impl Encoder {
    /// Creates an encoder that limits started messages to what the receiver can buffer.
    pub(crate) fn new(unfinished_bytes_max: usize) -> Self {
        Self { unfinished_bytes_max, ..Self::default() }
    }

    /// Appends a message to the queue.
    pub(crate) fn put(&mut self, message: Message) {
        if message.body.len() > FRAGMENT_BYTES {
            self.large_waiting.push_back(message);
        } else {
            self.waiting.push_back(message);
        }
    }

    /// Prepares the next bytes to write. Returns the queue cost of the messages that are fully prepared.
    ///
    /// Takes whole messages of about one fragment in total, then one fragment, so that neither kind can
    /// starve the other.
    pub(crate) fn fill(&mut self) -> usize {
        let (mut bytes, mut cost) = (0, 0);
        while bytes < FRAGMENT_BYTES
            && let Some(message) = self.waiting.pop_front()
        {
            bytes += message.cost();
            cost += message.cost();
            self.encode_header(&message, 0, message.body.len());
            self.encode_body(message.body);
        }
        cost += self.fill_fragment();
        self.flush_copied();
        cost
    }

    /// Returns true if there are prepared bytes to write.
    pub(crate) fn is_filled(&self) -> bool {
        !self.chunks.is_empty()
    }

    /// Returns true if a message is being sent in fragments.
    pub(crate) fn has_unfinished(&self) -> bool {
        !self.large.is_empty()
    }

    /// Returns true if there are messages that are not prepared yet.
    #[cfg(test)]
    pub(crate) fn has_waiting(&self) -> bool {
        !(self.waiting.is_empty() && self.large_waiting.is_empty() && self.large.is_empty())
    }

    /// The bytes to write, if they are contiguous.
    pub(crate) fn only_slice(&self) -> Option<&[u8]> {
        (self.chunks.len() == 1).then(|| &*self.chunks[0])
    }

    /// The next slices to write, in order; not necessarily all.
    pub(crate) fn slices(&self) -> ([IoSlice<'_>; SLICES_MAX], usize) {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slice, chunk) in slices.iter_mut().zip(&self.chunks) {
            *slice = IoSlice::new(chunk);
            count += 1;
        }
        (slices, count)
    }

    /// Removes this many written bytes.
    pub(crate) fn advance(&mut self, mut written: usize) {
        while written > 0 {
            let chunk = self.chunks.front_mut().expect("at most the buffered bytes are written");
            let step = written.min(chunk.len());
            chunk.advance(step);
            written -= step;
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
        }
    }

    fn fill_fragment(&mut self) -> usize {
        while let Some(next) = self.large_waiting.front()
            && (self.large.is_empty()
                || self.large_bytes + next.body.len() <= self.unfinished_bytes_max)
        {
            self.large_bytes += next.body.len();
            let next = self.large_waiting.pop_front().expect("checked above");
            self.large.push_back((next, 0));
        }
        let Some((message, offset)) = self.large.pop_front() else { return 0 };
        let total = message.body.len();
        let end = total.min(offset + FRAGMENT_BYTES);
        let mut piece = [0; FRAGMENT_HEADER_BYTES];
        piece[..4].copy_from_slice(&wire_len(total).to_be_bytes());
        piece[4..].copy_from_slice(&wire_len(offset).to_be_bytes());
        let body = message.body.slice(offset..end);
        self.encode_header(&message, FRAGMENT_FLAG, FRAGMENT_HEADER_BYTES + body.len());
        self.copied.put_slice(&piece);
        self.encode_body(body);
        if end < total {
            self.large.push_back((message, end));
            return 0;
        }
        self.large_bytes -= total;
        message.cost()
    }

    fn encode_header(&mut self, message: &Message, flags: u8, body_bytes: usize) {
        self.copied.reserve(LEN_BYTES + HEADER_BYTES + FRAGMENT_HEADER_BYTES);
        self.copied.put_u32(wire_len(HEADER_BYTES + body_bytes));
        self.copied.put_u8(message.kind);
        self.copied.put_u8(message.frame_type as u8 | flags);
        self.copied.put_u64(message.request);
    }

    fn encode_body(&mut self, body: Bytes) {
        if body.len() < COPY_BYTES_MAX {
            self.copied.extend_from_slice(&body);
        } else {
            self.flush_copied();
            self.chunks.push_back(body);
        }
    }

    fn flush_copied(&mut self) {
        if !self.copied.is_empty() {
            self.chunks.push_back(self.copied.split().freeze());
        }
    }
}

/// Messages are far smaller than 4 GiB; this is checked when they are queued.
fn wire_len(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("message sizes are limited below 4 GiB")
}

/// Decodes the bytes of a stream into messages.
pub(crate) struct Decoder {
    message_bytes_max: usize,
    unfinished: BTreeMap<(FrameType, u64), Unfinished>,
    pub(crate) unfinished_bytes: usize,
}

struct Unfinished {
    total: usize,
    body: BytesMut,
}

impl Decoder {
    /// Accepts messages up to this size, and unfinished messages up to this size in total.
    pub(crate) fn new(message_bytes_max: usize) -> Self {
        Self { message_bytes_max, unfinished: BTreeMap::new(), unfinished_bytes: 0 }
    }

    /// Removes the next message from `input`; `None` if more bytes are needed.
    pub(crate) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Message>, FrameError> {
        loop {
            let Some(frame) = next_frame(input)? else { return Ok(None) };
            if let Some(message) = self.add_frame(frame)? {
                return Ok(Some(message));
            }
        }
    }

    fn add_frame(&mut self, frame: Frame) -> Result<Option<Message>, FrameError> {
        let Frame { frame_type, fragment, kind, request, body } = frame;
        if fragment {
            let body = self.add_fragment((frame_type, request), body)?;
            return Ok(body.map(|body| Message { frame_type, kind, request, body }));
        }
        if body.len() > FRAGMENT_BYTES.min(self.message_bytes_max) {
            return Err(FrameError::MessageLength(body.len()));
        }
        Ok(Some(Message { frame_type, kind, request, body: copy_if_small(body) }))
    }

    fn add_fragment(
        &mut self,
        key: (FrameType, u64),
        mut piece: BytesMut,
    ) -> Result<Option<Bytes>, FrameError> {
        if piece.len() <= FRAGMENT_HEADER_BYTES {
            return Err(FrameError::Length(piece.len()));
        }
        let (total, offset) = (piece.get_u32() as usize, piece.get_u32() as usize);
        if total <= FRAGMENT_BYTES || total > self.message_bytes_max {
            return Err(FrameError::MessageLength(total));
        }
        if offset == 0 && !self.unfinished.contains_key(&key) {
            if self.unfinished_bytes + total > self.message_bytes_max {
                return Err(FrameError::Unfinished(self.message_bytes_max));
            }
            self.unfinished_bytes += total;
            let body = BytesMut::with_capacity(total);
            self.unfinished.insert(key, Unfinished { total, body });
        }
        let Some(unfinished) = self.unfinished.get_mut(&key) else {
            return Err(FrameError::Offset { expected: 0, offset });
        };
        if offset != unfinished.body.len() {
            return Err(FrameError::Offset { expected: unfinished.body.len(), offset });
        }
        if total != unfinished.total || offset + piece.len() > total {
            return Err(FrameError::MessageLength(offset + piece.len()));
        }
        unfinished.body.extend_from_slice(&piece);
        if unfinished.body.len() < total {
            return Ok(None);
        }
        self.unfinished_bytes -= total;
        Ok(self.unfinished.remove(&key).map(|complete| complete.body.freeze()))
    }
}

struct Frame {
    frame_type: FrameType,
    fragment: bool,
    kind: u8,
    request: u64,
    body: BytesMut,
}

fn next_frame(input: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
    let Some((len, _)) = input.split_first_chunk::<LEN_BYTES>() else { return Ok(None) };
    let len = u32::from_be_bytes(*len) as usize;
    if !(HEADER_BYTES..=HEADER_BYTES + FRAGMENT_HEADER_BYTES + FRAGMENT_BYTES).contains(&len) {
        return Err(FrameError::Length(len));
    }
    if input.len() < LEN_BYTES + len {
        input.reserve(LEN_BYTES + len - input.len());
        return Ok(None);
    }
    let mut body = input.split_to(LEN_BYTES + len);
    body.advance(LEN_BYTES);
    let (kind, flags, request) = (body.get_u8(), body.get_u8(), body.get_u64());
    let frame_type = FrameType::decode(&[flags & TYPE_MASK][..])
        .filter(|_| flags & !(TYPE_MASK | FRAGMENT_FLAG) == 0);
    let frame_type = frame_type.ok_or(FrameError::Flags(flags))?;
    Ok(Some(Frame { frame_type, fragment: flags & FRAGMENT_FLAG != 0, kind, request, body }))
}

/// Copies a small body: a slice would keep the whole read buffer in memory for as long as, for example, a log
/// keeps the body.
fn copy_if_small(body: BytesMut) -> Bytes {
    if body.len() < COPY_BYTES_MAX { Bytes::copy_from_slice(&body) } else { body.freeze() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAX: usize = 4 << 20;

    fn message(frame_type: FrameType, request: u64, bytes: usize) -> Message {
        let body = (0..bytes).map(|index| (index as u64 * 31 + request) as u8).collect();
        Message { frame_type, kind: 7, request, body }
    }

    /// The complete output of the encoder.
    fn encoded(messages: &[Message]) -> Vec<u8> {
        let mut encoder = Encoder::new(MAX);
        messages.iter().cloned().for_each(|message| encoder.put(message));
        let (mut out, mut cost) = (Vec::new(), 0);
        while encoder.has_waiting() {
            cost += encoder.fill();
            while encoder.is_filled() {
                let (slices, count) = encoder.slices();
                // Cut in the middle of a frame, as a socket may do.
                let step = slices[0].len().div_ceil(2);
                assert!(count > 0);
                out.extend_from_slice(&slices[0][..step]);
                encoder.advance(step);
            }
        }
        assert_eq!(cost, messages.iter().map(Message::cost).sum());
        out
    }

    fn decoded(bytes: &[u8], chunk: usize) -> Result<Vec<Message>, FrameError> {
        let mut decoder = Decoder::new(MAX);
        let (mut input, mut messages) = (BytesMut::new(), Vec::new());
        for piece in bytes.chunks(chunk.max(1)) {
            input.extend_from_slice(piece);
            while let Some(message) = decoder.decode(&mut input)? {
                messages.push(message);
            }
        }
        assert!(input.is_empty() && decoder.unfinished.is_empty());
        Ok(messages)
    }

    #[test]
    fn the_encoding_of_a_frame_is_stable() {
        let body = Bytes::from_static(b"hi");
        let message = Message { frame_type: FrameType::Call, kind: 0x10, request: 0x0102, body };
        let golden = b"\x00\x00\x00\x0c\x10\x00\x00\x00\x00\x00\x00\x00\x01\x02hi";
        assert_eq!(encoded(std::slice::from_ref(&message)), golden);
        assert_eq!(decoded(golden, 3), Ok(vec![message]));
    }

    #[test]
    fn a_small_message_does_not_wait_for_a_large_one() {
        let (large, small) = (message(FrameType::Call, 1, MAX - 1), message(FrameType::Call, 2, 9));
        let received = decoded(&encoded(&[large.clone(), small.clone()]), 4096).unwrap();
        assert_eq!(received, [small, large]);
    }

    #[test]
    fn large_messages_are_interleaved_within_the_limit_of_the_receiver() {
        let third = MAX / 3;
        let sizes = [third, third, third - 9, FRAGMENT_BYTES + 1];
        let sent: Vec<_> =
            (0..).zip(sizes).map(|(n, size)| message(FrameType::Call, n, size)).collect();
        let received = decoded(&encoded(&sent), 100_000).unwrap();
        // The shortest one starts only after one of the others is complete, so it does not overtake any.
        assert_eq!(received.iter().map(|m| m.request).collect::<Vec<_>>(), [0, 1, 2, 3]);
        let messages =
            [message(FrameType::Call, 1, third), message(FrameType::Call, 2, FRAGMENT_BYTES + 1)];
        let received = decoded(&encoded(&messages), 100_000).unwrap();
        assert_eq!(received.iter().map(|m| m.request).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn invalid_frames_are_rejected_before_an_allocation() {
        let check = |bytes: &[u8], error| assert_eq!(decoded(bytes, 64), Err(error));
        check(b"GET / HTTP/1.1\r\n\r\n", FrameError::Length(0x4745_5420));
        check(&[0, 0, 0, 9], FrameError::Length(9));
        check(&[0, 0, 0, 10, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0], FrameError::Flags(0x20));
        check(&[0, 0, 0, 10, 0, 0x07, 0, 0, 0, 0, 0, 0, 0, 0], FrameError::Flags(0x07));
        check(&[0, 0, 0, 10, 0, 0x10, 0, 0, 0, 0, 0, 0, 0, 0], FrameError::Length(0));

        let fragment = |request: u8, total: u32, offset: u32| {
            let mut frame = vec![0, 0, 0, 19, 0, FRAGMENT_FLAG, 0, 0, 0, 0, 0, 0, 0, request];
            frame.extend_from_slice(&total.to_be_bytes());
            frame.extend_from_slice(&offset.to_be_bytes());
            frame.push(1);
            frame
        };
        let max = u32::try_from(MAX).unwrap();
        check(&fragment(1, max + 1, 0), FrameError::MessageLength(MAX + 1));
        check(&fragment(1, 9, 0), FrameError::MessageLength(9));
        check(&fragment(1, max, 5), FrameError::Offset { expected: 0, offset: 5 });
        let unfinished = [fragment(1, max, 0), fragment(2, max, 0)].concat();
        check(&unfinished, FrameError::Unfinished(MAX));
        let with_gap = [fragment(1, max, 0), fragment(1, max, 2)].concat();
        check(&with_gap, FrameError::Offset { expected: 1, offset: 2 });
        let changed = [fragment(1, max, 0), fragment(1, max - 1, 1)].concat();
        check(&changed, FrameError::MessageLength(2));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_do_not_depend_on_the_sizes_of_the_reads(
            sizes in prop::collection::vec(
                prop_oneof![0_usize..100, 16_000_usize..17_000, 262_000_usize..900_000], 1..6),
            chunk in 1_usize..70_000,
        ) {
            let sent: Vec<_> =
                (0..).zip(sizes).map(|(n, size)| message(FrameType::Reply, n, size)).collect();
            let mut received = decoded(&encoded(&sent), chunk).unwrap();
            let small = |all: &[Message]| -> Vec<u64> {
                all.iter().filter(|m| m.body.len() <= FRAGMENT_BYTES).map(|m| m.request).collect()
            };
            prop_assert_eq!(small(&received), small(&sent));
            received.sort_by_key(|message| message.request);
            prop_assert_eq!(received, sent);
        }

        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..2000)) {
            let mut decoder = Decoder::new(MAX);
            let mut input = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = decoder.decode(&mut input) {}
        }

        #[test]
        fn damaged_frames_never_panic(
            size in 0_usize..600_000, at in any::<prop::sample::Index>(), flip in 1_u8..,
        ) {
            let mut bytes = encoded(&[message(FrameType::Call, 1, size), message(FrameType::Call, 2, 5)]);
            // Changes in the frame heads have the most effect.
            let index = at.index(bytes.len().min(64));
            bytes[index] ^= flip;
            let mut decoder = Decoder::new(MAX);
            let mut input = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = decoder.decode(&mut input) {}
        }
    }
}
