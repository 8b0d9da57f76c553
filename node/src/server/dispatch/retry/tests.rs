//! Tests of the results of single commands.

use bytes::Bytes;
use scatterhoard_command::Merge;
use scatterhoard_store::{OpError, Reply};

use super::split::merge_outcomes;
use super::*;
use crate::peer::forward::version_1;
use crate::server::dispatch::batch::tests::{node, request};
use crate::server::request::Effect;

const OOM: &[u8] = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";

fn encoded(bytes: &'static [u8]) -> OpOutcome {
    let Outcome::Done(kind) = version_1::outcome_of(bytes) else { panic!("no redirection") };
    OpOutcome::Encoded(kind, Bytes::from_static(bytes))
}

fn rejected(error: ErrorReply) -> OpOutcome {
    OpOutcome::Refused(error)
}

#[test]
fn a_split_write_is_not_done_only_if_no_part_was_done() {
    #[track_caller]
    fn check(parts: [OpOutcome; 2], expected: &OpOutcome) {
        assert_eq!(merge_outcomes(parts.into(), Effect::Writes, Merge::AllOk), *expected);
    }
    let in_doubt = rejected(ErrorReply::InDoubt);
    check([encoded(b"+OK\r\n"), OpOutcome::Reply(Reply::Ok)], &OpOutcome::Reply(Reply::Ok));
    check([encoded(OOM), encoded(OOM)], &encoded(OOM));
    check([encoded(OOM), rejected(ErrorReply::ClusterDown)], &encoded(OOM));
    check([encoded(OOM), OpOutcome::Reply(Reply::Ok)], &in_doubt);
    check([encoded(b"+OK\r\n"), encoded(OOM)], &in_doubt);
    check([OpOutcome::Reply(Reply::Ok), rejected(ErrorReply::ClusterDown)], &in_doubt);
    check([encoded(OOM), rejected(ErrorReply::InDoubt)], &in_doubt);
    check([encoded(OOM), encoded(b"-INDOUBT lost\r\n")], &in_doubt);
    check([encoded(OOM), OpOutcome::Reply(Reply::Error(OpError::InDoubt))], &in_doubt);
    check([encoded(OOM), encoded(b"$3\r\nab")], &in_doubt);
    check([encoded(OOM), OpOutcome::Reply(Reply::Error(OpError::TooLong))], &encoded(OOM));
}

#[test]
fn a_split_read_returns_the_error_of_its_part() {
    let merge = |parts| merge_outcomes(parts, Effect::Reads, Merge::Sum);
    let part = || OpOutcome::Reply(Reply::Int(2));
    assert_eq!(merge(vec![part(), encoded(b":3\r\n")]), OpOutcome::Reply(Reply::Int(5)));
    assert_eq!(merge(vec![part(), encoded(OOM)]), encoded(OOM));
    assert_eq!(
        merge(vec![part(), rejected(ErrorReply::ReplyTooBig)]),
        rejected(ErrorReply::ReplyTooBig)
    );
    assert_eq!(merge(vec![part(), encoded(b"$3\r\nab")]), rejected(ErrorReply::ClusterDown));
}

async fn serve(executor: &RetryingExecutor, args: &[&[u8]]) -> (&'static str, Vec<u8>) {
    let mut out = Vec::new();
    let outcome = match executor.serve(&request(args), &mut out).await {
        Outcome::Done(_) => "done",
        Outcome::Redirect(_) => "redirected",
        Outcome::NotDone => "not done",
        Outcome::Cancelled => "cancelled",
        Outcome::InDoubt | Outcome::NotCommitted => "in doubt",
    };
    (outcome, out)
}

#[tokio::test]
async fn no_command_starts_after_the_deadline() {
    let node = node().await;
    let mut executor = RetryingExecutor::new(
        &node.core,
        RequestContext::new(Origin::AnyKey, Database::ZERO, Protocol::Resp2),
    );
    assert_eq!(serve(&executor, &[b"SET", b"k", b"1"]).await, ("done", b"+OK\r\n".to_vec()));
    executor.deadlines.get_mut().start = Instant::now();
    let down = b"-CLUSTERDOWN Hash slot not served\r\n";
    assert_eq!(serve(&executor, &[b"SET", b"k", b"2"]).await, ("done", down.to_vec()));
    assert_eq!(serve(&executor, &[b"MGET", b"k", b"j"]).await, ("done", down.to_vec()));
    let executor = RetryingExecutor::new(
        &node.core,
        RequestContext::new(Origin::AnyKey, Database::ZERO, Protocol::Resp2),
    );
    assert_eq!(serve(&executor, &[b"GET", b"k"]).await, ("done", b"$1\r\n1\r\n".to_vec()));
    node.shutdown().await;
}

#[tokio::test]
async fn no_forwarded_command_is_executed_after_a_rejected_one() {
    let node = node().await;
    let executor = RetryingExecutor::new(
        &node.core,
        RequestContext::new(Origin::Peer, Database::ZERO, Protocol::Resp2),
    );
    assert_eq!(serve(&executor, &[b"SET", b"k", b"1"]).await, ("done", b"+OK\r\n".to_vec()));
    assert_eq!(serve(&executor, &[b"GET", b"k"]).await, ("done", b"$1\r\n1\r\n".to_vec()));
    assert_eq!(serve(&executor, &[b"MGET", b"a", b"b"]).await, ("not done", Vec::new()));
    assert_eq!(serve(&executor, &[b"SET", b"k", b"2"]).await, ("not done", Vec::new()));
    let executor = RetryingExecutor::new(
        &node.core,
        RequestContext::new(Origin::Peer, Database::ZERO, Protocol::Resp2),
    );
    executor.add_held_bytes(REPLIES_BYTES_MAX);
    assert_eq!(serve(&executor, &[b"GET", b"k"]).await, ("not done", Vec::new()));
    node.shutdown().await;
}

#[tokio::test]
async fn commands_are_served_after_the_reply_to_a_long_one() {
    let node = node().await;
    let executor = RetryingExecutor::new(
        &node.core,
        RequestContext::new(Origin::AnyKey, Database::ZERO, Protocol::Resp2),
    );
    executor.add_held_bytes(reply_bytes_max(&node.core, Origin::AnyKey) + 1);
    assert_eq!(serve(&executor, &[b"SET", b"k", b"1"]).await, ("done", b"+OK\r\n".to_vec()));
    node.shutdown().await;
}

#[tokio::test]
async fn the_parts_of_a_reply_share_one_size_limit() {
    let node = node().await;
    let executor = RetryingExecutor::new(
        &node.core,
        RequestContext::new(Origin::AnyKey, Database::ZERO, Protocol::Resp2),
    );
    let value = vec![b'v'; 1000];
    assert_eq!(serve(&executor, &[b"MSET", b"a", &value, b"b", &value]).await.0, "done");
    executor.add_held_bytes(reply_bytes_max(&node.core, Origin::AnyKey) - 3 * 1100);
    let both: &[&[u8]] = &[b"MGET", b"a", b"b"];
    assert_eq!(serve(&executor, both).await.1.len(), 4 + 2 * 1009);
    let error = b"-ERR the reply would be too large, request less data at once\r\n";
    assert_eq!(serve(&executor, both).await.1, error, "only one of the parts fits");
    node.shutdown().await;
}
