//! Elections and leadership transfers of a Raft group, over an in-memory network with a simulated clock.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use scatterhoard_cluster::{
    BoxStream, Caller, Datagrams, Identity, Listener, Network, PeerLimits, Peers, Responder,
    Service,
};
use scatterhoard_ring::{ClusterId, Epoch, Generation, GroupId, NodeId, PartitionId, ReplicaId};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{RaftReplica, ReplicaSpec};
use crate::message_kind::RaftMessageKind;
use crate::raft::{ApplyResult, ReplicaNode};
use crate::state_machine::{Corrupt, MissingPart, SnapshotInstaller, StateMachine};
use crate::{ClusterMapWatch, MultiRaft, RaftTimers};

const MS: Duration = Duration::from_millis(1);
/// Too long for a lease, but shorter than an election timeout.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(380);
const EPOCH: Epoch = Epoch { generation: Generation::new(1), index: 0 };

type Accepted = (BoxStream, SocketAddr);

#[derive(Clone, Default)]
struct MemoryNet(Arc<Mutex<BTreeMap<SocketAddr, mpsc::UnboundedSender<Accepted>>>>);

struct MemoryListener(SocketAddr, mpsc::UnboundedReceiver<Accepted>);

impl Network for MemoryNet {
    fn bind_tcp(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let (sender, accepted) = mpsc::unbounded_channel();
        self.0.lock().insert(addr, sender);
        async move { Ok(Box::new(MemoryListener(addr, accepted)) as Box<dyn Listener>) }.boxed()
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        let (client_end, server_end) = tokio::io::duplex(64 * 1024);
        let sent =
            self.0.lock().get(&addr).map(|listener| listener.send((Box::new(server_end), addr)));
        let connected = matches!(sent, Some(Ok(())));
        async move {
            let client_end = connected.then(|| Box::new(client_end) as BoxStream);
            client_end.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
        }
        .boxed()
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        async { Err(io::ErrorKind::Unsupported.into()) }.boxed()
    }

    fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        async { Err(io::ErrorKind::Unsupported.into()) }.boxed()
    }
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Accepted>> {
        async { self.1.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into()) }.boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }
}

/// The conditions of the network. Messages do not delay each other.
#[derive(Default)]
struct Links {
    /// Messages from and to these nodes are dropped. Their senders get no reply.
    isolated: Mutex<BTreeSet<NodeId>>,
    /// Requests of these nodes arrive late.
    delayed: Mutex<BTreeSet<NodeId>>,
    /// Responses to these nodes arrive late, except votes.
    late_responses: Mutex<BTreeSet<NodeId>>,
    /// The delay of a request of these nodes depends on its size.
    bytes_per_ms: Mutex<BTreeMap<NodeId, usize>>,
    /// The size of each request that any node has received.
    message_sizes: Mutex<Vec<usize>>,
}

/// Applies the [`Links`] to the requests that a node receives.
struct Filter {
    node: NodeId,
    multi_raft: MultiRaft,
    links: Arc<Links>,
    unanswered: Mutex<Vec<Responder>>,
}

impl Service for Filter {
    fn handle(&self, caller: Caller, kind: u8, body: Bytes, reply: Responder) {
        let links = &self.links;
        links.message_sizes.lock().push(body.len());
        let is_lost = [caller.node, self.node].iter().any(|it| links.isolated.lock().contains(it));
        let transfer_ms = links.bytes_per_ms.lock().get(&caller.node).map(|rate| body.len() / rate);
        let delay = links.delayed.lock().contains(&caller.node).then_some(SLOW_LINK_DELAY);
        let is_late = links.late_responses.lock().contains(&caller.node)
            && kind != RaftMessageKind::Vote.number();
        let reply = if is_late { delay_response(reply) } else { reply };
        if is_lost {
            self.unanswered.lock().push(reply);
        } else if let Some(delay) = delay.or(transfer_ms.map(|ms| ms as u32 * MS)) {
            let multi_raft = self.multi_raft.clone();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                multi_raft.handle(caller, kind, body, reply);
            });
        } else {
            self.multi_raft.handle(caller, kind, body, reply);
        }
    }
}

fn delay_response(reply: Responder) -> Responder {
    let (responder, response) = Responder::local();
    tokio::spawn(async move {
        if let Ok(Ok(body)) = response.await {
            tokio::time::sleep(SLOW_LINK_DELAY).await;
            reply.send(body);
        }
    });
    responder
}

