//! Nodes are killed, paused and stopped while clients continue: no acknowledged write is lost, no read is
//! stale, and clients recover by themselves.

use std::env;
use std::ops::ControlFlow;
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redis::cluster::ClusterClient;
use redis::{AsyncCommands, Commands};
use scatterhoard_check::history::{lost_writes, summarize};
use scatterhoard_check::linear;
use scatterhoard_tests::process::client::{CallOutcome, Client};
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::workload::Workload;
use scatterhoard_tests::process::{Cluster, sleep_for, wait_until};

/// Number of sample keys: a few in each partition.
const KEYS_COUNT: u32 = 200;

/// Timeout for a cluster on a busy machine to recover by itself.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn a_history_under_kills_and_pauses_is_linearizable() {
    let seed = env::var("SEED").map_or_else(|_| fresh_seed(), |seed| seed.parse().unwrap());
    println!("replay: SEED={seed} cargo test --test process failover::a_history");
    let mut cluster = Cluster::new(3);
    let workload = Workload::new(seed);
    let (listens, any_keys) = (cluster.listen_addrs(), cluster.any_key_addrs());
    thread::scope(|scope| {
        for number in 0..8 {
            // Two clients use the any-key port, where nodes forward requests for other nodes' keys.
            let seeds = if number < 6 { &listens } else { &any_keys };
            let (workload, seeds) = (&workload, seeds.clone());
            scope.spawn(move || workload.run_client(number, seeds, number == 1));
        }
        let _finish = workload.stop_on_drop();
        inject_faults(&mut cluster, &mut StdRng::seed_from_u64(seed));
        // Faults may take most of the time, and a busy machine does little in the rest.
        wait_until("enough is done to judge", RECOVERY_TIMEOUT, || workload.done_count() > 4000);
    });
    assert_eq!(workload.read_all(&listens), [""; 0], "unread keys");
    assert_eq!(workload.invalid_replies(), [""; 0]);

    let history = workload.recorder().history();
    let summary = summarize(&history);
    println!("{summary:?}");
    assert!(summary.done > 2000, "too little was done to judge: {summary:?}");
    let lost = lost_writes(&history);
    assert!(lost.lost.is_empty(), "acknowledged writes are gone: {:?}", lost.lost);
    assert!(lost.checked > 200, "too few writes were read back: {}", lost.checked);
    let verdict = linear::check(&history);
    assert!(verdict.is_linearizable(), "seed {seed}: {verdict}");
}

#[test]
fn no_acknowledged_write_is_lost_when_each_node_is_killed_in_turn() {
    let mut cluster = Cluster::new(3);
    let mut written = 0;
    for node in 0..3 {
        let mut client = cluster.client();
        for number in written..written + KEYS_COUNT {
            let (key, value) = (key(number), number.to_string());
            let reply = client.execute_with_retries(&[b"SET", key.as_bytes(), value.as_bytes()]);
            assert_eq!(reply, Value::ok());
        }
        written += KEYS_COUNT;
        cluster.kill(node);
        assert_all_readable(&mut client, written);
        // A restarted node gets its replicas back. Otherwise the third kill would lose data: by then all
        // replicas have been re-created.
        cluster.start(node);
        cluster.wait_ready();
    }
    for node in 0..3 {
        let mut client = Client::new(vec![cluster.listen_addrs()[node]]);
        assert_all_readable(&mut client, written);
    }
}

#[test]
fn a_minority_rejects_reads_and_writes() {
    let mut cluster = Cluster::new(3);
    let mut client = cluster.client();
    let keys: Vec<_> = (0..24).map(key).collect();
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"before"]), Value::ok());
    }
    cluster.pause(0);
    cluster.pause(1);
    // Longer than any lease: from now on, this node must assume that the others are alive and accept writes.
    sleep_for(Duration::from_secs(3));
    let mut minority = Client::new(vec![cluster.listen_addrs()[2]]);
    for key in keys.iter().take(6) {
        let read = minority.execute(&[b"GET", key.as_bytes()]);
        assert!(!matches!(read, CallOutcome::Answered(_)), "a minority answered: {read:?}");
        let write = minority.execute(&[b"SET", key.as_bytes(), b"minority"]);
        assert!(!matches!(write, CallOutcome::Answered(_)), "a minority acknowledged: {write:?}");
    }
    cluster.resume(0);
    cluster.resume(1);
    cluster.wait_ready();
    for key in &keys {
        let Value::Bulk(Some(value)) = client.execute_with_retries(&[b"GET", key.as_bytes()])
        else {
            panic!("{key} is gone");
        };
        assert!(value == "before" || value == "minority", "{key} is {value:?}");
    }
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"after"]), Value::ok());
    }
}

#[test]
fn a_resumed_leader_returns_no_stale_read() {
    let mut cluster = Cluster::new(3);
    let mut client = cluster.client();
    let key = "{paused}";
    assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"old"]), Value::ok());
    let leader = leader_of(&cluster, key);
    cluster.pause(leader);
    let mut others = cluster.listen_addrs();
    let paused = others.remove(leader);
    let mut other = Client::new(others).with_timeout(Duration::from_secs(1));
    wait_until("the others go on without it", RECOVERY_TIMEOUT, || {
        other.execute(&[b"SET", key.as_bytes(), b"new"]) == CallOutcome::Answered(Value::ok())
    });
    // Sent while the node is still paused, so that it answers this request first after it resumes.
    let mut first = Client::new(vec![paused]);
    thread::scope(|scope| {
        let read = scope.spawn(move || first.execute(&[b"GET", key.as_bytes()]));
        sleep_for(Duration::from_millis(200));
        cluster.resume(leader);
        let read = read.join().unwrap();
        assert_ne!(read, CallOutcome::Answered(Value::bulk("old")), "it had been overwritten");
    });
    assert_eq!(client.execute_with_retries(&[b"GET", key.as_bytes()]), Value::bulk("new"));
}

