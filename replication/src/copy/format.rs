//! The format of data files and of the files of a backup. Every later release must read it.
//!
//! ```text
//! file     "HOARDDAT", version u32, salt u64, hash u64, batch*
//! batch    length u64, synced u64, hash of the records u64, hash u64, record*
//! record   1, bytes: the header
//!        | 2, index u64, bytes: a piece of the snapshot
//!        | 3, index u64, bytes: an entry between two pieces
//!        | 4, log id, membership: the end of the snapshot
//!        | 5, entry: it replaces all entries from its index on
//!        | 6, index u64: no later record replaces an entry up to this one
//!        | 7: all slots are at the same entry from here on
//!        | 8, index u64, bytes: some steps of a later entry. Only further excerpts follow (cluster version 3)
//! bytes    length u64, content
//! ```
//! Numbers are big-endian. Log ids, memberships and entries are those of Raft messages. Hashes are XXH3 of the preceding
//! fields. In a batch, their seed is the salt plus its offset, so a batch from another place or file is invalid.
//! `synced` is the length of the file that was durable when the batch was written. It tells damage from writes that a
//! power cut has torn or reordered.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use scatterhoard_ring::codec::{Versioned, decode, encode};
use scatterhoard_ring::{
    ClusterId, ClusterMap, Epoch, Generation, GroupId, NodeId, ReplicaId, SlotRange,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::raft::{LogEntry, SnapshotMeta};
use crate::{ReplicaSpec, codec};

/// The version of all files of a data folder.
pub(super) const VERSION: u32 = 1;
const MAGIC: &[u8; 8] = b"HOARDDAT";
pub(super) const PREFIX_BYTES: usize = 28;
pub(super) const BATCH_HEADER_BYTES: usize = 32;

/// Reason why a file cannot be read, or not to its end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FormatError {
    /// It does not begin like a file of this program.
    #[error("not a data file, or damaged at its start")]
    Unknown,
    /// A later release has written it.
    #[error("format version {0} is from a later release; this one reads up to {VERSION}")]
    LaterVersion(u32),
    /// It ends after this many valid bytes, and must be longer.
    #[error("truncated after byte {0}")]
    Truncated(u64),
    /// The batch at this offset has changed.
    #[error("wrong checksum after byte {0}")]
    Checksum(u64),
    /// Its checksums are right, but not this part of its content.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// An error of the system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The replica whose data a file has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileHeader {
    /// The id that the cluster had.
    pub cluster: ClusterId,
    /// The Raft group.
    pub group: GroupId,
    /// Its generation.
    pub generation: Generation,
    /// The replica.
    pub replica: ReplicaId,
    /// The process of the replica.
    pub node: NodeId,
    /// The slots of the partition.
    pub slots: SlotRange,
    /// A setting of the cluster. It stays if the cluster gets a new id.
    pub hash_seed: u64,
    /// A setting of the cluster.
    pub value_bytes_max: u32,
    /// See [`Persistence::since`](scatterhoard_ring::Persistence::since).
    pub since: Epoch,
    /// The files that stand for a snapshot.
    pub base: Option<Base>,
}

impl Versioned for FileHeader {}

/// The initial state of a recovered or reshaped replica, which serves before it has written a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// The sources of its slots.
    pub parts: Vec<BasePart>,
    /// The start index of a child. `None` after a recovery: the indexes begin again.
    pub start_index: Option<u64>,
}

/// Some slots of an earlier file in the same folder, with all its entries applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BasePart {
    /// The number of the file.
    pub file: u64,
    /// The length up to which it is read.
    pub bytes: u64,
    /// The slots that are taken from it.
    pub slots: SlotRange,
}

impl FileHeader {
    pub(super) fn new(spec: &ReplicaSpec, slots: SlotRange, map: &ClusterMap) -> Self {
        let ReplicaSpec { cluster, group, generation, replica, node, .. } = *spec;
        let (hash_seed, value_bytes_max) = (map.settings.hash_seed, map.settings.value_bytes_max);
        let since = map.persistence.since;
        Self {
            cluster,
            group,
            generation,
            replica,
            node,
            slots,
            hash_seed,
            value_bytes_max,
            since,
            base: None,
        }
    }

    /// Returns true if the file has data of this cluster, from the present period of persistence.
    pub(super) fn belongs_to(&self, map: &ClusterMap) -> bool {
        map.persistence.is_on()
            && (self.hash_seed, self.since) == (map.settings.hash_seed, map.persistence.since)
    }

    pub(super) fn base_parts(&self) -> &[BasePart] {
        self.base.as_ref().map_or(&[], |base| &base.parts)
    }

    pub(super) fn file_name(&self, number: u64) -> String {
        match self.group {
            GroupId::Controller => format!("{number:08}-controller.hoard"),
            GroupId::Partition(id) => format!("{number:08}-partition-{}.hoard", id.number()),
        }
    }
}

pub(super) enum Record {
    Header(FileHeader),
    Piece(u64, Bytes),
    SnapshotEntry(u64, Bytes),
    SnapshotEnd(SnapshotMeta),
    Entry(LogEntry),
    Applied(u64),
    Complete,
    Excerpt(u64, Bytes),
}

