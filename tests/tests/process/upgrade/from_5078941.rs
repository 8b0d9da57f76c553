//! Upgrades from release 0.1.0, which has cluster version 1 and no data folders.

use scatterhoard_pending::{
    Identifier, Operation, OperationV2, Outcome, ProducerId, Reply, Request, RequestV2, Row,
};
use scatterhoard_tests::process::Cluster;
use scatterhoard_tests::process::client::Client;
use scatterhoard_tests::process::resp::Value;

use super::{complete_upgrade, leadership, rolling};
use crate::release::V0_1_0;

#[test]
fn a_cluster_is_upgraded_under_load_with_a_kill_and_a_rollback() {
    rolling::under_load(V0_1_0, None);
}

#[test]
fn both_releases_elect_each_other_transfer_the_leadership_and_replicate() {
    leadership::in_both_directions(V0_1_0);
}

#[test]
fn a_single_node_is_upgraded_with_a_temporary_second_one() {
    rolling::single_node_with_a_second_one(V0_1_0);
}

#[test]
fn an_old_node_that_returns_after_the_upgrade_serves_no_stale_value() {
    rolling::with_a_suspended_node(V0_1_0);
}

#[test]
fn pending_writes_survive_and_are_multiplied_only_after_the_upgrade() {
    let mut cluster = Cluster::of_binary(&V0_1_0.binary(), 3, &[]);
    let likes = || Identifier::new("likes").expect("a valid name");
    let registered = queue_reply(pending(&cluster, 0, &Request::Register.into()));
    let Reply::Registered(producer) = registered else { panic!("{registered:?}") };
    let add = write(producer, 1, Operation::add(likes(), 21).into());
    let multiply = write(producer, 2, OperationV2::Multiply { column: likes(), factor: 2 });
    assert_accepted(pending(&cluster, 0, &add));
    for node in 0..3 {
        assert!(cluster.stop(node).success());
        cluster.start(node);
        cluster.wait_ready();
        for asked in 0..3 {
            // The earlier release cannot decode it.
            let code = if asked <= node { "UPGRADE" } else { "ERR" };
            let reply = pending(&cluster, asked, &multiply);
            let Value::Error(text) = &reply else { panic!("{reply:?}") };
            assert!(text.starts_with(code), "{text}");
        }
    }
    complete_upgrade(&cluster, 0);
    // The bucket still knows the producer, and the refusals have not used up its number.
    assert_accepted(pending(&cluster, 1, &multiply));
    cluster.assert_alive();
}

fn post() -> Row<'static> {
    Row::new("posts", [("id", 1_i64)]).expect("a valid row")
}

fn write(producer: ProducerId, sequence: u64, operation: OperationV2<'_>) -> RequestV2<'_> {
    RequestV2::Write { producer, sequence, operations: vec![(post(), operation)] }
}

fn pending(cluster: &Cluster, node: usize, request: &RequestV2<'_>) -> Value {
    let (bucket, mut encoded) = (format!("likes:{}", post().bucket().number()), Vec::new());
    request.encode(&mut encoded);
    let mut client = Client::new(vec![cluster.ports(node).any_key()]);
    client.execute_with_retries(&[b"HOARD.PENDING", bucket.as_bytes(), &encoded])
}

fn queue_reply(reply: Value) -> Reply {
    let Value::Bulk(Some(bytes)) = reply else { panic!("{reply:?}") };
    Reply::decode(&bytes).expect("a valid reply")
}

#[track_caller]
fn assert_accepted(reply: Value) {
    let reply = queue_reply(reply);
    let Reply::Written(outcomes) = &reply else { panic!("{reply:?}") };
    assert!(matches!(outcomes.iter().next(), Some(Outcome::Accepted)), "{reply:?}");
}