#[test]
fn the_redis_crate_s_asynchronous_client_recovers_while_the_node_is_down() {
    let mut cluster = Cluster::new(3);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = cluster_client(&cluster);
    let mut connection = runtime.block_on(client.get_async_connection()).unwrap();
    for node in 0..3 {
        cluster.kill(node);
        let value = format!("after {node}");
        wait_until("the client writes again", RECOVERY_TIMEOUT, || {
            let written: redis::RedisResult<()> = runtime.block_on(async {
                for number in 0..KEYS_COUNT {
                    let () = connection.set(key(number), &value).await?;
                }
                Ok(())
            });
            written.is_ok()
        });
        cluster.start(node);
        cluster.wait_ready();
        // One request at a time: this client cannot handle very many redirections at once (redis 1.8.1).
        for number in 0..KEYS_COUNT {
            let read: String = runtime.block_on(connection.get(key(number))).unwrap();
            assert_eq!(read, value);
        }
    }
}

/// If a node refuses connections, this client does not look for the new leader, with any cluster: it retries
/// the same address (redis 1.8.1). It recovers when a node listens there again.
#[test]
fn the_redis_crate_s_blocking_client_recovers_once_the_node_is_back() {
    let mut cluster = Cluster::new(3);
    let mut connection = cluster_client(&cluster).get_connection().unwrap();
    for node in 0..3 {
        cluster.kill(node);
        cluster.start(node);
        let value = format!("after {node}");
        wait_until("the client writes again", RECOVERY_TIMEOUT, || {
            let written: redis::RedisResult<()> =
                (0..KEYS_COUNT).try_for_each(|number| connection.set(key(number), &value));
            written.is_ok()
        });
        cluster.wait_ready();
        // One request at a time: leaders have changed, and this client (1.8.1) panics if a part of a split
        // MGET is redirected.
        for number in 0..KEYS_COUNT {
            let read: String = connection.get(key(number)).unwrap();
            assert_eq!(read, value);
        }
    }
}

#[test]
fn a_node_that_leaves_on_sigterm_loses_no_data() {
    let mut cluster = Cluster::new(3);
    let mut client = cluster.client();
    for number in 0..KEYS_COUNT {
        let (key, value) = (key(number), number.to_string());
        client.execute_with_retries(&[b"SET", key.as_bytes(), value.as_bytes()]);
    }
    let status = cluster.stop(1);
    assert!(status.success(), "{status}");
    cluster.wait_ready();
    assert_all_readable(&mut client, KEYS_COUNT);
    // The two remaining nodes both have all data: either may fail now without data loss, but not without
    // unavailability. The node that left returns as a new member.
    cluster.start(1);
    cluster.wait_ready();
    cluster.kill(0);
    assert_all_readable(&mut client, KEYS_COUNT);
}

/// Injects faults for half a minute. A node is killed only while everything is fully replicated: three
/// in-memory copies guarantee to survive only one loss at a time. A pause loses no data, so it may overlap.
fn inject_faults(cluster: &mut Cluster, rng: &mut StdRng) {
    let mut spent = Duration::ZERO;
    let mut wait = |rng: &mut StdRng, ms: std::ops::Range<u64>| {
        let time = Duration::from_millis(rng.random_range(ms));
        spent += time;
        sleep_for(time);
        if spent < FAULTS_DURATION { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    loop {
        let node = rng.random_range(0..cluster.len());
        let other = (node + rng.random_range(1..cluster.len())) % cluster.len();
        let (kills, pauses_other) = (rng.random_bool(0.5), rng.random_bool(0.25));
        if pauses_other {
            cluster.pause(other);
        }
        if kills {
            cluster.kill(node);
        } else {
            cluster.pause(node);
        }
        // From a short stall to longer than any lease or election.
        let _more = wait(rng, 50..3500);
        if pauses_other {
            cluster.resume(other);
        }
        if kills {
            cluster.start(node);
            cluster.wait_ready();
        } else {
            cluster.resume(node);
        }
        if wait(rng, 200..1500).is_break() {
            return cluster.wait_ready();
        }
    }
}

/// Total time for which nodes are down, paused or undisturbed.
const FAULTS_DURATION: Duration = Duration::from_secs(25);

#[track_caller]
fn assert_all_readable(client: &mut Client, count: u32) {
    for number in 0..count {
        let key = key(number);
        let read = client.execute_with_retries(&[b"GET", key.as_bytes()]);
        assert_eq!(read, Value::bulk(number.to_string()), "{key}");
    }
}

/// Returns the leader of a key by querying each node: only the leader does not redirect.
fn leader_of(cluster: &Cluster, key: &str) -> usize {
    let leads = |addr| {
        let connection = Connection::open(addr, Duration::from_secs(5));
        let reply = connection.and_then(|mut it| it.call(&[b"GET", key.as_bytes()]));
        matches!(reply.expect("a running node answers"), Value::Bulk(_))
    };
    cluster.listen_addrs().into_iter().position(leads).expect("somebody leads it")
}

fn cluster_client(cluster: &Cluster) -> ClusterClient {
    let urls: Vec<_> =
        cluster.listen_addrs().iter().map(|addr| format!("redis://{addr}/")).collect();
    let builder = ClusterClient::builder(urls)
        .connection_timeout(Duration::from_secs(1))
        .response_timeout(Duration::from_secs(3));
    builder.build().expect("valid addresses")
}

fn key(number: u32) -> String {
    format!("key:{number}")
}

fn fresh_seed() -> u64 {
    u64::from(std::process::id())
}
