//! The bodies of the messages that openraft does not define: those of a snapshot, and the committed membership.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use scatterhoard_ring::ReplicaId;

use crate::codec::{self, Parsed};
use crate::raft::{SnapshotMeta, Vote};
use crate::reconfiguration::CommittedMembership;

/// Starts a snapshot.
pub(crate) struct SnapshotOpen {
    pub(crate) vote: Vote,
    /// The sender's log is purged up to this index.
    pub(crate) purged: u64,
}

impl SnapshotOpen {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let Self { vote, purged } = self;
        codec::encode_vote(out, vote);
        out.put_u64(*purged);
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        Ok(Self { vote: codec::decode_vote(input)?, purged: input.try_get_u64()? })
    }
}

/// The response to [`SnapshotOpen`].
pub(crate) struct SnapshotOpened {
    pub(crate) session: u64,
    pub(crate) applied_index: u64,
}

impl SnapshotOpened {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let Self { session, applied_index } = *self;
        out.put_u64(session);
        out.put_u64(applied_index);
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        Ok(Self { session: input.try_get_u64()?, applied_index: input.try_get_u64()? })
    }
}

/// The start of each later message of a snapshot. A message with entries continues with
/// [payloads](codec::encode_payloads).
#[derive(Clone, Copy)]
pub(crate) struct SnapshotSequence {
    pub(crate) session: u64,
    /// The number of earlier messages in the session.
    pub(crate) number: u64,
}

impl SnapshotSequence {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        let Self { session, number } = self;
        out.put_u64(session);
        out.put_u64(number);
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        Ok(Self { session: input.try_get_u64()?, number: input.try_get_u64()? })
    }
}

/// A piece of the state, after a [`SnapshotSequence`].
pub(crate) struct SnapshotPiece<'a> {
    /// The piece has the state at this index or a later one.
    pub(crate) index: u64,
    pub(crate) bytes: &'a [u8],
}

impl<'a> SnapshotPiece<'a> {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let Self { index, bytes } = *self;
        out.put_u64(index);
        out.put_slice(bytes);
    }

    pub(crate) fn decode(mut input: &'a [u8]) -> Parsed<Self> {
        Ok(Self { index: input.try_get_u64()?, bytes: input })
    }
}

/// Completes a snapshot. The response is the vote of the receiver.
pub(crate) struct SnapshotClose {
    pub(crate) sequence: SnapshotSequence,
    pub(crate) meta: SnapshotMeta,
}

impl SnapshotClose {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let Self { sequence, meta } = self;
        sequence.encode(out);
        codec::encode_snapshot_meta(out, meta);
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        let sequence = SnapshotSequence::decode(input)?;
        Ok(Self { sequence, meta: codec::decode_snapshot_meta(input)? })
    }
}

impl CommittedMembership {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        let Self { epoch, voters_count, replicas } = self;
        codec::encode_epoch(out, *epoch);
        out.put_u8(u8::try_from(*voters_count).unwrap_or(u8::MAX));
        replicas.iter().for_each(|replica| out.put_u64(replica.number()));
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        let (epoch, voters_count) = (codec::decode_epoch(input)?, input.try_get_u8()?.into());
        let mut replicas = BTreeSet::new();
        while input.has_remaining() {
            replicas.insert(ReplicaId::new(input.try_get_u64()?));
        }
        Ok(Self { epoch, voters_count, replicas })
    }
}
