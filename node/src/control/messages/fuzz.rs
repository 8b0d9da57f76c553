//! Properties that hold for any bytes in place of a control message. For tests and fuzzers only.

use std::fmt::Debug;

use scatterhoard_wire::{Versioned, decode, encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

/// Decodes one message. The first byte selects its type.
///
/// Properties: nothing panics. A decoded message is unchanged after encoding and decoding it again.
pub fn control(input: &[u8]) {
    let Some((&kind, message)) = input.split_first() else { return };
    match kind % 12 {
        0 => check::<DiscoverRequest>(message),
        1 => check::<DiscoverResponse>(message),
        2 => check::<JoinRequest>(message),
        3 => check::<JoinResponse>(message),
        4 => check::<LeaveRequest>(message),
        5 => check::<ReportRequest>(message),
        6 => check::<ClockResponse>(message),
        7 => check::<ReplicaInfoResponse>(message),
        8 => check::<PromiseRequest>(message),
        9 => check::<NodeEndedRequest>(message),
        10 => check::<ReplaceReplicaRequest>(message),
        _ => check::<InspectRequest>(message),
    }
}

fn check<T: Versioned + Serialize + DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(message) = decode::<T>(bytes) {
        assert_eq!(decode(&encode(&message)), Ok(message));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use scatterhoard_fuzz::run_bounded;
    use scatterhoard_ring::{
        ClusterSettings, Configuration, Endpoints, Generation, LogPosition, MemberState,
        PartitionId,
    };

    use super::*;

    const EPOCH: Epoch = Epoch { generation: Generation::new(1), index: 300 };
    const GROUP: GroupId = GroupId::Partition(PartitionId::new(3));

    fn example<T: Versioned + Serialize>(kind: u8, message: &T) -> Vec<u8> {
        [&[kind][..], &encode(message)].concat()
    }

    fn member() -> Member {
        let addr = |port| SocketAddr::from(([10, 0, 0, 1], port));
        Member {
            node: NodeId::new(7),
            name: "n7".to_owned(),
            zone: "z".to_owned(),
            endpoints: Endpoints {
                peer: addr(1),
                listen: addr(2),
                any_key: addr(3),
                http: addr(4),
            },
            state: MemberState::Active,
            version: "0.1.0".to_owned(),
            admitted: EPOCH,
            hostname: String::new(),
        }
    }

    /// An example of each message, after its number in [`control`].
    fn examples() -> [Vec<u8>; 14] {
        let (node, replica) = (NodeId::new(7), ReplicaId::new(9));
        let exclusive_name = Some("n7".to_owned());
        let (phase, cluster) = (Phase::Candidate, Some(ClusterId::new(5)));
        let addr = "[fe80::1%7]:9".parse().unwrap();
        let report = LeaderReport {
            generation: Generation::new(1),
            term: 5,
            leader: replica,
            epoch: EPOCH,
            voters: BTreeSet::from([replica]),
            learners: BTreeSet::new(),
            index: 1000,
            bytes: 7,
        };
        let info = ReplicaInfo {
            group: GROUP,
            generation: Generation::new(1),
            replica,
            votes: true,
            is_partial: false,
            position: Some(LogPosition { term: 5, leader: replica, index: 1000 }),
            configurations: vec![Configuration { epoch: EPOCH, halves: Vec::new() }],
        };
        let last_seen = LastSeen { connected: Duration::from_millis(1500), refused: None };
        let ballot = Ballot { generation: Generation::new(2), round: 1, node };
        let map =
            ClusterMap::create(ClusterId::new(5), ClusterSettings::default(), member(), 1, EPOCH);
        [
            example(
                0,
                &DiscoverRequest { addr, exclusive_name: exclusive_name.clone(), phase, cluster },
            ),
            example(1, &DiscoverResponse { cluster, epoch: EPOCH, phase, exclusive_name: None }),
            example(2, &JoinRequest { member: member() }),
            example(3, &JoinResponse::Admitted(Box::new(map.unwrap()))),
            example(3, &JoinResponse::LeaderAt(addr)),
            example(3, &JoinResponse::Refused("no".to_owned())),
            example(4, &LeaveRequest { node, mode: LeaveMode::Immediate }),
            example(5, &ReportRequest { reports: vec![(GROUP, report)] }),
            example(
                6,
                &ClockResponse { own_ms: 1000, cluster_time_ms: Some(1001), is_degraded: true },
            ),
            example(
                7,
                &ReplicaInfoResponse {
                    node,
                    exclusive_name,
                    epoch: EPOCH,
                    uptime: Duration::from_secs(60),
                    last_seen: vec![(node, last_seen)],
                    replicas: vec![info],
                },
            ),
            example(8, &PromiseRequest { ballot, epoch: EPOCH }),
            example(9, &NodeEndedRequest { node }),
            example(10, &ReplaceReplicaRequest { group: GROUP, replica }),
            example(11, &InspectRequest::History { after_ms: 1000 }),
        ]
    }

    /// If this fails, a message needs a new version: see [`scatterhoard_wire`].
    #[test]
    fn encodings_do_not_change() {
        let hex = |bytes: &Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let encodings: Vec<String> = examples().iter().map(hex).collect();
        let expected = [
            "000101fe010000000000000000000000000080fe09000701026e37010105",
            "0101010501fb2c010100",
            "020107026e37017a00fc0100000a0100fc0100000a0200fc0100000a0300fc0100000a040005302e312e3001fb2c0100",
            "0302000501fb2c01030164fb2c01fbc201fb3075fa00fc00000004000107026e37017a00fc0100000a0100fc0100000a0200fc0100000a0300fc0100000a040005302e312e3001fb2c010000010000fb00400102010207010201fb2c01010101070001fb2c0100000003",
            "03020101fe010000000000000000000000000080fe090007",
            "030204026e6f",
            "04010701",
            "050101010301050901fb2c01010900fbe80307",
            "0602fbe80301fbe90301",
            "07020701026e3701fb2c013c00010701fc0065cd1d00010103010901010509fbe8030101fb2c010000",
            "080102010701fb2c01",
            "090107",
            "0a01010309",
            "0b0102fbe803",
        ];
        assert_eq!(encodings, expected);
    }

    #[test]
    fn names_are_limited_because_nodes_store_them() {
        let response = |length| DiscoverResponse {
            cluster: None,
            epoch: EPOCH,
            phase: Phase::Searching,
            exclusive_name: Some("n".repeat(length)),
        };
        let longest = response(LABEL_BYTES_MAX);
        assert_eq!(decode(&encode(&longest)), Ok(longest));
        assert!(decode::<DiscoverResponse>(&encode(&response(LABEL_BYTES_MAX + 1))).is_err());
    }

    #[test]
    fn any_message_is_rejected_or_valid() {
        run_bounded("control", &examples(), control);
    }
}
