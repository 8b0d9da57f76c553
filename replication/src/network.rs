//! Sends Raft messages: implements openraft's network calls with peer connections.
//!
//! All followers get each entry at once. Sending to the second one less often would save CPU, but a recovery from that
//! replica would lose more writes.

mod session;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use scatterhoard_cluster::{ConnectionClass, Peers, RpcError, Target, prefault};
use scatterhoard_ring::{NodeId, ReplicaId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::codec::{self, Header};
use crate::copy::durability::{DiskReport, Durability};
use crate::copy::tap::Taps;
use crate::failpoints;
use crate::leader_health::{NodeHealth, Symptoms, marks_appends};
use crate::lease::AtomicLease;
use crate::log::Log;
use crate::message_kind::RaftMessageKind;
use crate::pressure::{self, PressureReport};
use crate::raft::{LogEntry, LogId, ReplicaNode, Snapshot, Types, Vote};
use crate::round_trips::RoundTrips;
use crate::snapshot;
use crate::state_machine::SnapshotHandle;
use crate::transfer_progress::Transfers;
use crate::transfer_rate::RateLimit;

/// Larger messages use the bulk connection, so that they do not delay heartbeats.
const CONTROL_BYTES_MAX: usize = 64 * 1024;

/// Timeout of a snapshot message or a large append. At 2 Mbit/s, the snapshot messages in flight take 6 s.
const BULK_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of all other messages. It is longer than an election, so that a slow follower is not treated as
/// failed twice.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before an unreachable follower is retried.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

/// Returns the peer address of a node, if it is known.
pub type AddressResolver = Arc<dyn Fn(NodeId) -> Option<SocketAddr> + Send + Sync>;

pub(crate) type Rpc<T> = Result<T, RPCError<Types>>;

/// Sends the messages of all Raft groups of this process.
#[derive(Clone)]
pub(crate) struct RaftTransport {
    pub(crate) peers: Peers,
    pub(crate) address_of: AddressResolver,
    pub(crate) health: Arc<Mutex<NodeHealth>>,
    pub(crate) transfer_rate: Arc<RateLimit>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) taps: Arc<Taps>,
}

/// Creates a [`RaftClient`] for each follower.
#[derive(Clone)]
pub(crate) struct RaftClients {
    pub(crate) transport: RaftTransport,
    /// The target is set for each sender.
    pub(crate) header: Header,
    /// The log of the local replica.
    pub(crate) log: Log,
    /// The lease of the local replica.
    pub(crate) lease: Arc<AtomicLease>,
    /// The symptoms of the local replica as a leader.
    pub(crate) symptoms: watch::Receiver<Symptoms>,
    /// Memory that followers' nodes lack.
    pub(crate) pressure: pressure::FollowerPressure,
    pub(crate) durability: Arc<Durability>,
    pub(crate) round_trips: Arc<Mutex<RoundTrips>>,
    pub(crate) heartbeats: HeartbeatRules,
}

/// The rules for all heartbeats of a replica, including those that confirm a read.
#[derive(Clone)]
pub(crate) struct HeartbeatRules {
    /// None is sent in this term.
    pub(crate) paused_term: Arc<AtomicU64>,
    /// A later response renews no lease, and openraft sends no other heartbeat while it waits.
    pub(crate) timeout: Duration,
}

/// Sends messages from the local replica to one other replica.
pub(crate) struct RaftClient {
    transport: RaftTransport,
    header: Header,
    log: Log,
    lease: Arc<AtomicLease>,
    symptoms: watch::Receiver<Symptoms>,
    pressure: pressure::FollowerPressure,
    durability: Arc<Durability>,
    round_trips: Arc<Mutex<RoundTrips>>,
    node: NodeId,
    /// Set if this client sends heartbeats, and nothing else.
    heartbeats: Option<HeartbeatRules>,
}

impl RaftNetworkFactory<Types> for RaftClients {
    type Network = RaftClient;

