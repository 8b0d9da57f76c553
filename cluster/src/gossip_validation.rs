//! Validates a gossip message before chitchat decodes it. No I/O.
//!
//! chitchat trusts its peers: some messages would make it fail with an assertion or allocate unlimited
//! memory. Here each number and text must be one that our nodes can write. The layout is that of chitchat
//! 0.11 (`message.rs`, `digest.rs`, `delta.rs`, `serialize.rs`), little endian.

use bytes::Buf;
use chitchat::{ChitchatId, ChitchatMessage, Deserializable};

/// Maximum number of processes that gossip remembers. A digest lists all of them and must fit into a
/// datagram.
pub(crate) const PROCESSES_COUNT_MAX: usize = 900;

/// Maximum uncompressed size of a delta: a kilobyte from each process.
const DELTA_BYTES_MAX: usize = 1 << 20;

/// Maximum uncompressed size of a compressed block.
const BLOCK_BYTES_MAX: usize = u16::MAX as usize;

/// Maximum number of metadata texts of a node, with room for those of later versions.
const TEXTS_COUNT_MAX: usize = 32;

const KEY_BYTES_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// Upper limit for versions and heartbeats. They count up from 1, by a few per second at most.
const COUNT_MAX: u64 = 1 << 62;

const MAGIC: u16 = 45_139;
const VERSION: u8 = 0;
const SYN_ACK: u8 = 1;
const ACK: u8 = 2;
const END_OF_BLOCKS: u8 = 0;

/// Reason why a message is not passed to chitchat.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub(crate) enum InvalidGossip {
    #[error("truncated message")]
    Truncated,
    #[error("not a gossip message")]
    Kind,
    #[error("invalid node name")]
    Name,
    #[error("invalid number")]
    Number,
    #[error("invalid text")]
    Text,
    #[error("message too large")]
    Size,
    #[error("update of this node's own state")]
    OwnState,
}

impl From<bytes::TryGetError> for InvalidGossip {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Truncated
    }
}

/// The node that has received a message.
#[derive(Clone, Copy)]
pub(crate) struct Receiver<'a> {
    pub(crate) id: &'a ChitchatId,
    /// The version of its own state. A reply to an older digest may repeat that state, which chitchat ignores up to this version.
    pub(crate) version: u64,
}

/// Validates a message for the node `own`. Returns the processes in its digest.
pub(crate) fn validate(
    mut input: &[u8],
    own: Receiver<'_>,
) -> Result<Vec<ChitchatId>, InvalidGossip> {
    if input.try_get_u16_le()? != MAGIC || input.try_get_u8()? != VERSION {
        return Err(InvalidGossip::Kind);
    }
    match input.try_get_u8()? {
        // Syn: a digest and the cluster.
        0 => take_digest(&mut input),
        // A digest and a delta.
        SYN_ACK => {
            let ids = take_digest(&mut input)?;
            check_delta(input, own)?;
            Ok(ids)
        }
        ACK => check_delta(input, own).map(|()| Vec::new()),
        // BadCluster: nothing.
        3 => Ok(Vec::new()),
        _ => Err(InvalidGossip::Kind),
    }
}

/// Decodes a valid message, and returns the bytes after it.
///
/// chitchat clears a buffer of 64 KiB for each delta, but nearly all are empty.
pub(crate) fn decode(mut message: &[u8]) -> anyhow::Result<(ChitchatMessage, &[u8])> {
    if let [_, _, _, SYN_ACK, rest @ ..] = message
        && let mut rest = rest
        && let digest = Deserializable::deserialize(&mut rest)?
        && rest == [END_OF_BLOCKS]
    {
        return Ok((ChitchatMessage::SynAck { digest, delta: Default::default() }, &[]));
    }
    Ok((ChitchatMessage::deserialize(&mut message)?, message))
}

/// Returns true for the last message of an exchange, if it has no news.
pub(crate) fn is_empty_ack(message: &[u8]) -> bool {
    matches!(message, [_, _, _, ACK, END_OF_BLOCKS])
}

