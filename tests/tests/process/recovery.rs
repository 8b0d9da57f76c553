//! Real processes that lose the majority of a group's replicas, and the commands for manual recovery.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use scatterhoard_tests::process::client::Client;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, wait_until};

/// Number of sample keys: a few in each partition.
const KEYS_COUNT: u32 = 200;

/// Timeout for a cluster on a busy machine to recover by itself.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_data_is_recovered_when_two_of_three_killed_nodes_restart() {
    let mut cluster = Cluster::new(3);
    let mut client = cluster.client();
    fill(&mut client);
    for (one, other) in [(0, 1), (1, 2)] {
        cluster.kill(one);
        cluster.kill(other);
        cluster.start(one);
        cluster.start(other);
        cluster.wait_ready();
        assert_all_readable(&mut cluster.client());
    }
}

#[test]
fn a_node_with_several_threads_opens_each_replica_once() {
    let mut cluster = Cluster::with_flags(3, &["--threads", "4"]);
    fill(&mut cluster.client());
    for (one, other) in [(0, 1), (1, 2), (2, 0)] {
        cluster.kill(one);
        cluster.kill(other);
        cluster.start(one);
        cluster.start(other);
        cluster.wait_ready();
        assert_all_readable(&mut cluster.client());
    }
    for node in 0..3 {
        let log = cluster.log(node);
        let opened = log.lines().filter_map(|line| line.split_once("controller replica opened "));
        let opened: Vec<_> = opened.map(|(_, replica)| replica.to_owned()).collect();
        let distinct: BTreeSet<_> = opened.iter().collect();
        assert_eq!(distinct.len(), opened.len(), "node {node}: {opened:?}");
    }
    // Checks that every opened replica can be shut down.
    assert!(cluster.stop(1).success());
}

#[test]
fn an_operator_can_confirm_that_unreachable_nodes_have_ended() {
    let mut cluster = Cluster::new(3);
    fill(&mut cluster.client());
    cluster.kill(0);
    cluster.kill(1);
    let names = [0, 1].map(|node| cluster.ports(node).peer().to_string());
    let http_addr = cluster.ports(2).http().to_string();

    wait_until("the loss is seen", TIMEOUT, || {
        let (code, output) = run(&["recover", "--http", &http_addr]);
        code == Some(1) && names.iter().all(|name| output.contains(name))
    });
    let own = cluster.ports(2).peer().to_string();
    let (code, output) = run(&["recover", "--http", &http_addr, "--ended", &own]);
    assert_eq!(code, Some(1));
    assert!(output.contains(&format!("{own} is alive")), "{output}");
    let (code, output) = run(&["recover", "--http", &http_addr, "--ended", "nobody"]);
    assert!(code == Some(1) && output.contains("no node has the name nobody"), "{code:?} {output}");

    let ended = ["--ended", &names[0], "--ended", &names[1]];
    // Gossip still reports them as alive for a while.
    wait_until("its word is taken", TIMEOUT, || {
        let (_, output) = run(&[&["recover", "--http", &http_addr][..], &ended].concat());
        names.iter().all(|name| output.contains(&format!("{name} counts as ended")))
    });
    wait_until("one node is enough", TIMEOUT, || {
        run(&["recover", "--http", &http_addr]).0 == Some(0)
    });
    // Only reads: the cluster requires two replicas for a write.
    let mut client = Client::new(vec![cluster.listen_addrs()[2]]);
    assert_all_readable(&mut client);

    cluster.start(0);
    cluster.start(1);
    cluster.wait_ready();
    fill(&mut cluster.client());
    assert_all_readable(&mut cluster.client());
}

#[test]
fn a_waiting_node_creates_a_cluster_on_request() {
    let mut cluster = Cluster::new(1);
    // No process listens at this address.
    let node = cluster.add_node(&["--join", "127.0.0.1:1"]);
    let http = cluster.ports(node).http();
    let http_addr = http.to_string();
    let not_ready = |output: &str| {
        http_get(http, "/ready")
            .is_ok_and(|answer| answer.status == 503 && answer.body.contains(output))
    };
    wait_until("it listens", TIMEOUT, || not_ready("not a member of a cluster yet"));
    wait_until("it names the missing node", TIMEOUT, || {
        let (code, output) = run(&["recover", "--http", &http_addr]);
        code == Some(1) && output.contains("waits for 127.0.0.1:1")
    });

    let (code, output) = run(&["bootstrap", "--http", &http_addr]);
    assert!(
        code == Some(0) && output.contains("created. No answer from 127.0.0.1:1:"),
        "{code:?} {output}"
    );
    cluster.wait_ready();
    let (code, output) = run(&["bootstrap", "--http", &http_addr]);
    assert!(
        code == Some(1) && output.contains("a member of a cluster already"),
        "{code:?} {output}"
    );
}

fn run(args: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(hoard_path()).args(args).output().expect("the binary can be started");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

fn fill(client: &mut Client) {
    for number in 0..KEYS_COUNT {
        let (key, value) = (format!("key-{number}"), number.to_string());
        let reply = client.execute_with_retries(&[b"SET", key.as_bytes(), value.as_bytes()]);
        assert_eq!(reply, Value::ok());
    }
}

fn assert_all_readable(client: &mut Client) {
    for number in 0..KEYS_COUNT {
        let reply = client.execute_with_retries(&[b"GET", format!("key-{number}").as_bytes()]);
        assert_eq!(reply, Value::bulk(number.to_string()), "key-{number}");
    }
}