    async fn new_client(&mut self, target: ReplicaId, target_node: &ReplicaNode) -> RaftClient {
        RaftClient {
            transport: self.transport.clone(),
            header: Header { target, ..self.header },
            log: self.log.clone(),
            lease: Arc::clone(&self.lease),
            symptoms: self.symptoms.clone(),
            pressure: self.pressure.clone(),
            durability: Arc::clone(&self.durability),
            round_trips: Arc::clone(&self.round_trips),
            node: target_node.node,
            heartbeats: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, node: &ReplicaNode) -> RaftClient {
        let client = self.new_client(target, node).await;
        RaftClient { heartbeats: Some(self.heartbeats.clone()), ..client }
    }
}

impl RaftTransport {
    pub(crate) fn new(peers: Peers, address_of: AddressResolver) -> Self {
        Self {
            peers,
            address_of,
            health: Arc::default(),
            transfer_rate: Arc::default(),
            transfers: Arc::default(),
            taps: Arc::default(),
        }
    }

    /// Requests the committed membership from the replica that the header addresses.
    pub(crate) fn request_membership(
        &self,
        node: NodeId,
        header: Header,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + use<> {
        let mut body = BytesMut::new();
        header.encode(&mut body);
        self.call(node, ConnectionClass::Control, RaftMessageKind::Membership, body.freeze())
    }

    /// Sends [`RaftMessageKind::Sync`].
    pub(crate) fn request_sync(
        &self,
        (node, header): (NodeId, Header),
        entry: Option<LogId>,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + use<> {
        let mut body = BytesMut::new();
        header.encode(&mut body);
        codec::encode_log_id_option(&mut body, entry);
        self.call(node, ConnectionClass::Control, RaftMessageKind::Sync, body.freeze())
    }

    /// Queues a message at once. The returned future waits for the response.
    pub(crate) fn call(
        &self,
        node: NodeId,
        class: ConnectionClass,
        kind: RaftMessageKind,
        body: Bytes,
    ) -> impl Future<Output = Result<Bytes, RpcError>> + Send + use<> {
        let timeout = match class {
            ConnectionClass::Control => CONTROL_TIMEOUT,
            ConnectionClass::Bulk => BULK_TIMEOUT,
        };
        let call = (self.address_of)(node).map(|addr| {
            self.peers.call(
                Target { node, addr },
                class,
                kind.number(),
                body,
                Instant::now() + timeout,
            )
        });
        async move {
            match call {
                Some(call) => call.await,
                None => Err(RpcError::NotSent("unknown address".to_owned())),
            }
        }
    }
}

impl RaftClient {
    /// The Raft group and the two replicas.
    pub(crate) fn header(&self) -> &Header {
        &self.header
    }

    /// The log of the local replica.
    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    pub(crate) fn durability(&self) -> &Durability {
        &self.durability
    }

    /// The node of the other replica.
    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn transport(&self) -> &RaftTransport {
        &self.transport
    }

    pub(crate) async fn call(
        &self,
        class: ConnectionClass,
        kind: RaftMessageKind,
        encode: impl FnOnce(&mut BytesMut),
    ) -> Rpc<Bytes> {
        let mut body = BytesMut::with_capacity(256);
        self.header.encode(&mut body);
        encode(&mut body);
        self.post(class, kind, body).await
    }

    /// Queues a message at once. The returned future waits for the response.
    pub(crate) fn post(
        &self,
        class: ConnectionClass,
        kind: RaftMessageKind,
        body: BytesMut,
    ) -> impl Future<Output = Rpc<Bytes>> + Send + use<> {
        let response = self.transport.call(self.node, class, kind, body.freeze());
        async move { response.await.map_err(|error| to_raft_error(&error)) }
    }

    /// Sends the first request of a session, if possible without the entries of earlier leaders.
    ///
    /// A new leader serves nothing before it has found the end of a follower's log. openraft uses a binary search with
    /// entries in each probe: megabytes that the follower usually has, and that take seconds on a slow link.
    async fn probe(&self, request: &AppendEntriesRequest<Types>) -> Rpc<AppendResult<Types>> {
        let is_earlier = |entry: &LogEntry| entry.log_id.leader_id < request.vote.leader_id;
        let (earlier, own) = request.entries.split_at(request.entries.partition_point(is_earlier));
        if let Some(last) = earlier.last() {
            let (prev_log_id, entries) = (Some(last.log_id), own.to_vec());
            let result =
                self.append(&AppendEntriesRequest { prev_log_id, entries, ..*request }).await?;
            if !matches!(result, Err(AppendError::Conflict { .. })) {
                return Ok(result);
            }
        }
        self.append(request).await
    }

    async fn heartbeat(
        &self,
        request: AppendEntriesRequest<Types>,
        rules: &HeartbeatRules,
    ) -> Rpc<AppendResult<Types>> {
        let failure = |cause| Err(RPCError::Network(NetworkError::new(&AnyError::error(cause))));
        if rules.paused_term.load(Ordering::Relaxed) == request.vote.leader_id.term {
            return failure("heartbeats are paused");
        }
        let sent_at = Instant::now();
        let result = tokio::time::timeout(rules.timeout, self.append(&request)).await;
        if let Ok(Ok(_)) = result {
            let now = Instant::now();
            let time = (now - sent_at).saturating_sub(failpoints::ignored_round_trip());
            self.round_trips.lock().record(self.header.target, time, now);
        }
        result.unwrap_or_else(|_| failure("the heartbeat timed out"))
    }

    fn append_kind(&self) -> RaftMessageKind {
        let symptoms = *self.symptoms.borrow();
        let event_loop = *self.transport.health.lock();
        let is_marked = marks_appends(symptoms, event_loop, &self.lease);
        if is_marked { RaftMessageKind::MarkedAppend } else { RaftMessageKind::Append }
    }

    async fn append(&self, request: &AppendEntriesRequest<Types>) -> Rpc<AppendResult<Types>> {
        self.append_as(self.append_kind(), request).await
    }

    async fn append_as(
        &self,
        kind: RaftMessageKind,
        request: &AppendEntriesRequest<Types>,
    ) -> Rpc<AppendResult<Types>> {
        let size = codec::append_size(request);
        let class =
            if size > CONTROL_BYTES_MAX { ConnectionClass::Bulk } else { ConnectionClass::Control };
        prefault(size).await;
        let mut body = BytesMut::with_capacity(size);
        self.header.encode(&mut body);
        codec::encode_append(&mut body, request);
        let call = self.transport.call(self.node, class, kind, body.freeze());
        let mut reply = call.await.map_err(|error| to_raft_error(&error))?;
        let result = codec::decode_append_result(&mut reply).map_err(|error| malformed(&error))?;
        let report = PressureReport::decode(&mut reply).map_err(|error| malformed(&error))?;
        self.pressure.record_report(self.header.target, report);
        if !self.durability.is_on() {
            return Ok(result);
        }
        let (durability, follower) = (&self.durability, self.header.target);
        // It is absent until the follower has a map with persistence.
        durability.record_report(follower, DiskReport::decode(&mut reply).unwrap_or_default());
        // Entries of earlier leaders are committed only by a later one.
        if let Ok(Some(matched)) = result
            && matched.leader_id == request.vote.leader_id
            && !durability.may_count(follower, matched)
            && !Box::pin(durability.wait_until_counted(follower, matched)).await
        {
            let error = AnyError::error("the file of the follower lacks the entries");
            return Err(RPCError::Network(NetworkError::new(&error)));
        }
        Ok(result)
    }
}

impl RaftNetworkV2<Types> for RaftClient {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<AppendResult<Types>> {
        self.append(&request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let sender = &*self;
        if let Some(rules) = &sender.heartbeats {
            let results = input.then(move |request| sender.heartbeat(request, rules)).boxed();
            return std::future::ready(Ok(results)).boxed();
        }
        std::future::ready(Ok(session::run(sender, input).boxed())).boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<Types>> {
        let encode = |body: &mut BytesMut| codec::encode_vote_request(body, &request);
        let mut reply = self.call(ConnectionClass::Control, RaftMessageKind::Vote, encode).await?;
        codec::decode_vote_response(&mut reply).map_err(|error| malformed(&error))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<VoteResponse<Types>> {
        let encode = |body: &mut BytesMut| codec::encode_vote_request(body, &request);
        let mut reply =
            self.call(ConnectionClass::Control, RaftMessageKind::PreVote, encode).await?;
        codec::decode_vote_response(&mut reply).map_err(|error| malformed(&error))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send_snapshot(self, vote, snapshot) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(error) => Err(error.into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<Types>> {
        // The transfer may be openraft's own, or run in a later term than the one in which it was requested.
        self.lease.revoke_term(request.from_leader().leader_id.term);
        let encode = |body: &mut BytesMut| codec::encode_transfer(body, &request);
        self.call(ConnectionClass::Control, RaftMessageKind::Transfer, encode).await?;
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}

fn to_raft_error(error: &RpcError) -> RPCError<Types> {
    let source = AnyError::error(error);
    match error {
        RpcError::NotSent(_) | RpcError::Refused(_) => {
            RPCError::Unreachable(Unreachable::new(&source))
        }
        RpcError::NoReply | RpcError::DeadlineExceeded { .. } => {
            RPCError::Network(NetworkError::new(&source))
        }
    }
}

pub(crate) fn malformed(error: &codec::Malformed) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(error)))
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use openraft::entry::EntryPayload;
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use scatterhoard_cluster::{Identity, PeerLimits, SystemNet};
    use scatterhoard_ring::{ClusterId, Generation, GroupId};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::raft::{LeaderId, LogEntry, LogId};

    /// A sender without an address: each append fails at once.
    fn sender() -> RaftClient {
        let identity = Identity {
            cluster: ClusterId::new(1),
            node: NodeId::new(1),
            secret: None,
            build: String::new(),
        };
        let peers = Peers::new(
            Arc::new(SystemNet),
            identity,
            PeerLimits::default(),
            CancellationToken::new(),
        );
        let header = Header {
            cluster: ClusterId::new(1),
            group: GroupId::Controller,
            generation: Generation::new(1),
            source: ReplicaId::new(1),
            target: ReplicaId::new(2),
        };
        let link = RaftTransport::new(peers, Arc::new(|_| None));
        let pressure = pressure::FollowerPressure::default();
        let (log, node) = (Log::default(), NodeId::new(2));
        let lease = Arc::new(AtomicLease::new(Instant::now()));
        let group = crate::failpoints::GroupIncarnation {
            group: scatterhoard_ring::GroupId::Controller,
            generation: Default::default(),
        };
        let state = crate::ControllerStateMachine::empty(Default::default());
        let applier = crate::state_machine::Applier::new(group, ReplicaId::default(), state, None);
        RaftClient {
            durability: Arc::new(Durability::new(applier)),
            transport: link,
            header,
            log,
            lease,
            symptoms: watch::channel(Symptoms::default()).1,
            pressure,
            round_trips: Arc::default(),
            node,
            heartbeats: None,
        }
    }

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 1, node_id: ReplicaId::new(1) }, index }
    }

    /// A request with a commit index and no entries.
    fn news(index: u64) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, ReplicaId::new(1)),
            prev_log_id: Some(log_id(index)),
            entries: Vec::new(),
            leader_commit: Some(log_id(index)),
        }
    }

