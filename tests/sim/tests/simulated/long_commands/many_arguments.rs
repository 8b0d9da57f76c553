//! Only their bytes limit the arguments of requests and transactions.

use scatterhoard_node::ClusterVersion;
use scatterhoard_sim::Cluster;

use super::{leader_of, send};

const COUNT: usize = 1_250_000;

#[test]
fn a_request_or_transaction_with_over_a_million_arguments_is_forwarded_and_replicated() {
    let mut cluster = Cluster::builder(2).build(6805);
    assert_eq!(send(&mut cluster, (1, 1), "SADD ids a"), "1");
    let follower = 3 - leader_of(&mut cluster, 1);
    let half = " b".repeat(COUNT / 2);
    assert_eq!(send(&mut cluster, (follower, 1), &format!("SADD ids{half}{half} c")), "2");
    let transaction = format!("MULTI\nSREM ids{half}\nSREM ids{half} a c\nEXEC");
    assert_eq!(send(&mut cluster, (follower, 1), &transaction), "OK\nQUEUED\nQUEUED\n[1 2]");
    cluster.wait_converged();
}

#[test]
fn such_a_request_needs_version_4() {
    let mut cluster = Cluster::builder(1).version_max(ClusterVersion::new(3)).build(6806);
    let reply = cluster.send_once(1, &format!("SADD ids{}", " b".repeat(COUNT)));
    assert!(reply.ends_with("arguments needs cluster version 4"), "{reply}");
}

#[test]
fn a_request_that_would_outgrow_a_log_entry_is_rejected() {
    let mut cluster = Cluster::builder(1).max_value(1 << 20).build(6807);
    let reply = cluster.send_once(1, &format!("XDEL stream{}", " 1".repeat(COUNT)));
    assert!(reply.starts_with("-ERR the write exceeds --max-value"), "{reply}");
}