impl Record {
    /// An estimate of its encoded size.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Piece(_, bytes) | Self::SnapshotEntry(_, bytes) | Self::Excerpt(_, bytes) => {
                bytes.len() + 32
            }
            Self::Entry(entry) => crate::log::entry_bytes(entry),
            _ => 32,
        }
    }

    fn encode(&self, out: &mut BytesMut) {
        let (kind, index) = match *self {
            Self::Header(_) => (1, None),
            Self::Piece(index, _) => (2, Some(index)),
            Self::SnapshotEntry(index, _) => (3, Some(index)),
            Self::SnapshotEnd(_) => (4, None),
            Self::Entry(_) => (5, None),
            Self::Applied(index) => (6, Some(index)),
            Self::Complete => (7, None),
            Self::Excerpt(index, _) => (8, Some(index)),
        };
        out.put_u8(kind);
        index.into_iter().for_each(|index| out.put_u64(index));
        let mut put_bytes = |bytes: &[u8]| {
            out.put_u64(bytes.len() as u64);
            out.put_slice(bytes);
        };
        match self {
            Self::Header(header) => put_bytes(&encode(header)),
            Self::Piece(_, bytes) | Self::SnapshotEntry(_, bytes) | Self::Excerpt(_, bytes) => {
                put_bytes(bytes)
            }
            Self::SnapshotEnd(meta) => codec::encode_snapshot_meta(out, meta),
            Self::Entry(entry) => codec::encode_entry(out, entry),
            Self::Applied(_) | Self::Complete => {}
        }
    }

    pub(super) fn decode(input: &mut Bytes) -> Option<Self> {
        let bytes = |input: &mut Bytes| {
            let length = usize::try_from(input.try_get_u64().ok()?).ok()?;
            (length <= input.len()).then(|| input.split_to(length))
        };
        Some(match input.try_get_u8().ok()? {
            1 => Self::Header(decode(&bytes(input)?).ok()?),
            2 => Self::Piece(input.try_get_u64().ok()?, bytes(input)?),
            3 => Self::SnapshotEntry(input.try_get_u64().ok()?, bytes(input)?),
            4 => Self::SnapshotEnd(codec::decode_snapshot_meta(input).ok()?),
            5 => Self::Entry(codec::decode_entry(input).ok()?),
            6 => Self::Applied(input.try_get_u64().ok()?),
            7 => Self::Complete,
            8 => Self::Excerpt(input.try_get_u64().ok()?, bytes(input)?),
            _ => return None,
        })
    }
}

/// Encodes the batches of one file.
pub(super) struct BatchEncoder {
    salt: u64,
    /// The length of the file so far.
    pub(super) bytes: u64,
    pub(super) synced_bytes: u64,
}

impl BatchEncoder {
    /// `salt` should differ from those of all other files.
    pub(super) fn new(salt: u64) -> Self {
        Self { salt, bytes: 0, synced_bytes: 0 }
    }

    /// The next bytes of the file.
    pub(super) fn encode(&mut self, records: &[Record]) -> BytesMut {
        let size = records.iter().map(Record::bytes).sum();
        self.encode_with(size, |out| records.iter().for_each(|record| record.encode(out)))
    }

    fn encode_with(&mut self, size: usize, put: impl FnOnce(&mut BytesMut)) -> BytesMut {
        let mut out = BytesMut::with_capacity(PREFIX_BYTES + BATCH_HEADER_BYTES + size);
        if self.bytes == 0 {
            out.put_slice(MAGIC);
            out.put_u32(VERSION);
            out.put_u64(self.salt);
            out.put_u64(xxh3_64(&out));
        }
        let start = out.len();
        let seed = self.salt.wrapping_add(self.bytes + start as u64);
        out.put_bytes(0, BATCH_HEADER_BYTES);
        put(&mut out);
        let (header, records) = out[start..].split_at_mut(BATCH_HEADER_BYTES);
        let fields = [records.len() as u64, self.synced_bytes, xxh3_64_with_seed(records, seed)];
        let fields = fields.map(u64::to_be_bytes);
        header[..24].copy_from_slice(fields.as_flattened());
        header[24..].copy_from_slice(&xxh3_64_with_seed(fields.as_flattened(), seed).to_be_bytes());
        self.bytes += out.len() as u64;
        out
    }
}

/// A file with one batch of any bytes, and the right checksums.
#[must_use]
pub fn file_with_records(records: &[u8]) -> Vec<u8> {
    BatchEncoder::new(0).encode_with(records.len(), |out| out.put_slice(records)).into()
}

/// The salt in the first bytes of a file.
pub(super) fn decode_prefix(prefix: &[u8]) -> Result<u64, FormatError> {
    let fields = prefix.strip_prefix(MAGIC).filter(|_| prefix.len() >= PREFIX_BYTES);
    let mut fields = fields.ok_or(FormatError::Unknown)?;
    match (fields.get_u32(), fields.get_u64(), fields.get_u64()) {
        (.., hash) if hash != xxh3_64(&prefix[..20]) => Err(FormatError::Unknown),
        (VERSION, salt, _) => Ok(salt),
        (version, ..) => Err(FormatError::LaterVersion(version)),
    }
}

pub(super) struct BatchHeader {
    pub(super) length: u64,
    pub(super) synced_bytes: u64,
    hash: u64,
    seed: u64,
}

impl BatchHeader {
    /// `None` if no batch of this file begins with these bytes at this offset.
    pub(super) fn decode(bytes: &[u8], salt: u64, offset: u64) -> Option<Self> {
        let (mut fields, seed) = (bytes.get(..BATCH_HEADER_BYTES)?, salt.wrapping_add(offset));
        let [length, synced_bytes, hash, own_hash] = [(); 4].map(|()| fields.get_u64());
        let is_valid = synced_bytes <= offset && own_hash == xxh3_64_with_seed(&bytes[..24], seed);
        is_valid.then_some(Self { length, synced_bytes, hash, seed })
    }

    pub(super) fn matches(&self, records: &[u8]) -> bool {
        xxh3_64_with_seed(records, self.seed) == self.hash
    }
}