struct Stateless;

impl StateMachine for Stateless {
    fn apply(&self, _: u64, _: &[u8], _: bool) -> Result<ApplyResult, Corrupt> {
        Ok(ApplyResult::new(()))
    }

    fn snapshot_piece(&self, _: u64, _: &mut Vec<u8>) -> Option<u64> {
        None
    }

    fn begin_install(self: Arc<Self>, _: MissingPart) -> Box<dyn SnapshotInstaller> {
        unreachable!("all replicas have the whole log")
    }
}

/// A Raft group with replica `n` on node `n`, from 1 on.
struct TestGroup {
    nodes: Vec<(MultiRaft, Arc<RaftReplica>)>,
    links: Arc<Links>,
}

impl TestGroup {
    /// Starts the group and waits until replica 1 leads.
    async fn start(voters_count: u64) -> Self {
        let net = MemoryNet::default();
        let mut group = Self { nodes: Vec::new(), links: Arc::default() };
        for node in 1..=voters_count {
            group.open(&net, NodeId::new(node)).await;
        }
        let replica_node =
            |id| (ReplicaId::new(id), ReplicaNode { node: NodeId::new(id), epoch: EPOCH });
        let members: BTreeMap<_, _> = (1..=voters_count).map(replica_node).collect();
        group.replica(1).raft.initialize(members).await.expect("the replica is new");
        assert_eq!(group.wait_for_leader().await, 1);
        // Let the followers acknowledge a heartbeat.
        tokio::time::sleep(300 * MS).await;
        group
    }

