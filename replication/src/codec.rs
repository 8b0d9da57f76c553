//! Binary encoding of Raft messages. It is written by hand, with fixed-width numbers and unchanged payloads:
//! the hot path copies no payload, and the format does not depend on openraft's structures.
//!
//! Every message starts with a [`Header`]: a version, then the sender and the receiver. A replica drops
//! messages for another replica id, Raft group or generation.
//!
//! The header is `version u8 | cluster u128 | group u32 | generation u32 | from u64 | to u64`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use scatterhoard_ring::{ClusterId, Epoch, Generation, GroupId, NodeId, PartitionId, ReplicaId};

use crate::raft::{
    LeaderId, LogEntry, LogId, Membership, Payload, ReplicaNode, SnapshotMeta, StoredMembership,
    Types, Vote,
};

/// Version of the Raft messages. Messages of other versions are dropped.
const VERSION: u8 = 1;

/// The controller's number in place of a partition number.
const CONTROLLER_GROUP: u32 = u32::MAX;

/// Maximum number of voters and learners in a membership. A placement never needs more than a few dozen.
const REPLICAS_COUNT_MAX: usize = 1024;

/// Invalid bytes, or a Raft message of another version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed Raft message: {0}")]
pub(crate) struct Malformed(&'static str);

impl From<bytes::TryGetError> for Malformed {
    fn from(_: bytes::TryGetError) -> Self {
        Self("unexpected end")
    }
}

pub(crate) type Parsed<T> = Result<T, Malformed>;

/// Sender and receiver of a Raft message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) cluster: ClusterId,
    pub(crate) group: GroupId,
    pub(crate) generation: Generation,
    pub(crate) source: ReplicaId,
    pub(crate) target: ReplicaId,
}

impl Header {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(VERSION);
        out.put_u128(self.cluster.number());
        out.put_u32(match self.group {
            GroupId::Controller => CONTROLLER_GROUP,
            GroupId::Partition(partition) => partition.number().into(),
        });
        out.put_u32(self.generation.number());
        out.put_u64(self.source.number());
        out.put_u64(self.target.number());
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        if input.try_get_u8()? != VERSION {
            return Err(Malformed("another version"));
        }
        let cluster = ClusterId::new(input.try_get_u128()?);
        let group = match input.try_get_u32()? {
            CONTROLLER_GROUP => GroupId::Controller,
            number => GroupId::Partition(PartitionId::new(
                u16::try_from(number).map_err(|_| Malformed("invalid partition"))?,
            )),
        };
        let generation = Generation::new(input.try_get_u32()?);
        let source = ReplicaId::new(input.try_get_u64()?);
        let target = ReplicaId::new(input.try_get_u64()?);
        Ok(Self { cluster, group, generation, source, target })
    }
}

/// Approximate size of an append, used to select the connection.
pub(crate) fn append_size(request: &AppendEntriesRequest<Types>) -> usize {
    let payloads = request.entries.iter().map(|entry| match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.len() + 32,
        EntryPayload::Blank | EntryPayload::Membership(_) => 256,
    });
    160 + payloads.sum::<usize>()
}

pub(crate) fn encode_append(out: &mut BytesMut, request: &AppendEntriesRequest<Types>) {
    encode_vote(out, &request.vote);
    encode_log_id_option(out, request.prev_log_id);
    encode_log_id_option(out, request.leader_commit);
    encode_count(out, request.entries.len());
    for entry in &request.entries {
        encode_entry(out, entry);
    }
}

