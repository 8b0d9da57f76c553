//! Fuzz checks of the decoders for Raft messages and for the controller's state. For tests and fuzzers only.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::codec::{self, Header, Malformed};
use crate::state_machine::{MissingPart, StateMachine};
use crate::{ClusterMapWatch, ControllerStateMachine};

/// Checks one message without its frame. The first byte selects the message kind.
///
/// Decoding never panics, and every decoded value survives encoding and decoding unchanged.
pub fn messages(input: &[u8]) {
    let Some((&kind, message)) = input.split_first() else { return };
    match kind % 9 {
        0 => check_round_trip(message, Header::decode, |out, header| header.encode(out)),
        1 => check_round_trip(message, codec::decode_append, codec::encode_append),
        2 => check_round_trip(message, codec::decode_append_result, codec::encode_append_result),
        3 => check_round_trip(message, codec::decode_vote_request, codec::encode_vote_request),
        4 => check_round_trip(message, codec::decode_vote_response, codec::encode_vote_response),
        5 => check_round_trip(message, codec::decode_transfer, codec::encode_transfer),
        6 => {
            check_round_trip(message, codec::decode_snapshot_meta, codec::encode_snapshot_meta);
            check_snapshot_header(message);
        }
        7 => check_controller_entry(message),
        _ => check_controller_snapshot(message),
    }
}

fn check_round_trip<T: Debug>(
    message: &[u8],
    decode: impl Fn(&mut Bytes) -> Result<T, Malformed>,
    encode: impl Fn(&mut BytesMut, &T),
) {
    let mut input = Bytes::copy_from_slice(message);
    let Ok(decoded) = decode(&mut input) else { return };
    let mut out = BytesMut::new();
    encode(&mut out, &decoded);
    let mut written = out.freeze();
    // The new encoding may be shorter, if the input had an unsorted set or duplicates. It must never be
    // longer.
    assert!(written.len() <= message.len() - input.len(), "the new encoding must not be longer");
    let decoded_again = decode(&mut written).expect("encoded above");
    assert!(written.is_empty(), "all bytes must be decoded");
    assert_eq!(format!("{decoded_again:?}"), format!("{decoded:?}"));
}

/// Checks the snapshot header like its receiver.
fn check_snapshot_header(message: &[u8]) {
    let mut input = Bytes::copy_from_slice(message);
    let Ok(vote) = codec::decode_vote(&mut input) else { return };
    let Ok(meta) = codec::decode_snapshot_meta(&mut input) else { return };
    if codec::check_snapshot(&vote, &meta).is_ok() {
        assert!(meta.last_log_id.is_none_or(|last| last.leader_id <= vote.leader_id));
    }
}

fn new_controller() -> Arc<ControllerStateMachine> {
    ControllerStateMachine::empty(ClusterMapWatch::default())
}

/// Applies an entry to a controller without a cluster map.
fn check_controller_entry(entry: &[u8]) {
    let controller = new_controller();
    let _ignored = controller.apply(1, entry, true);
    check_snapshot_copy(&controller);
}

/// A controller that installs a snapshot must produce the same snapshot.
fn check_controller_snapshot(piece: &[u8]) {
    let controller = new_controller();
    let mut install = Arc::clone(&controller).begin_install(MissingPart::State);
    if install.install_piece(1, piece).is_ok() {
        install.finish(1);
        assert!(snapshot_of(&controller).len() > 8, "the piece must contain a cluster map");
        check_snapshot_copy(&controller);
    }
}

fn check_snapshot_copy(controller: &ControllerStateMachine) {
    let piece = snapshot_of(controller);
    let copy = self::new_controller();
    let mut install = Arc::clone(&copy).begin_install(MissingPart::State);
    if install.install_piece(1, &piece).is_ok() {
        install.finish(1);
        assert_eq!(snapshot_of(&copy), piece);
    }
}

