//! Tests of batches on a single node, with leases that expire when a test needs it.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use scatterhoard_cluster::{Responder, SystemNet};
use scatterhoard_pending::{RequestV2, WorkerId};
use scatterhoard_resp::{Args, Decoded, Protocol};
use scatterhoard_ring::Generation;
use scatterhoard_store::{RequestId, UnixMillis};
use scatterhoard_wire::field::Field;

use super::*;
use crate::clock::SystemClock;
use crate::config::Config;
use crate::node::{Environment, Node};
use crate::partition::slot_stats::in_range;
use crate::peer::forward::message::ForwardRequest;
use crate::peer::forward::{Fence, LeaderTerm, Senders};
use crate::server::dispatch::forwarded;
use crate::server::execute::round::WRITES_BYTES_MAX;
use crate::server::request::decoder;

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

fn new_batch(node: &Node, origin: Origin) -> Batch {
    let context = RequestContext::new(origin, Database::ZERO, Protocol::Resp2);
    let mut batch = Batch::new(&node.core, context);
    batch.begin();
    batch
}

fn add_all(batch: &mut Batch, buffer: &[u8]) {
    let (mut decoder, mut at) = (decoder(), 0);
    while let Ok(Decoded::Request(request)) = decoder.decode(&buffer[at..]) {
        let range = at..at + request.bytes_consumed();
        at = range.end;
        let command = scatterhoard_command::parse(request.args(), batch.round.wall).unwrap();
        assert_eq!(batch.add(Request::Command(request.args(), &command), range), Queued::Added);
    }
}

async fn done(node: &Node, args: &[&[u8]]) -> Vec<u8> {
    let (context, mut out) = (new_batch(node, Origin::AnyKey).round.context, Vec::new());
    crate::server::dispatch::call(&node.core, context, Args::from(args), &mut out).await;
    out
}

#[tokio::test]
async fn a_read_with_an_expired_lease_does_not_see_later_writes_and_is_counted_once() {
    let (node, slot) = (node().await, Slot::for_key(b"k"));
    let buffer = [request(&[b"GET", b"k"]), request(&[b"INCR", b"k"]).repeat(2)].concat();
    for origin in [Origin::Cluster, Origin::AnyKey] {
        assert_eq!(done(&node, &[b"SET", b"k", b"1"]).await, b"+OK\r\n");
        let (mut batch, mut out) = (new_batch(&node, origin), Vec::new());
        let location = DatabaseSlot { database: batch.database, slot };
        batch.runs.push(Run::with_lost_lease(batch.routes.led_partition_of(location).unwrap()));
        let count = || {
            in_range(&node.core.partitions.routing.load(), SlotRange::ALL)
                [usize::from(slot.number())]
            .commands_count
        };
        let before = count();
        add_all(&mut batch, &buffer);
        batch.finish_and_wait(&buffer, &mut out).await;
        batch.clear();
        assert!(out.is_empty() && batch.finish(&buffer, &mut out).await);
        assert_eq!(out, b"$1\r\n1\r\n:2\r\n:3\r\n", "{origin:?}");
        assert_eq!(count() - before, 3);
    }
    node.shutdown().await;
}

#[tokio::test]
async fn a_too_large_reply_is_rejected_before_it_is_copied() {
    let node = node().await;
    let value = vec![b'v'; 8 << 20];
    assert_eq!(done(&node, &[b"MSET", b"k", &value, b"a", &value]).await, b"+OK\r\n");
    let mut args = vec![&b"k"[..]; 101];
    args[0] = b"MGET";
    let error = b"-ERR the reply would be too large, request less data at once\r\n";
    let mut batch = new_batch(&node, Origin::Cluster);
    add_all(&mut batch, &request(&args));
    assert_eq!(batch.round.ready, error);
    args[1] = b"a";
    assert_eq!(done(&node, &args).await, error, "the same for a piece");
    assert_eq!(done(&node, &args[..3]).await.len(), 4 + 2 * (value.len() + 12));
    node.shutdown().await;
}

