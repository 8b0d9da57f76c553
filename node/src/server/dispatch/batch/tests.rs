//! Tests of batches on a single node, with leases that expire when a test needs it.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::{Responder, SystemNet};
use scatterhoard_resp::{Decoded, Decoder, Limits};
use scatterhoard_ring::Generation;
use scatterhoard_store::RequestId;
use scatterhoard_wire::field::Field;

use super::remote::keeps_order;
use super::*;
use crate::clock::SystemClock;
use crate::config::Config;
use crate::node::{Environment, Node};
use crate::outcome::Outcome;
use crate::peer::forward::message::ForwardRequest;
use crate::peer::forward::{Fence, LeaderTerm, Senders};
use crate::server::dispatch::forwarded;

pub(crate) async fn node() -> Node {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let config = Config {
        listen: any,
        any_key: any,
        http: any,
        peer: any,
        contact_timeout: Duration::ZERO,
        ..Config::default()
    };
    let seed = u64::from(std::process::id());
    let (net, wall) = (Arc::new(SystemNet), Arc::new(SystemClock));
    let environment = Environment { net, wall, seed, state_dir: None };
    Node::start(config, environment).await.expect("a node alone founds a cluster")
}

/// An encoded request.
pub(crate) fn request(args: &[&[u8]]) -> Vec<u8> {
    let args: Vec<_> = args.iter().map(|arg| arg as &[u8]).collect();
    let mut out = Vec::new();
    Encoder::new(&mut out, Protocol::Resp2).request(Args::from(&args));
    out
}

/// Adds all requests of a buffer to a new batch, with a lease for the key `k`: as if it had several replicas.
fn new_batch(core: &Arc<ServerContext>, origin: Origin, buffer: &[u8]) -> Batch {
    let mut batch = Batch::new(core, RequestContext::new(origin, Database::ZERO, Protocol::Resp2));
    batch.begin(Protocol::Resp2);
    let location = DatabaseSlot { database: batch.database, slot: Slot::for_key(b"k") };
    batch.lease(core.partitions.routing.load().led_partition_of(location).unwrap()).unwrap();
    let (mut decoder, mut at) = (Decoder::new(Limits::DEFAULT), 0);
    while let Ok(Decoded::Request(request)) = decoder.decode(&buffer[at..]) {
        let range = at..at + request.bytes_consumed();
        at = range.end;
        let command = scatterhoard_command::parse(request.args(), batch.wall()).unwrap();
        // The first attempt for a large value only requests memory.
        let request = BatchRequest::Command(request.args(), &command);
        let mut add = || matches!(batch.add(request, range.clone()), Queued::Added);
        assert!(add() || add());
    }
    batch
}

async fn done(core: &Arc<ServerContext>, buffer: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    new_batch(core, Origin::Cluster, buffer).finish(buffer, &mut out, |_, _| {}).await;
    out
}

#[tokio::test]
async fn a_read_with_an_expired_lease_does_not_see_later_writes() {
    let node = node().await;
    for origin in [Origin::Cluster, Origin::AnyKey, Origin::Peer] {
        assert_eq!(done(&node.core, &request(&[b"SET", b"k", b"1"])).await, b"+OK\r\n");
        let buffer = [
            request(&[b"GET", b"k"]),
            request(&[b"SET", b"k", b"2"]),
            request(&[b"SET", b"k", b"3"]),
        ]
        .concat();
        let mut batch = new_batch(&node.core, origin, &buffer);
        let (mut out, mut lengths) = (Vec::new(), Vec::new());
        let mut each = |outcome, length| {
            assert!(matches!(outcome, Outcome::Done(ReplyKind::Value)));
            lengths.push(length);
        };
        batch.finish_and_wait(&buffer, &[false], &mut out, &mut each).await;
        assert_eq!(out, b"$1\r\n1\r\n+OK\r\n+OK\r\n", "{origin:?}");
        assert_eq!(lengths, [7, 5, 5]);
        assert_eq!(done(&node.core, &request(&[b"GET", b"k"])).await, b"$1\r\n3\r\n");
    }
    node.shutdown().await;
}

