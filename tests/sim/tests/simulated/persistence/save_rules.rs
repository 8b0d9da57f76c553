//! The setting `save`.

use scatterhoard_ring::PersistenceMode::{Off, Snapshot};
use scatterhoard_sim::Cluster;
use scatterhoard_sim::Outage::PowerCut;

use super::{SECOND, builder, seed, send};

/// Sends `CONFIG SET save`. A space would end the value, so its numbers are separated by tabs.
fn set_rules(cluster: &mut Cluster, node: usize, rules: &str) -> String {
    send(cluster, node, &format!("CONFIG SET save {}", rules.replace(' ', "\t")))
}

#[test]
fn the_shortest_rule_covers_changes_in_all_partitions_and_databases() {
    for (count, rules, seconds) in [(1, "900 1 2 4", 4), (3, "2 4 900 1", 4), (1, "900 1", 65)] {
        let mut cluster = builder(count, Snapshot).build(seed());
        let nodes = cluster.nodes();
        assert_eq!(
            send(&mut cluster, 1, "SELECT 1\nSET k 0\nCONFIG GET save"),
            "OK\nOK\n[save 60 1]"
        );
        cluster.wait_stable();
        for &node in &nodes {
            assert_eq!(set_rules(&mut cluster, node, rules), "OK");
        }
        assert_eq!(send(&mut cluster, 1, "CONFIG GET save"), format!("[save {rules}]"));
        let writes = "SET a 1\nSET b 2\nSELECT 1\nSADD s 3 4";
        assert_eq!(send(&mut cluster, 1, writes), "OK\nOK\nOK\n2");
        cluster.wait(seconds * SECOND);
        cluster.end_processes(&nodes, PowerCut);
        nodes.iter().for_each(|&node| cluster.restart(node));
        cluster.wait_stable();
        assert_eq!(send(&mut cluster, 1, "GET a\nGET b\nSELECT 1\nSCARD s"), "1\n2\nOK\n2");
    }
}

#[test]
fn lastsave_follows_a_rule_although_other_partitions_have_no_changes() {
    let mut cluster = builder(1, Snapshot).build(seed());
    assert_eq!(set_rules(&mut cluster, 1, "1 1"), "OK");
    cluster.wait(3 * SECOND);
    let before = send(&mut cluster, 1, "LASTSAVE");
    assert_eq!(send(&mut cluster, 1, "SET a 1"), "OK");
    cluster.wait(2 * SECOND);
    assert_ne!(send(&mut cluster, 1, "LASTSAVE"), before);
}

#[test]
fn rules_need_persistence() {
    let mut cluster = builder(1, Off).build(seed());
    assert!(set_rules(&mut cluster, 1, "1 1").contains("hoard persistence"));
    assert!(set_rules(&mut cluster, 1, "1").contains("Invalid save parameters"));
}