fn snapshot_of(controller: &ControllerStateMachine) -> Vec<u8> {
    let mut piece = Vec::new();
    assert_eq!(
        controller.snapshot_piece(0, &mut piece),
        None,
        "a cluster map must fit into one piece"
    );
    piece
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::EntryPayload;
    use openraft::raft::{
        AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse,
    };
    use scatterhoard_fuzz::run_bounded;
    use scatterhoard_ring::{
        ClusterId, ClusterMap, ClusterSettings, Endpoints, Epoch, Generation, GroupId, MapChange,
        Member, MemberState, NodeId, PartitionId, ReplicaId,
    };

    use super::*;
    use crate::raft::{
        LeaderId, LogEntry, LogId, Membership, Payload, ReplicaNode, SnapshotMeta,
        StoredMembership, Vote,
    };

    fn log_id(term: u64, index: u64) -> LogId {
        LogId { leader_id: LeaderId { term, node_id: ReplicaId::new(1) }, index }
    }

    fn vote() -> Vote {
        Vote::new_committed(3, ReplicaId::new(1))
    }

    fn membership() -> Membership {
        let epoch = Epoch { generation: Generation::new(1), index: 9 };
        let replica_node =
            |number| (ReplicaId::new(number), ReplicaNode { node: NodeId::new(number), epoch });
        let voters = |ids: &[u64]| ids.iter().copied().map(ReplicaId::new).collect::<BTreeSet<_>>();
        let nodes: BTreeMap<_, _> = (1..=4).map(replica_node).collect();
        Membership::new(vec![voters(&[1, 2]), voters(&[2, 3])], nodes)
            .expect("every voter has a node")
    }

    fn append() -> AppendEntriesRequest<crate::raft::Types> {
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Payload(Bytes::from_static(b"steps"))),
            EntryPayload::Membership(membership()),
        ];
        let entry = |(index, payload)| LogEntry { log_id: log_id(3, index), payload };
        AppendEntriesRequest {
            vote: vote(),
            prev_log_id: Some(log_id(2, 6)),
            entries: (7..).zip(payloads).map(entry).collect(),
            leader_commit: Some(log_id(2, 5)),
        }
    }

    fn map() -> ClusterMap {
        let at = std::net::SocketAddr::from(([10, 0, 0, 1], 1));
        let first_member = Member {
            node: NodeId::new(1),
            name: "n1".to_owned(),
            zone: String::new(),
            endpoints: Endpoints { peer: at, listen: at, any_key: at, http: at },
            state: MemberState::Active,
            admitted: Epoch::default(),
            version: "0.1.0".to_owned(),
            hostname: String::new(),
        };
        let epoch = Epoch { generation: Generation::new(1), index: 1 };
        ClusterMap::create(ClusterId::new(7), ClusterSettings::default(), first_member, 4, epoch)
            .expect("the settings are valid")
    }

    /// A fuzzing seed: the message kind and an encoded message of that kind.
    fn seed(kind: u8, encode: impl FnOnce(&mut BytesMut)) -> Vec<u8> {
        let mut out = BytesMut::from(&[kind][..]);
        encode(&mut out);
        out.to_vec()
    }

    #[test]
    fn any_messages_are_decoded_or_rejected() {
        let header = Header {
            cluster: ClusterId::new(77),
            group: GroupId::Partition(PartitionId::new(11)),
            generation: Generation::new(2),
            source: ReplicaId::new(5),
            target: ReplicaId::new(6),
        };
        let last_membership = StoredMembership::new(Some(log_id(2, 4)), membership());
        let meta = SnapshotMeta { last_log_id: Some(log_id(3, 9)), last_membership };
        let request = VoteRequest::new(vote(), Some(log_id(2, 5)));
        let response = VoteResponse::new(vote(), None, true);
        let transfer = TransferLeaderRequest::new(vote(), ReplicaId::new(2), Some(log_id(3, 7)));
        let leave = MapChange::MarkLeaving { node: NodeId::new(1) };
        let seeds = [
            seed(0, |out| header.encode(out)),
            seed(1, |out| codec::encode_append(out, &append())),
            seed(2, |out| codec::encode_append_result(out, &Ok(Some(log_id(3, 9))))),
            seed(2, |out| {
                let conflict = AppendError::Conflict { log_id: log_id(3, 9), hint: None };
                codec::encode_append_result(out, &Err(conflict));
            }),
            seed(2, |out| {
                codec::encode_append_result(out, &Err(AppendError::HigherVote(vote())));
            }),
            seed(3, |out| codec::encode_vote_request(out, &request)),
            seed(4, |out| codec::encode_vote_response(out, &response)),
            seed(5, |out| codec::encode_transfer(out, &transfer)),
            seed(6, |out| codec::encode_snapshot_meta(out, &meta)),
            seed(6, |out| {
                codec::encode_vote(out, &vote());
                codec::encode_snapshot_meta(out, &meta);
            }),
            seed(7, |out| out.extend_from_slice(&leave.encode())),
            seed(8, |out| {
                out.extend_from_slice(&9_u64.to_be_bytes());
                out.extend_from_slice(&map().encode());
            }),
        ];
        run_bounded("messages", &seeds, messages);
    }
}