#[tokio::test]
async fn a_too_large_reply_is_rejected_before_it_is_copied() {
    let node = node().await;
    let value = vec![b'v'; 8 << 20];
    assert_eq!(done(&node.core, &request(&[b"SET", b"k", &value])).await, b"+OK\r\n");
    let mut args = vec![&b"k"[..]; 1001];
    args[0] = b"MGET";
    let error = b"-ERR the reply would be too large, request less data at once\r\n";
    let buffer = request(&args);
    let mut batch = new_batch(&node.core, Origin::Cluster, &buffer);
    assert_eq!(batch.ready, error);
    let mut out = Vec::new();
    batch.finish_and_wait(&buffer, &[false], &mut out, &mut |_, _| {}).await;
    assert_eq!(out, error, "the same error without a pipeline");
    assert_eq!(done(&node.core, &request(&args[..3])).await.len(), 4 + 2 * (value.len() + 12));
    node.shutdown().await;
}

#[tokio::test]
async fn writes_with_large_replies_fill_a_batch() {
    let node = node().await;
    let value = vec![b'v'; WRITES_BYTES_MAX];
    assert_eq!(done(&node.core, &request(&[b"SET", b"k", &value])).await, b"+OK\r\n");
    let persist = request(&[b"GETEX", b"k", b"PERSIST"]);
    let mut batch = new_batch(&node.core, Origin::Cluster, &persist);
    assert!(batch.is_full());
    batch.finish(&persist, &mut Vec::new(), |_, _| {}).await;
    node.shutdown().await;
}

/// Executes requests as if a peer had sent them for these terms, and returns the response.
async fn forward(node: &Node, terms: Vec<(PartitionId, LeaderTerm)>, requests: &[u8]) -> Bytes {
    let fence = Fence { request: RequestId { time: UnixMillis::new(1), nonce: 0 }, terms };
    let request = ForwardRequest {
        database: Database::ZERO,
        protocol: Protocol::Resp2,
        remaining_ms: 10_000,
        fence: Cow::Owned(fence),
        commands: requests,
    };
    let (responder, response) = Responder::local();
    forwarded::start(&node.core, (NodeId::new(1), Senders::One), request.encode(), responder);
    response.await.unwrap().unwrap()
}

#[tokio::test]
async fn a_forwarded_write_is_executed_only_in_the_expected_term() {
    let node = node().await;
    let (routes, slot) = (node.core.partitions.routing.load(), Slot::for_key(b"k"));
    let id = routes.partition_of(DatabaseSlot { database: Database::ZERO, slot }).unwrap().id;
    let leadership = || node.core.partitions.routing.load().leadership_of(id);
    node.core.partitions.routing.subscribe().wait_for(|_| leadership().is_some()).await.unwrap();
    let (_, current) = leadership().unwrap();
    let generation = Generation::new(current.generation.number() + 1);
    let others =
        [LeaderTerm { term: current.term + 1, ..current }, LeaderTerm { generation, ..current }];
    let script = request(&[b"EVAL", b"return redis.call('INCR', 'k')", b"1", b"k"]);
    for (count, requests) in [(b":1\r\n", request(&[b"INCR", b"k"])), (b":2\r\n", script)] {
        for terms in others.map(|term| vec![(id, term)]).into_iter().chain([Vec::new()]) {
            assert_eq!(forward(&node, terms, &requests).await, [1, 0, 0, 0, 0][..], "not done");
        }
        assert!(forward(&node, vec![(id, current)], &requests).await.ends_with(count));
    }
    node.shutdown().await;
}

#[tokio::test]
async fn a_peer_receives_only_the_replies_that_fit() {
    let node = node().await;
    let value = vec![b'v'; 3 << 20];
    assert_eq!(done(&node.core, &request(&[b"SET", b"k", &value])).await, b"+OK\r\n");
    let response = forward(&node, Vec::new(), &request(&[b"GET", b"k"]).repeat(4)).await;
    let each = 1 + 4 + 10 + value.len() + 2;
    assert_eq!(response.len(), 2 * each);
    node.shutdown().await;
}

#[test]
fn commands_for_one_partition_are_forwarded_to_one_node() {
    let mut forwarded = Vec::new();
    let mut add = |partition, node| {
        keeps_order(&mut forwarded, PartitionId::new(partition), NodeId::new(node))
    };
    assert!(add(1, 7));
    assert!(add(2, 8));
    assert!(add(1, 7));
    assert!(!add(1, 8));
    assert!(add(2, 8));
}
