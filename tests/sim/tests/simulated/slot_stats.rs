//! `CLUSTER SLOT-STATS` across nodes, in simulated time.

use scatterhoard_resp::Value;
use scatterhoard_ring::Slot;
use scatterhoard_sim::{Cluster, Port};

use super::databases::send;

/// The keys and commands of a slot, if the node reports it.
fn counts_of(cluster: &mut Cluster, node: usize, slot: Slot) -> Option<[Value; 2]> {
    let (connection, slot) = (cluster.open_connection(node, Port::Cluster), slot.to_string());
    let words = ["CLUSTER", "SLOT-STATS", "SLOTSRANGE", &slot, &slot].map(str::as_bytes);
    let reply = cluster.send_binary_command(&connection, &words);
    let Some(Value::Array(slots)) = &reply else { panic!("{reply:?}") };
    let Value::Array(pair) = slots.first()? else { panic!("{reply:?}") };
    let Value::Map(metrics) = &pair[1] else { panic!("{reply:?}") };
    Some([metrics[0].1.clone(), metrics[2].1.clone()])
}

#[test]
fn only_the_leader_reports_a_slot_and_it_counts_forwarded_commands() {
    let mut cluster = Cluster::builder(3).build(3610);
    let leader = cluster.leader_of("k");
    for node in 1..=3 {
        let replies = send(&mut cluster, (node, 0), "SET k 1\nGET k\nMULTI\nINCR k\nINCR k\nEXEC");
        assert_eq!(replies, "OK\n1\nOK\nQUEUED\nQUEUED\n[2 3]");
    }
    for node in 1..=3 {
        let expected = (node == leader).then(|| [1, 12].map(Value::Integer));
        assert_eq!(counts_of(&mut cluster, node, Slot::for_key(b"k")), expected, "n{node}");
    }
}