#[tokio::test]
async fn writes_with_large_replies_fill_a_batch() {
    let node = node().await;
    assert_eq!(done(&node, &[b"SET", b"k", &vec![b'v'; WRITES_BYTES_MAX]]).await, b"+OK\r\n");
    let mut batch = new_batch(&node, Origin::Cluster);
    add_all(&mut batch, &request(&[b"GETEX", b"k", b"PERSIST"]));
    assert!(batch.is_full());
    node.shutdown().await;
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

/// Returns true if these requests share a round when they need the log. They use the partition of `key`.
fn share_a_round(node: &Node, key: &[u8], buffer: &[u8]) -> bool {
    let mut batch = new_batch(node, Origin::Cluster);
    let location = DatabaseSlot { database: batch.database, slot: Slot::for_key(key) };
    // After a read, even a sole replica queues its writes.
    batch.runs.push(Run::with_lost_lease(batch.routes.led_partition_of(location).unwrap()));
    let mut decoder = decoder();
    let mut at = 0;
    while let Ok(Decoded::Request(request)) = decoder.decode(&buffer[at..]) {
        let range = at..at + request.bytes_consumed();
        at = range.end;
        let command = scatterhoard_command::parse(request.args(), batch.round.wall).unwrap();
        if batch.is_full()
            || batch.add(Request::Command(request.args(), &command), range) != Queued::Added
        {
            return false;
        }
    }
    true
}

#[tokio::test]
async fn replies_with_a_string_that_their_round_creates_end_that_round() {
    let node = node().await;
    let value = "v".repeat(50_000);
    assert_eq!(done(&node, &words(&format!("SET {{k}}source {value}"))).await, b"+OK\r\n");
    let is_shared = |first: &[u8], then: &str| {
        share_a_round(&node, b"k", &[first, &request(&words(then)).repeat(300)].concat())
    };
    let creations = [
        request(&words(&format!("SET k {value}"))),
        request(&words(&format!("APPEND k {}", &value[..100]))).repeat(500),
        request(&words("SETRANGE k 50000 v")),
        request(&words("SETBIT k 400000 1")),
        request(&words("BITFIELD k SET u8 400000 1")),
        request(&words("COPY {k}source k")),
        request(&words("RENAME {k}source k")),
    ];
    for then in ["GETEX k PERSIST", "SET k v NX GET"] {
        assert!(is_shared(&request(&words("SET k short")), then), "{then}");
        assert_eq!(creations.each_ref().map(|it| is_shared(it, then)), [false; 7], "{then}");
    }
    assert!(is_shared(&creations[0], "GETEX other PERSIST"));
    node.shutdown().await;
}

#[tokio::test]
async fn replies_with_a_large_batch_of_a_queue_end_their_round() {
    let node = node().await;
    assert_eq!(done(&node, &words("SET k v")).await, b"+OK\r\n");
    let put = format!(r#"HOARD.WRITE q t {{"id":1}} PUT {{"v":"{}"}}"#, "v".repeat(50_000));
    let put = words(&put);
    let parsed = scatterhoard_command::parse(Args::from(&put), UnixMillis::new(1));
    let Ok(scatterhoard_command::Command::Write(write)) = parsed else { panic!("no write") };
    let bucket = write.bucket().unwrap();
    let mut take = Vec::new();
    RequestV2::Take { worker: WorkerId(1), lease_ms: 1000, rows_max: 9, error: "" }
        .encode(&mut take);
    let takes = request(&[b"HOARD.PENDING", bucket, &take]).repeat(300);
    assert!(share_a_round(&node, bucket, &takes), "the bucket is empty");

    let in_its_round = share_a_round(&node, bucket, &[&request(&put)[..], &takes].concat());
    assert_eq!(done(&node, &put).await, b"+OK\r\n");
    assert_eq!([in_its_round, share_a_round(&node, bucket, &takes)], [false; 2]);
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
    assert_eq!(done(&node, &[b"SET", b"k", &value]).await, b"+OK\r\n");
    let response = forward(&node, Vec::new(), &request(&[b"GET", b"k"]).repeat(4)).await;
    let each = 1 + 4 + 10 + value.len() + 2;
    let hits_and_misses = 1 + 4 + 2 * 8;
    assert_eq!(response.len(), 2 * each + hits_and_misses);
    node.shutdown().await;
}