pub(crate) fn decode_append(input: &mut Bytes) -> Parsed<AppendEntriesRequest<Types>> {
    let vote = decode_vote(input)?;
    let prev_log_id = decode_log_id_option(input)?;
    let leader_commit = decode_log_id_option(input)?;
    // Limit the count before the allocation: it is untrusted, and an entry has at least 25 bytes.
    let count = decode_count(input, input.len() / 25)?;
    let entries = (0..count).map(|_| decode_entry(input)).collect::<Parsed<Vec<_>>>()?;
    check_append(&vote, prev_log_id, &entries)?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

/// Checks properties that every correct append has and that the Raft core assumes without a check. Otherwise
/// a misbehaving peer could crash this process.
fn check_append(vote: &Vote, before: Option<LogId>, entries: &[LogEntry]) -> Parsed<()> {
    if !vote.committed {
        return Err(Malformed("append without a committed vote"));
    }
    let mut last = before;
    for entry in entries {
        let follows = last.map_or(0, |last| last.index.saturating_add(1)) == entry.log_id.index;
        let rises = last.is_none_or(|last| last.leader_id <= entry.log_id.leader_id);
        if !follows || !rises {
            return Err(Malformed("entries are not consecutive"));
        }
        last = Some(entry.log_id);
    }
    if last.is_some_and(|last| last.leader_id > vote.leader_id) {
        return Err(Malformed("entries newer than the vote of their leader"));
    }
    Ok(())
}

/// Like [`check_append`], for a snapshot.
pub(crate) fn check_snapshot(vote: &Vote, meta: &SnapshotMeta) -> Parsed<()> {
    let newer = meta.last_log_id.is_some_and(|last| last.leader_id > vote.leader_id);
    if !vote.committed || newer || *meta.last_membership.log_id() > meta.last_log_id {
        return Err(Malformed("snapshot without a valid vote"));
    }
    Ok(())
}

pub(crate) fn encode_append_result(out: &mut BytesMut, result: &AppendResult<Types>) {
    match result {
        Ok(matched) => {
            out.put_u8(0);
            encode_log_id_option(out, *matched);
        }
        Err(AppendError::Conflict { log_id, hint: _ }) => {
            out.put_u8(1);
            encode_log_id(out, *log_id);
        }
        Err(AppendError::HigherVote(vote)) => {
            out.put_u8(2);
            encode_vote(out, vote);
        }
    }
}

pub(crate) fn decode_append_result(input: &mut Bytes) -> Parsed<AppendResult<Types>> {
    Ok(match input.try_get_u8()? {
        0 => Ok(decode_log_id_option(input)?),
        1 => Err(AppendError::Conflict { log_id: decode_log_id(input)?, hint: None }),
        2 => Err(AppendError::HigherVote(decode_vote(input)?)),
        _ => return Err(Malformed("unknown result")),
    })
}

pub(crate) fn encode_vote_request(out: &mut BytesMut, request: &VoteRequest<Types>) {
    encode_vote(out, &request.vote);
    encode_log_id_option(out, request.last_log_id);
    out.put_u8(request.leadership_transfer_from.is_some().into());
}

pub(crate) fn decode_vote_request(input: &mut Bytes) -> Parsed<VoteRequest<Types>> {
    let mut request = VoteRequest::new(decode_vote(input)?, decode_log_id_option(input)?);
    if input.try_get_u8()? != 0 {
        // The message does not name the leader that transfers. But its target starts the election only with all entries of
        // that leader, and each leader begins with an entry. So the last entry names it, also in earlier releases.
        request.leadership_transfer_from =
            request.last_log_id.map(|last| Vote { leader_id: last.leader_id, committed: true });
    }
    Ok(request)
}

pub(crate) fn encode_vote_response(out: &mut BytesMut, response: &VoteResponse<Types>) {
    encode_vote(out, &response.vote);
    encode_log_id_option(out, response.last_log_id);
    out.put_u8(response.vote_granted.into());
}

pub(crate) fn decode_vote_response(input: &mut Bytes) -> Parsed<VoteResponse<Types>> {
    let vote = decode_vote(input)?;
    let last = decode_log_id_option(input)?;
    Ok(VoteResponse::new(vote, last, input.try_get_u8()? != 0))
}

pub(crate) fn encode_transfer(out: &mut BytesMut, request: &TransferLeaderRequest<Types>) {
    encode_vote(out, request.from_leader());
    out.put_u64(request.to_node_id().number());
    encode_log_id_option(out, request.last_log_id().copied());
}

pub(crate) fn decode_transfer(input: &mut Bytes) -> Parsed<TransferLeaderRequest<Types>> {
    let vote = decode_vote(input)?;
    let to = ReplicaId::new(input.try_get_u64()?);
    Ok(TransferLeaderRequest::new(vote, to, decode_log_id_option(input)?))
}

pub(crate) fn encode_snapshot_meta(out: &mut BytesMut, meta: &SnapshotMeta) {
    encode_log_id_option(out, meta.last_log_id);
    encode_log_id_option(out, *meta.last_membership.log_id());
    encode_membership(out, meta.last_membership.membership());
}

pub(crate) fn decode_snapshot_meta(input: &mut Bytes) -> Parsed<SnapshotMeta> {
    let last_log_id = decode_log_id_option(input)?;
    let membership_log_id = decode_log_id_option(input)?;
    let membership = decode_membership(input)?;
    let last_membership = StoredMembership::new(membership_log_id, membership);
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// Returns true if log entries are enough to update a replica that has applied the log up to `applied_index`,
/// when the sender's log is purged up to `purged`. A replica that has applied nothing also lacks the initial
/// state from the bootstrap.
pub(crate) fn entries_suffice(applied_index: u64, purged: u64) -> bool {
    applied_index > 0 && applied_index >= purged
}

/// Encodes payloads of entries, each with its index.
pub(crate) fn encode_payloads(out: &mut BytesMut, payloads: &[(u64, &Bytes)]) {
    for (index, payload) in payloads {
        out.put_u64(*index);
        encode_count(out, payload.len());
        out.put_slice(payload);
    }
}

pub(crate) fn decode_payload(input: &mut Bytes) -> Parsed<(u64, Bytes)> {
    let index = input.try_get_u64()?;
    let length = input.try_get_u32()? as usize;
    if length > input.len() {
        return Err(Malformed("unexpected end"));
    }
    Ok((index, input.split_to(length)))
}

pub(crate) fn encode_vote(out: &mut BytesMut, vote: &Vote) {
    encode_leader_id(out, vote.leader_id);
    out.put_u8(vote.committed.into());
}

pub(crate) fn decode_vote(input: &mut Bytes) -> Parsed<Vote> {
    let leader_id = decode_leader_id(input)?;
    Ok(Vote { leader_id, committed: input.try_get_u8()? != 0 })
}

pub(crate) fn encode_entry(out: &mut BytesMut, entry: &LogEntry) {
    encode_log_id(out, entry.log_id);
    match &entry.payload {
        EntryPayload::Blank => out.put_u8(0),
        EntryPayload::Normal(payload) => {
            out.put_u8(1);
            encode_count(out, payload.0.len());
            out.put_slice(&payload.0);
        }
        EntryPayload::Membership(membership) => {
            out.put_u8(2);
            encode_membership(out, membership);
        }
    }
}

pub(crate) fn decode_entry(input: &mut Bytes) -> Parsed<LogEntry> {
    let log_id = decode_log_id(input)?;
    let payload = match input.try_get_u8()? {
        0 => EntryPayload::Blank,
        1 => {
            let length = input.try_get_u32()? as usize;
            if length > input.len() {
                return Err(Malformed("unexpected end"));
            }
            EntryPayload::Normal(Payload(input.split_to(length)))
        }
        2 => EntryPayload::Membership(decode_membership(input)?),
        _ => return Err(Malformed("unknown entry type")),
    };
    Ok(LogEntry { log_id, payload })
}

fn encode_membership(out: &mut BytesMut, membership: &Membership) {
    encode_count(out, membership.get_joint_config().len());
    for voters in membership.get_joint_config() {
        encode_count(out, voters.len());
        for voter in voters {
            out.put_u64(voter.number());
        }
    }
    encode_count(out, membership.nodes().count());
    for (replica, node) in membership.nodes() {
        out.put_u64(replica.number());
        out.put_u64(node.node.number());
        encode_epoch(out, node.epoch);
    }
}

fn decode_membership(input: &mut Bytes) -> Parsed<Membership> {
    let configs = decode_count(input, 16)?;
    let mut joint = Vec::with_capacity(configs);
    for _ in 0..configs {
        let voters = decode_count(input, REPLICAS_COUNT_MAX)?;
        let voters = (0..voters).map(|_| Ok(ReplicaId::new(input.try_get_u64()?)));
        joint.push(voters.collect::<Parsed<BTreeSet<_>>>()?);
    }
    let nodes_count = decode_count(input, REPLICAS_COUNT_MAX)?;
    let mut nodes = BTreeMap::new();
    for _ in 0..nodes_count {
        let replica = ReplicaId::new(input.try_get_u64()?);
        let node = NodeId::new(input.try_get_u64()?);
        nodes.insert(replica, ReplicaNode { node, epoch: decode_epoch(input)? });
    }
    if joint.is_empty() && nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(joint, nodes).map_err(|_| Malformed("voter without a node"))
}

pub(crate) fn encode_epoch(out: &mut BytesMut, epoch: Epoch) {
    out.put_u32(epoch.generation.number());
    out.put_u64(epoch.index);
}

pub(crate) fn decode_epoch(input: &mut Bytes) -> Parsed<Epoch> {
    let generation = Generation::new(input.try_get_u32()?);
    Ok(Epoch { generation, index: input.try_get_u64()? })
}

pub(crate) fn encode_log_id_option(out: &mut BytesMut, log_id: Option<LogId>) {
    out.put_u8(log_id.is_some().into());
    if let Some(log_id) = log_id {
        encode_log_id(out, log_id);
    }
}

pub(crate) fn decode_log_id_option(input: &mut Bytes) -> Parsed<Option<LogId>> {
    Ok(if input.try_get_u8()? == 0 { None } else { Some(decode_log_id(input)?) })
}

fn encode_log_id(out: &mut BytesMut, log_id: LogId) {
    encode_leader_id(out, log_id.leader_id);
    out.put_u64(log_id.index);
}

fn decode_log_id(input: &mut Bytes) -> Parsed<LogId> {
    let leader_id = decode_leader_id(input)?;
    Ok(LogId { leader_id, index: input.try_get_u64()? })
}

fn encode_leader_id(out: &mut BytesMut, leader: LeaderId) {
    out.put_u64(leader.term);
    out.put_u64(leader.node_id.number());
}

fn decode_leader_id(input: &mut Bytes) -> Parsed<LeaderId> {
    let term = input.try_get_u64()?;
    Ok(LeaderId { term, node_id: ReplicaId::new(input.try_get_u64()?) })
}

fn encode_count(out: &mut BytesMut, count: usize) {
    out.put_u32(u32::try_from(count).expect("messages are limited far below 4 GiB"));
}

fn decode_count(input: &mut Bytes, max: usize) -> Parsed<usize> {
    let count = input.try_get_u32()? as usize;
    if count > max { Err(Malformed("count exceeds its limit")) } else { Ok(count) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn log_id(term: u64, node: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId { term, node_id: ReplicaId::new(node) }, index }
    }

    fn membership() -> Membership {
        let replica_node = |node| ReplicaNode {
            node: NodeId::new(node),
            epoch: Epoch { generation: Generation::new(1), index: node },
        };
        let nodes: BTreeMap<_, _> =
            (1..=4).map(|number| (ReplicaId::new(number), replica_node(number * 10))).collect();
        let set = |ids: &[u64]| ids.iter().copied().map(ReplicaId::new).collect();
        Membership::new(vec![set(&[1, 2, 3]), set(&[2, 3, 4])], nodes)
            .expect("every voter has a node")
    }

    fn append() -> AppendEntriesRequest<Types> {
        let entries = vec![
            LogEntry { log_id: log_id(3, 1, 7), payload: EntryPayload::Blank },
            LogEntry {
                log_id: log_id(3, 1, 8),
                payload: EntryPayload::Normal(Payload(Bytes::from_static(b"steps"))),
            },
            LogEntry { log_id: log_id(3, 1, 9), payload: EntryPayload::Membership(membership()) },
        ];
        AppendEntriesRequest {
            vote: Vote::new_committed(3, ReplicaId::new(1)),
            prev_log_id: Some(log_id(2, 2, 6)),
            entries,
            leader_commit: None,
        }
    }

    #[test]
    fn decoding_returns_the_encoded_append() {
        let request = append();
        let mut out = BytesMut::new();
        encode_append(&mut out, &request);
        let decoded = decode_append(&mut out.freeze()).expect("encoded above");
        assert_eq!(format!("{request:?}"), format!("{decoded:?}"));
    }

    #[test]
    fn a_truncated_append_is_rejected() {
        let payload = EntryPayload::Normal(Payload(Bytes::from_static(&[7; 100])));
        let mut request = append();
        request.entries = vec![LogEntry { log_id: log_id(3, 1, 7), payload }];
        let mut out = BytesMut::new();
        encode_append(&mut out, &request);
        let encoded = out.freeze();
        for end in 0..encoded.len() {
            assert!(decode_append(&mut encoded.slice(..end)).is_err(), "cut after {end} bytes");
        }
    }

    #[test]
    fn decoding_returns_the_encoded_header() {
        let header = Header {
            cluster: ClusterId::new(77),
            group: GroupId::Partition(PartitionId::new(11)),
            generation: Generation::new(2),
            source: ReplicaId::new(5),
            target: ReplicaId::new(6),
        };
        let mut out = BytesMut::new();
        header.encode(&mut out);
        assert_eq!(out.len(), 41, "the length is part of the format");
        assert_eq!(Header::decode(&mut out.freeze()), Ok(header));
    }

    proptest! {
        #[test]
        fn random_bytes_never_cause_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let bytes = Bytes::from(bytes);
            let _ = Header::decode(&mut bytes.clone());
            let _ = decode_append(&mut bytes.clone());
            let _ = decode_append_result(&mut bytes.clone());
            let _ = decode_vote_request(&mut bytes.clone());
            let _ = decode_vote_response(&mut bytes.clone());
            let _ = decode_transfer(&mut bytes.clone());
            let _ = decode_snapshot_meta(&mut bytes.clone());
        }
    }
}
