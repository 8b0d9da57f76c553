//! `INFO` on the any-key port counts each read once, at the node of its client.

use scatterhoard_sim::Cluster;

const FILL: &str = "SET a 1\nSET b 2\nSET c 3\nHSET h f 1";

/// Commands with their hits and misses in Redis.
const READS: [(&str, [u64; 2]); 9] = [
    ("GET a\nGET b\nGET x", [2, 1]),
    ("GET a\nGET h", [2, 0]),
    ("MGET a b c x y", [3, 2]),
    ("HGET h f\nHGET h x\nHMGET h f x y\nHGETALL x\nHLEN x", [3, 2]),
    ("EXISTS a b x\nTTL x", [2, 2]),
    ("SET a 1\nGET a\nGET {a}x", [1, 1]),
    ("MULTI\nGET a\nGET {a}x\nEXEC", [1, 1]),
    ("EVAL return(#redis.call('MGET','a','a','{a}x')) 0", [2, 1]),
    ("SELECT 5\nGET a", [0, 1]),
];

/// Returns the hits and misses of each node, and resets them.
fn take_counts(cluster: &mut Cluster) -> [[u64; 2]; 3] {
    [1, 2, 3].map(|node| {
        let info = cluster.send_once(node, "INFO stats\nCONFIG RESETSTAT");
        ["keyspace_hits:", "keyspace_misses:"].map(|name| {
            let (_, rest) = info.split_once(name).expect(name);
            String::from_iter(rest.chars().take_while(char::is_ascii_digit)).parse().expect(name)
        })
    })
}

#[test]
fn each_read_counts_only_at_the_node_of_its_client() {
    for builder in [Cluster::builder(3), Cluster::builder(3).near_reads()] {
        let cluster = &mut builder.partitions(3).build(8301);
        assert_eq!(cluster.send_once(1, FILL), "OK\nOK\nOK\n1");
        for (node, (commands, counts)) in (1..=3).flat_map(|node| READS.map(|it| (node, it))) {
            cluster.send_once(node, commands);
            let expected = [1, 2, 3].map(|it| if it == node { counts } else { [0, 0] });
            assert_eq!(take_counts(cluster), expected, "{commands}");
        }
    }
}

#[test]
fn metrics_count_at_the_leader_and_info_at_the_node_of_the_client() {
    let cluster = &mut Cluster::builder(3).partitions(1).build(8302);
    let leader = cluster.leader_of("x");
    let follower = 1 + leader % 3;
    assert_eq!(cluster.send_once(follower, "GET x"), "nil");
    let misses = [leader, follower].map(|it| cluster.metric(it, "hoard_keyspace_misses_total"));
    assert_eq!(misses, [1, 0]);
    assert_eq!(take_counts(cluster), [1, 2, 3].map(|it| [0, u64::from(it == follower)]));
}