fn take_digest(input: &mut &[u8]) -> Result<Vec<ChitchatId>, InvalidGossip> {
    let count = usize::from(input.try_get_u16_le()?);
    if count > PROCESSES_COUNT_MAX {
        return Err(InvalidGossip::Size);
    }
    let mut ids = Vec::with_capacity(count);
    for _ in 0..count {
        ids.push(take_process_id(input)?);
        for _ in ["heartbeat", "last collected version", "version"] {
            take_count(input)?;
        }
    }
    Ok(ids)
}

fn check_delta(input: &[u8], own: Receiver<'_>) -> Result<(), InvalidGossip> {
    let delta = unpack(input)?;
    let mut input = &delta[..];
    let (mut has_node, mut texts_count, mut version) = (false, 0, 0);
    let (mut is_own, mut collected_version) = (false, 0);
    while !input.is_empty() {
        let tag = input.try_get_u8()?;
        if tag != 0 && !has_node {
            return Err(InvalidGossip::Kind);
        }
        match tag {
            // A node: the following entries belong to it.
            0 => {
                is_own = take_process_id(&mut input)? == *own.id;
                collected_version = take_count(&mut input)?;
                take_count(&mut input)?;
                (has_node, texts_count, version) = (true, 0, 0);
            }
            // A text, its version and its deletion status.
            1 => {
                take_key(&mut input)?;
                take_text(&mut input)?;
                let next = take_count(&mut input)?;
                texts_count += 1;
                if next <= version || texts_count > TEXTS_COUNT_MAX || input.try_get_u8()? > 2 {
                    return Err(InvalidGossip::Number);
                }
                version = next;
            }
            // The version, if there are no texts.
            2 => {
                let next = take_count(&mut input)?;
                if next < version {
                    return Err(InvalidGossip::Number);
                }
                version = next;
            }
            _ => return Err(InvalidGossip::Kind),
        }
        if is_own && version.max(collected_version) > own.version {
            return Err(InvalidGossip::OwnState);
        }
    }
    Ok(())
}

/// Decompresses a stream of blocks, each of them compressed or not.
fn unpack(mut input: &[u8]) -> Result<Vec<u8>, InvalidGossip> {
    let mut unpacked = Vec::new();
    let mut block = Vec::new();
    loop {
        let kind = input.try_get_u8()?;
        if kind == END_OF_BLOCKS {
            return Ok(unpacked);
        }
        let len = usize::from(input.try_get_u16_le()?);
        let (packed, rest) = input.split_at_checked(len).ok_or(InvalidGossip::Truncated)?;
        input = rest;
        match kind {
            1 => {
                block.resize(BLOCK_BYTES_MAX, 0);
                let len = zstd::bulk::decompress_to_buffer(packed, &mut block[..]);
                unpacked.extend_from_slice(&block[..len.map_err(|_| InvalidGossip::Size)?]);
            }
            2 => unpacked.extend_from_slice(packed),
            _ => return Err(InvalidGossip::Kind),
        }
        if unpacked.len() > DELTA_BYTES_MAX {
            return Err(InvalidGossip::Size);
        }
    }
}

/// The name of a process is its node id: sixteen hexadecimal digits.
fn take_process_id(input: &mut &[u8]) -> Result<ChitchatId, InvalidGossip> {
    let id = ChitchatId::deserialize(input).map_err(|_| InvalidGossip::Name)?;
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    if id.node_id.len() == 16 && id.node_id.bytes().all(is_digit) {
        Ok(id)
    } else {
        Err(InvalidGossip::Name)
    }
}

fn take_count(input: &mut &[u8]) -> Result<u64, InvalidGossip> {
    let count = input.try_get_u64_le()?;
    if count < COUNT_MAX { Ok(count) } else { Err(InvalidGossip::Number) }
}

fn take_key(input: &mut &[u8]) -> Result<(), InvalidGossip> {
    let key = take_bytes(input)?;
    let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
    if fits && key.iter().all(u8::is_ascii_lowercase) { Ok(()) } else { Err(InvalidGossip::Text) }
}