    async fn open(&mut self, net: &MemoryNet, node: NodeId) {
        let cluster = ClusterId::new(1);
        let addr_of = |node: NodeId| {
            SocketAddr::from(([10, 0, 0, 1], u16::try_from(node.number()).expect("small")))
        };
        let identity = Identity { cluster, node, secret: None, build: String::new() };
        let shutdown = CancellationToken::new();
        let limits = PeerLimits::default();
        let peers = Peers::new(Arc::new(net.clone()), identity, limits, shutdown.clone());
        let resolver = Arc::new(move |node| Some(addr_of(node)));
        let multi_raft = MultiRaft::new(peers.clone(), resolver, shutdown);
        let listener = net.bind_tcp(addr_of(node)).await.expect("the address is free");
        let service = Arc::new(Filter {
            node,
            multi_raft: multi_raft.clone(),
            links: Arc::clone(&self.links),
            unanswered: Mutex::default(),
        });
        tokio::spawn(async move { peers.serve(listener, service).await });
        let spec = ReplicaSpec {
            cluster,
            group: GroupId::Partition(PartitionId::new(0)),
            generation: EPOCH.generation,
            replica: ReplicaId::new(node.number()),
            node,
            timers: RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 },
            log_bytes_max: 2 << 20,
        };
        let maps = ClusterMapWatch::default();
        let replica = multi_raft.open(spec, Arc::new(Stateless), &maps).await;
        self.nodes.push((multi_raft, replica));
    }
    fn replica(&self, id: u64) -> &RaftReplica {
        &self.nodes[usize::try_from(id).expect("small") - 1].1
    }

    fn set_slow(&self, nodes: &[u64]) {
        for (multi_raft, _) in &self.nodes {
            let slow = nodes.iter().copied().map(NodeId::new).collect();
            multi_raft.set_unfit_nodes(crate::UnfitNodes { slow, ..Default::default() });
        }
    }

    fn isolate(&self, nodes: &[u64]) {
        *self.links.isolated.lock() = nodes.iter().copied().map(NodeId::new).collect();
    }

    /// Slows down the links of these nodes, and writes to replica 1 for two seconds. Returns the replicas that lead then.
    /// Without a cluster map, no leadership is transferred.
    async fn leaders_with_slow_links(&self, nodes: &[u64]) -> Vec<u64> {
        *self.links.delayed.lock() = nodes.iter().copied().map(NodeId::new).collect();
        for _ in 0..100 {
            let _outcome = self.replica(1).propose(Bytes::from_static(b"write")).await;
            tokio::time::sleep(20 * MS).await;
        }
        self.leaders()
    }

    /// Limits the bandwidth of the first nodes, and writes 4 MiB to replica 1. Returns the replicas that lead afterwards.
    async fn leaders_after_large_write(&self, bytes_per_ms: &[usize], wait: Duration) -> Vec<u64> {
        *self.links.bytes_per_ms.lock() =
            (1..).map(NodeId::new).zip(bytes_per_ms.to_vec()).collect();
        let _outcome = self.replica(1).propose(vec![0; 4 << 20].into()).await.expect("it leads");
        tokio::time::sleep(wait).await;
        self.leaders()
    }

    fn leaders(&self) -> Vec<u64> {
        (1..=self.nodes.len() as u64).filter(|&id| self.replica(id).is_leader()).collect()
    }

    /// Waits until a replica that is not isolated leads.
    async fn wait_for_leader(&self) -> u64 {
        for _ in 0..10_000 {
            let isolated = self.links.isolated.lock().clone();
            let mut reachable =
                self.nodes.iter().filter(|(_, it)| !isolated.contains(&it.spec.node));
            if let Some((_, leader)) = reachable.find(|(_, it)| it.is_leader()) {
                return leader.spec.replica.number();
            }
            tokio::time::sleep(MS).await;
        }
        panic!("no leader for ten seconds");
    }

    /// Transfers the leadership from replica 1, and returns the next leader and the time without one.
    async fn transfer(&self, target: u64) -> (u64, Duration) {
        let start = Instant::now();
        self.replica(1).transfer_leadership(Some(ReplicaId::new(target))).await;
        while self.replica(1).is_leader() {
            tokio::time::sleep(MS).await;
        }
        (self.wait_for_leader().await, start.elapsed())
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_leader_is_replaced_right_after_its_lease_has_expired() {
    let group = TestGroup::start(3).await;
    let mut leader = 1;
    for _ in 0..10 {
        let (start, failed) = (Instant::now(), leader);
        group.isolate(&[failed]);
        leader = group.wait_for_leader().await;
        assert!(group.replica(failed).lease(Instant::now()).is_none());
        assert!(start.elapsed() < 550 * MS, "{:?}", start.elapsed());
        group.isolate(&[]);
        tokio::time::sleep(3030 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_was_isolated_does_not_disturb_the_leader() {
    let group = TestGroup::start(3).await;
    let before = *group.replica(1).leadership().borrow();
    group.isolate(&[3]);
    tokio::time::sleep(2000 * MS).await;
    group.isolate(&[]);
    tokio::time::sleep(3000 * MS).await;
    assert_eq!(*group.replica(1).leadership().borrow(), before);
}

#[tokio::test(start_paused = true)]
async fn a_replica_on_a_slow_node_wins_no_election_while_another_voter_can() {
    let group = TestGroup::start(3).await;
    group.set_slow(&[3]);
    let mut leader = 1;
    for _ in 0..10 {
        group.isolate(&[leader]);
        leader = group.wait_for_leader().await;
        assert_ne!(leader, 3);
        group.isolate(&[]);
        // The last leader catches up after the timeout of an append that it did not receive.
        tokio::time::sleep(3000 * MS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_on_a_slow_node_is_elected_if_no_other_voter_can_be() {
    let group = TestGroup::start(5).await;
    group.set_slow(&[3, 4, 5]);
    let start = Instant::now();
    group.isolate(&[1, 2]);
    assert!(group.wait_for_leader().await >= 3);
    let elapsed = start.elapsed();
    assert!((800 * MS..1500 * MS).contains(&elapsed), "replica 2 had its chance: {elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn elections_are_not_delayed_if_all_nodes_are_slow() {
    let group = TestGroup::start(3).await;
    group.set_slow(&[1, 2, 3]);
    let start = Instant::now();
    group.isolate(&[1]);
    group.wait_for_leader().await;
    assert!(start.elapsed() < 1500 * MS, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_replica_on_a_slow_node_accepts_a_transfer() {
    let group = TestGroup::start(2).await;
    group.set_slow(&[2]);
    tokio::time::sleep(100 * MS).await;
    let (leader, elapsed) = group.transfer(2).await;
    assert_eq!(leader, 2);
    assert!(elapsed < 100 * MS, "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn leadership_is_not_transferred_to_a_silent_follower() {
    let group = TestGroup::start(3).await;
    group.isolate(&[3]);
    tokio::time::sleep(400 * MS).await;
    let (leader, elapsed) = group.transfer(3).await;
    assert_eq!(leader, 2);
    assert!(elapsed < 100 * MS, "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_transfer_is_followed_by_one_to_another_voter() {
    let group = TestGroup::start(3).await;
    group.isolate(&[3]);
    let (leader, elapsed) = group.transfer(3).await;
    assert_eq!(leader, 2);
    assert!((300 * MS..400 * MS).contains(&elapsed), "{elapsed:?}");
    assert!(group.replica(1).health.followers().is_on_probation(ReplicaId::new(3)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_responses_keeps_the_leadership_until_another_one_is_elected() {
    let group = TestGroup::start(3).await;
    group.isolate(&[1, 2, 3]);
    for _ in 0..30 {
        tokio::time::sleep(100 * MS).await;
        assert!(
            !group.replica(1).health.symptoms().borrow().needs_successor(),
            "a transfer would fail"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn followers_replace_a_leader_whose_messages_are_too_late_for_a_lease() {
    let leaders = TestGroup::start(3).await.leaders_with_slow_links(&[1]).await;
    assert!(leaders.iter().any(|&id| id != 1), "{leaders:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_becoming_the_only_voter_does_not_transfer_its_leadership() {
    let group = TestGroup::start(2).await;
    let leader = group.replica(1);
    *group.links.delayed.lock() = [NodeId::new(1)].into();
    let change = openraft::ChangeMembers::ReplaceAllVoters([ReplicaId::new(1)].into());
    let transfer = async {
        tokio::time::sleep(MS).await;
        leader.transfer_leadership(None).await;
    };
    let guard = *leader.raft.metrics().borrow_watched().membership_config.log_id();
    let commit = crate::joint_change::commit(&leader.raft, change, guard);
    let (changed, ()) = tokio::join!(commit, transfer);
    changed.expect("the leader accepts the second step");
    assert!(leader.raft.metrics().borrow_watched().state.is_leader());
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_has_no_lease_from_an_abandoned_change_until_the_next_one() {
    let group = TestGroup::start(1).await;
    let leader = group.replica(1);
    let guard = *leader.raft.metrics().borrow_watched().membership_config.log_id();
    leader.expect_second_voter(guard);
    tokio::time::sleep(800 * MS).await;
    assert!(leader.lease(Instant::now()).is_none());

    leader.expect_second_voter(guard);
    let change = openraft::ChangeMembers::ReplaceAllVoters([ReplicaId::new(1)].into());
    crate::joint_change::commit(&leader.raft, change, guard).await.unwrap();
    tokio::time::sleep(800 * MS).await;
    assert!(leader.lease(Instant::now()).is_some());
}

#[tokio::test(start_paused = true)]
async fn followers_replace_a_new_leader_that_gets_no_lease() {
    let group = TestGroup::start(3).await;
    *group.links.late_responses.lock() = [NodeId::new(2)].into();
    group.replica(1).transfer_leadership(Some(ReplicaId::new(2))).await;
    tokio::time::sleep(800 * MS).await;
    let leaders = group.leaders();
    assert!(leaders.iter().any(|&id| id != 2), "{leaders:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_lease_stays_if_all_links_are_slow() {
    assert_eq!(TestGroup::start(3).await.leaders_with_slow_links(&[1, 2, 3]).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn a_large_write_on_a_slow_link_succeeds_without_an_election() {
    for rates in [&[1000][..], &[500; 3], &[5000; 3], &[20_000; 3]] {
        let group = TestGroup::start(3).await;
        assert_eq!(group.leaders_after_large_write(rates, 10_000 * MS).await, [1], "{rates:?}");
        let last_index = group.replica(1).raft.metrics().borrow_watched().last_log_index;
        assert_eq!(Some(group.replica(2).applied_index()), last_index, "{rates:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_follower_of_two_cannot_replace_a_leader_with_a_slow_link() {
    let group = TestGroup::start(3).await;
    assert!(group.replica(1).can_others_elect());
    group.isolate(&[3]);
    tokio::time::sleep(3500 * MS).await;
    assert!(!group.replica(1).can_others_elect());
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_does_not_send_entries_that_its_followers_have() {
    let group = TestGroup::start(3).await;
    for _ in 0..1000 {
        let outcome = group.replica(1).propose(vec![0; 1000].into()).await.expect("it leads");
        outcome.await.expect("the entry is committed");
    }
    tokio::time::sleep(100 * MS).await;
    group.links.message_sizes.lock().clear();
    group.transfer(2).await;
    let sizes = group.links.message_sizes.lock();
    assert!(sizes.iter().all(|&size| size < 1000), "{sizes:?}");
}
