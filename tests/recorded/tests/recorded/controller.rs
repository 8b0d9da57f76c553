//! The controller: changes of the cluster map, and a replica that receives all kinds of Raft messages.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_cluster::{Caller, ConnectionClass, Identity, PeerLimits, Peers, Responder};
use scatterhoard_recorded::Transcript;
use scatterhoard_replication::{
    ClusterMapWatch, ControllerStateMachine, MultiRaft, RaftTimers, ReplicaSpec,
};
use scatterhoard_ring::{
    ClusterId, ClusterMap, Generation, GroupId, MapChange, MemberState, NodeId, ReplicaId, Sharding,
};
use tokio_util::sync::CancellationToken;

use crate::net::MemoryNet;

/// Only release 0.1.0 sent these. They get no response, and their numbers must get no other meaning.
const RESERVED_KINDS: [u8; 2] = [0x1a, 0x1b];

#[test]
fn changes_have_the_recorded_effect_on_the_map() {
    let mut transcript = Transcript::open("5078941/map.txt");
    let mut blocks = transcript.blocks();
    let mut map = ClusterMap::decode(&blocks.next().unwrap().bytes("map")).unwrap();
    check_first_map(&map);
    let mut accepted_kinds = HashSet::new();
    for (index, block) in (100..).zip(blocks) {
        let change = MapChange::decode(&block.bytes("change")).unwrap();
        block.check_bytes("change", &change.encode());
        let kind = block.input().split(':').next().unwrap().to_owned();
        assert!(format!("{change:?}").starts_with(&kind), "{}: {change:?}", block.place());
        let is_accepted = map.apply_change(index, &change).is_ok();
        block.check("accepted", &is_accepted.to_string());
        if is_accepted {
            block.check_bytes("map", &map.encode());
            assert_eq!(ClusterMap::decode(&block.bytes("map")).as_ref(), Ok(&map));
            accepted_kinds.insert(kind);
        }
    }
    assert_eq!(accepted_kinds.len(), 10, "5078941 has ten kinds of changes");
}

/// Fields of the same type could be swapped without a change of the bytes.
fn check_first_map(map: &ClusterMap) {
    let settings = map.settings;
    assert_eq!((map.cluster, map.epoch.index), (ClusterId::new(7), 1));
    assert_eq!((settings.replicas, settings.replicas_min), (3, 2));
    let timers = [settings.heartbeat_ms, settings.election_ms_min, settings.election_ms_max];
    assert_eq!(timers, [100, 300, 450]);
    assert_eq!((settings.replace_after_ms, settings.clock_skew_ms_max), (30_000, 250));
    assert_eq!((settings.hash_seed, settings.value_bytes_max), (0x5eed, 64 << 20));
    assert_eq!(settings.any_key_database_0, Sharding::Unsharded);
    let member = &map.members[&NodeId::new(1)];
    let texts = [&member.name, &member.zone, &member.version, &member.hostname];
    assert_eq!(texts, ["n1", "z1", "0.1.0", "n1.example"]);
    let ends = member.endpoints;
    let ports = [ends.peer, ends.listen, ends.any_key, ends.http].map(|addr| addr.port());
    assert_eq!((ports, member.state), ([16_379, 6379, 7379, 8379], MemberState::Active));
}

#[tokio::test(start_paused = true)]
async fn a_replica_follows_a_leader_of_an_earlier_release() {
    let (cluster, node, shutdown) = (ClusterId::new(7), NodeId::new(2), CancellationToken::new());
    let identity = Identity { cluster, node, secret: None, build: String::new() };
    let net = Arc::new(MemoryNet::default());
    let peers = Peers::new(net, identity, PeerLimits::default(), shutdown.clone());
    let groups = MultiRaft::new(peers, Arc::new(|_| None), shutdown);
    let spec = ReplicaSpec {
        cluster,
        group: GroupId::Controller,
        generation: Generation::new(1),
        replica: ReplicaId::new(12),
        node,
        timers: RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 },
        log_bytes_max: 2 << 20,
    };
    let maps = ClusterMapWatch::default();
    let _replica = groups.open(spec, ControllerStateMachine::empty(maps.clone()), &maps).await;
    let (addr, class) = (SocketAddr::from(([127, 0, 0, 1], 1)), ConnectionClass::Control);
    let caller = Caller { node: NodeId::new(1), addr, class, connection: 1 };

    let (mut transcript, mut kinds) = (Transcript::open("5078941/raft.txt"), HashSet::new());
    for block in transcript.blocks() {
        let (kind, (reply, response)) = (block.bytes("kind")[0], Responder::local());
        groups.handle(caller, kind, block.bytes("request").into(), reply);
        let response = response.await.ok().and_then(Result::ok);
        assert_eq!(response.is_none(), RESERVED_KINDS.contains(&kind), "{}", block.place());
        if let Some(response) = response {
            block.check_bytes("response", &response);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        block.check("epoch", &maps.newest().map_or(0, |map| map.epoch.index).to_string());
        kinds.insert(kind);
    }
    assert_eq!(kinds, (0x10..=0x1b).collect());
}