fn take_text(input: &mut &[u8]) -> Result<(), InvalidGossip> {
    if take_bytes(input)?.len() <= TEXT_BYTES_MAX { Ok(()) } else { Err(InvalidGossip::Text) }
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], InvalidGossip> {
    let len = usize::from(input.try_get_u16_le()?);
    let (bytes, rest) = input.split_at_checked(len).ok_or(InvalidGossip::Truncated)?;
    *input = rest;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use chitchat::Serializable;
    use proptest::prelude::*;

    use super::*;

    fn process_id(number: u64) -> ChitchatId {
        ChitchatId::new(format!("{number:016x}"), 1, SocketAddr::from(([127, 0, 0, 1], 1)))
    }

    /// Validates for node 1, whose state has version 3.
    fn validate(input: &[u8]) -> Result<Vec<ChitchatId>, InvalidGossip> {
        super::validate(input, Receiver { id: &process_id(1), version: 3 })
    }

    struct Delta(Vec<u8>);

    impl Delta {
        fn of(number: u64) -> Self {
            let mut delta = vec![0];
            process_id(number).serialize(&mut delta);
            delta.extend_from_slice(&[0; 16]);
            Self(delta)
        }

        fn text(mut self, key: &str, version: u64) -> Self {
            self.0.push(1);
            key.serialize(&mut self.0);
            "text".serialize(&mut self.0);
            self.version_at_end(version);
            self.0.push(0);
            self
        }

        fn version(mut self, version: u64) -> Self {
            self.0.push(2);
            self.version_at_end(version);
            self
        }

        fn version_at_end(&mut self, version: u64) {
            self.0.extend_from_slice(&version.to_le_bytes());
        }

        /// An uncompressed Ack.
        fn message(&self) -> Vec<u8> {
            let len = u16::try_from(self.0.len()).unwrap().to_le_bytes();
            [&[0x53, 0xb0, 0, 2, 2][..], &len, &self.0, &[0]].concat()
        }
    }

    #[test]
    fn messages_of_chitchat_are_valid() {
        let delta = Delta::of(2).text("epoch", 1).text("leads", 5).message();
        assert_eq!(validate(&delta), Ok(Vec::new()));
        let mut syn = vec![0x53, 0xb0, 0, 0, 1, 0];
        process_id(7).serialize(&mut syn);
        syn.extend_from_slice(&[1; 24]);
        "cluster".serialize(&mut syn);
        assert_eq!(validate(&syn), Ok(vec![process_id(7)]));
    }

    #[test]
    fn messages_that_would_stop_chitchat_are_invalid() {
        let check = |delta: Delta, error| assert_eq!(validate(&delta.message()), Err(error));
        check(Delta::of(1).text("epoch", 4), InvalidGossip::OwnState);
        check(Delta::of(1).version(4), InvalidGossip::OwnState);
        check(Delta::of(2).text("epoch", 2).text("leads", 2), InvalidGossip::Number);
        check(Delta::of(2).text("epoch", 2).version(1), InvalidGossip::Number);
        check(Delta::of(2).text("epoch", u64::MAX), InvalidGossip::Number);
        check(Delta::of(2).text("ö", 1), InvalidGossip::Text);
        check(Delta(Vec::new()).text("epoch", 1), InvalidGossip::Kind);
    }

    #[test]
    fn a_message_that_unpacks_to_too_much_is_invalid() {
        let block = zstd::bulk::compress(&[0; BLOCK_BYTES_MAX], 0).unwrap();
        let mut message = vec![0x53, 0xb0, 0, 2];
        for _ in 0..40 {
            message.push(1);
            message.extend_from_slice(&u16::try_from(block.len()).unwrap().to_le_bytes());
            message.extend_from_slice(&block);
        }
        assert!(message.len() < 4096);
        assert_eq!(validate(&message), Err(InvalidGossip::Size));
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..500)) {
            let _ = validate(&bytes);
            let _ = validate(&[&[0x53, 0xb0, 0, 1][..], &bytes].concat());
            let _ = validate(&Delta(bytes).message());
        }
    }
}