    async fn append(mut log: Log, index: u64) {
        let entry = LogEntry { log_id: log_id(index), payload: EntryPayload::Blank };
        log.append([entry], IOFlushed::noop()).await.expect("an in-memory log cannot fail");
    }

    /// The times at which `count` requests for the same index were taken, in milliseconds.
    async fn request_times(sender: &mut RaftClient, index: u64, count: usize) -> Vec<u128> {
        let start = Instant::now();
        let requests = stream::repeat_with(move || news(index)).take(count);
        let option = RPCOption::new(Duration::from_secs(1));
        let results = sender.stream_append(requests, option).await.expect("starts at once");
        results.map(|_| start.elapsed().as_millis()).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_commit_index_waits_for_the_next_entry() {
        let mut sender = sender();
        append(sender.log.clone(), 1).await;
        assert_eq!(request_times(&mut sender, 1, 4).await, [0, 0, 10, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_transfer_revokes_the_lease_of_its_own_term() {
        let mut sender = sender();
        sender.lease.grant(2, Instant::now() + Duration::from_secs(1));
        let vote = Vote::new_committed(2, ReplicaId::new(1));
        let request = TransferLeaderRequest::new(vote, ReplicaId::new(2), None);
        let _unreachable = sender.transfer_leader(request, RPCOption::new(CONTROL_TIMEOUT)).await;
        assert_eq!(sender.lease.current(Instant::now()), None);
        assert!(sender.lease.is_term_revoked(2) && !sender.lease.is_term_revoked(3));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_are_sent_without_delay() {
        let mut sender = sender();
        let log = sender.log.clone();
        let growing = async {
            append(log.clone(), 1).await;
            tokio::time::sleep(Duration::from_millis(3)).await;
            append(log.clone(), 2).await;
        };
        let (times, ()) = tokio::join!(request_times(&mut sender, 1, 3), growing);
        assert_eq!(times, [0, 0, 3]);
        // Existing entries cause no delay.
        assert_eq!(request_times(&mut sender, 1, 4).await, [0, 0, 0, 0]);
    }
}
