//! `CONFIG SET requirepass` and `CLIENT PAUSE`: for all nodes on the any-key port, and for one on the cluster port.

use scatterhoard_sim::{Cluster, Port};

use super::{SECOND, check};

/// The password that each of three nodes needs: `a`, `b`, or `-` for none.
fn passwords(cluster: &mut Cluster) -> String {
    let password = |node| match cluster.send_once(node, "ECHO open").as_str() {
        "open" => '-',
        _ => "ab"
            .chars()
            .find(|it| cluster.send_once(node, &format!("AUTH {it}")) == "OK")
            .expect("a password"),
    };
    (1..=3).map(password).collect()
}

/// For each of three nodes, true if a write waits for half a second.
fn pauses(cluster: &mut Cluster) -> [bool; 3] {
    let writers = [1, 2, 3].map(|node| cluster.open_connection(node, Port::AnyKey));
    let writes = writers.each_ref().map(|it| cluster.spawn_command(it, "INCR n"));
    cluster.wait(SECOND / 2);
    writes.map(|it| !it.is_done())
}

#[test]
fn a_password_reaches_all_nodes_with_its_reply_except_from_the_cluster_port() {
    let mut cluster = Cluster::builder(3).build(8320);
    let [any_key, own] = [Port::AnyKey, Port::Cluster].map(|it| cluster.open_connection(2, it));
    check(&mut cluster, &any_key, &[("CONFIG SET requirepass a", "OK")]);
    assert_eq!(passwords(&mut cluster), "aaa");
    check(&mut cluster, &own, &[("CONFIG SET requirepass b", "OK")]);
    assert_eq!(passwords(&mut cluster), "aba");
    check(&mut cluster, &any_key, &[("MULTI; CONFIG SET requirepass b; EXEC", "OK; QUEUED; [OK]")]);
    assert_eq!(passwords(&mut cluster), "bbb");
    cluster.send_binary_command(&any_key, &[b"CONFIG", b"SET", b"requirepass", b""]);
    assert_eq!(passwords(&mut cluster), "---");
}

#[test]
fn a_node_that_joins_again_without_a_restart_has_the_last_password_and_policy() {
    let set = "AUTH b\nCONFIG SET maxmemory-policy allkeys-lru\nCONFIG SET requirepass a";
    for misses_changes in [false, true] {
        let mut cluster = Cluster::builder(3).build(8329);
        // n3 continues to deliver these earlier values to new members.
        let earlier = "CONFIG SET maxmemory-policy allkeys-lfu\nCONFIG SET requirepass b";
        assert_eq!(cluster.send_once(3, earlier), "OK\nOK");
        if !misses_changes {
            assert_eq!(cluster.send_once(1, set), "OK\nOK\nOK");
        }
        cluster.isolate(1);
        cluster.wait_until("n1 is removed", |it| it.members_known_to(2) == 2);
        if misses_changes {
            assert_eq!(cluster.send_once(2, set), "OK\nOK\nOK");
        }
        cluster.heal();
        cluster.wait_until("n1 is back", |it| it.members_known_to(2) == 3 && it.is_stable());
        cluster.wait(SECOND);
        assert_eq!(passwords(&mut cluster), "aaa");
        let reply = cluster.send_once(1, "AUTH a\nCONFIG GET maxmemory-policy");
        assert_eq!(reply, "OK\n[maxmemory-policy allkeys-lru]");
    }
}

#[test]
fn a_node_that_misses_a_password_is_named_and_gets_it_later() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(8321);
    cluster.split(&[3], &[1, 2]);
    cluster.wait(5 * SECOND);
    let reply = cluster.send_once(1, "CONFIG SET requirepass a");
    assert!(reply.starts_with("-ERR no answer from node n3, which keeps"), "{reply}");
    assert_eq!(passwords(&mut cluster), "aa-");
    cluster.heal();
    cluster.wait_until("it has the password", |cluster| passwords(cluster) == "aaa");
    cluster.kill(3);
    assert_eq!(cluster.send_once(1, "AUTH a\nCONFIG SET requirepass b"), "OK\nOK");
}

#[test]
fn a_pause_and_its_end_reach_all_nodes_except_from_the_cluster_port() {
    let mut cluster = Cluster::builder(3).build(8322);
    assert_eq!(cluster.send_once(1, "CLIENT PAUSE 60000 WRITE"), "OK");
    assert_eq!(pauses(&mut cluster), [true; 3]);
    let summary = cluster.summary_of(1);
    assert!(summary.contains(" s, and also pauses n2 and n3"), "{summary}");
    assert_eq!(cluster.send_once(2, "GET n\nCLIENT UNPAUSE"), "nil\nOK");
    assert_eq!(pauses(&mut cluster), [false; 3]);

    let reader = cluster.open_connection(3, Port::AnyKey);
    assert_eq!(cluster.send_once(1, "CLIENT PAUSE 2000"), "OK");
    let read = cluster.spawn_command(&reader, "GET n");
    cluster.wait(SECOND);
    assert!(!read.is_done());
    assert_eq!(cluster.wait_task(&read), "6");

    cluster.wait(SECOND);
    let own = cluster.open_connection(2, Port::Cluster);
    check(&mut cluster, &own, &[("CLIENT PAUSE 60000 WRITE", "OK")]);
    assert_eq!(pauses(&mut cluster), [false, true, false]);
    let summary = cluster.summary_of(1);
    assert!(summary.starts_with("CLIENT PAUSE holds all writes at n2 for another"), "{summary}");

    cluster.pause(3);
    let reply = cluster.send_once(1, "CLIENT PAUSE 100 WRITE");
    assert!(reply.starts_with("-ERR no answer from node n3"), "{reply}");
}
